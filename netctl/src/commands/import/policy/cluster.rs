//! Writes ClusterNetworkPolicies: ordered rules in the admin tier, and isolation in the baseline tier.

use std::collections::BTreeSet;

use fairlead_api::{
    cluster_network_policy::GROUP,
    traffic_policy::{Action, Direction},
};
use serde_json::{Value, json};

use super::{Peer, Policy, Port, Rule, backends, protocol_name, with_type, words};
use crate::commands::import::{
    block::{ALL_IPV4, ALL_IPV6},
    selector::Selector,
};

/// The limit of each list in the kind.
const ITEMS_MAX: usize = 25;
const BASELINE_PRIORITY: i32 = 1000;

/// Gives the policies of the admin tier priorities that keep their rules in order.
#[derive(Default)]
pub(super) struct AdminTier {
    priority: i32,
    /// The action of all rules with that priority, if they have the same. Their order does not matter then.
    action: Option<Action>,
}

impl AdminTier {
    pub(super) fn objects(&mut self, policy: &Policy, rules: &[Rule]) -> Vec<Value> {
        let mut objects = Vec::new();
        for run in rules.chunk_by(|one, next| one.subjects == next.subjects) {
            let written = Vec::from_iter(run.iter().flat_map(written));
            for rules in written.chunks(ITEMS_MAX) {
                for subject in &run[0].subjects {
                    let priority = self.priority_for(rules, policy.priority_min);
                    objects.push(object(policy, "Admin", priority, subject, rules));
                }
            }
        }
        objects
    }

    fn priority_for(&mut self, rules: &[(&Rule, Value)], min: i32) -> i32 {
        let first = rules[0].0.action;
        let action = rules
            .iter()
            .all(|(it, _)| it.action == first)
            .then_some(first);
        let step = i32::from(action.is_none() || action != self.action);
        (self.priority, self.action) = (min.max(self.priority + step), action);
        self.priority
    }
}

/// Denies the subjects of `policy` whatever nothing else decides in those directions.
pub(super) fn baseline(policy: &Policy, directions: &[Direction]) -> Vec<Value> {
    let rules = Vec::from_iter(directions.iter().map(|&direction| Rule {
        field: "isolation".to_owned(),
        direction,
        action: Action::Deny,
        subjects: Vec::new(),
        peers: vec![Peer::Anyone],
        ports: Vec::new(),
    }));
    let written = Vec::from_iter(rules.iter().flat_map(written));
    let subjects = policy.subjects.iter().filter(|_| !written.is_empty());
    subjects
        .map(|it| object(policy, "Baseline", BASELINE_PRIORITY, it, &written))
        .collect()
}

/// Why a cluster rule cannot match all of the peer, if it cannot.
pub(super) fn lack(peer: &Peer, rule: &Rule) -> Option<&'static str> {
    Some(match (peer, rule.direction) {
        (Peer::Pods(_), _) | (Peer::Anyone, Direction::Egress) => return None,
        (Peer::Backends(_), Direction::Egress) if !peer.is_api_server() => return None,
        (_, Direction::Ingress) if peer.is_api_server() && rule.action != Action::Accept => {
            "the API server calls webhooks from the pod's own node, which no rule can deny"
        }
        (Peer::ClusterDns, _) => "the cluster's DNS answers every pod",
        (Peer::OwnNode, _) => {
            "only a NetworkPolicy tells a pod's own node from others, and always allows it"
        }
        (Peer::Nodes(_) | Peer::Backends(_), Direction::Ingress) => return None,
        (_, Direction::Ingress) if rule.action == Action::Accept => {
            "addresses, and clients outside the cluster, need a NetworkPolicy that isolates a namespace of the input"
        }
        (_, Direction::Ingress) => {
            "only a ClusterNetworkPolicy can deny, and its ingress rules match neither addresses nor clients outside the cluster"
        }
        (Peer::Name(_), _) if rule.action != Action::Accept => {
            "only a rule that allows can have names"
        }
        _ if rule.has_named_port() => "only pods have named ports",
        (
            Peer::Block(_) | Peer::Name(_) | Peer::Nodes(_) | Peer::Backends(_),
            Direction::Egress,
        ) => return None,
    })
}

