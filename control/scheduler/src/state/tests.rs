use std::collections::BTreeSet;

use fairlead_api::network::Subnet;
use fairlead_objects::Cache;
use k8s_openapi::api::core::v1::Namespace;
use serde_json::{Value, json};

use super::*;
use crate::{pod_queue::Causes, profile::Profile, supply::Supply, volumes::Needs};

impl State {
    fn attempt(&self, pod: &Pod, cache: &Cache) -> Result<String, Unfit> {
        let (supply, needs, profile) = (
            Supply::of(cache, pod),
            Needs::of(pod, cache),
            Profile::default(),
        );
        self.place(&PendingPod::new(
            pod,
            supply.as_ref(),
            &cache.namespaces,
            &needs,
            &profile,
        ))
    }

    pub(crate) fn try_place_in(&self, pod: &Pod, cache: &Cache) -> Result<String, String> {
        self.attempt(pod, cache).map_err(|unfit| unfit.message)
    }

    pub(crate) fn try_place(&self, pod: &Pod) -> Result<String, String> {
        self.try_place_in(pod, &Cache::default())
    }
}

fn node(name: &str, more: Value) -> Node {
    let mut value = json!({
        "metadata": {"name": name, "labels": {"zone": name}},
        "spec": {},
        "status": {"allocatable": {"cpu": "2", "memory": "4Gi", "pods": "3"}},
    });
    for (key, field) in more.as_object().unwrap() {
        value["spec"][key] = field.clone();
    }
    serde_json::from_value(value).unwrap()
}

fn pod(name: &str, cpu: &str, more: Value) -> Pod {
    let mut value = json!({
        "metadata": {"name": name, "namespace": "shop", "uid": name, "ownerReferences": [
            {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "set", "controller": true},
        ]},
        "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]},
    });
    for (key, field) in more.as_object().unwrap() {
        value["spec"][key] = field.clone();
    }
    serde_json::from_value(value).unwrap()
}

fn state(nodes: &[Node]) -> State {
    let state = State::default();
    for node in nodes {
        state.set_node(&node.object_name().name, Some(Arc::new(node.clone())));
    }
    state
}

fn three() -> State {
    state(&["n1", "n2", "n3"].map(|name| node(name, json!({}))))
}

#[test]
fn replicas_spread_over_the_nodes() {
    let state = three();
    let placements: Vec<_> = ["a", "b", "c"]
        .map(|name| state.try_place(&pod(name, "100m", json!({}))).unwrap())
        .into();
    assert_eq!(placements, ["n1", "n2", "n3"]);
}

#[test]
fn placed_pod_counts_at_once_and_until_it_is_removed() {
    let state = state(&[node("n1", json!({}))]);
    assert_eq!(
        state.try_place(&pod("a", "2", json!({}))).as_deref(),
        Ok("n1")
    );
    let second = pod("b", "1", json!({}));
    assert_eq!(
        state.try_place(&second).unwrap_err(),
        "0/1 nodes are available: 1 Insufficient cpu."
    );
    state.remove_pod("a");
    assert_eq!(state.try_place(&second).as_deref(), Ok("n1"));
}

#[test]
fn node_that_claims_endless_capacity_gets_limited_pods() {
    let mut boastful = node("n1", json!({}));
    boastful.status = serde_json::from_value(json!({"allocatable": {"pods": "1000000"}})).unwrap();
    let state = state(&[boastful]);
    let mut stuck = pod("stuck", "0", json!({"nodeName": "n1"}));
    stuck.metadata.deletion_timestamp =
        serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    for number in 1..crate::node_info::PODS_MAX {
        stuck.metadata.uid = Some(number.to_string());
        state.set_pod(&stuck);
    }
    let place = |name: &str| state.try_place(&pod(name, "0", json!({})));
    assert_eq!(place("a").as_deref(), Ok("n1"));
    assert_eq!(
        place("b").unwrap_err(),
        "0/1 nodes are available: 1 Too many pods."
    );
}

#[test]
fn refusal_names_only_some_of_many_lacking_resources() {
    let requests = Value::from_iter((0..100).map(|number| (format!("a.example/{number}"), "1")));
    let containers = json!([{"name": "c", "resources": {"requests": requests}}]);
    let greedy = pod("a", "1", json!({"containers": containers}));
    let message = three().try_place(&greedy).unwrap_err();
    assert_eq!(message.matches("Insufficient").count(), 16, "{message}");
}

#[test]
fn shrinking_pod_holds_its_capacity_until_its_node_follows() {
    let state = state(&[node("n1", json!({}))]);
    let bound = |allocated: &str| {
        let mut bound = pod("a", "1", json!({"nodeName": "n1"}));
        let own = json!({"name": "c", "resources": {}, "allocatedResources": {"cpu": allocated}});
        bound.status = serde_json::from_value(json!({"containerStatuses": [own]})).unwrap();
        bound
    };
    let place = || state.try_place(&pod("b", "1", json!({})));
    state.set_pod(&bound("2"));
    assert!(place().unwrap_err().contains("Insufficient cpu"));
    assert!(crate::requests::has_shrunk(&bound("2"), &bound("1")));
    state.set_pod(&bound("1"));
    assert_eq!(place().as_deref(), Ok("n1"));
}

