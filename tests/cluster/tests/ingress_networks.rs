//! The proxy in the pods' networks: whom it reaches, and what policies see of it. Only node-1 runs a proxy.

use std::fs;

use anyhow::{Result, ensure};
use cluster_tests::{Answering, Scenario, Step, check_responses};
use serde_json::{Value, json};
use testbed::Deadline;
use testbed::cluster::{Cluster, Host, Spec};

#[test]
#[ignore = "cargo xtask test --long ingress"]
fn proxy_reaches_each_tenant_and_obeys_policies() {
    Scenario::new(Spec::named("legs").nodes(2), STEPS).run();
}

const STEPS: &[Step] = &[
    Step::needed(
        "tenants_with_one_pod_address_each_get_their_own_pod",
        same_address,
    ),
    Step::new(
        "tenants_gateway_leads_to_its_own_pod_over_http_and_tcp",
        tenants_gateway,
    ),
    Step::new("tenants_own_slice_does_not_lead_to_a_node", own_slices),
    Step::new(
        "isolated_pods_admit_the_proxy_once_a_policy_names_it",
        policies,
    ),
    Step::new(
        "proxy_opens_connections_while_its_agent_is_dead",
        dead_agent,
    ),
    Step::new("connectors_go_with_the_last_ingress", last_ingress),
];

/// A namespace and a name. A Service and an Ingress have both, and serve the host `NAME.NAMESPACE.example`.
type Site = (&'static str, &'static str);

/// The pods called `near` are on the proxy's node. The others are on node-2.
const PODS: [Site; 5] = [
    ("red", "far"),
    ("blue", "far"),
    ("red", "near"),
    ("plain", "far"),
    ("plain", "near"),
];
/// Nobody asks it until the agent is dead, so the proxy has no connection to it.
const COLD: Site = ("red", "cold");

pub(crate) fn apply(cluster: &Cluster, objects: &[Value]) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let applied = cluster
        .kubectl()?
        .run_with("apply -f -", &list.to_string())?;
    ensure!(applied.success, "kubectl apply: {}", applied.stderr);
    Ok(())
}

fn object(version: &str, kind: &str, (namespace, name): Site, spec: Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"namespace": namespace, "name": name}, "spec": spec})
}

fn host((namespace, name): Site) -> String {
    format!("{name}.{namespace}.example")
}

