//! Compares the programs' verdicts with a plain evaluation of random policies, also while the maps change.
//!
//! `FAIRLEAD_RANDOM_SEED` chooses other policies.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use fairlead_dataplane_common::tiers::VIEW_AUDITED;
use fairlead_dataplane_common::{RULE_DENIED, identity_of};
use fairlead_plan::desired::{Connection, Peers, PortRange, Rule, RuleAction, Subject, Tier};
use fairlead_plan::policies::Action;
use packet_tests::{dual, frame};

use super::planned::{EXPIRED, LIVE, Planned, peers, subject};
use super::*;
use crate::random::rng::Rng;

const ROUNDS: usize = 80;
const PROBES: usize = 96;
/// `TC_ACT_SHOT`.
const DROPPED: u32 = 2;

/// The first four are pods, and the last is the pod's own node.
const ADDRESSES: [&str; 11] = [
    "10.244.2.10",
    "10.244.2.11",
    "10.244.2.200",
    "fd00:10:244:2::10",
    "192.0.2.1",
    "192.0.2.130",
    "203.0.113.9",
    "2001:db8:1::10",
    "2001:db8:2::10",
    "198.18.1.10",
    "198.18.0.101",
];
const PODS: usize = 4;
const OWN_NODE: usize = ADDRESSES.len() - 1;
const BLOCKS: [(&str, &[&str]); 11] = [
    ("0.0.0.0/0", &[]),
    ("0.0.0.0/0", &["10.0.0.0/8", "192.0.2.128/25"]),
    ("10.244.0.0/16", &["10.244.2.128/25"]),
    ("10.244.2.11/32", &[]),
    ("192.0.2.0/24", &[]),
    ("192.0.2.0/24", &["192.0.2.0/25"]),
    ("192.0.0.0/4", &["198.18.1.0/24"]),
    ("198.18.0.101/32", &[]),
    ("::/0", &[]),
    ("::/0", &["2001:db8:1::/48"]),
    ("2001:db8::/32", &[]),
];
const PATTERNS: [&str; 4] = ["a.example.com", "*.example.com", "*.com", "b.org"];
const PORTS: [u16; 9] = [1, 79, 80, 81, 95, 96, 443, 1023, 1024];
const PROTOCOLS: [u8; 3] = [protocol::TCP, protocol::UDP, protocol::SCTP];

/// The first packet of a connection.
#[derive(Clone, Copy, Debug)]
struct Probe {
    is_egress: bool,
    /// An index of [`ADDRESSES`].
    peer: usize,
    protocol: u8,
    port: u16,
}

#[derive(Clone, Debug)]
struct State {
    subject: Subject,
    identities: [u64; PODS],
    /// The live patterns of each address.
    patterns: Vec<Vec<&'static str>>,
}

impl Probe {
    fn random(rng: &mut Rng) -> Self {
        let peer = rng.below(ADDRESSES.len());
        Self {
            is_egress: peer == OWN_NODE || rng.one_in(2),
            peer,
            protocol: *rng.choose(&PROTOCOLS),
            port: *rng.choose(&PORTS),
        }
    }

    fn address(self) -> IpAddr {
        ADDRESSES[self.peer].parse().unwrap()
    }

