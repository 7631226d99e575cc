//! Today's programs start on the data directories and pinned maps of an earlier version.
//! `testdata/README.md` describes that recording.

mod features;
mod flows;
mod maps;
mod recording;

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Spec, TestCluster};
use testbed::{Deadline, skip_without_root};

use self::flows::{Connection, Flow};
use self::maps::Maps;
use self::recording::{MEMBER, NODE};

#[test]
fn member_serves_earlier_objects_and_allocates_beside_them() {
    with_recording("upgrade-member", |cluster| {
        start_member(cluster)?;
        let recorded: Vec<Value> = recording::read(cluster, "objects.json")?;
        check_served(cluster, &recorded)?;
        let kubectl = cluster.kubectl()?;
        let deleted = kubectl.run("get -n shop secret/deleted")?;
        assert!(deleted.stderr.contains("NotFound"), "{deleted:?}");
        check_allocations_are_held(cluster)?;

        let created =
            kubectl.run_with("create -f -", include_str!("upgrade/testdata/added.yaml"))?;
        assert!(created.success, "{}", created.stderr);
        for (kind, field) in [
            ("services", ".spec.clusterIPs[*]"),
            ("services", ".spec.ports[0].nodePort"),
            ("services", ".status.loadBalancer.ingress[*].ip"),
            ("vpcs", ".status.vni"),
            ("nodes", ".spec.podCIDRs[*]"),
        ] {
            cluster.wait_for(Deadline::seconds(30), field, || {
                let given = kubectl.ok(&format!("get {kind} added -o jsonpath={{{field}}}"))?;
                Ok((!given.is_empty()).then_some(()))
            })?;
            check_distinct(cluster, kind, field)?;
        }
        kubectl.ok("label -n shop deployment/web service/web secret/late networkpolicy/web vpc/tenant upgraded=yes")?;
        let written = list(cluster, "secrets,services")?;
        assert!(written.iter().map(revision).max() > recorded.iter().map(revision).max());

        // The log now has entries of both versions.
        cluster.kill(MEMBER)?;
        start_member(cluster)?;
        check_served(cluster, &written)
    });
}

#[test]
fn agent_keeps_recorded_flows_and_pods() {
    with_recording("upgrade-agent", |cluster| check_agent(cluster).map(drop));
}

#[test]
#[ignore = "cargo xtask test --long takeovers"]
fn agent_uses_the_maps_that_the_recording_lacks() {
    with_recording("upgrade-features", |cluster| {
        features::prepare(cluster)?;
        let mut connections = check_agent(cluster)?;
        features::check(cluster)?;
        connections.iter_mut().try_for_each(Connection::exchange)
    });
}

/// Starts the agent on the recorded maps, and then the control plane. Returns the recorded connections,
/// which are still open.
fn check_agent(cluster: &mut Cluster) -> Result<Vec<Connection>> {
    recording::unpack(cluster, "maps.tar.gz")?;
    let pins = cluster.layout().node_pins(NODE);
    recording::read::<Maps>(cluster, "maps.json")?.pin(&pins)?;
    cluster.restart(NODE)?;
    cluster.wait_for(Deadline::seconds(90), "an answer of the agent", || {
        ask_agent(cluster, "status").map(Some)
    })?;
    let flows: Vec<Flow> = recording::read(cluster, "flows.json")?;
    let resumed = flows
        .into_iter()
        .map(|flow| Connection::resume(cluster, flow));
    let mut connections = resumed.collect::<Result<Vec<_>>>()?;
    let mut exchange = || connections.iter_mut().try_for_each(Connection::exchange);
    exchange().context("before the control plane is back")?;
    let recorded: Vec<Value> = recording::read(cluster, "objects.json")?;
    check_names(cluster, &recorded)?;

    start_member(cluster)?;
    for pod in recorded.iter().filter(|object| object["kind"] == "Pod") {
        check_restarted(cluster, pod)?;
    }
    let kubectl = cluster.kubectl()?;
    kubectl.ok("scale -n shop deployment/web --replicas 3")?;
    kubectl.ok("rollout status -n shop deployment/web --timeout=60s")?;
    check_distinct(cluster, "pods", ".status.podIPs[*].ip")?;
    assert_eq!(
        list(cluster, "replicasets")?.len(),
        2,
        "the upgrade began a rollout"
    );
    exchange().context("after the agent has applied a whole state")?;
    Ok(connections)
}

fn with_recording(name: &str, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    if skip_without_root() {
        return;
    }
    let mut cluster = TestCluster::stopped(Spec::named(name).nodes(1)).expect("make the hosts");
    recording::restore(&cluster).expect("restore the recording");
    test(&mut cluster).unwrap();
    cluster.down().expect("remove the cluster");
}

fn start_member(cluster: &mut Cluster) -> Result<()> {
    cluster.restart(MEMBER)?;
    cluster.wait_for(Deadline::seconds(60), "an answer of the API", || {
        // The member renews the kubeconfig while it starts.
        cluster.write_kubeconfig(MEMBER)?;
        cluster
            .kubectl()?
            .ok("get namespaces --request-timeout=5s")?;
        Ok(Some(()))
    })
}

