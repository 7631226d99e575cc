//! Services that sleep, with real pods: every kind of client wakes them, and gets its response.

mod changes;

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result, ensure};
use cluster_tests::{Scenario, Step, check_client_seen, check_contains, check_responses, netctl};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host, Spec, address, address_v6, client_of};
use testbed::traffic::{Asked, Report};
use testbed::{Deadline, Launch};

use crate::ingress_networks::apply;

#[test]
#[ignore = "cargo xtask test --long combinations"]
fn each_kind_of_client_wakes_a_service() {
    Scenario::new(Spec::named("sleep").nodes(2), STEPS).run();
}

const STEPS: &[Step] = &[
    Step::needed("idle_workloads_are_scaled_to_zero", start),
    Step::needed("first_packet_of_each_client_is_answered", each_client),
    Step::needed("large_datagrams_are_answered", large_datagrams),
    Step::needed(
        "requests_through_an_ingress_and_a_gateway_are_answered",
        ingress_services,
    ),
    Step::new(
        "manifest_that_is_applied_again_wakes_nothing",
        applied_again,
    ),
];

const AFTER: &str = "net.fairlead.io/sleep-after";

/// A namespace and a name. A Service and its workload have both.
type App = (&'static str, &'static str);

/// They wake in turn, so each has time to fall asleep again.
const PLAIN: [App; 6] = [
    ("default", "a"),
    ("default", "b"),
    ("default", "c"),
    ("default", "d"),
    ("default", "e"),
    ("default", "f"),
];
/// It has `externalTrafficPolicy: Local`, and its pod runs on node-2.
const LOCAL: App = ("default", "local");
const TENANT: App = ("red", "tenant");

#[derive(Clone, Copy, Debug)]
enum Client {
    Outside,
    Node,
    /// The pod `client` of this namespace.
    Pod(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Front {
    Vip,
    ClusterIp,
    NodePort(u8),
    Loopback,
}

fn object(version: &str, kind: &str, (namespace, name): App, spec: Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"namespace": namespace, "name": name}, "spec": spec})
}

fn service(app: App) -> Value {
    let port = |name: &str| json!({"name": name, "protocol": name.to_uppercase(), "port": 80, "targetPort": 8080});
    let spec = json!({
        "type": "LoadBalancer", "ipFamilyPolicy": "PreferDualStack",
        "selector": {"app": app.1}, "ports": [port("tcp"), port("udp")],
    });
    let mut service = object("v1", "Service", app, spec);
    service["metadata"]["annotations"] = json!({AFTER: "1s"});
    service
}

fn pod_spec(node: &str) -> Value {
    json!({"nodeName": node, "containers": [{"name": "web", "image": "fairlead/hello:0.1"}]})
}

fn workload(kind: &str, app: App, replicas: u32, pod: Value) -> Value {
    let labels = json!({"app": app.1});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec =
        json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    object("apps/v1", kind, app, spec)
}

