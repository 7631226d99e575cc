//! Runs a recorded flow through the compiled rules, before and after a change.
//!
//! History does not tell the name by which a pod found an address, nor a summary's peer or port. A rule that depends on
//! such a fact may or may not match. The agent's walk needs all facts, so this is another; a test compares the two.

#[cfg(test)]
mod tests;

use std::{net::IpAddr, ptr};

use fairlead_api::connectors;
use fairlead_proto_node::{IpBlock, PolicyRule, PortRange, RuleAction, SubjectPolicy};
use fairlead_views::history::{Direction, Peer};
use ipnetwork::IpNetwork;

use super::{
    ends::{Ends, Member},
    flows::Flow,
};
use crate::{policies::icmp, protocol::protocol};

/// The effect of a change on a flow that may pass today, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Harm {
    Denied,
    /// The effect differs between the pods of a workload, or between their addresses.
    DeniedForSome,
    /// The effect depends on the name by which the client found the address.
    UnknownName,
    /// The effect depends on the peer or the port that a summary lacks.
    UnknownSummary,
    /// The flow passes, but a policy in audit mode reports it.
    Audited,
}

/// One end of one connection.
#[derive(Clone, Copy)]
struct End<'a> {
    /// `None` for a node, an outside host, and the peers of a summary.
    member: Option<&'a Member>,
    /// `None` for the peers of a summary.
    address: Option<IpAddr>,
}

/// A connection, as far as one end's record tells it.
#[derive(Clone, Copy, Debug)]
struct Facts<'a> {
    direction: Direction,
    is_to_own_node: bool,
    /// The peer's, if it is a pod or a VPC connector.
    identity: Option<u64>,
    /// The peer's. `None` for the peers of a summary.
    address: Option<IpAddr>,
    /// `None` in a summary of several protocols and ports.
    protocol: Option<&'a str>,
    port: Option<u16>,
}

/// A condition under which a rule matches.
#[derive(Clone, Copy, PartialEq)]
enum Condition<'a> {
    Always,
    /// The client found the address by this name.
    Name(&'a str),
    /// The summary hides a peer or a port of this rule.
    Summary(&'a PolicyRule),
}

/// The steps of a tier that may decide, in their order. Just the last has [`Condition::Always`].
#[derive(PartialEq)]
struct Tier<'a>(Vec<(Condition<'a>, RuleAction)>);

/// The possible decisions of one end's rules.
struct Outcome<'a> {
    admin: Tier<'a>,
    /// The namespace's tier if it isolates the pod, and otherwise the baseline.
    lower: Tier<'a>,
}

/// The effect of a change on one connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Harmless,
    Unknown,
    Denied,
    /// The connection does not pass today.
    Moot,
}

/// `None` if the change does the flow no harm.
pub(super) fn harm(ends: &Ends, flow: &Flow) -> Option<Harm> {
    let (mut clients, servers) = (ends_of(ends, &flow.from), ends_of(ends, &flow.to));
    // The proxy reaches a pod through its connectors in the pod's VPC.
    if flow.from.name.strip_prefix("proxy/") == Some(connectors::LABEL.1)
        && let Some(server) = servers.first().and_then(|end| end.member)
    {
        clients.retain(|end| {
            end.member
                .is_some_and(|connector| connector.vpc == server.vpc)
        });
    }
    let mut members = clients.iter().chain(&servers).filter_map(|end| end.member);
    if !members.any(|member| member.has_other_rules) {
        return None;
    }
    let pairs = clients
        .iter()
        .flat_map(|client| servers.iter().map(move |server| (*client, *server)));
    // A pod's calls to itself seldom leave it, so a recorded flow within a workload had two pods.
    let stands_for_two = !flow.from.name.starts_with("pod/")
        && ends.members(&flow.from).is_some_and(|all| all.len() == 1);
    let pairs = Vec::from_iter(pairs.filter(|pair| can_connect(*pair, stands_for_two)));
    let effects = |with_audited: bool| {
        let effects = pairs.iter().map(|pair| effect(flow, *pair, with_audited));
        Vec::from_iter(effects.filter(|effect| *effect != Effect::Moot))
    };
    let enforced = effects(false);
    let is_summary =
        flow.protocol.is_none() || [&flow.from, &flow.to].iter().any(|peer| is_unknown(peer));
    match enforced.iter().max()? {
        Effect::Denied if enforced.iter().all(|one| *one == Effect::Denied) => Some(Harm::Denied),
        Effect::Denied => Some(Harm::DeniedForSome),
        Effect::Unknown if is_summary => Some(Harm::UnknownSummary),
        Effect::Unknown => Some(Harm::UnknownName),
        Effect::Harmless | Effect::Moot => effects(true)
            .contains(&Effect::Denied)
            .then_some(Harm::Audited),
    }
}

