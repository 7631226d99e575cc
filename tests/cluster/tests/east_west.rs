//! Traffic between pods: the preference for nearby backends, and what netctl shows of it.

mod encryption;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Step, check_contains, netctl, netctl_json};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, PodProcess};
use testbed::{Deadline, Progress};

pub(crate) const STEPS: &[Step] = &[
    Step::needed(
        "service_that_prefers_close_endpoints_stays_in_the_zone",
        stays_in_the_zone,
    ),
    Step::new("networks_and_ways_are_shown", networks),
    Step::new("pods_packet_is_traced_to_the_other_node", trace),
    Step::new("new_flows_are_observed_by_name", observe),
    Step::new(
        "encryption_works_or_names_the_kernel_that_lacks_wireguard",
        encryption::on_and_off,
    ),
];

/// A pod of the example on each node.
fn pods(cluster: &Cluster) -> Result<[Value; 2]> {
    let pods = cluster
        .kubectl()?
        .json("get pods -n hello -l app=hello -o json")?;
    let pods = pods["items"].as_array().context("a list of pods")?;
    let on = |node: &str| {
        let found = pods.iter().find(|pod| pod["spec"]["nodeName"] == node);
        found
            .cloned()
            .with_context(|| format!("no pod is on {node}"))
    };
    Ok([on("node-1")?, on("node-2")?])
}

fn name(pod: &Value) -> Result<&str> {
    pod["metadata"]["name"].as_str().context("a pod has a name")
}

fn process(cluster: &Cluster, pod: &Value) -> Result<PodProcess> {
    cluster.pod_process(name(pod)?, Deadline::seconds(10))
}

fn stays_in_the_zone(cluster: &mut Cluster) -> Result<()> {
    cluster.apply_hello(&Progress::quiet())?;
    let kubectl = cluster.kubectl()?;
    for (node, zone) in [("node-1", "east"), ("node-2", "west")] {
        kubectl.ok(&format!(
            "label node {node} topology.kubernetes.io/zone={zone}"
        ))?;
    }
    let manifest = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "near", "namespace": "hello"},
        "spec": {
            "selector": {"app": "hello"}, "trafficDistribution": "PreferClose",
            "ports": [{"port": 80, "targetPort": 8080}],
        },
    });
    let applied = kubectl.run_with("apply -f -", &manifest.to_string())?;
    ensure!(applied.success, "{}", applied.stderr);
    let hints = "get endpointslices -n hello -l kubernetes.io/service-name=near \
                 -o jsonpath={.items[*].endpoints[*].hints.forZones[*].name}";
    cluster.wait_for(Deadline::seconds(30), "hints of both zones", || {
        let zones = kubectl.ok(hints)?;
        let zones: BTreeSet<&str> = zones.split_whitespace().collect();
        Ok((zones == ["east", "west"].into()).then_some(()))
    })?;
    let service = kubectl.json("get service near -n hello -o json")?;
    let cluster_ip = service["spec"]["clusterIP"]
        .as_str()
        .context("a ClusterIP")?;
    for (pod, node) in pods(cluster)?.iter().zip(["node-1", "node-2"]) {
        let pod = process(cluster, pod)?;
        cluster.wait_for(
            Deadline::seconds(30),
            "answers from the own node alone",
            || {
                let report =
                    cluster.traffic_from_pod(&pod, &format!("{cluster_ip}:80 --requests 40"))?;
                let nodes: BTreeSet<&str> =
                    report.answers.iter().map(|one| one.node.as_str()).collect();
                Ok((report.failed == 0 && nodes == [node].into()).then_some(()))
            },
        )?;
    }
    Ok(())
}

fn networks(cluster: &mut Cluster) -> Result<()> {
    let [_, other] = pods(cluster)?;
    let address = other["status"]["podIP"].as_str().context("an address")?;
    check_contains(
        &netctl(cluster, "vpc ls")?,
        &["default", "VNI", "MASQUERADED"],
    )?;
    check_contains(
        &netctl(cluster, "route ls")?,
        &["10.96.0.0/16", "services", "pods"],
    )?;
    check_contains(
        &netctl(cluster, "endpoint ls")?,
        &[address, name(&other)?, "node-2"],
    )?;
    let paths = netctl_json(cluster, &format!("route show {address}"))?;
    let path = |from: &str| {
        let mut paths = paths.as_array().into_iter().flatten();
        let found = paths.find(|path| path["from"] == from);
        found.map(|path| [&path["node"], &path["way"]].map(Clone::clone))
    };
    ensure!(
        path("node-2") == Some([Value::Null, "local".into()]),
        "{paths:#}"
    );
    let [node, mode] = path("node-1").context("node-1 has not answered")?;
    ensure!(
        node == "node-2" && (mode == "direct" || mode == "vxlan"),
        "{paths:#}"
    );
    Ok(())
}

fn trace(cluster: &mut Cluster) -> Result<()> {
    let [from, to] = pods(cluster)?;
    let (from, to) = (name(&from)?, name(&to)?);
    let arguments = format!("trace --from-pod hello/{from} --to hello/{to}:8080 --syn");
    let parts = [
        "on node-1",
        "tc_from_pod",
        "on node-2",
        "tc_uplink_in",
        "redirect",
    ];
    check_contains(&netctl(cluster, &arguments)?, &parts)?;
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "from-the-example", "namespace": "hello"},
        "spec": {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]},
    });
    let applied = cluster
        .kubectl()?
        .run_with("apply -f -", &policy.to_string())?;
    ensure!(applied.success, "{}", applied.stderr);
    cluster.wait_for(Deadline::seconds(30), "the policy that decides", || {
        let shown = netctl(cluster, &arguments)?;
        let said = format!("ingress of hello/{to}: allowed by hello/from-the-example");
        Ok(shown.contains(&said).then_some(()))
    })?;
    let remove = "delete networkpolicy from-the-example -n hello";
    cluster.kubectl()?.ok(remove)?;
    let arguments = format!("trace --from-pod hello/{from} --to hello/hello:80 --syn");
    let parts = ["socket", "gives the socket one of", "tc_from_pod"];
    check_contains(&netctl(cluster, &arguments)?, &parts)
}

fn observe(cluster: &mut Cluster) -> Result<()> {
    let [from, to] = pods(cluster)?;
    let (from_name, to_name) = (name(&from)?, name(&to)?);
    let address = to["status"]["podIP"].as_str().context("an address")?;
    let pod = process(cluster, &from)?;
    let arguments = format!("observe --seconds 8 --pod {from_name}");
    let cluster = &*cluster;
    let (observed, report) = std::thread::scope(|scope| {
        let observed = scope.spawn(|| netctl(cluster, &arguments));
        // The load lasts a while, because the test cannot tell when netctl starts to observe.
        let load = format!("{address}:8080 --requests 160 --per-second 20");
        let report = cluster.traffic_from_pod(&pod, &load);
        let observed = observed.join().expect("netctl's thread does not panic");
        (observed, report)
    });
    ensure!(report?.failed == 0, "requests from pod to pod failed");
    let parts = [
        "from pod",
        "arriving",
        from_name,
        to_name,
        "node-1",
        "node-2",
        "forwarded",
    ];
    check_contains(&observed?, &parts)
}