#[test]
fn pod_is_not_placed_again_while_its_binding_is_written() {
    let (state, pod) = (three(), pod("a", "2", json!({})));
    let cache = Cache::with([], [pod.clone()]);
    let is_due = || crate::pending::unplaced(&state, &cache, &pod.object_name()).is_some();
    assert!(is_due());
    state.try_place(&pod).unwrap();
    assert!(!is_due());
    // The write has failed.
    state.remove_pod("a");
    assert!(is_due());
}

#[test]
fn refusals_are_counted_in_upstreams_words() {
    let tainted = json!({"taints": [{"key": "dedicated", "value": "db", "effect": "NoSchedule"}]});
    let nodes = [
        node("n1", json!({"unschedulable": true})),
        node("n2", tainted),
        node("n3", json!({})),
    ];
    let big = pod("a", "3", json!({}));
    assert_eq!(
        state(&nodes).try_place(&big).unwrap_err(),
        "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint {dedicated: db}, \
             1 node(s) were unschedulable.",
    );
    assert_eq!(
        state(&[]).try_place(&big).unwrap_err(),
        "no nodes available to schedule pods"
    );
}

#[test]
fn pod_goes_only_where_its_spec_allows() {
    let in_zone = |operator: &str, values: Value| {
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{"matchExpressions": [{"key": "zone", "operator": operator, "values": values}]}],
        }}}})
    };
    let prefers = json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 10, "preference": {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["n3"]}]}},
    ]}}});
    for (what, spec, expected) in [
        (
            "selector",
            json!({"nodeSelector": {"zone": "n2"}}),
            Some("n2"),
        ),
        (
            "selector of nothing",
            json!({"nodeSelector": {"zone": "n9"}}),
            None,
        ),
        ("affinity", in_zone("In", json!(["n3"])), Some("n3")),
        (
            "negative affinity",
            in_zone("NotIn", json!(["n1", "n2"])),
            Some("n3"),
        ),
        ("preference", prefers, Some("n3")),
    ] {
        let placed = three().try_place(&pod("a", "100m", spec)).ok();
        assert_eq!(placed.as_deref(), expected, "{what}");
    }
}

#[test]
fn replicas_that_must_be_apart_never_share_a_node() {
    let state = three();
    let apart = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "web"}}},
    ]}}});
    let place = |name: &str| {
        let mut pod = pod(name, "0", apart.clone());
        pod.metadata.labels = Some([("app".to_owned(), "web".to_owned())].into());
        state.try_place(&pod)
    };
    let placements: BTreeSet<String> = ["a", "b", "c"].map(|name| place(name).unwrap()).into();
    assert_eq!(placements.len(), 3, "{placements:?}");
    assert_eq!(
        place("d").unwrap_err(),
        "0/3 nodes are available: 3 node(s) didn't match pod anti-affinity rules."
    );
    state.remove_pod("b");
    assert!(place("d").is_ok());
}

#[test]
fn pod_goes_where_its_subnet_has_an_address() {
    let state = three();
    let mut cache = Cache::with([], []);
    let subnet = json!({
        "metadata": {"name": "web"}, "spec": {"vpc": "shop", "cidrs": ["10.0.0.0/29"], "blockPrefixes": {"ipv4": 30}},
        "status": {"blocks": [{"cidr": "10.0.0.0/30", "node": "n3"}]},
    });
    let subnet: Subnet = serde_json::from_value(subnet).unwrap();
    cache
        .subnets
        .set(subnet.object_name(), Some(Arc::new(subnet)));
    let namespace =
        json!({"metadata": {"name": "shop", "labels": {"net.fairlead.io/vpc": "shop"}}});
    let namespace: Namespace = serde_json::from_value(namespace).unwrap();
    let name = namespace.object_name();
    cache
        .namespaces
        .set(name.clone(), Some(Arc::new(namespace)));
    for spec in [json!({}), json!({"hostNetwork": true})] {
        let early = pod("early", "100m", spec);
        assert_eq!(
            state.try_place_in(&early, &cache).unwrap_err(),
            "0/3 nodes are available: 3 node(s) had no network for the pod (Vpc shop does not exist)."
        );
    }
    let vpc = serde_json::from_value(json!({"status": {"vni": 7}})).unwrap();
    cache.vpcs.set(name, Some(Arc::new(vpc)));
    let place = |name: &str| {
        let pod = pod(name, "100m", json!({}));
        state.try_place_in(&pod, &cache)
    };
    let placements = ["a", "b", "c", "d"].map(|name| place(name).unwrap());
    // Two blocks of two.
    let nodes: BTreeSet<&String> = placements.iter().collect();
    assert_eq!(nodes.len(), 2, "{placements:?}");
    assert_eq!(
        place("e").unwrap_err(),
        "0/3 nodes are available: 3 node(s) had no free address of the pod's subnet."
    );
}

