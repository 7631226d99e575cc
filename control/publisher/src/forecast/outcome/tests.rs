//! Compares the forecast with the agent's own decisions, for random rules and changes.

use fairlead_api::NodeName;
use fairlead_plan::desired::{Changes, Connection, Desired, Subject};
use fairlead_proto_node::Protocol;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;

const IDENTITY: u64 = 9;
const NAME: &str = "a.example";
/// Two pods, an outside host, and the subject's own node.
const PEERS: [(Option<u64>, [u8; 4]); 4] = [
    (Some(2), [10, 0, 0, 2]),
    (Some(3), [10, 0, 1, 3]),
    (None, [192, 0, 2, 7]),
    (None, OWN_NODE),
];
const OWN_NODE: [u8; 4] = [198, 18, 0, 1];
const PORTS: [(&str, u8, Option<u16>); 4] = [
    ("TCP", 6, Some(80)),
    ("TCP", 6, Some(81)),
    ("UDP", 17, Some(80)),
    ("ICMP", 1, None),
];

fn rule(random: &mut StdRng, is_egress: bool, is_of_cluster: bool) -> PolicyRule {
    let actions = [RuleAction::Accept, RuleAction::Deny, RuleAction::Pass];
    let action = actions[random.random_range(0..if is_of_cluster { 3_usize } else { 1 })];
    let block = |cidr: &str| IpBlock {
        cidr: cidr.to_owned(),
        except: vec!["10.0.1.0/24".to_owned()],
    };
    let mut rule = PolicyRule {
        action: action.into(),
        ..PolicyRule::default()
    };
    match random.random_range(0..7) {
        0 => rule.anyone = true,
        1 => rule.identities = vec![2],
        2 => rule.identities = vec![2, 3],
        3 => rule.blocks = vec![block("10.0.0.0/8")],
        4 => rule.blocks = vec![block("0.0.0.0/0")],
        _ => {}
    }
    if is_egress && action == RuleAction::Accept && random.random_bool(0.3) {
        rule.names = vec![NAME.to_owned()];
    }
    let ranges = [(0, 0), (80, 80), (80, 81)];
    let range = ranges.get(random.random_range(0..6_usize));
    rule.ports.extend(range.map(|&(first, last)| PortRange {
        protocol: Protocol::Tcp.into(),
        first,
        last,
    }));
    rule
}

/// Adds, removes or moves one rule of a direction, or toggles its isolation.
fn change(policy: &mut SubjectPolicy, random: &mut StdRng, is_egress: bool) {
    let (isolates, mut tiers) = match is_egress {
        true => (
            &mut policy.isolates_egress,
            [
                &mut policy.egress,
                &mut policy.admin_egress,
                &mut policy.baseline_egress,
            ],
        ),
        false => (
            &mut policy.isolates_ingress,
            [
                &mut policy.ingress,
                &mut policy.admin_ingress,
                &mut policy.baseline_ingress,
            ],
        ),
    };
    let tier = random.random_range(0..tiers.len());
    let rules = &mut tiers[tier];
    match random.random_range(0..6) {
        0 => *isolates = !*isolates,
        1 if !rules.is_empty() => drop(rules.remove(0)),
        2 if !rules.is_empty() => rules.rotate_left(1),
        _ => rules.insert(0, rule(random, is_egress, tier > 0)),
    }
}

fn at_agent(policy: &SubjectPolicy) -> Subject {
    let changes = Changes::default().with_policies(vec![policy.clone()]);
    let advanced = Desired::default().advance(&changes, &NodeName::new("n1"));
    Subject::clone(&advanced.unwrap().0.subjects[&IDENTITY])
}

fn is_allowed(subject: &Subject, facts: &Facts<'_>, protocol: u8, patterns: &[&str]) -> bool {
    let connection = Connection {
        is_egress: facts.direction == Direction::Egress,
        identity: facts.identity,
        address: facts.address.unwrap(),
        patterns,
        protocol,
        port: facts.port.unwrap_or(0),
    };
    match facts.is_to_own_node {
        true => subject.decide_for_own_node(&connection).is_allowed,
        false => subject.decide(&connection).is_allowed,
    }
}

/// The records that may stand for a connection: its own, and summaries.
fn records(whole: Facts<'_>) -> Vec<Facts<'_>> {
    let mut without_port = whole;
    (without_port.protocol, without_port.port) = (None, None);
    let mut all = vec![whole, without_port];
    for mut facts in [whole, without_port] {
        (facts.identity, facts.address) = (None, None);
        all.extend((!facts.is_to_own_node).then_some(facts));
    }
    all
}

/// `allowed` has the agent's decisions on `whole`, before and after the change.
fn check(policies: &[SubjectPolicy; 2], whole: Facts<'_>, allowed: [bool; 2]) {
    for facts in records(whole) {
        let outcomes = [0, 1].map(|when| Outcome::new(Some(&policies[when]), &facts));
        let is_pod = facts.identity.is_some();
        let may_have_name = facts.direction == Direction::Egress && !is_pod;
        let is_certain = facts.address.is_some() && facts.protocol.is_some() && !may_have_name;
        for (outcome, is_allowed) in outcomes.iter().zip(allowed) {
            let may = [RuleAction::Deny, RuleAction::Accept].map(|action| outcome.may(action));
            assert!(may[usize::from(is_allowed)], "{facts:?} {policies:?}");
            assert!(!is_certain || may != [true; 2], "{facts:?} {policies:?}");
        }
        let is_right = match compare(&outcomes[0], &outcomes[1]) {
            Effect::Moot => !allowed[0],
            Effect::Harmless => allowed != [true, false],
            Effect::Denied => allowed == [true, false],
            Effect::Unknown => !is_certain && policies[0] != policies[1],
        };
        assert!(is_right, "{allowed:?} {facts:?} {policies:?}");
    }
}

#[test]
fn forecast_agrees_with_the_agent_whatever_a_record_hides() {
    for seed in 0..600 {
        let mut random = StdRng::seed_from_u64(seed);
        let direction = [Direction::Egress, Direction::Ingress][random.random_range(0..2_usize)];
        let is_egress = direction == Direction::Egress;
        let mut policy = SubjectPolicy {
            identity: IDENTITY,
            ..SubjectPolicy::default()
        };
        let policies = [12, 1].map(|changes| {
            for _ in 0..changes {
                change(&mut policy, &mut random, is_egress);
            }
            policy.clone()
        });
        let subjects = policies.each_ref().map(at_agent);
        for (identity, address) in PEERS {
            for (name, protocol, port) in PORTS {
                let facts = Facts {
                    direction,
                    is_to_own_node: is_egress && address == OWN_NODE,
                    identity,
                    address: Some(address.into()),
                    protocol: Some(name),
                    port,
                };
                // The forecast takes it that no rule's name leads to a pod.
                for count in 0..=usize::from(is_egress && identity.is_none()) {
                    let patterns = &[NAME][..count];
                    let allowed = subjects
                        .each_ref()
                        .map(|one| is_allowed(one, &facts, protocol, patterns));
                    check(&policies, facts, allowed);
                }
            }
        }
    }
}
