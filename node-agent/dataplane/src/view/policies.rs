//! The view `policies`: the effect of policies on this node and its pods.

use std::collections::BTreeSet;
use std::net::IpAddr;

use fairlead_dataplane_common::{
    RULE_DENIED, SUBJECT_NODE, SUBJECT_NODE_PORTS, identity_of, identity_words, protocol, tiers,
};
use fairlead_plan::desired::{
    Desired, NODE_IDENTITY, NODE_PORTS_IDENTITY, Peers, PortRange, Rule, RuleAction, Subject, Tier,
};
use fairlead_plan::policies::LocalPod;
use fairlead_views::policies::{self, Action, Audit, Direction, NODE, policy_of};
use fairlead_views::query;

use super::names::protocol_name;
use crate::state::State;

/// A rule lists at most this many pods by name, and counts the rest.
const PEERS_MAX: usize = 20;

/// Lists every pod, and the node and its node ports if a policy selects them. If `query` names a subject, lists only
/// that one, with its rules.
pub(crate) fn policies(
    state: &State,
    node_name: &str,
    query: &query::Policies,
) -> Vec<policies::Subject> {
    let Some(desired) = &state.desired else {
        return Vec::new();
    };
    let wanted = query.pod.as_deref();
    let held = &state.observed.policies;
    let pods = held.pods.iter().map(|(interface, pod)| {
        let mut locations = pod.entries.locations();
        let identity = locations.find_map(|at| held.identities.get(&at).copied());
        let is_whole = !pod.entries.is_subject || held.subjects.contains_key(interface);
        (name_of(desired, pod), Some(pod), identity, is_whole)
    });
    let node = [
        (NODE_IDENTITY, SUBJECT_NODE, ""),
        (NODE_PORTS_IDENTITY, SUBJECT_NODE_PORTS, ":node-ports"),
    ];
    let node = node.into_iter();
    let node = node.filter(|(identity, ..)| desired.subjects.contains_key(identity));
    let node = node.map(|(identity, key, part)| {
        (
            format!("{NODE}/{node_name}{part}"),
            None,
            Some(identity),
            held.subjects.contains_key(&key),
        )
    });
    let rows = pods
        .chain(node)
        .filter(|(name, _, identity, _)| {
            let is_any_node = *identity == Some(NODE_IDENTITY) && wanted == Some(NODE);
            is_any_node || wanted.is_none_or(|wanted| wanted == name)
        })
        .map(|(name, pod, identity, is_whole)| {
            let subject = identity.and_then(|identity| desired.subjects.get(&identity));
            let addresses = pod.iter().flat_map(|pod| pod.entries.locations());
            let addresses = addresses.map(|(_, address)| IpAddr::from(address));
            // If its rules are not in the maps, a pod is cut off and a node is open.
            let in_force = subject.filter(|_| is_whole || pod.is_some());
            let mut row = policies::Subject {
                pod: name,
                vpc: pod.map_or(0, |pod| pod.entries.vpc),
                addresses: addresses.collect(),
                identity: identity.map(|identity| format!("{identity:016x}")),
                is_cut_off: !is_whole && pod.is_some(),
                isolates_ingress: in_force.is_some_and(|subject| subject.isolates_ingress),
                isolates_egress: in_force.is_some_and(|subject| subject.isolates_egress),
                uncovered_interfaces: match identity {
                    Some(NODE_IDENTITY) => state.uncovered_interfaces(),
                    _ => Vec::new(),
                },
                policies: subject
                    .map(|subject| policy_names(subject))
                    .unwrap_or_default(),
                denied_ingress: None,
                denied_egress: None,
                rules: None,
                cluster_rules: Vec::new(),
                audit: None,
            };
            if let (Some(identity), Some(subject)) = (identity, subject) {
                let counted = Counted {
                    state,
                    identity,
                    subject,
                };
                row.denied_ingress = Some(counted.denied(false));
                row.denied_egress = Some(counted.denied(true));
                row.rules = wanted.map(|_| counted.rules(desired));
                let has_cluster_rules = |is_egress: &bool| {
                    let mut rules = subject.rules_in_force(*is_egress);
                    rules.any(|rule| rule.tier != Tier::Namespace)
                };
                let directions = [false, true].into_iter().filter(has_cluster_rules);
                row.cluster_rules = directions.map(direction).collect();
                row.audit = subject.audited.as_deref().map(|subject| {
                    let words = tiers::counted_as(identity_words(identity), tiers::VIEW_AUDITED);
                    let identity = identity_of(words);
                    let counted = Counted {
                        state,
                        identity,
                        subject,
                    };
                    let mut policies = policy_names(subject);
                    policies.retain(|name| !row.policies.contains(name));
                    Audit {
                        policies,
                        isolates_ingress: subject.isolates_ingress,
                        isolates_egress: subject.isolates_egress,
                        denied_ingress: counted.denied(false),
                        denied_egress: counted.denied(true),
                        rules: wanted.map(|_| counted.rules(desired)),
                    }
                });
            }
            row
        });
    rows.collect()
}

