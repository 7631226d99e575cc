//! Chooses the pods of lower priority that must leave so that a pod fits.
//!
//! Source: the plugin `DefaultPreemption` of kube-scheduler, for the order of victims and of nodes.

mod search;

use std::cmp::Reverse;

use fairlead_api::selector::LabelSelector;
use fairlead_objects::Object;

use self::search::Search;
use crate::{
    cluster::{Cluster, PendingPod},
    node_info::{NodeInfo, PodInfo},
    precedence::Precedence,
};

/// The search ends after this many possible nodes, if one of them breaks no budget.
const CANDIDATES_MAX: usize = 100;

/// How many more of some pods a PodDisruptionBudget allows to leave.
pub(crate) struct Budget {
    pub(crate) namespace: String,
    pub(crate) selector: LabelSelector,
    pub(crate) allowed: i64,
}

/// A node, and the pods to delete from it.
#[derive(Debug)]
pub(crate) struct Preemption {
    pub(crate) node: String,
    /// The most important one first. Empty while earlier victims are leaving.
    pub(crate) victims: Vec<Precedence>,
    /// How many of the victims a budget protects.
    violations: usize,
}

impl Preemption {
    /// Sorts the node whose victims matter least first.
    fn cost(&self) -> impl Ord + use<> {
        let first = self.victims.first();
        // The offset keeps a further victim of negative priority from lowering the sum.
        let weights = self
            .victims
            .iter()
            .map(|victim| i64::from(victim.priority) - i64::from(i32::MIN));
        (
            self.violations,
            first.map(|victim| victim.priority),
            weights.sum::<i64>(),
            self.victims.len(),
            Reverse(first.map(|victim| victim.started)),
        )
    }
}

/// Returns `None` if the pod may not preempt, or if no node would take it. Leaves `cluster` as it was.
pub(crate) fn plan(
    cluster: &mut Cluster,
    pending_pod: &PendingPod<'_>,
    budgets: &[Budget],
) -> Option<Preemption> {
    let policy = pending_pod.pod.spec.as_ref()?.preemption_policy.as_deref();
    if policy != Some("PreemptLowerPriority")
        || !cluster.has_lower(pending_pod.pod_info.precedence.priority)
    {
        return None;
    }
    let search = Search {
        pending_pod,
        budgets,
        passes_all: &|cluster, info| cluster.filter(pending_pod)(info).is_none(),
    };
    let nominated = cluster
        .nominated(pending_pod.pod.uid())
        .filter(|info| lower(info, pending_pod).any(|pod_info| pod_info.precedence.is_preempted));
    // Unless the node has become useless, a second set of victims would be one too many.
    if let Some(node) = nominated.map(|info| info.name.clone())
        && let Some(awaited) = search.on_node(cluster, node)
    {
        let victims = Vec::new();
        return Some(Preemption { victims, ..awaited });
    }
    let nodes = cluster.nodes.iter();
    let nodes = nodes.filter(|info| lower(info, pending_pod).next().is_some());
    let nodes: Vec<String> = nodes.map(|info| info.name.clone()).collect();
    let mut candidates: Vec<Preemption> = Vec::new();
    for node in nodes {
        candidates.extend(search.on_node(cluster, node));
        if candidates.len() >= CANDIDATES_MAX && candidates.iter().any(|one| one.violations == 0) {
            break;
        }
    }
    candidates.into_iter().min_by_key(Preemption::cost)
}