    fn passes(self, world: &mut World, client_port: u16) -> bool {
        let (peer, own) = match self.address() {
            peer @ IpAddr::V4(_) => (peer, POD_1.into()),
            peer @ IpAddr::V6(_) => (peer, POD_1_V6.into()),
        };
        let (client, server) = if self.is_egress {
            (own, peer)
        } else {
            (peer, own)
        };
        let (from, to) = (
            SocketAddr::new(client, client_port),
            SocketAddr::new(server, self.port),
        );
        // The common header has no verification tag, and an INIT chunk follows (RFC 9260 §3.3.2).
        let ports = [client_port, self.port].map(u16::to_be_bytes).concat();
        let init = [&ports[..], &[0; 8], &[1, 0, 0, 20], &[1; 16]].concat();
        let frame = match (self.protocol, client, server) {
            (protocol::TCP, ..) => dual::tcp(from, to, SYN, b""),
            (protocol::UDP, ..) => dual::udp(from, to, b"?"),
            (_, IpAddr::V4(from), IpAddr::V4(to)) => frame::ipv4(from, to, protocol::SCTP, &init),
            (_, IpAddr::V6(from), IpAddr::V6(to)) => {
                frame_v6::ipv6(from, to, protocol::SCTP, &init)
            }
            _ => unreachable!("both ends have one family"),
        };
        let (verdict, _) = match self.is_egress {
            true => world.run_quickly(FROM_POD, &frame),
            false => world.run_quickly(IN, &from_pod_2(&frame)),
        };
        verdict != DROPPED
    }
}

impl State {
    /// Whether `subject` allows a probe, and the id under which that counts. It shares no code with the agent.
    fn evaluate(&self, subject: &Subject, probe: Probe) -> (bool, Option<u64>) {
        let is_isolated =
            [subject.isolates_ingress, subject.isolates_egress][usize::from(probe.is_egress)];
        let is_node = probe.peer == OWN_NODE;
        let lower = if is_isolated {
            Tier::Namespace
        } else {
            Tier::Baseline
        };
        for tier in [Tier::Admin, lower] {
            let mut rules = subject.rules.iter().filter(|rule| rule.tier == tier);
            match rules.find(|rule| self.matches(rule, probe)) {
                Some(rule) if rule.action == RuleAction::Deny => return (false, Some(rule.id)),
                Some(rule) if rule.action == RuleAction::Accept => {
                    return (true, (!is_node).then_some(rule.id));
                }
                Some(_) | None => {}
            }
        }
        let is_denied = is_isolated && !is_node;
        (
            !is_denied,
            is_denied.then_some(identity_of([RULE_DENIED, probe.is_egress.into()])),
        )
    }

    fn matches(&self, rule: &Rule, probe: Probe) -> bool {
        let address = probe.address();
        let has_peer = match &rule.peers {
            Peers::Anyone => true,
            Peers::Some {
                identities,
                blocks,
                names,
            } => {
                let identity = self.identities.get(probe.peer);
                identity.is_some_and(|identity| identities.contains(identity))
                    || names
                        .iter()
                        .any(|name| self.patterns[probe.peer].contains(&name.as_str()))
                    || blocks.iter().any(|block| {
                        let is_excepted = block.except.iter().any(|part| part.contains(address));
                        block.range.contains(address) && !is_excepted
                    })
            }
        };
        let has_port = rule.ports.iter().any(|range| {
            let (first, last) = range.ports.unwrap_or((0, u16::MAX));
            range.protocol == probe.protocol && (first..=last).contains(&probe.port)
        });
        rule.is_egress == probe.is_egress && has_peer && (has_port || rule.ports.is_empty())
    }

    fn allows(&self, probe: Probe) -> bool {
        self.evaluate(&self.subject, probe).0
    }

    /// The verdict by which the agent explains a flow.
    fn explained(&self, probe: Probe) -> bool {
        let connection = Connection {
            is_egress: probe.is_egress,
            identity: self.identities.get(probe.peer).copied(),
            address: probe.address(),
            patterns: &self.patterns[probe.peer],
            protocol: probe.protocol,
            port: probe.port,
        };
        match probe.peer {
            OWN_NODE => self.subject.decide_for_own_node(&connection).is_allowed,
            _ => self.subject.decide(&connection).is_allowed,
        }
    }