/// All clients in the cluster are on node-1. The pods run on either node, and some have a probe of the default period.
fn start(cluster: &mut Cluster) -> Result<()> {
    let ours = |kind: &str, spec: Value| json!({"apiVersion": "net.fairlead.io/v1alpha1", "kind": kind, "metadata": {"name": "red"}, "spec": spec});
    let labels = json!({"net.fairlead.io/vpc": "red"});
    let mut objects = vec![
        ours("Vpc", json!({"cidrs": ["10.0.0.0/16"]})),
        ours("Subnet", json!({"vpc": "red", "cidrs": ["10.0.1.0/24"]})),
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "red", "labels": labels}}),
    ];
    let kinds = ["Deployment", "StatefulSet", "ReplicaSet"];
    for (index, app) in PLAIN.into_iter().enumerate() {
        let mut pod = pod_spec(["node-1", "node-2"][index % 2]);
        if index >= 3 {
            pod["containers"][0]["readinessProbe"] =
                json!({"httpGet": {"path": "/healthz", "port": 8080}});
        }
        objects.extend([service(app), workload(kinds[index % 3], app, 1, pod)]);
    }
    let mut local = service(LOCAL);
    local["spec"]["externalTrafficPolicy"] = "Local".into();
    objects.extend([local, service(TENANT)]);
    objects.extend([LOCAL, TENANT].map(|app| workload("Deployment", app, 1, pod_spec("node-2"))));
    objects.extend(
        ["default", "red"]
            .map(|namespace| object("v1", "Pod", (namespace, "client"), pod_spec("node-1"))),
    );
    let backend = json!({"service": {"name": PLAIN[0].1, "port": {"number": 80}}});
    objects.push(object(
        "networking.k8s.io/v1",
        "Ingress",
        PLAIN[0],
        json!({"defaultBackend": backend}),
    ));
    let version = "gateway.networking.k8s.io/v1";
    let listeners = json!([{"name": "tcp", "port": 81, "protocol": "TCP"}]);
    let rules = json!([{"backendRefs": [{"name": PLAIN[1].1, "port": 80}]}]);
    objects.extend([
        object(
            version,
            "Gateway",
            PLAIN[1],
            json!({"gatewayClassName": "fairlead", "listeners": listeners}),
        ),
        object(
            version,
            "TCPRoute",
            PLAIN[1],
            json!({"parentRefs": [{"name": PLAIN[1].1}], "rules": rules}),
        ),
    ]);
    apply(cluster, &objects)?;
    for namespace in ["default", "red"] {
        let wait = format!("-n {namespace} wait pod client --for=condition=Ready --timeout=60s");
        cluster.kubectl()?.ok(&wait)?;
    }
    wait_until_asleep(cluster, PLAIN[0])?;
    check_contains(&netctl(cluster, "service show default/a")?, &["asleep"])
}

/// The short suite's wake-up. It is a step of another test, which spares the start of a cluster.
pub(crate) fn one_wake_up(cluster: &mut Cluster) -> Result<()> {
    let app = ("default", "sleeper");
    let deployment = workload("Deployment", app, 1, pod_spec("node-2"));
    apply(cluster, &[service(app), deployment])?;
    let vip = target(&wait_until_asleep(cluster, app)?, Front::Vip, false, false)?;
    get(cluster, Client::Outside, vip)
}

fn each_client(cluster: &mut Cluster) -> Result<()> {
    use {Client::*, Front::*};
    let (pod, tenant) = (Pod("default"), Pod("red"));
    let cases = [
        (None, Outside, Vip),
        (Some(LOCAL), Outside, NodePort(1)),
        (None, Outside, NodePort(1)),
        (Some(TENANT), tenant, ClusterIp),
        (None, pod, ClusterIp),
        (None, pod, Vip),
        (None, pod, NodePort(2)),
        (Some(LOCAL), Outside, Vip),
        (None, Node, ClusterIp),
        (Some(TENANT), Outside, Vip),
        (None, Node, Vip),
        (None, Node, Loopback),
        (None, tenant, Vip),
    ];
    let mut plain = PLAIN.into_iter().cycle();
    // Each round gives each case another pair of family and protocol.
    for round in 0..4 {
        for (index, (app, client, front)) in cases.into_iter().enumerate() {
            let app = app
                .or_else(|| plain.next())
                .context("the list is endless")?;
            let has_ipv6 = app != TENANT && !matches!(client, Pod("red"));
            let (is_udp, is_ipv6) = (
                (index + round) & 1 != 0,
                has_ipv6 && (index + round) & 2 != 0,
            );
            let target = target(&wait_until_asleep(cluster, app)?, front, is_udp, is_ipv6)?;
            let what = format!("{client:?} to {front:?} of {app:?} at {target}, UDP: {is_udp}");
            let woken = if is_udp {
                ask(cluster, client, target)
            } else {
                get(cluster, client, target)
            };
            woken.context(what)?;
        }
    }
    let events = cluster.kubectl()?.ok("describe service a")?;
    check_contains(
        &events,
        &[
            "scaled the Deployment a from 1 to 0",
            "Scaled the Deployment a to 1",
        ],
    )
}

