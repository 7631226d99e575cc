use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fairlead_objects::{Object, Table};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};

use super::{
    cluster::{Applicant, Cluster},
    node_info::Resident,
    preemption::{self, Budget, Preemption},
    volumes::Needs,
};
use crate::{network::Supply, pod_state};

/// The [`Cluster`], shared between the loop that places pods and the informer that reports changes.
#[derive(Default)]
pub(super) struct State {
    inner: Mutex<Cluster>,
}

impl State {
    pub(super) fn set_node(&self, name: &str, node: Option<Arc<Node>>) {
        let mut inner = self.inner();
        let info = inner.nodes.entry(name.to_owned()).or_default();
        info.set_node(node);
        if info.node.is_none() && info.count() == 0 {
            inner.nodes.remove(name);
        }
    }

    /// Counts a bound pod where it is bound.
    pub(super) fn set_pod(&self, pod: &Pod) {
        if let Some(node) = pod_state::node(pod) {
            let mut inner = self.inner();
            inner.nominate(pod, None);
            inner.set(pod.uid(), node, Resident::new(pod));
        }
    }

    pub(super) fn remove_pod(&self, uid: &str) {
        self.inner().remove(uid);
    }

    /// Whether a pod counts on a node.
    pub(super) fn is_placed(&self, uid: &str) -> bool {
        self.inner().is_placed(uid)
    }

    /// Reserves room for a pod on a node, or ends the reservation. Returns whether one has ended.
    pub(super) fn nominate(&self, pod: &Pod, node: Option<&str>) -> bool {
        self.inner().nominate(pod, node)
    }

    /// The node for a pod, which counts there from now on; or why there is none. `supply` is where it would
    /// get an address, if not everywhere.
    pub(super) fn place(
        &self,
        pod: &Pod,
        supply: Option<&Supply>,
        namespaces: &Table<Namespace>,
        needs: &Needs,
    ) -> Result<String, String> {
        let applicant = Applicant::new(pod, supply, namespaces, needs);
        let mut inner = self.inner();
        let node = inner.with_nominees(&applicant, |inner| inner.best(&applicant))?;
        inner.nominate(pod, None);
        inner.set(pod.uid(), &node, applicant.resident);
        Ok(node)
    }

    /// For a pod that fits nowhere: the pods that must leave so that it does. The room is reserved for it.
    pub(super) fn preempt(
        &self,
        pod: &Pod,
        supply: Option<&Supply>,
        namespaces: &Table<Namespace>,
        needs: &Needs,
        budgets: &[Budget],
    ) -> Option<Preemption> {
        let applicant = Applicant::new(pod, supply, namespaces, needs);
        let mut inner = self.inner();
        let plan = inner.with_nominees(&applicant, |inner| {
            preemption::plan(inner, &applicant, budgets)
        });
        inner.nominate(pod, plan.as_ref().map(|plan| plan.node.as_str()));
        plan
    }

    fn inner(&self) -> MutexGuard<'_, Cluster> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use fairlead_api::network::Subnet;
    use fairlead_objects::Cache;
    use k8s_openapi::api::core::v1::Namespace;
    use serde_json::{Value, json};