fn lower<'a>(
    info: &'a NodeInfo,
    pending_pod: &PendingPod<'_>,
) -> impl Iterator<Item = &'a PodInfo> + use<'a> {
    let priority = pending_pod.pod_info.precedence.priority;
    info.pod_infos()
        .filter(move |pod_info| pod_info.precedence.priority < priority)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_objects::Table;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{Value, json};

    use super::*;
    use crate::precedence::CONDITION;
    use crate::state::State;

    /// The node, the name, the priority and the CPUs of a pod.
    type Placed = (&'static str, &'static str, i32, &'static str);

    fn pod((node, name, priority, cpu): Placed, patch: &Value) -> Pod {
        let pod = json!({
            "metadata": {"name": name, "namespace": "shop", "uid": name, "labels": {"app": name}},
            "spec": {
                "nodeName": node, "priority": priority, "preemptionPolicy": "PreemptLowerPriority",
                "containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}],
            },
        });
        serde_json::from_value(fairlead_api::patch::merge(&pod, patch).unwrap()).unwrap()
    }

    /// The nodes `n1` and `n2`, with 4 CPUs each.
    fn state(pods: &[Placed]) -> State {
        let state = State::default();
        for name in ["n1", "n2"] {
            let node = json!({
                "metadata": {"name": name, "labels": {"host": name}},
                "status": {"allocatable": {"cpu": "4", "pods": "9"}},
            });
            state.set_node(name, Some(Arc::new(serde_json::from_value(node).unwrap())));
        }
        for placed in pods {
            state.set_pod(&pod(*placed, &json!({})));
        }
        state
    }

    /// `node: victims`, or nothing.
    fn preempt(state: &State, pod: &Pod, budgets: &[Budget]) -> String {
        let (namespaces, needs, profile) =
            (Table::default(), Default::default(), Default::default());
        let plan = state.preempt(
            &PendingPod::new(pod, None, &namespaces, &needs, &profile),
            budgets,
        );
        plan.map_or_else(String::new, |plan| {
            let names: Vec<_> = plan.victims.into_iter().map(|victim| victim.uid).collect();
            format!("{}: {}", plan.node, names.join(" "))
        })
    }

    const URGENT: Placed = ("", "urgent", 10, "2");

    #[test]
    fn fewest_and_least_important_pods_make_room() {
        let cases: [(&[Placed], &str); 6] = [
            (&[("n1", "a", 10, "4"), ("n2", "b", 11, "4")], ""),
            (&[("n1", "a", 5, "4"), ("n2", "b", 1, "4")], "n2: b"),
            (
                &[
                    ("n1", "a", 1, "2"),
                    ("n1", "b", 2, "2"),
                    ("n2", "c", 20, "4"),
                ],
                "n1: a",
            ),
            (
                &[
                    ("n1", "a", 1, "1"),
                    ("n1", "b", 20, "3"),
                    ("n2", "c", 9, "4"),
                ],
                "n2: c",
            ),
            (
                &[
                    ("n1", "a", 1, "1"),
                    ("n1", "b", 2, "1"),
                    ("n1", "c", 3, "2"),
                    ("n2", "d", 3, "4"),
                ],
                "n1: b a",
            ),
            (
                &[
                    ("n1", "a", -1, "1"),
                    ("n1", "b", -1, "1"),
                    ("n1", "c", 20, "2"),
                    ("n2", "d", -1, "4"),
                ],
                "n2: d",
            ),
        ];
        for (pods, expected) in cases {
            assert_eq!(
                preempt(&state(pods), &pod(URGENT, &json!({})), &[]),
                expected,
                "{pods:?}"
            );
        }
    }

    #[test]
    fn pods_own_rules_limit_the_choice() {
        let term = json!([{"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "b"}}}]);
        let apart =
            json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": term}});
        for (spec, expected) in [
            (json!({"preemptionPolicy": "Never"}), ""),
            (json!({"nodeSelector": {"host": "n2"}}), "n2: c"),
            (json!({"affinity": apart}), "n1: b a"),
        ] {
            let state = state(&[
                ("n1", "a", 1, "4"),
                ("n1", "b", 2, "0"),
                ("n2", "c", 5, "4"),
            ]);
            assert_eq!(
                preempt(&state, &pod(URGENT, &json!({"spec": spec})), &[]),
                expected
            );
        }
    }

    #[test]
    fn budget_protects_a_pod_while_there_is_another_way() {
        for (selector, allowed, expected) in [
            ("app=a", 1, "n1: a"),
            ("app=a", 0, "n1: b"),
            ("app in (a,b)", 0, "n2: c"),
            ("app", 0, "n1: a"),
        ] {
            let state = state(&[
                ("n1", "a", 1, "2"),
                ("n1", "b", 2, "2"),
                ("n2", "c", 5, "4"),
            ]);
            let budget = Budget {
                namespace: "shop".to_owned(),
                selector: LabelSelector::parse(selector).unwrap(),
                allowed,
            };
            assert_eq!(
                preempt(&state, &pod(URGENT, &json!({})), &[budget]),
                expected,
                "{selector}"
            );
        }
    }

    #[test]
    fn capacity_is_kept_for_the_pod_that_made_it() {
        let victim = ("n1", "a", 1, "4");
        let state = state(&[victim, ("n2", "b", 2, "4")]);
        let urgent = pod(URGENT, &json!({}));
        assert_eq!(preempt(&state, &urgent, &[]), "n1: a");
        let leaving = json!({
            "metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"},
            "status": {"conditions": [{"type": CONDITION.0, "reason": CONDITION.1, "status": "True"}]},
        });
        state.set_pod(&pod(victim, &leaving));
        assert_eq!(preempt(&state, &urgent, &[]), "n1: ");
        state.remove_pod("a");
        let place = |pod: &Pod| state.try_place(pod).ok();
        assert_eq!(place(&pod(("", "successor", 1, "4"), &json!({}))), None);
        assert_eq!(place(&urgent).as_deref(), Some("n1"));
        assert_eq!(
            place(&pod(("", "small", 1, "2"), &json!({}))).as_deref(),
            Some("n1")
        );
    }
}
