//! Rules of pods about each other, against three nodes in two zones: `a1` and `a2` in `a`, `b1` in `b`. A fourth,
//! `bare`, has no zone.

use std::sync::Arc;

use fairlead_objects::{Object, Table};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use serde_json::{Value, json};

use crate::{
    node_info::{NodeInfo, PodInfo},
    nodes::Nodes,
    peers::Peers,
    pod_affinity::{self, PodAffinity},
    spread::{self, Spread},
};

const NODES: [&str; 4] = ["a1", "a2", "b1", "bare"];

#[derive(Default)]
struct World {
    nodes: Nodes,
    peers: Peers,
    namespaces: Table<Namespace>,
}

fn pod(namespace: &str, labels: &Value, spec: Value) -> Pod {
    let value = json!({
        "metadata": {"name": "p", "namespace": namespace, "labels": labels}, "spec": spec,
    });
    serde_json::from_value(value).expect("a pod")
}

impl World {
    /// With these pods, each given as its node, its namespace and its labels.
    fn with(pods: &[(&str, &str, Value)]) -> Self {
        let mut world = Self::default();
        for name in NODES {
            let mut labels = json!({"host": name});
            if name != "bare" {
                labels["zone"] = name[..1].into();
            }
            let taints = json!([{"key": "cold", "effect": "NoSchedule"}]);
            let taints = if name == "b1" { taints } else { json!([]) };
            let node =
                json!({"metadata": {"name": name, "labels": labels}, "spec": {"taints": taints}});
            let node: Node = serde_json::from_value(node).expect("a node");
            world.nodes.set(name, Some(Arc::new(node)));
        }
        for (name, team) in [("shop", "blue"), ("bank", "red")] {
            let namespace = json!({"metadata": {"name": name, "labels": {"team": team}}});
            let namespace: Namespace = serde_json::from_value(namespace).expect("a namespace");
            world
                .namespaces
                .set(namespace.object_name(), Some(Arc::new(namespace)));
        }
        for (node, namespace, labels) in pods {
            world.run(node, &pod(namespace, labels, json!({})));
        }
        world
    }

    fn run(&mut self, node: &str, pod: &Pod) {
        self.peers
            .insert(&PodInfo::new(pod).peer, self.nodes.number(node));
    }

    /// The nodes that the rules leave a pod, and what they say of the others.
    fn judge(&self, pod: &Pod) -> (Vec<&str>, Vec<&str>) {
        let peer = PodInfo::new(pod).peer;
        let affinity = PodAffinity::new(&peer, &self.peers, &self.nodes, &self.namespaces);
        let spread = Spread::new(pod, &peer, &self.peers, &self.nodes);
        let mut left = Vec::new();
        let mut told = Vec::new();
        for info in self.nodes.iter() {
            match spread.refusal(info).or_else(|| affinity.refusal(info)) {
                None => left.push(info.name.as_str()),
                Some(reason) => told.push(reason),
            }
        }
        told.dedup();
        (left, told)
    }
}

fn web() -> Value {
    json!({"app": "web", "rev": "2"})
}

/// The spec of a pod with one required term.
fn rule(kind: &str, mut term: Value, more: Value) -> Value {
    for (key, value) in more.as_object().expect("members") {
        term[key] = value.clone();
    }
    json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
}

fn about(topology_key: &str, app: &str) -> Value {
    json!({"topologyKey": topology_key, "labelSelector": {"matchLabels": {"app": app}}})
}