fn object(
    policy: &Policy,
    tier: &str,
    priority: i32,
    subject: &Selector,
    rules: &[(&Rule, Value)],
) -> Value {
    let namespace = policy.namespace.as_ref().map(|it| format!("{it}."));
    let suffix = tier.to_ascii_lowercase();
    let name = format!("{}{}-{suffix}", namespace.unwrap_or_default(), policy.name);
    let mut spec = json!({"tier": tier, "priority": priority, "subject": pods(subject)});
    for direction in Direction::BOTH {
        let own = rules.iter().filter(|(it, _)| it.direction == direction);
        let own = Vec::from_iter(own.map(|(_, written)| written.clone()));
        if !own.is_empty() {
            spec[words(direction).0] = own.into();
        }
    }
    json!({"apiVersion": format!("{GROUP}/v1alpha2"), "kind": "ClusterNetworkPolicy", "metadata": {"name": name}, "spec": spec})
}

/// The cluster rules for all that they can match of `rule`. Each has the name of its field in the source.
fn written(rule: &Rule) -> Vec<(&Rule, Value)> {
    let action = match rule.action {
        Action::Accept => "Accept",
        Action::Deny => "Deny",
        Action::Pass => "Pass",
    };
    let (named, numbered): (Vec<_>, Vec<_>) = rule
        .ports
        .iter()
        .partition(|it| matches!(it, Port::Named(..)));
    let mut groups = Vec::from_iter(named.chunks(ITEMS_MAX).map(|it| (it, true)));
    groups.extend(numbered.chunks(ITEMS_MAX).map(|it| (it, false)));
    if groups.is_empty() {
        groups.push((&[], false));
    }
    let mut rules = Vec::new();
    for (ports, are_named) in groups {
        for peers in peers(rule, are_named).chunks(ITEMS_MAX) {
            let mut written =
                json!({"name": rule.field, "action": action, words(rule.direction).1: peers});
            if !ports.is_empty() {
                written["protocols"] = ports.iter().copied().map(protocol).collect();
            }
            rules.push((rule, written));
        }
    }
    rules
}

fn peers(rule: &Rule, has_named_ports: bool) -> Vec<Value> {
    let has_addresses = rule.direction == Direction::Egress && !has_named_ports;
    // The ports of an ingress rule are its subject's.
    let has_machines = rule.direction == Direction::Ingress || !has_named_ports;
    let (mut peers, mut networks, mut names) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for peer in &rule.peers {
        match peer {
            Peer::Pods(selector) => peers.push(pods(selector)),
            Peer::Anyone if !has_addresses => peers.push(pods(&Selector::default())),
            Peer::Nodes(selector) if has_machines => {
                peers.push(json!({"nodes": selector.written()}))
            }
            Peer::Backends(it) if has_machines || !peer.is_api_server() => {
                peers.push(backends(it, rule))
            }
            _ if !has_addresses => {}
            Peer::Anyone => networks.extend([ALL_IPV4, ALL_IPV6]),
            Peer::Block(block) => networks.extend(block.ranges()),
            Peer::Name(name) => names.extend((rule.action == Action::Accept).then_some(name)),
            Peer::Nodes(_) | Peer::Backends(_) | Peer::OwnNode | Peer::ClusterDns => {}
        }
    }
    let (networks, names) = (Vec::from_iter(networks), Vec::from_iter(names));
    peers.extend(networks.chunks(ITEMS_MAX).map(|it| json!({"networks": it})));
    peers.extend(names.chunks(ITEMS_MAX).map(|it| json!({"domainNames": it})));
    peers
}

fn pods(selector: &Selector) -> Value {
    let namespaces = selector.namespaces().written();
    match selector.own().optional() {
        None => json!({"namespaces": namespaces}),
        Some(pods) => json!({"pods": {"namespaceSelector": namespaces, "podSelector": pods}}),
    }
}

fn protocol(port: &Port) -> Value {
    let (protocol, port) = match port {
        Port::Named(_, name) => return json!({"destinationNamedPort": name}),
        Port::Icmp(icmp) => {
            let key = if icmp.is_v6 { "icmpv6" } else { "icmp" };
            return json!({key: with_type(json!({}), *icmp)});
        }
        Port::Range(protocol, first, last) if first == last => (protocol, json!({"number": first})),
        Port::Range(protocol, first, last) => {
            (protocol, json!({"range": {"start": first, "end": last}}))
        }
    };
    json!({protocol_name(*protocol).to_ascii_lowercase(): {"destinationPort": port}})
}
