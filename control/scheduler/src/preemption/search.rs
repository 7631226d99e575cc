//! The search for victims on one node.
//!
//! It holds the lock that the informer needs. The filters about other nodes build tables of the whole cluster, so
//! they run only where the node's own filters pass, and for most pods only twice there.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::{Budget, Preemption, lower};
use crate::{
    cluster::{Cluster, PendingPod},
    filter,
    node_info::{NodeInfo, PodInfo},
};

/// A pod that may leave, and whether a budget protects it.
type Candidate<'a> = (&'a PodInfo, bool);

/// What stays the same from node to node.
pub(super) struct Search<'a> {
    pub(super) pending_pod: &'a PendingPod<'a>,
    pub(super) budgets: &'a [Budget],
    /// Runs all filters.
    pub(super) passes_all: &'a dyn Fn(&Cluster, &NodeInfo) -> bool,
}

impl Search<'_> {
    /// Takes all pods of lower priority off the node, then puts back each one that leaves enough room.
    pub(super) fn on_node(&self, cluster: &mut Cluster, node: String) -> Option<Preemption> {
        let info = cluster.nodes.get(&node)?;
        let mut emptied = NodeInfo::default();
        emptied.set_node(info.node.clone());
        if !self.passes_own(&emptied) {
            return None;
        }
        let mut removed: Vec<PodInfo> = lower(info, self.pending_pod).cloned().collect();
        removed.sort_by(|one, other| one.precedence.rank().cmp(&other.precedence.rank()));
        let candidates = in_order_of_reprieve(&removed, self.budgets);
        let victims = catch_unwind(AssertUnwindSafe(|| {
            self.victims(cluster, &node, &candidates)
        }));
        // The pods come back even after a panic, or the node would seem to have capacity.
        for pod_info in &removed {
            cluster.set(&pod_info.precedence.uid, &node, pod_info.clone());
        }
        let victims = victims.unwrap_or_else(|panic| resume_unwind(panic))?;
        let violations = victims
            .iter()
            .filter(|(_, is_protected)| *is_protected)
            .count();
        let mut victims =
            Vec::from_iter(victims.iter().map(|(victim, _)| victim.precedence.clone()));
        victims.sort_by(|one, other| one.rank().cmp(&other.rank()));
        Some(Preemption {
            node,
            victims,
            violations,
        })
    }

    /// Whether the filters pass that look only at the node and its pods.
    fn passes_own(&self, info: &NodeInfo) -> bool {
        filter::refusal(self.pending_pod.pod, &self.pending_pod.pod_info, info).is_none()
    }

    fn victims<'r>(
        &self,
        cluster: &mut Cluster,
        node: &str,
        candidates: &[Candidate<'r>],
    ) -> Option<Vec<Candidate<'r>>> {
        let has_capacity = |cluster: &Cluster| {
            cluster
                .nodes
                .get(node)
                .is_some_and(|info| self.passes_own(info))
        };
        let fits = |cluster: &Cluster| {
            let info = cluster.nodes.get(node);
            has_capacity(cluster) && info.is_some_and(|info| (self.passes_all)(cluster, info))
        };
        take_off(cluster, candidates);
        if !fits(cluster) {
            return None;
        }
        let victims = reprieve(cluster, node, candidates, has_capacity);
        if fits(cluster) {
            return Some(victims);
        }
        // A pod that was put back is in the way by a rule, not by its size.
        take_off(cluster, candidates);
        Some(reprieve(cluster, node, candidates, fits))
    }
}

fn take_off(cluster: &mut Cluster, candidates: &[Candidate<'_>]) {
    for (pod_info, _) in candidates {
        cluster.remove(&pod_info.precedence.uid);
    }
}

/// Puts back each candidate with which the pending pod still `fits`, and returns the others.
fn reprieve<'r>(
    cluster: &mut Cluster,
    node: &str,
    candidates: &[Candidate<'r>],
    fits: impl Fn(&Cluster) -> bool,
) -> Vec<Candidate<'r>> {
    let mut victims = Vec::new();
    for &(pod_info, is_protected) in candidates {
        cluster.set(&pod_info.precedence.uid, node, pod_info.clone());
        if !fits(cluster) {
            cluster.remove(&pod_info.precedence.uid);
            victims.push((pod_info, is_protected));
        }
    }
    victims
}

