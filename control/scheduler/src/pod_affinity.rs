//! Which pods a pod must be near, or must not: (anti-)affinity between pods.
//!
//! Source: `k8s.io/kubernetes/pkg/scheduler/framework/plugins/interpodaffinity`.

use std::collections::BTreeMap;

use fairlead_objects::Table;
use k8s_openapi::api::core::v1::Namespace;

use crate::{
    node_info::NodeInfo,
    nodes::Nodes,
    peer::{Peer, Term},
    peers::{Group, Peers},
    scaling::shares,
    tally::Tally,
};

/// What a required affinity of a pod that runs counts for when another one that it is about looks for a node.
const REQUIRED_WEIGHT: i64 = 1;

/// Where rules have an effect: a tally for each label that they name.
#[derive(Default)]
struct Domains<'a>(BTreeMap<&'a str, Tally>);

impl<'a> Domains<'a> {
    fn of(&mut self, nodes: &Nodes, term: &'a Term) -> &mut Tally {
        let entry = self.0.entry(term.topology_key.as_str());
        entry.or_insert_with(|| Tally::new(nodes, &term.topology_key))
    }

    fn add(&mut self, nodes: &Nodes, term: &'a Term, group: &Group, weight: i64) {
        if nodes.has_label(&term.topology_key) {
            self.of(nodes, term).add(group.nodes.iter(), weight);
        }
    }

    /// For each label: the sum of the node's domain, if it has the label.
    fn around(&self, info: &NodeInfo) -> impl Iterator<Item = Option<i64>> {
        self.0.values().map(|tally| tally.around(info.id))
    }

    fn has_any_around(&self, info: &NodeInfo) -> bool {
        self.around(info).any(|sum| sum > Some(0))
    }
}

/// What required rules, the pod's own and those of pods that run, say of each node.
#[derive(Default)]
pub(crate) struct PodAffinity<'a> {
    /// Where pods are that the pod must be near, and where those are that it must not.
    near: Domains<'a>,
    apart: Domains<'a>,
    /// Where pods are that must not be near this one.
    repelled_by: Domains<'a>,
    /// The first of several pods that must be near each other may go anywhere.
    is_first_of_its_kind: bool,
}

impl<'a> PodAffinity<'a> {
    pub(crate) fn new(
        pod: &'a Peer,
        peers: &'a Peers,
        nodes: &Nodes,
        namespaces: &Table<Namespace>,
    ) -> Self {
        let (rules, mut found) = (&pod.rules, Self::default());
        // Only a pod that all terms are about counts, for any of them.
        let meets_all = |peer: &Peer| rules.near.iter().all(|term| term.selects(peer, namespaces));
        let first = rules.near.iter().take(1);
        let candidates = first.flat_map(|term| selected(term, peers, namespaces));
        let near = Vec::from_iter(candidates.filter(|group| meets_all(&group.peer)));
        for term in &rules.near {
            let tally = found.near.of(nodes, term);
            for group in &near {
                tally.add(group.nodes.iter(), 1);
            }
        }
        let mut sums = found.near.0.values().flat_map(|tally| &tally.sums);
        found.is_first_of_its_kind = sums.all(|sum| *sum == 0) && meets_all(pod);
        for term in &rules.apart {
            for group in selected(term, peers, namespaces) {
                found.apart.add(nodes, term, group, 1);
            }
        }
        for group in peers.groups_with_rules_for(&pod.namespace) {
            let terms = group.peer.rules.apart.iter();
            for term in terms.filter(|term| term.selects(pod, namespaces)) {
                found.repelled_by.add(nodes, term, group, 1);
            }
        }
        found
    }

    /// Why the pod must not go to a node, in upstream's words.
    pub(crate) fn refusal(&self, info: &NodeInfo) -> Option<&'static str> {
        let least = Some(i64::from(!self.is_first_of_its_kind));
        if self.near.around(info).any(|sum| sum < least) {
            Some("node(s) didn't match pod affinity rules")
        } else if self.apart.has_any_around(info) {
            Some("node(s) didn't match pod anti-affinity rules")
        } else if self.repelled_by.has_any_around(info) {
            Some("node(s) didn't satisfy existing pods anti-affinity rules")
        } else {
            None
        }
    }
}

fn selected<'a>(
    term: &'a Term,
    peers: &'a Peers,
    namespaces: &'a Table<Namespace>,
) -> impl Iterator<Item = &'a Group> {
    let groups = peers.groups(|name| term.covers(name, namespaces));
    groups.filter(|group| term.selects(&group.peer, namespaces))
}

/// How much preferred rules speak for each of `fitting`: 1 for the best, 0 for the worst.
pub(crate) fn scores(
    pod: &Peer,
    fitting: &[&NodeInfo],
    peers: &Peers,
    nodes: &Nodes,
    namespaces: &Table<Namespace>,
) -> Vec<f64> {
    let mut weights = Domains::default();
    for (weight, term) in &pod.rules.preferred {
        for group in selected(term, peers, namespaces) {
            weights.add(nodes, term, group, *weight);
        }
    }
    for group in peers.groups_with_rules_for(&pod.namespace) {
        let rules = &group.peer.rules;
        let preferred = rules.preferred.iter().map(|(weight, term)| (*weight, term));
        let required = rules.near.iter().map(|term| (REQUIRED_WEIGHT, term));
        for (weight, term) in preferred.chain(required) {
            if term.selects(pod, namespaces) {
                weights.add(nodes, term, group, weight);
            }
        }
    }
    let sums: Vec<i64> = fitting
        .iter()
        .map(|info| weights.around(info).flatten().sum())
        .collect();
    let least = sums.iter().copied().min().unwrap_or(0);
    shares(sums.into_iter().map(|sum| sum - least))
}