/// Checks that the API serves each object unchanged, as far as it is [`comparable`].
fn check_served(cluster: &Cluster, expected: &[Value]) -> Result<()> {
    let kinds: BTreeSet<_> = expected
        .iter()
        .map(|object| text(&object["kind"]))
        .collect();
    let served = list(cluster, &Vec::from_iter(kinds).join(","))?;
    for object in expected {
        let uid = &object["metadata"]["uid"];
        let found = served.iter().find(|found| found["metadata"]["uid"] == *uid);
        let found = found.with_context(|| format!("the API has lost {object}"))?;
        // The node was still renewing its Lease when the objects were listed.
        if object["metadata"]["namespace"] != "kube-node-lease" {
            let is_same = comparable(found) == comparable(object);
            assert!(is_same, "{object}\nis served as\n{found}");
        }
    }
    Ok(())
}

/// Leaves out what the leader adds to the statuses of our own kinds, and the revision of that write.
fn comparable(object: &Value) -> Value {
    let mut object = object.clone();
    if text(&object["apiVersion"]).starts_with("net.fairlead.io/") {
        object["metadata"]["resourceVersion"].take();
        object["status"]["observedGeneration"].take();
        let conditions = object["status"]["conditions"].take();
        let all = conditions.as_array().into_iter().flatten();
        object["status"]["conditions"] = all.filter(|it| it["type"] != "Ready").cloned().collect();
    }
    without_unset(&object)
}

/// The recorded version left out unset times and structs, which Go writes as `null` and `{}`.
fn without_unset(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let all = members.iter().map(|(key, it)| (key, without_unset(it)));
            all.filter(|(_, it)| !it.is_null() && *it != json!({}))
                .collect()
        }
        Value::Array(items) => items.iter().map(without_unset).collect(),
        _ => value.clone(),
    }
}

/// Asks for the ClusterIP and the node port of a Service in the snapshot, and of one in the log.
fn check_allocations_are_held(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    for name in ["web", "nat"] {
        let spec = &kubectl.json(&format!("get -n shop service {name} -o json"))?["spec"];
        for request in [
            format!("clusterip --clusterip {}", text(&spec["clusterIP"])),
            format!("nodeport --node-port {}", spec["ports"][0]["nodePort"]),
        ] {
            let refused = kubectl.run(&format!("create service {request} --tcp 80 second"))?;
            assert!(
                refused.stderr.contains("already allocated"),
                "{request}: {refused:?}"
            );
        }
    }
    Ok(())
}

/// Checks that no two objects of a kind have the same value at a JSONPath.
fn check_distinct(cluster: &Cluster, kind: &str, field: &str) -> Result<()> {
    let all = cluster
        .kubectl()?
        .ok(&format!("get {kind} -A -o jsonpath={{.items[*]{field}}}"))?;
    let values: Vec<_> = all.split_whitespace().collect();
    let distinct = BTreeSet::from_iter(&values).len();
    assert!(
        distinct > 1 && distinct == values.len(),
        "{field} of {kind}: {all}"
    );
    Ok(())
}

/// Checks that the node's DNS answers from the names in its data directory.
fn check_names(cluster: &Cluster, recorded: &[Value]) -> Result<()> {
    let is_asked =
        |object: &&Value| object["kind"] == "Service" && object["metadata"]["name"] == "nat";
    let service = recorded
        .iter()
        .find(is_asked)
        .context("Service nat is not recorded")?;
    cluster.wait_for(
        Deadline::seconds(30),
        "the ClusterIP of a recorded name",
        || {
            let response = ask_agent(cluster, "dns query nat.shop.svc.cluster.local")?;
            Ok(response
                .contains(text(&service["spec"]["clusterIP"]))
                .then_some(()))
        },
    )
}

/// A recording holds no processes. The agent starts the pod's container again, from the image that
/// the earlier version unpacked and at the addresses that it gave out.
fn check_restarted(cluster: &Cluster, pod: &Value) -> Result<()> {
    let [namespace, name] = ["namespace", "name"].map(|key| text(&pod["metadata"][key]));
    let running = "/status/containerStatuses/0/state/running";
    let restarted = cluster.wait_for(
        Deadline::seconds(60),
        &format!("a container of {name}"),
        || {
            let now = cluster
                .kubectl()?
                .json(&format!("get -n {namespace} pod {name} -o json"))?;
            let is_new =
                now.pointer(running).is_some() && now.pointer(running) != pod.pointer(running);
            Ok(is_new.then_some(now))
        },
    )?;
    assert_eq!(restarted["status"]["podIPs"], pod["status"]["podIPs"]);
    Ok(())
}

/// Runs netctl against the agent's socket, which needs no control plane.
fn ask_agent(cluster: &Cluster, command: &str) -> Result<String> {
    let socket = cluster.layout().data(NODE).join("agent.sock");
    let socket = format!("--socket={}", socket.display());
    let arguments: Vec<_> = command.split(' ').chain([socket.as_str()]).collect();
    cluster.exec(NODE, cluster.workspace().binary("netctl")?, &arguments)
}

fn list(cluster: &Cluster, kinds: &str) -> Result<Vec<Value>> {
    let mut list = cluster
        .kubectl()?
        .json(&format!("get {kinds} -A -o json --show-managed-fields"))?;
    Ok(serde_json::from_value(list["items"].take())?)
}

fn revision(object: &Value) -> u64 {
    text(&object["metadata"]["resourceVersion"])
        .parse()
        .expect("a revision is a number")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("the field is a string")
}