/// The pods that a budget protects come first, and those that are leaving anyway come last.
fn in_order_of_reprieve<'a>(pod_infos: &'a [PodInfo], budgets: &[Budget]) -> Vec<Candidate<'a>> {
    let mut left: Vec<i64> = budgets.iter().map(|budget| budget.allowed).collect();
    let mut ordered = Vec::new();
    for pod_info in pod_infos {
        let peer = &pod_info.peer;
        let mut is_protected = false;
        for (budget, left) in budgets.iter().zip(&mut left) {
            if !peer.is_terminating
                && budget.namespace == peer.namespace
                && budget.selector.matches(&peer.labels)
            {
                *left -= 1;
                is_protected |= *left < 0;
            }
        }
        ordered.push((pod_info, is_protected));
    }
    ordered.sort_by_key(|(pod_info, is_protected)| (!is_protected, pod_info.peer.is_terminating));
    ordered
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, sync::Arc};

    use control_fixtures::{patched, pod};
    use fairlead_objects::Table;
    use serde_json::json;

    use super::*;

    #[test]
    fn tables_of_the_cluster_are_not_built_for_each_victim() {
        let sized = |priority: i32, cpu: i32| {
            let container =
                json!({"name": "c", "resources": {"requests": {"cpu": cpu.to_string()}}});
            json!({"spec": {"priority": priority, "containers": [container]}})
        };
        let elsewhere = json!({"spec": {"nodeSelector": {"a": "b"}}});
        for (patches, expected) in [
            (vec![sized(5, 3)], (Some(3), 2)),
            (vec![sized(5, 20)], (None, 0)),
            (vec![sized(5, 3), elsewhere], (None, 0)),
        ] {
            let mut cluster = Cluster::default();
            let node = json!({"metadata": {"name": "n1"}, "status": {"allocatable": {"cpu": "20", "pods": "99"}}});
            cluster.nodes.set("n1", Some(Arc::new(patched(node, &[]))));
            for number in 0..20 {
                let (name, priority) = (format!("p{number}"), if number == 0 { 9 } else { 1 });
                cluster.set(
                    &name,
                    "n1",
                    PodInfo::new(&pod(&name, &[sized(priority, 1)])),
                );
            }
            let (urgent, namespaces, builds) =
                (pod("urgent", &patches), Table::default(), Cell::new(0));
            let (needs, profile) = Default::default();
            let pending_pod = PendingPod::new(&urgent, None, &namespaces, &needs, &profile);
            let search = Search {
                pending_pod: &pending_pod,
                budgets: &[],
                passes_all: &|cluster, info| {
                    builds.set(builds.get() + 1);
                    cluster.filter(&pending_pod)(info).is_none()
                },
            };
            let found = search.on_node(&mut cluster, "n1".to_owned());
            assert_eq!(
                (found.map(|found| found.victims.len()), builds.get()),
                expected
            );
            assert_eq!(cluster.nodes.get("n1").unwrap().count(), 20);
        }
    }

    #[test]
    fn panic_in_a_search_leaves_the_cluster_as_it_was() {
        let of_priority =
            |name, priority: i32| pod(name, &[json!({"spec": {"priority": priority}})]);
        let mut cluster = Cluster::default();
        let node = json!({"metadata": {"name": "n1"}, "status": {"allocatable": {"pods": "2"}}});
        cluster.nodes.set("n1", Some(Arc::new(patched(node, &[]))));
        cluster.set("low", "n1", PodInfo::new(&of_priority("low", 1)));
        cluster.nominate(&of_priority("nominee", 9), Some("n1"));
        let (urgent, namespaces) = (of_priority("urgent", 5), Table::default());
        let (needs, profile) = Default::default();
        let pending_pod = PendingPod::new(&urgent, None, &namespaces, &needs, &profile);
        let search = Search {
            pending_pod: &pending_pod,
            budgets: &[],
            passes_all: &|_, _| panic!("a broken filter"),
        };
        let searched = catch_unwind(AssertUnwindSafe(|| {
            cluster.with_nominees(&pending_pod, |cluster| {
                search.on_node(cluster, "n1".to_owned())
            })
        }));
        assert!(searched.is_err());
        assert!(cluster.is_placed("low") && !cluster.is_placed("nominee"));
    }
}