fn is_unknown(peer: &Peer) -> bool {
    peer.name == Peer::OTHERS
}

fn ends_of<'a>(ends: &'a Ends, peer: &Peer) -> Vec<End<'a>> {
    let Some(members) = ends.members(peer) else {
        return vec![End {
            member: None,
            address: peer.address,
        }];
    };
    let of_member = |member: &'a Member| {
        member.addresses.iter().map(move |address| End {
            member: Some(member),
            address: Some(*address),
        })
    };
    members.iter().flat_map(of_member).collect()
}

/// A pod always reaches itself, so policies decide only between different ones.
fn can_connect((client, server): (End<'_>, End<'_>), stands_for_two: bool) -> bool {
    let addresses = client.address.zip(server.address);
    let members = client.member.zip(server.member);
    addresses.is_none_or(|(one, other)| one.is_ipv4() == other.is_ipv4())
        && (stands_for_two || members.is_none_or(|(one, other)| !ptr::eq(one, other)))
}

fn effect(flow: &Flow, (client, server): (End<'_>, End<'_>), with_audited: bool) -> Effect {
    let sides = [
        (Direction::Egress, client, server),
        (Direction::Ingress, server, client),
    ];
    let effects = sides.map(|(direction, own, peer)| {
        let [before, after] = [0, 1].map(|when| {
            let policy = own
                .member
                .and_then(|member| member.policy_states[when].policy.as_deref());
            let policy = policy.map(|rules| &**rules);
            let audited = policy.and_then(|policy| policy.audited.as_deref());
            let facts = Facts {
                direction,
                is_to_own_node: flow.is_to_own_node,
                identity: peer
                    .member
                    .map(|member| member.policy_states[when].identity),
                address: peer.address,
                protocol: flow.protocol.as_deref(),
                port: flow.port,
            };
            Outcome::new(audited.filter(|_| with_audited).or(policy), &facts)
        });
        compare(&before, &after)
    });
    effects[0].max(effects[1])
}

fn compare<'a>(before: &Outcome<'a>, after: &Outcome<'a>) -> Effect {
    if !before.may(RuleAction::Accept) {
        Effect::Moot
    } else if !after.may(RuleAction::Deny) || after.is_as_open_as(before) {
        Effect::Harmless
    } else if !before.may(RuleAction::Deny) && !after.may(RuleAction::Accept) {
        Effect::Denied
    } else {
        Effect::Unknown
    }
}

impl<'a> Outcome<'a> {
    fn new(policy: Option<&'a SubjectPolicy>, facts: &Facts<'_>) -> Self {
        let (admin, isolates, own, baseline) = match (policy, facts.direction) {
            (Some(policy), Direction::Ingress) => (
                &policy.admin_ingress[..],
                policy.isolates_ingress,
                &policy.ingress[..],
                &policy.baseline_ingress[..],
            ),
            (Some(policy), Direction::Egress) => (
                &policy.admin_egress[..],
                policy.isolates_egress,
                &policy.egress[..],
                &policy.baseline_egress[..],
            ),
            (None, _) => Default::default(),
        };
        let otherwise = match isolates && !facts.is_to_own_node {
            true => RuleAction::Deny,
            false => RuleAction::Accept,
        };
        Self {
            admin: Tier::new(admin, facts, RuleAction::Pass),
            lower: Tier::new(if isolates { own } else { baseline }, facts, otherwise),
        }
    }

    /// Whether the decision can be `action`, which is no `Pass`.
    fn may(&self, action: RuleAction) -> bool {
        self.admin.may(action) || (self.admin.may(RuleAction::Pass) && self.lower.may(action))
    }

