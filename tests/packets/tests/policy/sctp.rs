//! SCTP under the rules of every tier, through plan, maps and programs. The tables include the SCTP cases of
//! upstream's conformance suite for ClusterNetworkPolicy.

use std::net::SocketAddr;

use fairlead_proto_node::RuleAction::{Accept, Deny, Pass as Skip};
use fairlead_proto_node::{IpBlock, PolicyRule, Protocol, RuleAction, SubjectPolicy};
use packet_tests::sctp::{Chunk, packet};

use super::planned::{Planned, for_peer};
use super::*;

/// The port that rules name, and one that they do not.
const PORTS: [u16; 2] = [9003, 9005];

fn everything(action: RuleAction) -> PolicyRule {
    for_peer(action, &[])
}

fn at_port(action: RuleAction) -> PolicyRule {
    for_peer(action, &[(Protocol::Sctp, 9003, 9003)])
}

/// One port of each protocol.
fn at_ports(action: RuleAction) -> PolicyRule {
    let ports = [
        (Protocol::Tcp, 80),
        (Protocol::Udp, 53),
        (Protocol::Sctp, 9003),
    ];
    for_peer(
        action,
        &ports.map(|(protocol, port)| (protocol, port, port)),
    )
}

fn for_blocks(action: RuleAction, cidrs: [String; 2]) -> PolicyRule {
    PolicyRule {
        identities: Vec::new(),
        blocks: Vec::from_iter(cidrs.map(|cidr| IpBlock {
            cidr,
            except: Vec::new(),
        })),
        ..everything(action)
    }
}

/// Runs a packet between the subject and its peer, and tells whether it passed.
fn passes(world: &mut World, from: SocketAddr, to: SocketAddr, chunk: Chunk) -> bool {
    let frame = packet(from, to, chunk);
    let is_sent = from.ip() == POD_1 || from.ip() == POD_1_V6;
    let outcome = match is_sent {
        true => world.run(FROM_POD, &frame),
        false => world.run(IN, &from_pod_2(&frame)),
    };
    match outcome.verdict {
        Redirect => true,
        Drop(PolicyEgress | PolicyIngress) => false,
        other => panic!("{chunk:?} from {from} to {to}: {other:?}"),
    }
}

/// Whether associations open to each of [`PORTS`]. Those that do must carry data both ways, in both families.
fn open_ports(world: &mut World, is_egress: bool) -> [bool; 2] {
    let families: [[IpAddr; 2]; 2] = [
        [POD_1.into(), POD_2.into()],
        [POD_1_V6.into(), POD_2_V6.into()],
    ];
    let [v4, v6] = families.map(|[own, peer]| {
        let (client, server) = if is_egress { (own, peer) } else { (peer, own) };
        PORTS.map(|port| {
            let (client, server) = (
                SocketAddr::new(client, 40_000),
                SocketAddr::new(server, port),
            );
            let opens = passes(world, client, server, Chunk::Init);
            if opens {
                assert!(passes(world, server, client, Chunk::InitAck));
                assert!(passes(world, client, server, Chunk::CookieEcho));
                assert!(passes(world, server, client, Chunk::Data));
            }
            opens
        })
    });
    assert_eq!(v4, v6);
    v4
}

/// The subject with `rules` in one direction of a cluster tier.
fn in_tier(is_admin: bool, is_egress: bool, rules: Vec<PolicyRule>) -> SubjectPolicy {
    let mut policy = SubjectPolicy {
        identity: SUBJECT,
        ..SubjectPolicy::default()
    };
    *match (is_admin, is_egress) {
        (true, true) => &mut policy.admin_egress,
        (true, false) => &mut policy.admin_ingress,
        (false, true) => &mut policy.baseline_egress,
        (false, false) => &mut policy.baseline_ingress,
    } = rules;
    policy
}