#[test]
fn pod_goes_near_and_apart_from_the_pods_it_names() {
    const NEAR: &str = "podAffinity";
    const APART: &str = "podAntiAffinity";
    let old = || json!({"app": "web", "rev": "1"});
    for (what, pods, spec, expected) in [
        (
            "apart by host",
            vec![("a1", "shop", web())],
            rule(APART, about("host", "web"), json!({})),
            vec!["a2", "b1", "bare"],
        ),
        (
            "apart by zone",
            vec![("a1", "shop", web())],
            rule(APART, about("zone", "web"), json!({})),
            vec!["b1", "bare"],
        ),
        (
            "near by zone",
            vec![("a1", "shop", json!({"app": "db"}))],
            rule(NEAR, about("zone", "db"), json!({})),
            vec!["a1", "a2"],
        ),
        (
            "near nobody",
            vec![],
            rule(NEAR, about("zone", "db"), json!({})),
            vec![],
        ),
        (
            "first of its kind",
            vec![],
            rule(NEAR, about("zone", "web"), json!({})),
            vec!["a1", "a2", "b1"],
        ),
        (
            "namesake elsewhere",
            vec![("a1", "bank", web())],
            rule(APART, about("host", "web"), json!({})),
            NODES.to_vec(),
        ),
        (
            "namespace by name",
            vec![("a1", "bank", web())],
            rule(APART, about("host", "web"), json!({"namespaces": ["bank"]})),
            vec!["a2", "b1", "bare"],
        ),
        (
            "namespaces by label",
            vec![("a1", "bank", web()), ("a2", "shop", web())],
            rule(
                APART,
                about("host", "web"),
                json!({"namespaceSelector": {"matchLabels": {"team": "red"}}}),
            ),
            vec!["a2", "b1", "bare"],
        ),
        (
            "all namespaces",
            vec![("a1", "bank", web()), ("a2", "shop", web())],
            rule(
                APART,
                about("host", "web"),
                json!({"namespaceSelector": {}}),
            ),
            vec!["b1", "bare"],
        ),
        (
            "apart from its own revision",
            vec![("a1", "shop", old()), ("a2", "shop", web())],
            rule(
                APART,
                about("host", "web"),
                json!({"matchLabelKeys": ["rev"]}),
            ),
            vec!["a1", "b1", "bare"],
        ),
        (
            "apart from other revisions",
            vec![("a1", "shop", old()), ("a2", "shop", web())],
            rule(
                APART,
                about("host", "web"),
                json!({"mismatchLabelKeys": ["rev"]}),
            ),
            vec!["a2", "b1", "bare"],
        ),
        (
            "a selector that is absent selects nobody",
            vec![("a1", "shop", web())],
            rule(APART, json!({"topologyKey": "host"}), json!({})),
            NODES.to_vec(),
        ),
    ] {
        let world = World::with(&pods);
        let (left, _) = world.judge(&pod("shop", &web(), spec));
        assert_eq!(left, expected, "{what}");
    }
}

#[test]
fn pod_that_runs_keeps_others_away_by_its_own_rule() {
    let mut world = World::with(&[]);
    let alone = rule("podAntiAffinity", about("zone", "web"), json!({}));
    world.run("a1", &pod("shop", &json!({"app": "db"}), alone));
    let told = vec!["node(s) didn't satisfy existing pods anti-affinity rules"];
    assert_eq!(
        world.judge(&pod("shop", &web(), json!({}))),
        (vec!["b1", "bare"], told)
    );
    assert_eq!(world.judge(&pod("bank", &web(), json!({}))).0, NODES);
    assert_eq!(
        world.judge(&pod("shop", &json!({"app": "x"}), json!({}))).0,
        NODES
    );
}

#[test]
fn decision_reads_only_the_rules_that_can_be_about_its_namespace() {
    let mut world = World::with(&[]);
    for more in [json!({}), json!({"namespaceSelector": {}})] {
        let spec = rule("podAntiAffinity", about("host", "web"), more);
        world.run("a1", &pod("bank", &web(), spec));
    }
    let read = |namespace| world.peers.groups_with_rules_for(namespace).count();
    assert_eq!([read("bank"), read("shop")], [2, 1]);
    assert_eq!(world.nodes.domains("made-up").count, 0);
}

#[test]
fn refusals_have_upstreams_words() {
    let world = World::with(&[("a1", "shop", web())]);
    for (spec, expected) in [
        (
            rule("podAffinity", about("zone", "db"), json!({})),
            "node(s) didn't match pod affinity rules",
        ),
        (
            rule("podAntiAffinity", about("host", "web"), json!({})),
            "node(s) didn't match pod anti-affinity rules",
        ),
    ] {
        assert_eq!(world.judge(&pod("shop", &web(), spec)).1, [expected]);
    }
}

