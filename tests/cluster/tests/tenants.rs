//! Two tenants that `netctl tenant create` has made, each with its own kubeconfig. `ann` is in the default VPC, `bob` in
//! a VPC of his own, and the namespace `staff` is nobody's.

use std::{path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};
use cluster_tests::{Scenario, Step, check_contains, netctl};
use serde_json::{Value, json};
use testbed::cluster::{CLIENT, Cluster, Host, NetworkLayout, Spec, address};
use testbed::{Deadline, Kubectl};

#[test]
#[ignore = "cargo xtask test --long tenants"]
fn tenants_are_kept_apart() {
    Scenario::new(
        Spec::named("tenants")
            .nodes(2)
            .network(NetworkLayout::Rented),
        STEPS,
    )
    .run();
}

pub(crate) const STEPS: &[Step] = &[
    Step::needed("tenants_run_their_pods_with_their_own_kubeconfigs", start),
    Step::new("tenant_cannot_lift_its_limits", limits),
    Step::needed("pods_reach_their_own_and_the_proxy_but_no_neighbour", paths),
    Step::new("outsiders_reach_a_tenant_only_by_its_services", outsiders),
    Step::new("tenant_sees_its_own_flows_routes_and_traces", views).long(),
    Step::new("doctor_names_what_a_cluster_with_tenants_lacks", doctor),
    Step::new("grants_and_policies_go_with_the_namespace", removal).long(),
];

const TENANTS: [&str; 2] = ["ann", "bob"];
const PODS: [(&str, &str); 2] = [("one", "node-1"), ("two", "node-2")];

fn kubeconfig(cluster: &Cluster, tenant: &str) -> PathBuf {
    let folder = cluster.layout().folder();
    folder.join(format!("{tenant}.kubeconfig"))
}

fn kubectl(cluster: &Cluster, tenant: &str) -> Result<Kubectl> {
    let program = cluster.kubectl()?.command([""; 0]).get_program().into();
    let cache = cluster.layout().folder().join("kubectl-cache");
    Ok(Kubectl::new(program, kubeconfig(cluster, tenant), cache))
}

/// All that netctl prints for a tenant, including an error.
fn netctl_of(cluster: &Cluster, tenant: &str, arguments: &str) -> Result<String> {
    let mut command = Command::new(cluster.workspace().binary("netctl")?);
    command.env("KUBECONFIG", kubeconfig(cluster, tenant));
    let output = command.args(arguments.split(' ')).output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

fn apply(kubectl: &Kubectl, objects: &[Value]) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let applied = kubectl.run_with("apply -f -", &list.to_string())?;
    ensure!(applied.success, "kubectl apply: {}", applied.stderr);
    Ok(())
}

fn object(version: &str, kind: &str, (namespace, name): (&str, &str), spec: Value) -> Value {
    let metadata = json!({"namespace": namespace, "name": name, "labels": {"pod": name}});
    json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
}

/// It states no resources.
fn pod(namespace: &str, name: &str, node: &str) -> Value {
    let spec = json!({
        "nodeName": node, "terminationGracePeriodSeconds": 1,
        "securityContext": {"runAsNonRoot": true, "runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{
            "name": "hello", "image": "fairlead/hello:0.1", "imagePullPolicy": "IfNotPresent",
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        }],
    });
    object("v1", "Pod", (namespace, name), spec)
}

/// Two pods, a Service and an Ingress for the second, and a policy that would allow everything.
fn application(tenant: &str) -> Vec<Value> {
    const NETWORKING: &str = "networking.k8s.io/v1";
    let web = (tenant, "web");
    let service = json!({"selector": {"pod": "two"}, "ports": [{"port": 80, "targetPort": 8080}]});
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    let rules = json!({"rules": [{"host": format!("{tenant}.example"), "http": {"paths": paths}}]});
    let open = json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "ingress": [{}], "egress": [{}]});
    let mut objects = Vec::from(PODS.map(|(name, node)| pod(tenant, name, node)));
    objects.extend([
        object("v1", "Service", web, service),
        object(NETWORKING, "Ingress", web, rules),
        object(NETWORKING, "NetworkPolicy", web, open),
    ]);
    objects
}