    /// Whether it surely accepts all that `before` accepts.
    fn is_as_open_as(&self, before: &Self) -> bool {
        let both_pass = self.admin.may(RuleAction::Pass) && before.admin.may(RuleAction::Pass);
        self.admin.is_as_open_as(&before.admin)
            && (!both_pass || self.lower.is_as_open_as(&before.lower))
    }
}

impl<'a> Tier<'a> {
    /// `otherwise` applies if no rule matches, or if one passes.
    fn new(rules: &'a [PolicyRule], facts: &Facts<'_>, otherwise: RuleAction) -> Self {
        let mut steps = Vec::new();
        for rule in rules {
            let action = match rule.action() {
                RuleAction::Pass => otherwise,
                action => action,
            };
            for condition in conditions(rule, facts) {
                steps.push((condition, action));
                if condition == Condition::Always {
                    return Self(steps);
                }
            }
        }
        steps.push((Condition::Always, otherwise));
        Self(steps)
    }

    fn may(&self, action: RuleAction) -> bool {
        self.0.iter().any(|(_, own)| *own == action)
    }

    /// Whether no connection fares worse than in `before`, whichever conditions hold.
    fn is_as_open_as(&self, before: &Self) -> bool {
        if self == before {
            return true;
        }
        let positions = Vec::from_iter(
            before
                .0
                .iter()
                .map(|(condition, _)| self.0.iter().position(|(own, _)| own == condition)),
        );
        for (index, (_, action)) in self.0.iter().enumerate() {
            // A connection that this step decides meets its condition, and none of the earlier steps'.
            let steps = positions.iter().zip(&before.0);
            let steps =
                steps.filter(|(position, _)| position.is_none_or(|position| position >= index));
            for (position, (_, former)) in steps {
                if openness(*former) > openness(*action) {
                    return false;
                }
                if *position == Some(index) {
                    break;
                }
            }
        }
        true
    }
}

fn openness(action: RuleAction) -> u8 {
    match action {
        RuleAction::Deny => 0,
        RuleAction::Pass => 1,
        RuleAction::Accept => 2,
    }
}

/// The rule matches if one of these holds.
fn conditions<'a>(rule: &'a PolicyRule, facts: &Facts<'_>) -> Vec<Condition<'a>> {
    let has_port = match facts.protocol {
        _ if rule.ports.is_empty() => Some(true),
        Some(name) => Some(
            rule.ports
                .iter()
                .any(|range| contains_port(range, name, facts.port)),
        ),
        None => None,
    };
    let has_nobody = rule.identities.is_empty() && rule.blocks.is_empty() && rule.names.is_empty();
    let has_peer = match facts.address {
        _ if has_port == Some(false) => return Vec::new(),
        _ if rule.anyone || has_nobody => Some(rule.anyone),
        Some(address) => Some(
            facts
                .identity
                .is_some_and(|identity| rule.identities.contains(&identity))
                || rule
                    .blocks
                    .iter()
                    .any(|block| contains_address(block, address)),
        ),
        None => None,
    };
    match (has_peer, has_port) {
        (Some(true), Some(_)) => vec![Condition::Always],
        (Some(false), _) if facts.identity.is_some() || rule.names.is_empty() => Vec::new(),
        (Some(false), Some(_)) => rule
            .names
            .iter()
            .map(|name| Condition::Name(name))
            .collect(),
        (None, _) | (_, None) => vec![Condition::Summary(rule)],
    }
}

fn contains_port(range: &PortRange, protocol_name: &str, port: Option<u16>) -> bool {
    let is_within = |port| (range.first..=range.last).contains(&u32::from(port));
    // History has no types of ICMP, and nearly all of its flows are pings.
    let (number, port) = match icmp::ping(protocol_name) {
        Some((number, port)) => (Some(number), Some(port)),
        None => (protocol(Some(protocol_name)).map(i32::from), port),
    };
    number == Some(range.protocol) && (range.first == 0 || port.is_some_and(is_within))
}

fn contains_address(block: &IpBlock, address: IpAddr) -> bool {
    let has = |cidr: &String| {
        cidr.parse::<IpNetwork>()
            .is_ok_and(|range| range.contains(address))
    };
    has(&block.cidr) && !block.except.iter().any(has)
}
