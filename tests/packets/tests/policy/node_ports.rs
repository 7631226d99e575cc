//! The NodePolicies that cover node ports.

use fairlead_dataplane_common::{
    FRONTEND_EVERY_NODE, FRONTEND_EXTERNAL, FRONTEND_NODE_PORT, FrontendKey, SERVICE_NODE_POLICY,
};
use fairlead_plan::desired::{NODE_IDENTITY, NODE_PORTS_IDENTITY};
use fairlead_proto_node::{IpBlock, PolicyRule, Protocol, RuleAction, SubjectPolicy};
use packet_tests::frame::ends;

use super::planned::{Planned, for_peer};
use super::*;

const XDP: &str = "xdp_ingress";
/// The node ports of services with a backend on node 2, and of one with a backend here.
const OPEN: u16 = 30_080;
const CLOSED: u16 = 30_081;
const LOCAL: u16 = 30_082;
const STRANGER: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);

/// Each service also has its node port's number at the VIP.
fn open() -> Option<Planned> {
    let mut planned = Planned::of(World::open()?);
    let world = &mut planned.world;
    for protocol in [protocol::TCP, protocol::UDP] {
        for (port, backend) in [(OPEN, 2), (CLOSED, 2), (LOCAL, 1)] {
            let slot = world.add_service(protocol, port, &[backend]);
            world.set_flags(slot, SERVICE_NODE_POLICY);
            let key = FrontendKey::new(0, NODE_1.into(), protocol, port.to_be());
            let flags = FRONTEND_EXTERNAL | FRONTEND_NODE_PORT | FRONTEND_EVERY_NODE;
            world.add_frontend(key, slot, flags);
        }
    }
    Some(planned)
}

/// Admits [`CLIENT`] at these ports, with TCP and UDP.
fn admitting(ports: &[u16]) -> SubjectPolicy {
    let ranges = ports.iter().flat_map(|&port| {
        [Protocol::Tcp, Protocol::Udp].map(|protocol| (protocol, port.into(), port.into()))
    });
    let rule = PolicyRule {
        blocks: vec![IpBlock {
            cidr: format!("{CLIENT}/32"),
            except: Vec::new(),
        }],
        ..for_peer(RuleAction::Accept, &Vec::from_iter(ranges))
    };
    SubjectPolicy {
        identity: NODE_PORTS_IDENTITY,
        isolates_ingress: true,
        ingress: vec![rule],
        ..SubjectPolicy::default()
    }
}

fn to(source: Ipv4Addr, port: u16, flags: u8) -> Vec<u8> {
    tcp((source, 5000), (NODE_1, port), flags, b"")
}

#[test]
fn rules_decide_before_a_node_port_is_balanced() {
    let Some(mut planned) = open() else {
        return;
    };
    planned.publish(vec![admitting(&[OPEN, LOCAL])]);
    let world = &mut planned.world;
    let datagram = |port| udp((CLIENT, 5000), (NODE_1, port), b"?");
    let fragment = |port| split(&udp((CLIENT, 5001), (NODE_1, port), &[7; 1_200]), port);
    let mut cases = vec![
        ("an allowed client", to(CLIENT, OPEN, SYN), true),
        ("its next segment", to(CLIENT, OPEN, ACK), true),
        ("its datagram", datagram(OPEN), true),
        ("another port", to(CLIENT, CLOSED, SYN), false),
        ("a segment there", to(CLIENT, CLOSED, ACK), false),
        ("a datagram there", datagram(CLOSED), false),
        ("a stranger", to(STRANGER, OPEN, SYN), false),
        ("another node", to(NODE_2, CLOSED, SYN), true),
        (
            "a pod that this node masquerades",
            to(NODE_1, CLOSED, SYN),
            true,
        ),
    ];
    for port in [OPEN, CLOSED] {
        cases.extend(
            fragment(port)
                .into_iter()
                .map(|part| ("a fragment", part, port == OPEN)),
        );
    }
    for (what, frame, is_allowed) in cases {
        assert_eq!(world.run(XDP, &frame).verdict, Pass, "{what}");
        let outcome = world.run(IN, &frame);
        if is_allowed {
            assert_eq!(outcome.named(), Some(102), "{what}");
            assert_eq!(outcome.frame[64..], frame[14..], "{what}");
        } else {
            assert_eq!(outcome.verdict, Drop(PolicyIngress), "{what}");
        }
    }
    let delivered = world.run(IN, &to(CLIENT, LOCAL, SYN));
    assert_eq!(ends(&delivered.frame), ((CLIENT, 5000), (POD_1, 8080)));
    let at_vip = tcp((STRANGER, 5000), (VIP, CLOSED), SYN, b"");
    assert_eq!(world.run(XDP, &at_vip).verdict, Verdict::Transmit);
    let of_pod = from_pod_2(&to(POD_2, CLOSED, SYN));
    assert_eq!(world.run(IN, &of_pod).named(), Some(102));
}

#[test]
fn open_connection_follows_each_change_of_the_rules() {
    let Some(mut planned) = open() else {
        return;
    };
    let audited = SubjectPolicy {
        identity: NODE_PORTS_IDENTITY,
        audited: Some(Box::new(admitting(&[LOCAL]))),
        ..SubjectPolicy::default()
    };
    for (what, policy, verdict) in [
        ("no policy", None, Redirect),
        ("allowed", Some(admitting(&[OPEN])), Redirect),
        ("no longer", Some(admitting(&[LOCAL])), Drop(PolicyIngress)),
        ("only audited", Some(audited), Redirect),
        ("enforced", Some(admitting(&[LOCAL])), Drop(PolicyIngress)),
        ("deleted", None, Redirect),
    ] {
        planned.publish(Vec::from_iter(policy));
        let outcome = planned.world.run(IN, &to(CLIENT, OPEN, ACK));
        assert_eq!(outcome.verdict, verdict, "{what}");
    }
}

#[test]
fn policy_of_the_node_alone_leaves_node_ports_and_their_replies() {
    let Some(mut planned) = open() else {
        return;
    };
    planned.publish(vec![SubjectPolicy {
        identity: NODE_IDENTITY,
        isolates_egress: true,
        ..admitting(&[22])
    }]);
    let world = &mut planned.world;
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.flags |= CONFIG_NODE_SUBJECT;
    world.tables.config.set(0, &config, 0).unwrap();
    assert_eq!(world.run(IN, &to(STRANGER, LOCAL, SYN)).verdict, Redirect);
    let reply = tcp((NODE_1, LOCAL), (STRANGER, 5000), SYN | ACK, b"");
    assert_eq!(world.run_forwarded(OUT, &reply).verdict, Pass);
    assert_eq!(
        world.run(OUT, &reply).verdict,
        Drop(PolicyEgress),
        "a process's"
    );
}