    /// The next state: other rules, other pods in the same rules, or either with a relabelled pod.
    fn next(&self, rng: &mut Rng, fresh_identity: u64) -> Self {
        let mut next = self.clone();
        let (pod, is_relabelled) = (rng.below(PODS), rng.one_in(3));
        if is_relabelled {
            next.identities[pod] = fresh_identity;
        }
        if rng.one_in(2) {
            next.subject = random_subject(rng, &next.identities);
            if rng.one_in(3) {
                next.subject.audited = Some(Box::new(random_subject(rng, &next.identities)));
            }
            return next;
        }
        let audited = next
            .subject
            .audited
            .iter_mut()
            .flat_map(|one| &mut one.rules);
        for rule in next.subject.rules.iter_mut().chain(audited) {
            if let Peers::Some { identities, .. } = &mut rule.peers
                && !identities.is_empty()
            {
                *identities = some(rng, &next.identities, 3);
                identities.push(*rng.choose(&next.identities));
            }
        }
        next
    }
}

/// Each of `all` with a chance of one in `odds`.
fn some<T: Copy>(rng: &mut Rng, all: &[T], odds: usize) -> Vec<T> {
    all.iter().copied().filter(|_| rng.one_in(odds)).collect()
}

fn random_subject(rng: &mut Rng, identities: &[u64]) -> Subject {
    let is_plain = rng.one_in(5);
    let rules = Vec::from_iter((0..rng.below(24)).map(|_| {
        let tier = match is_plain {
            true => Tier::Namespace,
            false => *rng.choose(&[Tier::Admin, Tier::Admin, Tier::Namespace, Tier::Baseline]),
        };
        let action = match tier {
            Tier::Namespace => RuleAction::Accept,
            _ => *rng.choose(&[RuleAction::Accept, RuleAction::Deny, RuleAction::Pass]),
        };
        let is_egress = rng.one_in(2);
        let mut names = some(rng, &PATTERNS, 3);
        names.retain(|_| is_egress && action == RuleAction::Accept && !is_plain);
        let peers = match rng.one_in(6) {
            true => Peers::Anyone,
            false => peers(&some(rng, identities, 4), &some(rng, &BLOCKS, 9), &names),
        };
        let ports = (0..rng.below(4)).map(|_| {
            let (one, other) = (*rng.choose(&PORTS), *rng.choose(&PORTS));
            PortRange {
                protocol: *rng.choose(&PROTOCOLS),
                ports: (!rng.one_in(5)).then_some((one.min(other), one.max(other))),
            }
        });
        Rule {
            id: 0,
            policy: "test".to_owned(),
            tier,
            action,
            is_egress,
            peers,
            ports: ports.collect(),
        }
    }));
    subject([rng.one_in(2), rng.one_in(2)], rules)
}

/// Clears the flows, their shortcuts and the counters.
fn forget(world: &mut World) {
    let tables = &mut *world.tables;
    tables.change(|_| Ok(())).unwrap();
    for key in Vec::from_iter(tables.policy_flows.keys().flatten()) {
        tables.policy_flows.remove(&key).unwrap();
    }
    for key in Vec::from_iter(tables.policy_counts.keys().flatten()) {
        tables.policy_counts.remove(&key).unwrap();
    }
}

/// Changes the maps from `old` to `new`. Meanwhile every verdict must be that of one of them.
fn change(planned: &mut Planned, [old, new]: [&State; 2], probes: &[Probe], at: &str) {
    for (pod, identity) in new.identities.into_iter().enumerate() {
        let name = ["pod-2", "b", "c", "d"][pod];
        planned.set_pod(name, &[ADDRESSES[pod].parse().unwrap()], identity);
    }
    let settled = probes
        .iter()
        .filter(|one| old.allows(**one) == new.allows(**one));
    let settled = Vec::from_iter(settled.map(|probe| (*probe, new.allows(*probe))));
    // The rules of a subject without tiers change in place, and may be stricter meanwhile.
    let may_be_stricter =
        !old.subject.is_tiered() && (!new.subject.is_tiered() || old.identities != new.identities);
    let mut turns = settled.iter().cycle().zip((20_000..u16::MAX).cycle());
    planned.enforce_stepwise(new.subject.clone(), |world, action| {
        let is_entry = matches!(
            action,
            Action::SetMatch { .. }
                | Action::RemoveMatch { .. }
                | Action::Allow { .. }
                | Action::Forbid { .. }
        );
        let count = if is_entry { 4 } else { settled.len() };
        for (&(probe, is_allowed), port) in turns.by_ref().take(count) {
            let passes = probe.passes(world, port);
            let is_right = passes == is_allowed || may_be_stricter && !passes;
            assert!(
                is_right,
                "{at}: {probe:?} passes: {passes}, after {action:?}\n{old:?}\n{new:?}"
            );
        }
    });
}

