//! Packets that have the node's address only by masquerading or nat, on their way to a pod of that node.

use fairlead_dataplane_common::{
    CONFIG_TRANSLATED, FRONTEND_ANNOUNCED, FRONTEND_TRANSLATED, FlowKey, FrontendKey, NatEntry,
};
use fairlead_plan::desired::RuleAction::{Accept, Deny};
use fairlead_plan::desired::Tier::{Admin, Namespace};
use fairlead_plan::desired::{Peers, Rule};
use packet_tests::frame::NETWORK;

use super::planned::{Planned, egress, peers, subject};
use super::*;

/// The floating address of [`POD_1`].
const FLOATING: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 210);
/// Another pod of the node, with the identity [`PEER`].
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(10, 244, 1, 11);
/// Both lead to port 8080 of [`POD_1`].
const WAYS: [(Ipv4Addr, u16); 2] = [(FLOATING, 8080), (VIP, 81)];
const DENIED: Verdict = Drop(PolicyIngress);

fn open() -> Option<Planned> {
    let mut world = World::open()?;
    let [outer, inner] = [FLOATING, POD_1].map(|address| EndpointKey {
        address: address.into(),
        vpc: 0,
    });
    world.tables.floating.insert(&outer, &inner, 0).unwrap();
    world.tables.floating.insert(&inner, &outer, 0).unwrap();
    let key = FrontendKey::of_address(0, FLOATING.into());
    world.add_frontend(key, 0, FRONTEND_TRANSLATED | FRONTEND_ANNOUNCED);
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.flags |= CONFIG_TRANSLATED;
    world.tables.config.set(0, &config, 0).unwrap();
    let mut planned = Planned::of(world);
    planned.set_pod("neighbour", &[NEIGHBOUR.into()], PEER);
    Some(planned)
}

/// Isolates the pod's ingress, and admits `admitted`. With `has_tiers`, a cluster rule denies an unrelated port.
fn admit(planned: &mut Planned, has_tiers: bool, admitted: Option<Peers>) {
    let mut rules = Vec::from_iter(admitted.map(|peers| Rule {
        is_egress: false,
        ..egress(Namespace, Accept, peers, None)
    }));
    rules.extend(has_tiers.then(|| egress(Admin, Deny, Peers::Anyone, Some(1))));
    planned.enforce(subject([true, false], rules));
}

/// Has the uplink's egress masquerade `frame`, and gives the result to its ingress.
fn send(planned: &mut Planned, frame: &[u8]) -> Verdict {
    let sent = planned.world.run(OUT, frame);
    assert_eq!(
        sent.frame[NETWORK + 12..][..4],
        NODE_1.octets(),
        "the source"
    );
    planned.world.run_forwarded(IN, &sent.frame).verdict
}

#[test]
fn masqueraded_pod_needs_a_rule_and_the_node_needs_none() {
    for has_tiers in [false, true] {
        let Some(mut planned) = open() else { return };
        let node = peers(&[], &[("198.18.0.101/32", &[])], &[]);
        for (port, admitted, expected) in [
            (5000, None, [DENIED, DENIED]),
            // A service's backend sees the pod itself if its socket is translated.
            (5001, Some(peers(&[PEER], &[], &[])), [DENIED, Redirect]),
            (5002, Some(node), [Redirect, Redirect]),
        ] {
            admit(&mut planned, has_tiers, admitted);
            for (to, verdict) in WAYS.into_iter().zip(expected) {
                for (from, verdict) in [(NEIGHBOUR, verdict), (NODE_1, Redirect)] {
                    let found = send(&mut planned, &tcp((from, port), to, SYN, b""));
                    assert_eq!(found, verdict, "{from}:{port} to {to:?}, {has_tiers}");
                }
            }
        }
    }
}

#[test]
fn masqueraded_pings_and_fragments_need_a_rule_too() {
    let Some(mut planned) = open() else { return };
    admit(&mut planned, false, None);
    for (id, from, verdict) in [(1, NEIGHBOUR, DENIED), (2, NODE_1, Redirect)] {
        let mut frames = split(&udp((from, 5000), (FLOATING, 53), &[7; 3_000]), id);
        frames.push(echo(8, from, FLOATING, 7));
        for (number, frame) in frames.iter().enumerate() {
            assert_eq!(send(&mut planned, frame), verdict, "{from}: {number}");
        }
    }
}

#[test]
fn isolated_pod_reaches_itself_by_a_vip_and_gets_replies_from_its_nodes_ports() {
    let Some(mut planned) = open() else { return };
    admit(&mut planned, false, None);
    let own = tcp((POD_1, 5000), (VIP, 81), SYN, b"");
    assert_eq!(send(&mut planned, &own), Redirect);
    for port in [20_000, 30_080, 65_000] {
        let reply = from_pod_2(&tcp((NODE_1, port), (POD_1, 6000), SYN | ACK, b""));
        let outcome = planned.world.run_forwarded(IN, &reply);
        assert_eq!(outcome.verdict, Redirect, "{port}");
    }
}

#[test]
fn request_that_nat_sends_to_a_floating_address_needs_a_rule() {
    let Some(mut planned) = open() else { return };
    admit(&mut planned, false, None);
    let reply = FlowKey {
        source: FLOATING.into(),
        destination: NODE_1.into(),
        vpc: 0,
        source_port_be: 8080_u16.to_be(),
        destination_port_be: 20_000_u16.to_be(),
        protocol: protocol::TCP,
        padding: [0; 3],
    };
    let nat = &mut planned.world.tables.nat;
    nat.insert(&reply, &NatEntry::default(), 0).unwrap();
    let request = tcp((NODE_1, 20_000), (FLOATING, 8080), SYN, b"");
    assert_eq!(planned.world.run_forwarded(IN, &request).verdict, DENIED);
    assert_eq!(send(&mut planned, &request), DENIED, "masqueraded too");
}