#[test]
fn host_port_is_taken_once_a_node_and_pods_are_counted() {
    let state = state(&[node("n1", json!({}))]);
    let ports =
        json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]}]});
    assert!(state.try_place(&pod("a", "0", ports.clone())).is_ok());
    let refused = state.try_place(&pod("b", "0", ports)).unwrap_err();
    assert!(
        refused.contains("1 node(s) didn't have free ports for the requested pod ports"),
        "{refused}"
    );
    for name in ["c", "d"] {
        assert!(state.try_place(&pod(name, "0", json!({}))).is_ok());
    }
    assert_eq!(
        state.try_place(&pod("e", "0", json!({}))).unwrap_err(),
        "0/1 nodes are available: 1 Too many pods."
    );
}

#[test]
fn tolerated_taint_keeps_nobody_off() {
    let taints = json!({"taints": [{"key": "gpu", "value": "a", "effect": "NoSchedule"}]});
    for (toleration, expected) in [
        (json!({"operator": "Exists"}), true),
        (json!({"key": "gpu", "operator": "Exists"}), true),
        (json!({"key": "gpu", "value": "a"}), true),
        (json!({"key": "gpu", "value": "b"}), false),
        (
            json!({"key": "gpu", "value": "a", "effect": "NoExecute"}),
            false,
        ),
    ] {
        let tolerant = pod("a", "0", json!({"tolerations": [toleration]}));
        let placed = state(&[node("n1", taints.clone())]).try_place(&tolerant);
        assert_eq!(placed.is_ok(), expected, "{toleration}");
    }
}

#[test]
fn refusal_says_which_changes_could_help() {
    let near = json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "db"}}},
    ]}}});
    let claiming =
        json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
    for (cpu, spec, expected) in [
        ("3", json!({}), Causes::NODES | Causes::CAPACITY),
        ("1", json!({"nodeSelector": {"zone": "n9"}}), Causes::NODES),
        ("1", near, Causes::NODES | Causes::PEERS),
        ("1", claiming, Causes::STORAGE),
    ] {
        let unfit = three()
            .attempt(&pod("a", cpu, spec), &Cache::default())
            .unwrap_err();
        assert_eq!(unfit.causes, expected, "{}", unfit.message);
    }
}

#[test]
fn samples_of_a_large_cluster_reach_every_node() {
    let nodes = Vec::from_iter((0..300).map(|number| node(&format!("n{number}"), json!({}))));
    let state = state(&nodes);
    let place = |number| state.try_place(&pod(&format!("p{number}"), "2", json!({})));
    let placements: Result<BTreeSet<String>, String> = (0..300).map(place).collect();
    assert_eq!(placements.unwrap().len(), 300);
    assert_eq!(
        place(300).unwrap_err(),
        "0/300 nodes are available: 300 Insufficient cpu."
    );
}

#[test]
fn number_of_a_removed_node_carries_nothing_over() {
    let state = three();
    let only = |zone: &str| pod(zone, "2", json!({"nodeSelector": {"zone": zone}}));
    assert_eq!(state.try_place(&only("n2")).as_deref(), Ok("n2"));
    state.set_node("n2", None);
    state.remove_pod("n2");
    state.set_node("n4", Some(Arc::new(node("n4", json!({})))));
    assert_eq!(state.try_place(&only("n4")).as_deref(), Ok("n4"));
    assert!(
        state
            .try_place(&only("n2"))
            .unwrap_err()
            .starts_with("0/3 nodes")
    );
}

#[test]
fn extreme_pod_or_node_leaves_no_trace_in_the_accounts() {
    let peers = json!({"topologyKey": "zone", "labelSelector": {}});
    let rules = json!({
        "affinity": {
            "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": peers}]},
            "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": {}}]},
        },
        "topologySpreadConstraints": [
            {"topologyKey": "zone", "labelSelector": {}, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"},
            {"topologyKey": "zone", "labelSelector": {}, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"},
        ],
        "overhead": {"cpu": "1m"},
    });
    let (odd, state) = (pod("odd", "100m", rules), three());
    for name in ["n1", "n2", "n3"] {
        state.set_pod(&pod(name, "1", json!({"nodeName": name})));
    }
    for mut odd in control_fixtures::extremes(&odd) {
        let _placed_or_not = state.try_place(&odd);
        odd.spec.as_mut().unwrap().node_name = Some("n1".to_owned());
        state.set_pod(&odd);
        state.remove_pod("odd");
    }
    let usual = node("n2", json!({}));
    for node in control_fixtures::extremes(&usual)
        .into_iter()
        .chain([usual])
    {
        state.set_node("n2", Some(Arc::new(node)));
        assert!(state.try_place(&odd).is_ok());
        state.remove_pod("odd");
    }
    assert_eq!(
        state
            .try_place(&pod("large", "1001m", json!({})))
            .unwrap_err(),
        "0/3 nodes are available: 3 Insufficient cpu."
    );
}