/// A site's Service and Ingress.
fn service_and_ingress(site: Site, selector: Value) -> [Value; 2] {
    let service =
        json!({"selector": selector, "ports": [{"name": "http", "port": 80, "targetPort": 8080}]});
    let backend = json!({"service": {"name": site.1, "port": {"number": 80}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    let ingress = json!({"rules": [{"host": host(site), "http": {"paths": paths}}]});
    [
        object("v1", "Service", site, service),
        object("networking.k8s.io/v1", "Ingress", site, ingress),
    ]
}

fn start_pod(cluster: &Cluster, site: Site) -> Result<()> {
    let spec = json!({
        "nodeName": if site.1 == "near" { "node-1" } else { "node-2" },
        "terminationGracePeriodSeconds": 1,
        "containers": [{
            "name": "hello", "image": "fairlead/hello:0.1", "imagePullPolicy": "IfNotPresent",
            "env": [{"name": "POD_NAME", "value": host(site)}],
        }],
    });
    let (mut pod, labels) = (object("v1", "Pod", site, spec), json!({"pod": site.1}));
    pod["metadata"]["labels"] = labels.clone();
    let [service, ingress] = service_and_ingress(site, labels);
    apply(cluster, &[pod, service, ingress])
}

/// Waits until a field of an object is set.
fn field(cluster: &Cluster, kind: &str, (namespace, name): Site, path: &str) -> Result<String> {
    let command = format!("get {kind} {name} -n {namespace} -o jsonpath={{{path}}}");
    cluster.wait_for(Deadline::seconds(60), &command, || {
        let text = cluster.kubectl()?.ok(&command)?;
        Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty()))
    })
}

/// Asks for a site until the status is `expected`, and returns the body. The status "000" means no response within 1 s.
fn wait_for_status(cluster: &Cluster, site: Site, expected: &str) -> Result<String> {
    let vip = field(
        cluster,
        "ingress",
        site,
        ".status.loadBalancer.ingress[0].ip",
    )?;
    let (header, url) = (format!("Host: {}", host(site)), format!("http://{vip}/"));
    let what = format!("status {expected} from {}", host(site));
    cluster.wait_for(Deadline::seconds(60), &what, || {
        let curl = cluster.launch(Host::Client, "curl")?;
        let curl = curl.arguments([
            "-s",
            "--noproxy",
            "*",
            "-m",
            "1",
            "-w",
            "%{http_code}",
            "-H",
            &header,
            &url,
        ]);
        let output = String::from_utf8(curl.command()?.output()?.stdout)?;
        Ok(output.strip_suffix(expected).map(str::to_owned))
    })
}

/// Waits until a site answers, and checks which pod did and whom it saw.
fn check_served(cluster: &Cluster, site: Site) -> Result<()> {
    let response: Value = serde_json::from_str(&wait_for_status(cluster, site, "200")?)?;
    let connector = if site.0 == "plain" {
        let range = field(cluster, "node", ("default", "node-1"), ".spec.podCIDR")?;
        range.replace("/24", ":")
    } else {
        "169.254.192.".to_owned()
    };
    let client = response["client"].as_str().unwrap_or_default();
    let is_right = response["pod"] == host(site) && client.starts_with(&connector);
    ensure!(
        is_right,
        "{} answered a request from {connector} with {response}",
        host(site)
    );
    Ok(())
}

fn same_address(cluster: &mut Cluster) -> Result<()> {
    let ours = |kind: &str, name: &str, spec: Value| json!({"apiVersion": "net.fairlead.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let namespace = |name: &str, labels: Value| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
    let settings = json!({"nodeSelector": {"kubernetes.io/hostname": "node-1"}});
    let mut objects = vec![
        ours("ProxySettings", "default", settings),
        namespace("plain", json!({})),
    ];
    for tenant in ["red", "blue"] {
        objects.extend([
            ours("Vpc", tenant, json!({"cidrs": ["10.0.0.0/16"]})),
            ours(
                "Subnet",
                tenant,
                json!({"vpc": tenant, "cidrs": ["10.0.1.0/24"]}),
            ),
            namespace(tenant, json!({"net.fairlead.io/vpc": tenant})),
        ]);
    }
    apply(cluster, &objects)?;
    let mut addresses = Vec::new();
    // One by one, so that each tenant's first pod gets its subnet's first address.
    for site in PODS.into_iter().chain([COLD]) {
        start_pod(cluster, site)?;
        addresses.push(field(cluster, "pod", site, ".status.podIP")?);
    }
    ensure!(
        addresses[0] == addresses[1],
        "the tenants' pods differ: {addresses:?}"
    );
    PODS.into_iter()
        .try_for_each(|site| check_served(cluster, site))
}

/// The other tenant has a pod at the same address.
fn tenants_gateway(cluster: &mut Cluster) -> Result<()> {
    let (site, version) = (("blue", "far"), "gateway.networking.k8s.io/v1");
    let listeners = json!([
        {"name": "http", "port": 80, "protocol": "HTTP"},
        {"name": "tcp", "port": 81, "protocol": "TCP"},
    ]);
    let gateway = json!({"gatewayClassName": "fairlead", "listeners": listeners});
    let route = |kind: &str, listener: &str| {
        let parent = json!({"name": site.1, "sectionName": listener});
        let rule = json!({"backendRefs": [{"name": site.1, "port": 80}]});
        let spec = json!({"parentRefs": [parent], "rules": [rule]});
        object(version, kind, site, spec)
    };
    let objects = [
        object(version, "Gateway", site, gateway),
        route("HTTPRoute", "http"),
        route("TCPRoute", "tcp"),
    ];
    apply(cluster, &objects)?;
    let gateways = "gateways.gateway.networking.k8s.io";
    let vip = field(cluster, gateways, site, ".status.addresses[0].value")?;
    for port in [80, 81] {
        let arguments = format!("{vip}:{port} --requests 10 --timeout 1");
        let report = cluster.wait_for(Deadline::seconds(60), &arguments, || {
            let report = cluster.traffic(Host::Client, &arguments)?;
            check_responses(&report, 10, 1)?;
            Ok(Some(report))
        })?;
        let is_own = report.answers.iter().all(|one| one.pod == host(site));
        ensure!(is_own, "the port {port} leads to {:?}", report.answers);
    }
    let delete = format!("delete -n blue {gateways},httproutes,tcproutes --all");
    cluster.kubectl()?.ok(&delete).map(drop)
}

fn own_slices(cluster: &mut Cluster) -> Result<()> {
    let _answering = Answering::on(cluster, &[Host::Node(2)])?;
    let node = field(cluster, "pod", PODS[0], ".status.hostIP")?;
    let (tenant, plain) = (("red", "node"), ("plain", "node"));
    for site in [tenant, plain] {
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"namespace": site.0, "name": site.1, "labels": {"kubernetes.io/service-name": site.1}},
            "addressType": "IPv4", "ports": [{"name": "http", "port": 8088}], "endpoints": [{"addresses": [node]}],
        });
        let [service, ingress] = service_and_ingress(site, Value::Null);
        apply(cluster, &[slice, service, ingress])?;
    }
    // The tenant's objects were written first, so the proxy has them once it serves the others.
    wait_for_status(cluster, plain, "200")?;
    wait_for_status(cluster, tenant, "503").map(drop)
}