fn start(cluster: &mut Cluster) -> Result<()> {
    let admin = cluster.kubectl()?;
    admin.ok("create namespace staff")?;
    apply(&admin, &[pod("staff", "payroll", "node-1")])?;
    for (tenant, flags) in [
        (
            "ann",
            "--address 198.18.0.231 --pool 198.18.0.232/31 --quota pods=2",
        ),
        ("bob", "--vpc-cidr 10.7.0.0/24"),
    ] {
        let file = kubeconfig(cluster, tenant).display().to_string();
        let create =
            format!("tenant create {tenant} --host {tenant}.example --file {file} {flags}");
        netctl(cluster, &create)?;
        apply(&kubectl(cluster, tenant)?, &application(tenant))?;
    }
    for namespace in ["ann", "bob", "staff"] {
        admin.ok(&format!(
            "wait -n {namespace} --for=condition=Ready pods --all --timeout=90s"
        ))?;
    }
    for (namespace, name, is_bounded) in [("ann", "one", true), ("staff", "payroll", false)] {
        let uid = admin.ok(&format!(
            "get -n {namespace} pod {name} -o jsonpath={{.metadata.uid}}"
        ))?;
        let dir = cluster
            .layout()
            .data(Host::Node(1))
            .join("pods")
            .join(uid.trim());
        let has_disk = dir.join("disk.img").exists();
        ensure!(
            has_disk == is_bounded,
            "only a tenant's pod has a disk, but that of {name}: {has_disk}"
        );
    }
    let listed = netctl(cluster, "tenant ls")?;
    check_contains(&listed, &["ann.example", "2/2", "bob.example", "2/50"])?;
    // The later steps use a kubeconfig of the other command.
    let renewed = netctl(cluster, "tenant kubeconfig bob")?;
    Ok(std::fs::write(kubeconfig(cluster, "bob"), renewed)?)
}

fn limits(cluster: &mut Cluster) -> Result<()> {
    let ann = kubectl(cluster, "ann")?;
    for (command, says) in [
        ("label namespace ann fairlead.io/tenant-", "forbidden"),
        ("delete quota fairlead-tenant", "forbidden"),
        ("delete cnp fairlead-tenant-ann", "forbidden"),
        ("get pods -n bob", "forbidden"),
        ("run plain --image fairlead/hello:0.1", "restricted"),
    ] {
        check_contains(&ann.run(command)?.stderr, &[says])?;
    }
    let third = pod("ann", "three", "node-1");
    let mut unsafe_sysctl = third.clone();
    unsafe_sysctl["spec"]["securityContext"]["sysctls"] =
        json!([{"name": "net.core.somaxconn", "value": "9"}]);
    let mut critical = third.clone();
    critical["spec"]["priorityClassName"] = "system-node-critical".into();
    let external = |address: &str| {
        let spec = json!({"externalIPs": [address], "ports": [{"port": 80}]});
        object("v1", "Service", ("ann", "external"), spec)
    };
    for (object, says) in [
        (third, "exceeded quota"),
        (unsafe_sysctl, "forbidden sysctls"),
        (critical, "system-node-critical"),
        (external("198.18.0.230"), "198.18.0.230"),
    ] {
        let created = ann.run_with("create --dry-run=server -f -", &object.to_string())?;
        check_contains(&created.stderr, &[says])?;
    }
    for granted in ["198.18.0.231", "198.18.0.232"] {
        let created = ann.run_with(
            "create --dry-run=server -f -",
            &external(granted).to_string(),
        )?;
        ensure!(created.success, "{granted}: {}", created.stderr);
    }
    Ok(())
}

fn field(cluster: &Cluster, object: &str, path: &str) -> Result<String> {
    let command = format!("get {object} -o jsonpath={{{path}}}");
    Ok(cluster.kubectl()?.ok(&command)?.trim().to_owned())
}

/// A client's namespace and pod, the `ADDRESS/PORT` that it dials, and whether that is open.
type Path<'a> = (&'a str, &'a str, String, bool);

