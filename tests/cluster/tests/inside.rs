//! Pods as clients of Services: source ranges, other nodes' node ports, and a pod that redirects its own traffic.

use anyhow::{Context, Result, ensure};
use cluster_tests::{Step, hello_vip};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host, address};
use testbed::{Deadline, Progress};

pub(crate) const STEPS: &[Step] = &[
    Step::needed("one_server_and_a_client_on_each_node_start", start),
    Step::new(
        "source_ranges_count_a_pod_by_its_own_address",
        source_ranges_apply,
    ),
    Step::new(
        "other_nodes_node_port_follows_the_local_policy",
        local_policy_applies,
    ),
    Step::new(
        "rule_in_a_pod_sees_the_cluster_ip",
        rule_sees_the_cluster_ip,
    ),
];

/// The client beside the server, and the other one.
const NEAR: &str = "near";
const FAR: &str = "far";
const SERVER: &str = "server";

fn start(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    cluster.apply_hello(&Progress::quiet())?;
    for (name, node) in [(SERVER, "node-1"), (NEAR, "node-1"), (FAR, "node-2")] {
        let container = json!({
            "name": "web", "image": "fairlead/hello:0.1", "env": [{"name": "POD_NAME", "value": name}],
        });
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "labels": {"app": name}},
            "spec": {"nodeName": node, "containers": [container]},
        });
        apply(cluster, &pod)?;
    }
    patch(cluster, &json!({"selector": {"app": SERVER}}))?;
    kubectl.ok(&format!(
        "-n hello wait pod {SERVER} {NEAR} {FAR} --for=condition=Ready --timeout=60s"
    ))?;
    expect(
        cluster,
        FAR,
        &format!("{}:80", hello_vip(cluster)?),
        Some(SERVER),
    )
}

fn source_ranges_apply(cluster: &mut Cluster) -> Result<()> {
    let vip = format!("{}:80", hello_vip(cluster)?);
    let near = field(cluster, &format!("pod/{NEAR}"), ".status.podIP")?;
    let node_of_far = address(Host::Node(2)).context("a node has an address")?;
    let ranges = [format!("{near}/32"), format!("{node_of_far}/32")];
    patch(cluster, &json!({"loadBalancerSourceRanges": ranges}))?;
    expect(cluster, FAR, &vip, None)?;
    let arguments = format!("{vip} --requests 2 --timeout 1");
    cluster.wait_for(Deadline::seconds(30), "the ranges on node-1", || {
        Ok((cluster.traffic(Host::Node(1), &arguments)?.ok == 0).then_some(()))
    })?;
    expect(cluster, NEAR, &vip, Some(SERVER))?;
    let from_node = cluster.traffic(Host::Node(2), &format!("{vip} --requests 2"))?;
    ensure!(
        from_node.ok == 2,
        "node-2 is refused: {:?}",
        from_node.errors
    );
    patch(cluster, &json!({"loadBalancerSourceRanges": null}))?;
    expect(cluster, FAR, &vip, Some(SERVER))
}

fn local_policy_applies(cluster: &mut Cluster) -> Result<()> {
    let port = field(cluster, "service/hello", ".spec.ports[0].nodePort")?;
    patch(cluster, &json!({"externalTrafficPolicy": "Local"}))?;
    for (client, node, responder) in [
        (NEAR, 2, None),
        (NEAR, 1, Some(SERVER)),
        (FAR, 1, Some(SERVER)),
        (FAR, 2, Some(SERVER)),
    ] {
        let node = address(Host::Node(node)).context("a node has an address")?;
        expect(cluster, client, &format!("{node}:{port}"), responder)?;
    }
    Ok(())
}

/// The client's own server stands in for a sidecar. The rule matches only if the socket has kept the ClusterIP.
fn rule_sees_the_cluster_ip(cluster: &mut Cluster) -> Result<()> {
    let cluster_ip = field(cluster, "service/hello", ".spec.clusterIP")?;
    let target = format!("{cluster_ip}:80");
    let nft = |rules: &str| {
        let pod = cluster.process_of("hello", FAR)?;
        let launch = cluster.launch_in_pod(&pod, "nft")?;
        let output = launch.arguments([rules]).command()?.output()?;
        ensure!(output.status.success(), "nft {rules}: {output:?}");
        Ok(())
    };
    nft(&format!(
        "table ip mesh {{ chain out {{ type nat hook output priority -100; \
         ip daddr {cluster_ip} tcp dport 80 redirect to :8080; }}; }}"
    ))?;
    expect(cluster, FAR, &target, Some(FAR))?;

    // A sidecar's own connections pass the rules, and then the pod's policies.
    nft("delete table ip mesh")?;
    for (peer, responder) in [(NEAR, None), (SERVER, Some(SERVER))] {
        let to = json!([{"podSelector": {"matchLabels": {"app": peer}}}]);
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "egress"},
            "spec": {
                "podSelector": {"matchLabels": {"app": FAR}}, "policyTypes": ["Ingress", "Egress"],
                "egress": [{"to": to, "ports": [{"port": 8080}]}],
            },
        });
        apply(cluster, &policy)?;
        expect(cluster, FAR, &target, responder)?;
    }
    let pod = cluster.process_of("hello", FAR)?;
    // A question for kubernetes.default.svc.cluster.local, type A.
    let question = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
    let bytes = question.map(|byte| byte.to_string()).join(",");
    let asked = cluster.ask_from_pod(&pod, &format!("10.96.0.10:53 {bytes}"))?;
    ensure!(asked.bytes.ends_with(&[10, 96, 0, 1]), "{asked:?}");
    Ok(())
}

/// Waits until the pod `responder` answers all of a client's requests, or nobody answers any.
fn expect(cluster: &Cluster, client: &str, target: &str, responder: Option<&str>) -> Result<()> {
    let pod = cluster.process_of("hello", client)?;
    let what = format!("{responder:?} to answer {client} at {target}");
    cluster.wait_for(Deadline::seconds(30), &what, || {
        let arguments = format!("{target} --requests 2 --timeout 1");
        let report = cluster.traffic_from_pod(&pod, &arguments)?;
        let is_so = match responder {
            Some(name) => report.ok == 2 && report.answers.iter().all(|one| one.pod == name),
            None => report.ok == 0,
        };
        Ok(is_so.then_some(()))
    })
}

fn field(cluster: &Cluster, object: &str, path: &str) -> Result<String> {
    let arguments = format!("-n hello get {object} -o jsonpath={{{path}}}");
    cluster.kubectl()?.ok(&arguments)
}

fn patch(cluster: &Cluster, spec: &Value) -> Result<()> {
    let patch = json!({ "spec": spec });
    let arguments = format!("-n hello patch service hello --type merge -p {patch}");
    cluster.kubectl()?.ok(&arguments).map(drop)
}

fn apply(cluster: &Cluster, manifest: &Value) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let applied = kubectl.run_with("-n hello apply -f -", &manifest.to_string())?;
    ensure!(applied.success, "{}", applied.stderr);
    Ok(())
}