fn policies(cluster: &mut Cluster) -> Result<()> {
    let admit_only = |name: &str| {
        let peer = json!({
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
            "podSelector": {"matchLabels": {"app.kubernetes.io/name": name}},
        });
        let spec = json!({"podSelector": {}, "ingress": [{"from": [peer]}]});
        ["red", "plain"].map(|namespace| {
            object(
                "networking.k8s.io/v1",
                "NetworkPolicy",
                (namespace, "only"),
                spec.clone(),
            )
        })
    };
    let isolated = || PODS.into_iter().filter(|site| site.0 != "blue");
    apply(cluster, &admit_only("another"))?;
    for site in isolated() {
        wait_for_status(cluster, site, "000")?;
    }
    check_served(cluster, ("blue", "far"))?;
    apply(cluster, &admit_only("fairlead-proxy"))?;
    isolated().try_for_each(|site| check_served(cluster, site))?;

    let far = field(cluster, "pod", ("plain", "far"), ".status.podIP")?;
    let report = cluster.traffic(
        Host::Node(1),
        &format!("{far}:8080 --requests 1 --clients 1 --timeout 1"),
    )?;
    ensure!(
        report.ok == 0,
        "another process of the proxy's node was admitted"
    );
    Ok(())
}

fn dead_agent(cluster: &mut Cluster) -> Result<()> {
    cluster.kill(Host::Node(1))?;
    let served = check_served(cluster, COLD);
    cluster.restart(Host::Node(1))?;
    served?;
    PODS.into_iter()
        .try_for_each(|site| check_served(cluster, site))
}

fn last_ingress(cluster: &mut Cluster) -> Result<()> {
    let folder = cluster.layout().run(Host::Node(1)).join("legs/sockets");
    for (namespace, left) in [("blue", 2), ("red", 1), ("plain", 0)] {
        cluster
            .kubectl()?
            .ok(&format!("delete ingress --all -n {namespace}"))?;
        cluster.wait_for(
            Deadline::seconds(60),
            &format!("{left} VPC connectors"),
            || Ok((fs::read_dir(&folder)?.count() == left).then_some(())),
        )?;
    }
    Ok(())
}
