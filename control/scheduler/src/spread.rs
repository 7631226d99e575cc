//! How evenly pods must be spread: topology spread constraints.
//!
//! Source: `k8s.io/kubernetes/pkg/scheduler/framework/plugins/podtopologyspread`.

use std::collections::HashSet;

use fairlead_api::{balancing::ZONE_LABEL, placement, selector::LabelSelector};
use k8s_openapi::api::core::v1::{Pod, TopologySpreadConstraint};

use crate::{
    filter,
    node_info::{NodeId, NodeInfo},
    nodes::Nodes,
    peer::{Peer, with_label_keys},
    peers::Peers,
    scaling::{as_f64, shares},
    tally::Tally,
    topology::Counts,
};

/// A constraint, and what there is of the pods that it counts.
struct Constraint {
    max_skew: i64,
    /// Whether it counts the pod itself.
    counts_pod: bool,
    /// How many pods each domain has on the nodes that count.
    pods: Tally,
    /// How many there are in the emptiest domain.
    least: i64,
}

impl Constraint {
    /// `has_labels` says whether a node has the labels of all constraints of this kind.
    fn new(
        constraint: &TopologySpreadConstraint,
        (pod, peer): (&Pod, &Peer),
        (peers, nodes): (&Peers, &Nodes),
        has_labels: impl Fn(NodeId) -> bool,
    ) -> Self {
        let selector = constraint.label_selector.as_ref().and_then(|selector| {
            let keys = constraint.match_label_keys.as_deref();
            LabelSelector::from_object(&with_label_keys(selector, pod, keys, "In")).ok()
        });
        let counts = |other: &Peer| {
            selector
                .as_ref()
                .is_some_and(|selector| selector.matches(&other.labels))
        };
        let is_included = inclusion(constraint, pod);
        let node_counts = |id: NodeId| has_labels(id) && is_included(&nodes[id]);
        let mut pods = Tally::new(nodes, &constraint.topology_key);
        let groups = peers.groups(|namespace| namespace == peer.namespace);
        for group in groups.filter(|group| !group.peer.is_terminating && counts(&group.peer)) {
            pods.add(group.nodes.iter().filter(|(id, _)| node_counts(*id)), 1);
        }
        let mut usable = vec![false; pods.domains.count];
        for &id in nodes.order() {
            if let Some(domain) = pods.domains.of(id) {
                usable[domain] = usable[domain] || node_counts(id);
            }
        }
        let sums = || pods.sums.iter().zip(&usable).filter(|(_, usable)| **usable);
        let domains_min = usize::try_from(constraint.min_domains.unwrap_or(1)).unwrap_or(0);
        let least = sums()
            .map(|(sum, _)| *sum)
            .min()
            .filter(|_| sums().count() >= domains_min);
        Self {
            max_skew: i64::from(constraint.max_skew),
            counts_pod: counts(peer),
            least: least.unwrap_or(0),
            pods,
        }
    }
}

/// Reads a pod's constraints with this `whenUnsatisfiable`.
fn constraints(
    pod: &Pod,
    peer: &Peer,
    peers: &Peers,
    nodes: &Nodes,
    kind: &str,
) -> Vec<Constraint> {
    let wanted = || {
        listed(pod)
            .iter()
            .filter(|one| one.when_unsatisfiable == kind)
    };
    let domains = Vec::from_iter(wanted().map(|one| nodes.domains(&one.topology_key)));
    let has_labels = |id| domains.iter().all(|domains| domains.of(id).is_some());
    wanted()
        .map(|one| Constraint::new(one, (pod, peer), (peers, nodes), has_labels))
        .collect()
}

fn listed(pod: &Pod) -> &[TopologySpreadConstraint] {
    let all = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.topology_spread_constraints.as_deref());
    all.unwrap_or_default()
}

pub(crate) fn has_constraints(pod: &Pod) -> bool {
    !listed(pod).is_empty()
}