#[test]
fn first_matching_rule_of_a_cluster_tier_decides() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let anywhere = for_blocks(Deny, ["0.0.0.0/0".to_owned(), "::/0".to_owned()]);
    let peer = for_blocks(Accept, [format!("{POD_2}/32"), format!("{POD_2_V6}/128")]);
    let range = for_peer(Deny, &[(Protocol::Sctp, 9004, 9010)]);
    let of_others = for_peer(Deny, &[(Protocol::Tcp, 0, 0), (Protocol::Udp, 9003, 9005)]);
    let cases = [
        (
            "accept first",
            [Accept, Deny, Skip].map(everything).to_vec(),
            [true, true],
        ),
        (
            "deny first",
            [Deny, Accept, Skip].map(everything).to_vec(),
            [false, false],
        ),
        (
            "pass first",
            [Skip, Accept, Deny].map(everything).to_vec(),
            [true, true],
        ),
        (
            "accept a port",
            vec![at_port(Accept), everything(Deny)],
            [true, false],
        ),
        (
            "deny a port",
            vec![at_port(Deny), at_port(Skip)],
            [false, true],
        ),
        (
            "pass a port",
            vec![at_port(Skip), at_port(Deny)],
            [true, true],
        ),
        (
            "accept ports of all protocols",
            vec![at_ports(Accept), everything(Deny)],
            [true, false],
        ),
        (
            "deny ports of all protocols",
            vec![at_ports(Deny), at_ports(Skip)],
            [false, true],
        ),
        (
            "pass ports of all protocols",
            vec![at_ports(Skip), at_ports(Deny)],
            [true, true],
        ),
        ("deny all addresses", vec![anywhere.clone()], [false, false]),
        (
            "accept a pod before them",
            vec![everything(Accept), anywhere.clone()],
            [true, true],
        ),
        (
            "accept an address before them",
            vec![peer, anywhere],
            [true, true],
        ),
        ("deny a range", vec![range], [true, false]),
        ("deny other protocols", vec![of_others], [true, true]),
    ];
    for (what, rules, expected) in cases {
        for (is_admin, is_egress) in [(true, true), (true, false), (false, true), (false, false)] {
            planned.publish(vec![in_tier(is_admin, is_egress, rules.clone())]);
            let what = format!("{what}, admin {is_admin}, egress {is_egress}");
            assert_eq!(
                open_ports(&mut planned.world, is_egress),
                expected,
                "{what}"
            );
            assert_eq!(
                open_ports(&mut planned.world, !is_egress),
                [true; 2],
                "{what}"
            );
        }
    }
}

#[test]
fn namespaces_rule_opens_a_port_and_a_change_ends_its_association() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let isolated = |ingress: Vec<PolicyRule>| SubjectPolicy {
        identity: SUBJECT,
        isolates_ingress: true,
        isolates_egress: true,
        ingress,
        ..SubjectPolicy::default()
    };
    let whole_protocol = for_peer(Accept, &[(Protocol::Sctp, 0, 0)]);
    let of_tcp = for_peer(Accept, &[(Protocol::Tcp, 9003, 9005)]);
    for (rule, expected) in [
        (of_tcp, [false; 2]),
        (whole_protocol, [true; 2]),
        (at_port(Accept), [true, false]),
    ] {
        planned.publish(vec![isolated(vec![rule])]);
        assert_eq!(open_ports(&mut planned.world, false), expected);
    }
    let (client, server) = ((POD_2, 40_000).into(), (POD_1, 9003).into());
    assert!(passes(&mut planned.world, server, client, Chunk::Heartbeat));
    assert!(
        !passes(&mut planned.world, server, client, Chunk::Init),
        "an INIT is no reply"
    );
    planned.publish(vec![isolated(Vec::new())]);
    assert!(!passes(&mut planned.world, client, server, Chunk::Data));
    assert!(!passes(&mut planned.world, server, client, Chunk::Data));
}

#[test]
fn egress_rules_decide_for_the_backend_of_a_vip() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    planned.world.add_service(protocol::SCTP, 8080, &[2]);
    let allowed = for_peer(Accept, &[(Protocol::Sctp, 8080, 8080)]);
    let in_namespace = SubjectPolicy {
        identity: SUBJECT,
        isolates_egress: true,
        egress: vec![allowed],
        ..SubjectPolicy::default()
    };
    for (port, policy, named) in [
        (5000, in_namespace, Some(102)),
        (5001, in_tier(true, true, vec![everything(Deny)]), None),
    ] {
        planned.publish(vec![policy]);
        let outcome = planned
            .world
            .run(FROM_POD, &packet((POD_1, port), (VIP, 8080), Chunk::Init));
        assert_eq!(outcome.verdict == Drop(PolicyEgress), named.is_none());
        assert!(named.is_none() || outcome.named() == named);
    }
}