fn spread_by_zone(more: Value) -> Value {
    let mut constraint = json!({
        "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    });
    for (key, value) in more.as_object().expect("members") {
        constraint[key] = value.clone();
    }
    json!({"topologySpreadConstraints": [constraint]})
}

#[test]
fn pods_are_spread_as_evenly_as_they_ask() {
    let one = || vec![("a1", "shop", web())];
    let two = || vec![("a1", "shop", web()), ("b1", "shop", web())];
    let in_a = |mut spec: Value| {
        spec["nodeSelector"] = json!({"zone": "a"});
        spec
    };
    for (what, pods, spec, expected) in [
        (
            "the other zone",
            one(),
            spread_by_zone(json!({})),
            vec!["b1"],
        ),
        (
            "a larger skew",
            one(),
            spread_by_zone(json!({"maxSkew": 2})),
            vec!["a1", "a2", "b1"],
        ),
        (
            "even already",
            two(),
            spread_by_zone(json!({})),
            vec!["a1", "a2", "b1"],
        ),
        (
            "too few zones",
            two(),
            spread_by_zone(json!({"minDomains": 3})),
            vec![],
        ),
        (
            "other namespaces",
            vec![("a1", "bank", web())],
            spread_by_zone(json!({})),
            vec!["a1", "a2", "b1"],
        ),
        (
            "other revisions",
            vec![("a1", "shop", json!({"app": "web", "rev": "1"}))],
            spread_by_zone(json!({"matchLabelKeys": ["rev"]})),
            vec!["a1", "a2", "b1"],
        ),
        // The pod itself cannot go to `b`, so that `b` is empty does not count.
        (
            "its own nodes",
            one(),
            in_a(spread_by_zone(json!({}))),
            vec!["a1", "a2", "b1"],
        ),
        (
            "all nodes",
            one(),
            in_a(spread_by_zone(json!({"nodeAffinityPolicy": "Ignore"}))),
            vec!["b1"],
        ),
        (
            "tainted nodes",
            one(),
            spread_by_zone(json!({"nodeTaintsPolicy": "Honor"})),
            vec!["a1", "a2", "b1"],
        ),
        (
            "only a preference",
            one(),
            spread_by_zone(json!({"whenUnsatisfiable": "ScheduleAnyway"})),
            NODES.to_vec(),
        ),
    ] {
        let world = World::with(&pods);
        let (left, _) = world.judge(&pod("shop", &web(), spec));
        assert_eq!(left, expected, "{what}");
    }
}

#[test]
fn pod_that_stops_counts_for_affinity_but_not_for_spread() {
    let mut world = World::with(&[]);
    let mut leaving = pod("shop", &web(), json!({}));
    leaving.metadata.deletion_timestamp =
        Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).expect("a time"));
    world.run("a1", &leaving);
    let (left, told) = world.judge(&pod("shop", &web(), spread_by_zone(json!({}))));
    assert_eq!(left, ["a1", "a2", "b1"]);
    assert_eq!(
        told,
        ["node(s) didn't match pod topology spread constraints (missing required label)"]
    );
    let apart = rule("podAntiAffinity", about("host", "web"), json!({}));
    assert_eq!(
        world.judge(&pod("shop", &web(), apart)).0,
        ["a2", "b1", "bare"]
    );
}

#[test]
fn preferences_rank_the_nodes() {
    let preference = |kind: &str, topology_key: &str| {
        let term = json!({"weight": 10, "podAffinityTerm": about(topology_key, "web")});
        json!({"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution": [term]}}})
    };
    let world = World::with(&[("a1", "shop", web())]);
    let fitting: Vec<&NodeInfo> = world.nodes.iter().collect();
    for (what, spec, expected) in [
        (
            "near",
            preference("podAffinity", "zone"),
            [1.0, 1.0, 0.0, 0.0],
        ),
        (
            "apart",
            preference("podAntiAffinity", "host"),
            [0.0, 1.0, 1.0, 1.0],
        ),
        ("nothing", json!({}), [0.0; 4]),
    ] {
        let peer = PodInfo::new(&pod("shop", &web(), spec)).peer;
        let scores = pod_affinity::scores(
            &peer,
            &fitting,
            &world.peers,
            &world.nodes,
            &world.namespaces,
        );
        assert_eq!(scores, expected, "{what}");
    }
    let spec = spread_by_zone(json!({"whenUnsatisfiable": "ScheduleAnyway"}));
    let even = pod("shop", &web(), spec);
    let peer = PodInfo::new(&even).peer;
    let scores = spread::scores(&even, &peer, &fitting, &world.peers, &world.nodes);
    assert_eq!(scores, [0.0, 0.0, 1.0, 0.0], "the empty zone first");
}
