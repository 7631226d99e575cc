//! Rules for types of ICMP, through plan, maps and programs.

use fairlead_plan::desired::{Peers, PortRange, Rule, RuleAction, Tier};
use packet_tests::frame::{fix_ip, ipv4};

use super::planned::{Planned, egress, subject};
use super::*;

const PING: u8 = 8;
const TIMESTAMP: u8 = 13;
/// Where a frame's IPv4 header begins.
const IP: usize = 14;

/// An egress rule for all codes of a type.
fn for_type(tier: Tier, action: RuleAction, protocol: u8, kind: u8) -> Rule {
    let range = [0, 255].map(|code| u16::from_be_bytes([kind, code]));
    Rule {
        ports: vec![PortRange {
            protocol,
            ports: Some(range.into()),
        }],
        ..egress(tier, action, Peers::Anyone, None)
    }
}

fn sent(kind: u8, code: u8, length: usize) -> Vec<u8> {
    let mut message = vec![0; length];
    message[..2].copy_from_slice(&[kind, code]);
    ipv4(POD_1, POD_2, protocol::ICMP, &message)
}

/// The message behind four bytes of IP options.
fn with_options(kind: u8) -> Vec<u8> {
    let mut frame = ipv4(
        POD_1,
        POD_2,
        protocol::ICMP,
        &[1, 1, 1, 0, kind, 0, 0, 0, 0, 0, 0, 0],
    );
    frame[IP] += 1;
    fix_ip(&mut frame);
    frame
}

fn is_denied(world: &mut World, frame: &[u8]) -> bool {
    world.run(FROM_POD, frame).verdict == Drop(PolicyEgress)
}

#[test]
fn allowed_type_gets_its_replies_and_opens_no_other() {
    for tier in [Tier::Namespace, Tier::Admin] {
        let Some(mut planned) = World::open().map(Planned::of) else {
            return;
        };
        let accept = |protocol, kind| for_type(tier, RuleAction::Accept, protocol, kind);
        let rules = vec![
            accept(protocol::ICMP, TIMESTAMP),
            accept(protocol::ICMPV6, 128),
        ];
        planned.enforce(subject([true, true], rules));
        let received = |kind| from_pod_2(&echo(kind, POD_2, POD_1, 0));
        let reply_v6 = from_pod_2(&frame_v6::echo(129, POD_2_V6, POD_1_V6, 7));
        #[rustfmt::skip]
        check(&mut planned.world, &[
            ("an early reply", IN, received(TIMESTAMP + 1), Drop(PolicyIngress)),
            ("the request", FROM_POD, sent(TIMESTAMP, 0, 20), Redirect),
            ("its reply", IN, received(TIMESTAMP + 1), Redirect),
            ("a ping with the same ports", FROM_POD, echo(PING, POD_1, POD_2, 0), Drop(PolicyEgress)),
            ("a ping whose identifier is the type", FROM_POD, echo(PING, POD_1, POD_2, 0x0d00), Drop(PolicyEgress)),
            ("another type from the peer", IN, received(5), Drop(PolicyIngress)),
            ("a ping of IPv6", FROM_POD, frame_v6::echo(128, POD_1_V6, POD_2_V6, 7), Redirect),
            ("its reply", IN, reply_v6, Redirect),
        ]);
    }
}

#[test]
fn denied_type_passes_in_no_form() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    for (denied, other) in [(PING, TIMESTAMP), (TIMESTAMP, PING)] {
        let deny = for_type(Tier::Admin, RuleAction::Deny, protocol::ICMP, denied);
        planned.enforce(subject([false, false], vec![deny]));
        for (kind, expected) in [(other, false), (denied, true)] {
            let first_fragment = split(&sent(kind, 0, 2_000), kind.into()).remove(0);
            let forms = [
                sent(kind, 0, 20),
                sent(kind, 1, 20),
                with_options(kind),
                first_fragment,
            ];
            for (form, frame) in forms.iter().enumerate() {
                assert_eq!(
                    is_denied(&mut planned.world, frame),
                    expected,
                    "type {kind}, form {form}"
                );
            }
        }
    }
}

#[test]
fn allowed_ping_may_be_large_and_gets_its_errors() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let accept = for_type(Tier::Namespace, RuleAction::Accept, protocol::ICMP, PING);
    planned.enforce(subject([true, true], vec![accept]));
    for fragment in split(&sent(PING, 0, 2_500), 7) {
        assert!(!is_denied(&mut planned.world, &fragment));
    }
    let error = icmp_error((11, 0), POD_2, POD_1, &echo(PING, POD_1, POD_2, 9), 28);
    assert_eq!(planned.world.run(IN, &from_pod_2(&error)).verdict, Redirect);
}