/// The pod runs on node-2, so the datagrams must fit the tunnel.
fn large_datagrams(cluster: &mut Cluster) -> Result<()> {
    let bytes = ["104"; 3_000].join(",");
    for is_ipv6 in [false, true] {
        let target = target(
            &wait_until_asleep(cluster, PLAIN[1])?,
            Front::ClusterIp,
            true,
            is_ipv6,
        )?;
        let ask = |client, timeout_ms: u32| {
            let arguments = format!("ask {target} {bytes} --timeout {timeout_ms}");
            run::<Asked>(traffic(cluster, client)?, &arguments)
        };
        ask(Client::Pod("default"), 30_000).context("a pod's fragments")?;
        // The node's first datagram only teaches it the tunnel's MTU.
        ask(Client::Node, 5_000)
            .or_else(|_| ask(Client::Node, 30_000))
            .with_context(|| format!("the node's fragments for {target}"))?;
    }
    Ok(())
}

fn ingress_services(cluster: &mut Cluster) -> Result<()> {
    for (app, kind, path, port) in [
        (PLAIN[0], "ingress", "/status/loadBalancer/ingress/0/ip", 80),
        (
            PLAIN[1],
            "gateways.gateway.networking.k8s.io",
            "/status/addresses/0/value",
            81,
        ),
    ] {
        let vip: IpAddr = cluster.wait_for(Deadline::seconds(60), kind, || {
            let object = cluster
                .kubectl()?
                .json(&format!("get {kind} {} -o json", app.1))?;
            Ok(object
                .pointer(path)
                .and_then(|ip| ip.as_str()?.parse().ok()))
        })?;
        cluster.proxy_addresses("ingress-fairlead")?;
        wait_until_asleep(cluster, app)?;
        let report = cluster.traffic(
            Host::Client,
            &format!("{vip}:{port} --requests 8 --timeout 30"),
        )?;
        check_responses(&report, 8, 1).context(kind)?;
    }
    // The proxy's kept connections must not keep it awake.
    wait_until_asleep(cluster, PLAIN[0]).map(drop)
}