fn check_paths(cluster: &Cluster, paths: &[Path<'_>]) -> Result<()> {
    let mut launches = Vec::new();
    for (namespace, name, ..) in paths {
        launches.push(cluster.process_of(namespace, name)?);
    }
    cluster.wait_for(Deadline::seconds(40), "the paths", || {
        let mut tries = Vec::new();
        for (process, (_, _, target, _)) in launches.iter().zip(paths) {
            let dial = format!("exec 2>/dev/null; : </dev/tcp/{target}");
            let launch = cluster.launch_in_pod(process, "timeout")?;
            tries.push(
                launch
                    .arguments(["1", "bash", "-c", &dial])
                    .command()?
                    .spawn()?,
            );
        }
        let mut wrong = Vec::new();
        for (mut trying, path) in tries.into_iter().zip(paths) {
            if trying.wait()?.success() != path.3 {
                wrong.push(path);
            }
        }
        ensure!(wrong.is_empty(), "these do not hold: {wrong:?}");
        Ok(Some(()))
    })
}

fn paths(cluster: &mut Cluster) -> Result<()> {
    let vip = cluster.wait_for_ingress("ann", "web")?;
    let host = |host| address(host).context("a host has an address");
    let of_pod = |pod: &str| field(cluster, &format!("pod {pod}"), ".status.podIP");
    let of_service = |name: &str| field(cluster, &format!("service {name}"), ".spec.clusterIP");
    let (anns, staffs) = (of_pod("two -n ann")?, of_pod("payroll -n staff")?);
    let (api, dns) = (
        of_service("kubernetes -n default")?,
        of_service("kube-dns -n kube-system")?,
    );
    let mut paths = vec![("staff", "payroll", format!("{anns}/8080"), false)];
    let ports_of_machines = [
        format!("{}/10250", host(Host::Node(1))?),
        format!("{}/10250", host(Host::Node(2))?),
        format!("{}/6444", host(Host::Control(1))?),
    ];
    paths.extend(
        ports_of_machines
            .clone()
            .map(|port| ("staff", "payroll", port, true)),
    );
    for tenant in TENANTS {
        let own = of_service(&format!("web -n {tenant}"))?;
        let open = [
            format!("{own}/80"),
            format!("{dns}/53"),
            format!("{api}/443"),
        ];
        paths.extend(open.map(|target| (tenant, "one", target, true)));
        paths.extend(
            ports_of_machines
                .clone()
                .map(|port| (tenant, "one", port, false)),
        );
        paths.push((tenant, "one", format!("{staffs}/8080"), false));
    }
    paths.push(("ann", "one", format!("{CLIENT}/80"), false));
    paths.push(("ann", "one", format!("{vip}/80"), true));
    let listener = format!("{}/1025", host(Host::Node(2))?);
    paths.push(("bob", "one", listener, false));
    check_paths(cluster, &paths)?;
    for tenant in TENANTS {
        let (header, url) = (format!("Host: {tenant}.example"), format!("http://{vip}/"));
        cluster.wait_for(Deadline::seconds(40), &header, || {
            let curl = cluster.launch(Host::Client, "curl")?;
            let curl = curl.arguments(["-sf", "--noproxy", "*", "-m", "1", "-H", &header, &url]);
            Ok(curl.command()?.output()?.status.success().then_some(()))
        })?;
    }
    // Each request has a connection of its own, so some meet the proxy of the pod's own node.
    let urls = format!("http://{vip}/?[1-16]");
    let headers = ["-H", "Host: bob.example", "-H", "Connection: close"];
    for (pod, _) in PODS {
        let process = cluster.process_of("bob", pod)?;
        cluster.wait_for(Deadline::seconds(30), "every answer to a VPC's pod", || {
            let curl = cluster.launch_in_pod(&process, "curl")?.arguments(headers);
            let curl = curl.arguments(["-sf", "--fail-early", "--noproxy", "*", "-m", "2", &urls]);
            Ok(curl.command()?.output()?.status.success().then_some(()))
        })?;
    }
    Ok(())
}

/// Waits until each URL answers its host, or does not.
fn check_responses(cluster: &Cluster, cases: &[(Host, String, bool)]) -> Result<()> {
    cluster.wait_for(Deadline::seconds(40), "the answers", || {
        for (host, url, is_open) in cases {
            let curl = cluster.launch(*host, "curl")?;
            let curl = curl.arguments(["-sfg", "--noproxy", "*", "-m", "1", url]);
            let is_answered = curl.command()?.output()?.status.success();
            ensure!(
                is_answered == *is_open,
                "{url} answers {host}: {is_answered}"
            );
        }
        Ok(Some(()))
    })
}

/// The router has routes to the pods' IPv6 ranges, and the member's machine is on the segment of `ann`'s pool.
fn outsiders(cluster: &mut Cluster) -> Result<()> {
    let (admin, mut cases) = (cluster.kubectl()?, Vec::new());
    for forwarding in ["auto", "nat"] {
        let ports = json!([{"port": 80, "targetPort": 8080}]);
        let spec = json!({"type": "LoadBalancer", "selector": {"pod": "two"}, "ports": ports});
        let mut service = object("v1", "Service", ("ann", forwarding), spec);
        service["metadata"]["annotations"] = json!({"net.fairlead.io/forwarding": forwarding});
        apply(&kubectl(cluster, "ann")?, &[service])?;
        let name = format!("service {forwarding} -n ann");
        let vip = cluster.wait_for(Deadline::seconds(30), "a VIP", || {
            let vip = field(cluster, &name, ".status.loadBalancer.ingress[*].ip")?;
            Ok(Some(vip).filter(|vip| !vip.is_empty()))
        })?;
        cases.push((Host::Control(1), format!("http://{vip}/"), true));
        let port = field(cluster, &name, ".spec.ports[0].nodePort")?;
        for node in [1, 2] {
            let node = address(Host::Node(node)).context("a node has an address")?;
            cases.push((Host::Control(1), format!("http://{node}:{port}/"), true));
        }
    }
    let of_pod = |pod: &str| field(cluster, &format!("pod {pod}"), ".status.podIPs[1].ip");
    let url = |pod| anyhow::Ok(format!("http://[{}]:8080/", of_pod(pod)?));
    cases.extend([
        (Host::Client, url("payroll -n staff")?, true),
        (Host::Node(1), url("two -n ann")?, true),
        (Host::Node(2), url("two -n ann")?, true),
        (Host::Client, url("two -n ann")?, false),
    ]);
    check_responses(cluster, &cases)?;

    let subject = json!({"namespaces": {"matchLabels": {"kubernetes.io/metadata.name": "ann"}}});
    let ingress = json!([{"action": "Accept", "from": [{"outsiders": {}}]}]);
    let opening = json!({
        "apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy", "metadata": {"name": "ann"},
        "spec": {"tier": "Admin", "priority": 100, "subject": subject, "ingress": ingress},
    });
    apply(&admin, &[opening])?;
    check_responses(cluster, &[(Host::Client, url("two -n ann")?, true)])?;
    admin.ok("delete cnp/ann service/auto service/nat -n ann")?;
    Ok(())
}

fn views(cluster: &mut Cluster) -> Result<()> {
    for (tenant, other) in [("ann", "bob"), ("bob", "ann")] {
        let (own_flow, web) = (format!("{tenant}/pod/two"), format!("{tenant}/web"));
        let egress = format!("egress of {tenant}/one");
        let ingress = format!("ingress of {tenant}/two");
        let staffs = field(cluster, "pod payroll -n staff", ".status.podIP")?;
        let cases: [(&str, &[&str]); 8] = [
            ("flow history --from pod/one", &[&own_flow, "denied"]),
            ("service ls", &[&web]),
            ("http ls", &[&web]),
            (&format!("trace http://{tenant}.example/"), &[&web]),
            (&format!("trace http://{other}.example/"), &["no rule"]),
            (
                "trace --from-pod one --to web:80 --syn",
                &[&egress, &ingress],
            ),
            (
                &format!("trace --from-pod one --to {staffs}:8080 --syn"),
                &["denied by"],
            ),
            ("drop ls", &["not divided by namespace"]),
        ];
        for (arguments, parts) in cases {
            let printed = cluster.wait_for(Deadline::seconds(30), arguments, || {
                let printed = netctl_of(cluster, tenant, arguments)?;
                check_contains(&printed, parts)?;
                Ok(Some(printed))
            })?;
            let is_discreet = !printed.contains(&format!("{other}/")) && !printed.contains("staff");
            ensure!(is_discreet, "netctl {arguments} shows too much:\n{printed}");
        }
    }
    // The machines' network is denied, whether or not anything listens there.
    let denied = netctl_of(cluster, "ann", "flow history --denied")?;
    check_contains(&denied, &["staff/pod/payroll", &CLIENT.to_string()])
}

fn doctor(cluster: &mut Cluster) -> Result<()> {
    let asked = "get --raw /fairlead/v1/findings";
    cluster.wait_for_text(Deadline::seconds(30), asked, "ClusterUnhardened")?;
    let findings = cluster.kubectl()?.ok(asked)?;
    check_contains(&findings, &["do not encrypt", "TLS keys", "unencrypted"])?;
    ensure!(!findings.contains("not separated"), "{findings}");
    Ok(())
}

fn removal(cluster: &mut Cluster) -> Result<()> {
    let admin = cluster.kubectl()?;
    admin.ok("delete namespaces ann bob staff --timeout=90s")?;
    admin.ok("delete subnet/bob vpc/bob --timeout=60s")?;
    cluster.wait_for(Deadline::seconds(30), "the end of the grants", || {
        let left = admin.ok("get cnp,addresspools,clusterroles,clusterrolebindings -o name")?;
        Ok((!left.contains("fairlead-tenant-")).then_some(()))
    })
}