/// Returns the test of whether a node counts for a constraint, though the pod itself might not go there.
fn inclusion(constraint: &TopologySpreadConstraint, pod: &Pod) -> impl Fn(&NodeInfo) -> bool {
    let honours =
        |policy: &Option<String>, default: &str| policy.as_deref().unwrap_or(default) == "Honor";
    let by_affinity =
        honours(&constraint.node_affinity_policy, "Honor") && placement::picks_nodes(pod);
    let by_taints = honours(&constraint.node_taints_policy, "Ignore");
    move |info| {
        (!by_affinity
            || info
                .node
                .as_ref()
                .is_some_and(|node| placement::allows(pod, node)))
            && (!by_taints || filter::untolerated(pod, info).is_none())
    }
}

/// The constraints that a pod insists on (`DoNotSchedule`).
pub(crate) struct Spread(Vec<Constraint>);

impl Spread {
    pub(crate) fn new(pod: &Pod, peer: &Peer, peers: &Peers, nodes: &Nodes) -> Self {
        Self(constraints(pod, peer, peers, nodes, "DoNotSchedule"))
    }

    /// Why the pod must not go to a node, in upstream's words.
    pub(crate) fn refusal(&self, info: &NodeInfo) -> Option<&'static str> {
        for constraint in &self.0 {
            let Some(count) = constraint.pods.around(info.id) else {
                return Some(
                    "node(s) didn't match pod topology spread constraints (missing required label)",
                );
            };
            if count + i64::from(constraint.counts_pod) - constraint.least > constraint.max_skew {
                return Some("node(s) didn't match pod topology spread constraints");
            }
        }
        None
    }
}

/// For a pod without constraints: 1 for a node without other pods of its owner, in a zone without any. The zone
/// counts twice as much as the node.
pub(crate) fn by_default(siblings: &Counts, fitting: &[&NodeInfo], nodes: &Nodes) -> Vec<f64> {
    let mut zones = Tally::new(nodes, ZONE_LABEL);
    zones.add(siblings.iter(), 1);
    let on_nodes = shares(fitting.iter().map(|info| siblings.on(info.id)));
    let in_zones = shares(
        fitting
            .iter()
            .map(|info| zones.around(info.id).unwrap_or(0)),
    );
    let zone_weight = if zones.domains.count > 1 { 2.0 } else { 0.0 };
    let both = on_nodes.into_iter().zip(in_zones);
    both.map(|(node, zone)| 1.0 - (node + zone_weight * zone) / (1.0 + zone_weight))
        .collect()
}

/// How much the constraints that a pod would like to hold (`ScheduleAnyway`) speak for each of `fitting`: 1 for an
/// empty domain.
pub(crate) fn scores(
    pod: &Pod,
    peer: &Peer,
    fitting: &[&NodeInfo],
    peers: &Peers,
    nodes: &Nodes,
) -> Vec<f64> {
    let constraints = constraints(pod, peer, peers, nodes, "ScheduleAnyway");
    // The more domains there are, the fewer pods each has, and the more each of these says.
    let weights = Vec::from_iter(constraints.iter().map(|constraint| {
        let domains = fitting
            .iter()
            .filter_map(|info| constraint.pods.domains.of(info.id));
        (HashSet::<usize>::from_iter(domains).len() as f64 + 2.0).ln()
    }));
    let loads: Vec<Option<f64>> = fitting
        .iter()
        .map(|info| {
            let parts = constraints
                .iter()
                .zip(&weights)
                .map(|(constraint, weight)| {
                    let count = constraint.pods.around(info.id)?;
                    Some(as_f64(count) * weight + as_f64(constraint.max_skew - 1))
                });
            parts.sum()
        })
        .collect();
    let known = || loads.iter().copied().flatten();
    let most = known().fold(0.0, f64::max);
    let least = known().fold(f64::INFINITY, f64::min);
    loads
        .iter()
        .map(|load| match load {
            None => 0.0,
            Some(_) if most == 0.0 => 1.0,
            Some(load) => (most + least - load) / most,
        })
        .collect()
}
