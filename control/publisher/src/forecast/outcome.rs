//! Runs a recorded flow through the compiled rules, before and after a change.
//!
//! History does not tell the name by which a pod found an address, nor a summary's peer or port. A rule that depends on
//! such a fact is a *doubt*: it may or may not match.

use std::{net::IpAddr, ptr};

use fairlead_proto::node::{IpBlock, PolicyRule, PortRange, RuleAction, SubjectPolicy};
use fairlead_views::history::{Direction, Peer};
use ipnetwork::IpNetwork;

use super::{
    ends::{Ends, Member},
    flows::Flow,
};
use crate::protocol::protocol;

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

/// A fact that history lacks.
#[derive(PartialEq)]
enum Doubt<'a> {
    Name(&'a str),
    Summary(&'a PolicyRule),
}

enum Match<'a> {
    Yes,
    /// The rule matches only if one of these holds. With none, it does not match.
    If(Vec<Doubt<'a>>),
}

/// The decision of one end's rules.
#[derive(Default)]
struct Outcome<'a> {
    /// The decision if no doubt holds.
    passes: bool,
    may_accept: Vec<Doubt<'a>>,
    may_deny: Vec<Doubt<'a>>,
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
    let (clients, servers) = (ends_of(ends, &flow.from), ends_of(ends, &flow.to));
    let mut members = clients.iter().chain(&servers).filter_map(|end| end.member);
    if !members.any(|member| member.has_other_rules) {
        return None;
    }
    let pairs = clients
        .iter()
        .flat_map(|client| servers.iter().map(move |server| (*client, *server)));
    let pairs = Vec::from_iter(pairs.filter(|(client, server)| can_connect(*client, *server)));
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
fn can_connect(client: End<'_>, server: End<'_>) -> bool {
    let addresses = client.address.zip(server.address);
    let members = client.member.zip(server.member);
    addresses.is_none_or(|(one, other)| one.is_ipv4() == other.is_ipv4())
        && members.is_none_or(|(one, other)| !ptr::eq(one, other))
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
                .and_then(|member| member.standings[when].policy.as_deref());
            let policy = policy.map(|rules| &**rules);
            let audited = policy.and_then(|policy| policy.audited.as_deref());
            let identity = peer.member.map(|member| member.standings[when].identity);
            let policy = audited.filter(|_| with_audited).or(policy);
            decide(policy, direction, flow.is_to_own_node, |rule| {
                matches(rule, flow, identity, peer.address)
            })
        });
        compare(&before, &after)
    });
    effects[0].max(effects[1])
}

fn compare<'a>(before: &Outcome<'a>, after: &Outcome<'a>) -> Effect {
    let is_denied = |outcome: &Outcome<'_>| !outcome.passes && outcome.may_accept.is_empty();
    let is_allowed = |outcome: &Outcome<'_>| outcome.passes && outcome.may_deny.is_empty();
    let has_all = |all: &[Doubt<'a>], some: &[Doubt<'a>]| some.iter().all(|one| all.contains(one));
    let accepts_as_much =
        after.passes || (!before.passes && has_all(&after.may_accept, &before.may_accept));
    if is_denied(before) {
        Effect::Moot
    } else if accepts_as_much && has_all(&before.may_deny, &after.may_deny) {
        Effect::Harmless
    } else if is_allowed(before) && is_denied(after) {
        Effect::Denied
    } else {
        Effect::Unknown
    }
}

/// Goes through the tiers as a node does.
fn decide<'a>(
    policy: Option<&'a SubjectPolicy>,
    direction: Direction,
    is_to_own_node: bool,
    matches: impl Fn(&'a PolicyRule) -> Match<'a>,
) -> Outcome<'a> {
    let mut outcome = Outcome {
        passes: true,
        ..Outcome::default()
    };
    let Some(policy) = policy else {
        return outcome;
    };
    let (admin, isolates, own, baseline) = match direction {
        Direction::Ingress => (
            &policy.admin_ingress,
            policy.isolates_ingress,
            &policy.ingress,
            &policy.baseline_ingress,
        ),
        Direction::Egress => (
            &policy.admin_egress,
            policy.isolates_egress,
            &policy.egress,
            &policy.baseline_egress,
        ),
    };
    let isolates = isolates && !is_to_own_node;
    for tier in [admin, if isolates { own } else { baseline }] {
        for rule in tier {
            match (matches(rule), rule.action()) {
                (Match::Yes, RuleAction::Pass) => break,
                (Match::Yes, action) => {
                    outcome.passes = action == RuleAction::Accept;
                    return outcome;
                }
                (Match::If(doubts), RuleAction::Accept) => outcome.may_accept.extend(doubts),
                (Match::If(doubts), RuleAction::Deny) => outcome.may_deny.extend(doubts),
                // The later tiers may decide either way.
                (Match::If(doubts), RuleAction::Pass) if !doubts.is_empty() => {
                    outcome.may_accept.extend(doubts);
                    outcome.may_deny.push(Doubt::Summary(rule));
                }
                (Match::If(_), RuleAction::Pass) => {}
            }
        }
    }
    outcome.passes = !isolates;
    outcome
}

/// `identity` and `address` are those of the subject's peer.
fn matches<'a>(
    rule: &'a PolicyRule,
    flow: &Flow,
    identity: Option<u64>,
    address: Option<IpAddr>,
) -> Match<'a> {
    let has_port = match &flow.protocol {
        _ if rule.ports.is_empty() => Some(true),
        Some(name) => Some(
            rule.ports
                .iter()
                .any(|range| contains_port(range, name, flow.port)),
        ),
        None => None,
    };
    let has_nobody = rule.identities.is_empty() && rule.blocks.is_empty() && rule.names.is_empty();
    let has_peer = match address {
        _ if has_port == Some(false) => Some(false),
        _ if rule.anyone || has_nobody => Some(rule.anyone),
        Some(address) => Some(
            identity.is_some_and(|identity| rule.identities.contains(&identity))
                || rule
                    .blocks
                    .iter()
                    .any(|block| contains_address(block, address)),
        ),
        None => None,
    };
    match (has_peer, has_port) {
        (Some(true), Some(true)) => Match::Yes,
        (_, Some(false)) => Match::If(Vec::new()),
        (Some(false), _) => {
            let names = rule.names.iter().filter(|_| identity.is_none());
            Match::If(names.map(|name| Doubt::Name(name)).collect())
        }
        (None, _) | (_, None) => Match::If(vec![Doubt::Summary(rule)]),
    }
}

fn contains_port(range: &PortRange, protocol_name: &str, port: Option<u16>) -> bool {
    let is_within = |port| (range.first..=range.last).contains(&u32::from(port));
    protocol(Some(protocol_name)) == Some(range.protocol())
        && (range.first == 0 || port.is_some_and(is_within))
}

fn contains_address(block: &IpBlock, address: IpAddr) -> bool {
    let has = |cidr: &String| {
        cidr.parse::<IpNetwork>()
            .is_ok_and(|range| range.contains(address))
    };
    has(&block.cidr) && !block.except.iter().any(has)
}