/// A subject's rules, and the identity under which the programs count for them.
struct Counted<'a> {
    state: &'a State,
    identity: u64,
    subject: &'a Subject,
}

impl Counted<'_> {
    fn connections(&self, rule: u64) -> u64 {
        self.state.loaded.tables.connections_by(self.identity, rule)
    }

    /// The connections that a rule or the isolation has denied.
    fn denied(&self, is_egress: bool) -> u64 {
        let rules = self.subject.rules_in_force(is_egress);
        let rules = rules.filter(|rule| rule.action == RuleAction::Deny);
        let isolation = identity_of([RULE_DENIED, is_egress.into()]);
        let ids = rules.map(|rule| rule.id).chain([isolation]);
        ids.map(|id| self.connections(id)).sum()
    }

    fn rules(&self, desired: &Desired) -> Vec<policies::Rule> {
        let directions = [false, true].into_iter();
        let rules = directions.flat_map(|is_egress| self.subject.rules_in_force(is_egress));
        rules
            .map(|rule| rule_row(desired, rule, self.connections(rule.id)))
            .collect()
    }
}

const fn direction(is_egress: bool) -> Direction {
    if is_egress {
        Direction::Egress
    } else {
        Direction::Ingress
    }
}

/// Returns `namespace/name`, or the pod's address if its name is unknown.
fn name_of(desired: &Desired, pod: &LocalPod) -> String {
    let name = pod.name.clone().or_else(|| {
        let (vpc, address) = pod.entries.locations().next()?;
        let address = IpAddr::from(address);
        let mut endpoints = desired.endpoints.iter();
        let found = endpoints
            .find(|(_, endpoint)| endpoint.vpc.0 == vpc && endpoint.addresses.contains(&address));
        found.map(|(name, _)| name.clone())
    });
    match (name, pod.entries.locations().next()) {
        (Some((namespace, name)), _) => format!("{namespace}/{name}"),
        (None, Some((_, address))) => IpAddr::from(address).to_string(),
        (None, None) => pod.uid.clone(),
    }
}

/// Names the policies that apply to the subject, sorted and without duplicates.
fn policy_names(subject: &Subject) -> Vec<String> {
    let names = subject.rules.iter().map(|rule| policy_of(&rule.policy));
    BTreeSet::from_iter(names)
        .into_iter()
        .map(str::to_owned)
        .collect()
}

fn rule_row(desired: &Desired, rule: &Rule, connections: u64) -> policies::Rule {
    let tier = match rule.tier {
        Tier::Admin => Some(policies::Tier::Admin),
        Tier::Namespace => None,
        Tier::Baseline => Some(policies::Tier::Baseline),
    };
    policies::Rule {
        tier,
        action: tier.map(|_| match rule.action {
            RuleAction::Accept => Action::Accept,
            RuleAction::Deny => Action::Deny,
            RuleAction::Pass => Action::Pass,
        }),
        direction: direction(rule.is_egress),
        policy: rule.policy.clone(),
        peers: peers(desired, &rule.peers),
        ports: rule.ports.iter().map(port_text).collect(),
        connections,
    }
}

fn peers(desired: &Desired, peers: &Peers) -> Vec<String> {
    let Peers::Some {
        identities,
        blocks,
        names: patterns,
    } = peers
    else {
        return vec!["anyone".to_owned()];
    };
    let identities: BTreeSet<u64> = identities.iter().copied().collect();
    let endpoints = desired.endpoints.iter();
    let pods = endpoints.filter(|(_, endpoint)| identities.contains(&endpoint.identity));
    let mut names: Vec<String> = pods
        .map(|((namespace, name), _)| format!("{namespace}/{name}"))
        .collect();
    if names.len() > PEERS_MAX {
        let more = names.len() - PEERS_MAX;
        names.truncate(PEERS_MAX);
        names.push(format!("{more} more pods"));
    }
    if identities.contains(&tiers::OUTSIDER) {
        names.push("outsiders".to_owned());
    }
    names.extend(blocks.iter().map(|block| {
        let except: Vec<String> = block.except.iter().map(ToString::to_string).collect();
        if except.is_empty() {
            block.range.to_string()
        } else {
            format!("{} except {}", block.range, except.join(" "))
        }
    }));
    names.extend_from_slice(patterns);
    if names.is_empty() {
        names.push("nobody".to_owned());
    }
    names
}

fn port_text(range: &PortRange) -> String {
    let is_icmp = matches!(range.protocol, protocol::ICMP | protocol::ICMPV6);
    let protocol = protocol_name(range.protocol);
    match range.ports {
        None => protocol.to_string(),
        Some((first, last)) if is_icmp => match first.to_be_bytes() {
            [kind, code] if first == last => format!("{protocol} type {kind} code {code}"),
            [kind, _] => format!("{protocol} type {kind}"),
        },
        Some((first, last)) if first == last => format!("{protocol} {first}"),
        Some((first, last)) => format!("{protocol} {first}-{last}"),
    }
}