/// Checks the verdicts on new connections, and the rules that count them.
fn open(planned: &mut Planned, state: &State, probes: &[Probe], at: &str) {
    let mut counts = BTreeMap::<(u32, u64), u64>::new();
    for (&probe, port) in probes.iter().zip(10_000..) {
        let (is_allowed, rule) = state.evaluate(&state.subject, probe);
        let passes = probe.passes(&mut planned.world, port);
        assert_eq!(passes, is_allowed, "{at}: {probe:?}\n{state:?}");
        assert_eq!(
            state.explained(probe),
            is_allowed,
            "{at}: {probe:?}\n{state:?}"
        );
        let audited = state.subject.audited.as_deref().filter(|_| is_allowed);
        let audited = audited.and_then(|audited| state.evaluate(audited, probe).1);
        for (view, rule) in [(0, rule), (VIEW_AUDITED, audited)] {
            if let Some(rule) = rule {
                *counts.entry((view, rule)).or_default() += 1;
            }
        }
    }
    // Without tiers, any rule that allows a connection may count it.
    for ((view, rule), count) in counts.into_iter().filter(|_| state.subject.is_tiered()) {
        assert_eq!(
            planned.count(view, rule),
            count,
            "{at}: {view} {rule:x}\n{state:?}"
        );
    }
}

#[test]
fn programs_decide_as_a_plain_evaluation_does() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let seed =
        std::env::var("FAIRLEAD_RANDOM_SEED").map_or(1, |text| text.parse().expect("a number"));
    let rng = &mut Rng::new(seed);
    let mut state = State {
        subject: Subject::default(),
        identities: [11, 12, 13, 14],
        patterns: Vec::new(),
    };
    for address in ADDRESSES {
        let [live, expired] = [4, 3].map(|odds| some(rng, &PATTERNS, odds));
        let slots = expired.iter().map(|pattern| (*pattern, EXPIRED));
        let slots = Vec::from_iter(slots.chain(live.iter().map(|pattern| (*pattern, LIVE))));
        planned.resolve(address.parse().unwrap(), &slots);
        state.patterns.push(live);
    }
    change(&mut planned, [&state, &state], &[], "at first");
    let mut allowed = 0;
    for round in 0..ROUNDS {
        let at = format!("seed {seed}, round {round}");
        let probes = Vec::from_iter((0..PROBES).map(|_| Probe::random(rng)));
        forget(&mut planned.world);
        open(&mut planned, &state, &probes, &at);
        let next = state.next(rng, 100 + round as u64);
        change(&mut planned, [&state, &next], &probes, &at);
        // A second datagram belongs to an open flow, which the new rules must reach too.
        for (probe, port) in probes.iter().zip(10_000..) {
            if probe.protocol == protocol::UDP {
                let passes = probe.passes(&mut planned.world, port);
                assert_eq!(
                    passes,
                    next.allows(*probe),
                    "{at}: open {probe:?}\n{state:?}\n{next:?}"
                );
            }
        }
        allowed += probes.iter().filter(|one| state.allows(**one)).count();
        state = next;
    }
    let share = 100 * allowed / (ROUNDS * PROBES);
    assert!((25..=75).contains(&share), "{share} % of the probes pass");
}