    use super::*;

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
        let places: Vec<_> = ["a", "b", "c"]
            .map(|name| {
                state
                    .place(
                        &pod(name, "100m", json!({})),
                        None,
                        &Table::default(),
                        &Needs::default(),
                    )
                    .unwrap()
            })
            .into();
        assert_eq!(places, ["n1", "n2", "n3"]);
    }

    #[test]
    fn placed_pod_counts_at_once_and_until_it_is_removed() {
        let state = state(&[node("n1", json!({}))]);
        assert_eq!(
            state
                .place(
                    &pod("a", "2", json!({})),
                    None,
                    &Table::default(),
                    &Needs::default()
                )
                .as_deref(),
            Ok("n1")
        );
        let second = pod("b", "1", json!({}));
        assert_eq!(
            state
                .place(&second, None, &Table::default(), &Needs::default())
                .unwrap_err(),
            "0/1 nodes are available: 1 Insufficient cpu."
        );
        state.remove_pod("a");
        assert_eq!(
            state
                .place(&second, None, &Table::default(), &Needs::default())
                .as_deref(),
            Ok("n1")
        );
    }

    #[test]
    fn shrinking_pod_holds_its_room_until_its_node_follows() {
        let state = state(&[node("n1", json!({}))]);
        let bound = |allocated: &str| {
            let mut bound = pod("a", "1", json!({"nodeName": "n1"}));
            let own =
                json!({"name": "c", "resources": {}, "allocatedResources": {"cpu": allocated}});
            bound.status = serde_json::from_value(json!({"containerStatuses": [own]})).unwrap();
            bound
        };
        let place = || {
            state.place(
                &pod("b", "1", json!({})),
                None,
                &Table::default(),
                &Needs::default(),
            )
        };
        state.set_pod(&bound("2"));
        assert!(place().unwrap_err().contains("Insufficient cpu"));
        assert!(super::super::requests::has_shrunk(&bound("2"), &bound("1")));
        state.set_pod(&bound("1"));
        assert_eq!(place().as_deref(), Ok("n1"));
    }

    #[test]
    fn pod_is_not_placed_again_while_its_binding_is_written() {
        let (state, pod) = (three(), pod("a", "2", json!({})));
        let cache = Cache::with([], [pod.clone()]);
        let is_due = || crate::scheduler::unplaced(&state, &cache, &pod.object_name()).is_some();
        assert!(is_due());
        state
            .place(&pod, None, &Table::default(), &Needs::default())
            .unwrap();
        assert!(!is_due());
        // The write has failed.
        state.remove_pod("a");
        assert!(is_due());
    }

    #[test]
    fn refusals_are_counted_in_upstreams_words() {
        let tainted =
            json!({"taints": [{"key": "dedicated", "value": "db", "effect": "NoSchedule"}]});
        let nodes = [
            node("n1", json!({"unschedulable": true})),
            node("n2", tainted),
            node("n3", json!({})),
        ];
        let big = pod("a", "3", json!({}));
        assert_eq!(
            state(&nodes)
                .place(&big, None, &Table::default(), &Needs::default())
                .unwrap_err(),
            "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint {dedicated: db}, \
             1 node(s) were unschedulable.",
        );
        assert_eq!(
            state(&[])
                .place(&big, None, &Table::default(), &Needs::default())
                .unwrap_err(),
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
            let placed = three()
                .place(
                    &pod("a", "100m", spec),
                    None,
                    &Table::default(),
                    &Needs::default(),
                )
                .ok();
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
            state.place(&pod, None, &Table::default(), &Needs::default())
        };
        let places: BTreeSet<String> = ["a", "b", "c"].map(|name| place(name).unwrap()).into();
        assert_eq!(places.len(), 3, "{places:?}");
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
        cache.namespaces.set(name, Some(Arc::new(namespace)));
        let place = |name: &str| {
            let pod = pod(name, "100m", json!({}));
            state.place(
                &pod,
                Supply::of(&cache, &pod).as_ref(),
                &Table::default(),
                &Needs::default(),
            )
        };
        let places = ["a", "b", "c", "d"].map(|name| place(name).unwrap());
        // Two blocks of two.
        let nodes: BTreeSet<&String> = places.iter().collect();
        assert_eq!(nodes.len(), 2, "{places:?}");
        assert_eq!(
            place("e").unwrap_err(),
            "0/3 nodes are available: 3 node(s) had no free address of the pod's subnet."
        );
    }

    #[test]
    fn host_port_is_taken_once_a_node_and_pods_are_counted() {
        let state = state(&[node("n1", json!({}))]);
        let ports = json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]}]});
        assert!(
            state
                .place(
                    &pod("a", "0", ports.clone()),
                    None,
                    &Table::default(),
                    &Needs::default()
                )
                .is_ok()
        );
        let refused = state
            .place(
                &pod("b", "0", ports),
                None,
                &Table::default(),
                &Needs::default(),
            )
            .unwrap_err();
        assert!(
            refused.contains("1 node(s) didn't have free ports for the requested pod ports"),
            "{refused}"
        );
        for name in ["c", "d"] {
            assert!(
                state
                    .place(
                        &pod(name, "0", json!({})),
                        None,
                        &Table::default(),
                        &Needs::default()
                    )
                    .is_ok()
            );
        }
        assert_eq!(
            state
                .place(
                    &pod("e", "0", json!({})),
                    None,
                    &Table::default(),
                    &Needs::default()
                )
                .unwrap_err(),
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
            let placed = state(&[node("n1", taints.clone())]).place(
                &tolerant,
                None,
                &Table::default(),
                &Needs::default(),
            );
            assert_eq!(placed.is_ok(), expected, "{toleration}");
        }
    }
}