/// The reason of a Service's condition.
fn reason(service: &Value) -> &str {
    let mut conditions = service["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    let found = conditions.find(|condition| condition["type"] == "net.fairlead.io/Asleep");
    found
        .and_then(|condition| condition["reason"].as_str())
        .unwrap_or_default()
}

/// As a GitOps tool does when it repairs drift, with `replicas` in its manifest.
fn applied_again(cluster: &mut Cluster) -> Result<()> {
    let (kubectl, app) = (cluster.kubectl()?, ("default", "git"));
    let manifest = workload("Deployment", app, 2, pod_spec("node-2")).to_string();
    let sync = |how: &str| -> Result<Value> {
        let applied = kubectl.run_with(&format!("apply {how} -o json -f -"), &manifest)?;
        ensure!(applied.success, "apply {how}: {}", applied.stderr);
        Ok(serde_json::from_str(&applied.stdout)?)
    };
    let by_server = "--server-side --field-manager=flux";
    sync(by_server)?;
    apply(cluster, &[service(app)])?;
    let vip = target(&wait_until_asleep(cluster, app)?, Front::Vip, false, false)?;
    let asleep = kubectl.json("get deployment git -o json")?;
    let dry_run = format!("{by_server} --dry-run=server");
    for how in [dry_run.as_str(), by_server] {
        let after = sync(how)?;
        ensure!(
            after["spec"] == asleep["spec"]
                && after["metadata"]["generation"] == asleep["metadata"]["generation"],
            "apply {how} has changed it: {after}"
        );
    }
    ensure!(sync("")?["spec"]["replicas"] == 0, "kubectl apply woke it");
    get(cluster, Client::Outside, vip)?;
    let told = "Scaled the Deployment git to 2";
    cluster.wait_for_text(Deadline::seconds(60), "describe service git", told)?;

    wait_until_asleep(cluster, app)?;
    let generation = "get deployment git -o jsonpath={.metadata.generation}";
    let before = kubectl.ok(generation)?;
    kubectl.ok("scale deployment git --replicas=2")?;
    ensure!(kubectl.ok(generation)? != before, "scale woke nothing");
    Ok(())
}

fn wait_for_reason(cluster: &Cluster, (namespace, name): App, expected: &str) -> Result<Value> {
    cluster.wait_for(Deadline::seconds(60), &format!("{name} {expected}"), || {
        let service = cluster
            .kubectl()?
            .json(&format!("-n {namespace} get service {name} -o json"))?;
        ensure!(reason(&service) == expected, "{}", service["status"]);
        Ok(Some(service))
    })
}

/// Returns the Service once its last pod has gone.
fn wait_until_asleep(cluster: &Cluster, app: App) -> Result<Value> {
    let service = wait_for_reason(cluster, app, "Asleep")?;
    cluster.wait_gone(
        &format!("pods -n {} -l app={}", app.0, app.1),
        Deadline::seconds(60),
    )?;
    Ok(service)
}

fn target(service: &Value, front: Front, is_udp: bool, is_ipv6: bool) -> Result<SocketAddr> {
    let family = usize::from(is_ipv6);
    let parse = |text: &Value| text.as_str()?.parse::<IpAddr>().ok();
    let node_port = service["spec"]["ports"][usize::from(is_udp)]["nodePort"].as_u64();
    let node_port = node_port.context("the Service has no node port")? as u16;
    let (address, port) = match front {
        Front::Vip => (
            parse(&service["status"]["loadBalancer"]["ingress"][family]["ip"]),
            80,
        ),
        Front::ClusterIp => (parse(&service["spec"]["clusterIPs"][family]), 80),
        Front::NodePort(node) if is_ipv6 => {
            (address_v6(Host::Node(node)).map(IpAddr::from), node_port)
        }
        Front::NodePort(node) => (address(Host::Node(node)).map(IpAddr::from), node_port),
        Front::Loopback => (["127.0.0.1", "::1"][family].parse().ok(), node_port),
    };
    Ok(SocketAddr::new(
        address.context("the Service lacks that address")?,
        port,
    ))
}

fn traffic(cluster: &Cluster, client: Client) -> Result<Launch> {
    let program = cluster.workspace().binary("traffic")?;
    match client {
        Client::Outside => cluster.launch(Host::Client, program),
        Client::Node => cluster.launch(Host::Node(1), program),
        Client::Pod(namespace) => {
            cluster.launch_in_pod(&cluster.process_of(namespace, "client")?, program)
        }
    }
}

fn run<T: serde::de::DeserializeOwned>(traffic: Launch, arguments: &str) -> Result<T> {
    let done = traffic
        .arguments(arguments.split_whitespace())
        .command()?
        .output()?;
    ensure!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    Ok(serde_json::from_slice(&done.stdout)?)
}

/// Four connections begin at once, and further ones follow while the nodes stop holding.
fn get(cluster: &Cluster, client: Client, target: SocketAddr) -> Result<()> {
    let report: Report = run(
        traffic(cluster, client)?,
        &format!("http {target} --requests 20 --timeout 30"),
    )?;
    check_responses(&report, 20, report.pods().len())?;
    println!(
        "{client:?} waited {} ms for {target}",
        report.latency_us_max / 1000
    );
    match client {
        Client::Outside => check_client_seen(&report, &client_of(target.ip()).to_string()),
        Client::Node | Client::Pod(_) => Ok(()),
    }
}

/// Nobody sends the datagram again, so only the node can have kept it.
fn ask(cluster: &Cluster, client: Client, target: SocketAddr) -> Result<()> {
    let asked: Asked = run(
        traffic(cluster, client)?,
        &format!("ask {target} 104,105 --timeout 30000"),
    )?;
    ensure!(asked.from == target, "the answer came from {}", asked.from);
    check_contains(&String::from_utf8_lossy(&asked.bytes), &["\"hi\""])
}
