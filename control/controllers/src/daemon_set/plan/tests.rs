use control_fixtures::{ago, in_phase, names, now, patched, terminating, workload};
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use super::*;

fn node(name: &str, patch: Value) -> Node {
    patched(json!({"metadata": {"name": name}}), &[patch])
}

fn check_on(spec: Value, nodes: Vec<Node>, pods: Vec<Pod>, back_off: &mut BackOff) -> Plan {
    plan(
        &workload(&[json!({"spec": spec})]),
        &Cache::with(nodes, pods),
        back_off,
        now(),
    )
}

fn check(spec: Value, pods: Vec<Pod>) -> Plan {
    check_on(
        spec,
        ["n1", "n2", "n3"].map(|name| node(name, json!({}))).into(),
        pods,
        &mut BackOff::default(),
    )
}

/// `old-n1` or `new-n1`: a pod of an earlier or the present template, on that node.
fn pod(name: &str, patches: &[Value]) -> Pod {
    let (age, node) = name.split_once('-').unwrap();
    let newest = check(json!({}), Vec::new()).history.newest;
    let hash = if age == "old" {
        "old"
    } else {
        label(&newest, REVISION_LABEL).unwrap()
    };
    let placed =
        json!({"metadata": {"labels": {REVISION_LABEL: hash}}, "spec": {"nodeName": node}});
    control_fixtures::pod(name, &[&[placed][..], patches].concat())
}

fn created_on(plan: &Plan) -> Vec<&str> {
    plan.create.iter().filter_map(placement::node_of).collect()
}

#[test]
fn labels_and_taints_decide_where_pods_start_and_stay() {
    let taint =
        |key: &str, effect: &str| json!({"spec": {"taints": [{"key": key, "effect": effect}]}});
    let selecting = json!({"template": {"spec": {"nodeSelector": {"a": "b"}}}});
    for (spec, patch, starts, stays) in [
        (json!({}), json!({}), true, true),
        (selecting.clone(), json!({}), false, false),
        (
            selecting,
            json!({"metadata": {"labels": {"a": "b"}}}),
            true,
            true,
        ),
        (json!({}), taint("a", "NoSchedule"), false, true),
        (json!({}), taint("a", "NoExecute"), false, false),
        (
            json!({}),
            taint("node.kubernetes.io/unreachable", "NoExecute"),
            true,
            true,
        ),
        (
            json!({}),
            taint("node.kubernetes.io/unschedulable", "NoSchedule"),
            true,
            true,
        ),
    ] {
        let mut spec = spec;
        spec["updateStrategy"] = json!({"type": "OnDelete"});
        let run = |pods| {
            check_on(
                spec.clone(),
                vec![node("n1", patch.clone())],
                pods,
                &mut BackOff::default(),
            )
        };
        let (empty, occupied) = (run(Vec::new()), run(vec![pod("old-n1", &[])]));
        assert_eq!(
            (created_on(&empty) == ["n1"], occupied.delete.is_empty()),
            (starts, stays),
            "{patch}"
        );
        assert_eq!(
            occupied.status.number_misscheduled,
            i32::from(!starts),
            "{patch}"
        );
    }
}

#[test]
fn update_keeps_to_its_pace() {
    let pace = |rolling: Value| json!({"updateStrategy": {"rollingUpdate": rolling}});
    let (one, half, surge) = (
        json!({}),
        pace(json!({"maxUnavailable": "50%"})),
        pace(json!({"maxSurge": 1})),
    );
    let unready = || [in_phase("Running")];
    for (what, spec, on_n1, expected) in [
        ("one at a time", &one, vec![pod("old-n1", &[])], "-old-n1"),
        (
            "a share, rounded up",
            &half,
            vec![pod("old-n1", &[])],
            "-old-n1 -old-n2",
        ),
        (
            "waits for the stop",
            &one,
            vec![pod("old-n1", &[terminating()])],
            "",
        ),
        ("fills the gap first", &one, vec![], "+n1"),
        (
            "waits for readiness",
            &one,
            vec![pod("new-n1", &unready())],
            "",
        ),
        ("goes on", &one, vec![pod("new-n1", &[])], "-old-n2"),
        (
            "broken one first",
            &one,
            vec![pod("old-n1", &unready())],
            "-old-n1",
        ),
        (
            "surge starts first",
            &surge,
            vec![pod("old-n1", &[])],
            "+n1",
        ),
        (
            "surge waits",
            &surge,
            vec![pod("old-n1", &[]), pod("new-n1", &unready())],
            "",
        ),
        (
            "surge goes on",
            &surge,
            vec![pod("old-n1", &[]), pod("new-n1", &[])],
            "-old-n1 +n2",
        ),
    ] {
        let plan = check(
            spec.clone(),
            [on_n1, vec![pod("old-n2", &[]), pod("old-n3", &[])]].concat(),
        );
        let deleted = names(&plan.delete)
            .into_iter()
            .map(|name| format!("-{name}"));
        let steps: Vec<String> = deleted
            .chain(created_on(&plan).into_iter().map(|node| format!("+{node}")))
            .collect();
        assert_eq!(steps.join(" "), expected, "{what}");
    }
}

#[test]
fn younger_twin_goes_and_status_counts_nodes() {
    let twin = pod(
        "twin-n1",
        &[json!({"metadata": {"creationTimestamp": ago(1)}})],
    );
    let plan = check(
        json!({"minReadySeconds": 130}),
        vec![
            twin,
            pod("new-n1", &[]),
            pod("new-n2", &[in_phase("Pending")]),
        ],
    );
    assert_eq!(
        (names(&plan.delete), plan.alarm),
        (vec!["twin-n1"], Alarm(Some(ago(-30))))
    );
    let expected = json!({
        "desiredNumberScheduled": 3, "currentNumberScheduled": 2, "updatedNumberScheduled": 2, "numberReady": 1,
        "numberMisscheduled": 0, "numberUnavailable": 3, "observedGeneration": 4,
    });
    assert_eq!(json!(plan.status), expected);
}

#[test]
fn second_failed_pod_of_a_node_waits() {
    let mut back_off = BackOff::default();
    let mut run = |name| {
        check_on(
            json!({}),
            vec![node("n1", json!({}))],
            vec![pod(name, &[in_phase("Failed")])],
            &mut back_off,
        )
    };
    let (first, second) = (run("first-n1"), run("second-n1"));
    assert_eq!(
        (names(&first.delete), first.events[0].1.as_str()),
        (vec!["first-n1"], "FailedDaemonPod")
    );
    assert_eq!(
        (second.delete.len(), second.create.len(), second.alarm),
        (0, 0, Alarm(Some(ago(-1))))
    );
}

#[test]
fn extreme_values_give_a_node_at_most_one_new_pod() {
    let rolling = json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    let set: DaemonSet =
        workload(&[json!({"spec": {"minReadySeconds": 10, "updateStrategy": rolling}})]);
    let old = pod("old-n1", &[]);
    let sets = control_fixtures::extremes(&set)
        .into_iter()
        .map(|set| (set, old.clone()));
    let pods = control_fixtures::extremes(&old)
        .into_iter()
        .map(|pod| (set.clone(), pod));
    for (set, pod) in sets.chain(pods) {
        let cache = Cache::with(["n1", "n2"].map(|name| node(name, json!({}))), [pod]);
        assert!(
            plan(&set, &cache, &mut BackOff::default(), now())
                .create
                .len()
                <= 2
        );
    }
}
