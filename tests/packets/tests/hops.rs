//! Routes that leave the cluster through a next hop or a gateway, and the packets that they apply to.

use std::net::Ipv4Addr;

use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{
    Address, DropReason, FRONTEND_EXTERNAL, FRONTEND_NODE_PORT, FrontendKey, HOP_USED, NODE_LOCAL,
    NextHop, ROUTE_GATEWAY, ROUTE_NEXT_HOPS, RouteEntry, RouteKey, mac, protocol,
};
use packet_tests::frame::{ACK, SYN, ends, tcp, udp, vxlan};
use packet_tests::{CLIENT, NODE_1, NODE_2, POD_1, POD_2, VIP, Verdict, World};

use crate::masquerade::{SHARED, give_block};

const IN: &str = "tc_uplink_in";
const OUT: &str = "tc_uplink_out";
const FROM_POD: &str = "tc_from_pod";
/// The element of `next_hops` that tests use.
const HOP: u32 = 7;
const NODE_PORT: u16 = 30_080;

use Verdict::{Drop, Pass, Redirect};

/// Adds a default route to the default network, through `hop` or without a usable hop.
fn lead_everything(world: &mut World, kind: u32, hop: Option<(Ipv4Addr, u32)>) {
    let everything = RouteKey {
        vpc_be: 0,
        address: Address::from(Ipv4Addr::UNSPECIFIED),
    };
    let entry = RouteEntry {
        kind,
        node: HOP,
        count: hop.iter().count() as u32,
        vpc: 0,
    };
    let key = Key::new(RouteKey::prefix_bits(0, true), everything);
    world.tables.routes.insert(&key, &entry, 0).unwrap();
    if let Some((address, node)) = hop {
        let hop = NextHop {
            address: address.into(),
            node,
            flags: HOP_USED,
        };
        world.tables.next_hops.set(HOP, hop).unwrap();
    }
}

#[test]
fn gateway_takes_what_pods_send_out_and_nothing_else() {
    let gateway = (Ipv4Addr::new(198, 18, 0, 200), 1);
    for hop in [Some(gateway), None] {
        let Some(mut world) = World::open() else {
            return;
        };
        let slot = world.add_service(protocol::TCP, 90, &[1]);
        let node_port = FrontendKey::new(0, NODE_1.into(), protocol::TCP, NODE_PORT.to_be());
        world.add_frontend(node_port, slot, FRONTEND_EXTERNAL | FRONTEND_NODE_PORT);
        lead_everything(&mut world, ROUTE_GATEWAY, hop);
        let asked = [(VIP, 81), (NODE_1, NODE_PORT)];
        for (number, to) in (0..).zip(asked) {
            let request = tcp((CLIENT, 40_000 + number), to, SYN, b"");
            assert_eq!(world.run(IN, &request).verdict, Redirect, "{to:?}");
        }
        let reply = |number: u16| tcp((POD_1, 8080), (CLIENT, 40_000 + number), ACK, b"data");
        let out = if hop.is_some() {
            Redirect
        } else {
            Drop(DropReason::NoRoute)
        };
        let cases = [
            (
                "a pod asks its node for a name",
                FROM_POD,
                udp((POD_1, 5000), (NODE_1, 53), b"?"),
                Pass,
            ),
            ("a pod answers in the VIP's name", FROM_POD, reply(0), Pass),
            (
                "a pod answers in the node's name",
                FROM_POD,
                reply(1),
                Redirect,
            ),
            (
                "the node speaks to the outside",
                OUT,
                tcp((NODE_1, 5000), (CLIENT, 443), SYN, b""),
                Pass,
            ),
            (
                "a pod asks the outside",
                FROM_POD,
                tcp((POD_1, 5000), (CLIENT, 443), SYN, b""),
                out,
            ),
        ];
        for (what, program, frame, verdict) in cases {
            assert_eq!(
                world.run(program, &frame).verdict,
                verdict,
                "{what}, by {hop:?}"
            );
        }
        if hop.is_some() {
            let sent = world.run(FROM_POD, &tcp((POD_1, 5000), (CLIENT, 443), SYN, b""));
            let ((from, _), (to, _)) = ends(&sent.frame);
            assert_eq!((from, to), (NODE_1, NODE_2), "to the gateway's node");
        }
    }
}

#[test]
fn pod_that_a_route_leads_by_sends_on_to_where_it_led() {
    let Some(mut world) = World::open() else {
        return;
    };
    lead_everything(&mut world, ROUTE_NEXT_HOPS, Some((POD_1, NODE_LOCAL)));
    let own = tcp((POD_1, 5000), (CLIENT, 443), SYN, b"");
    assert_eq!(world.run(FROM_POD, &own).verdict, Pass);
}

#[test]
fn gateway_with_tenants_gives_a_remote_pod_shared_ports_until_it_knows_it() {
    let Some(mut world) = World::open() else {
        return;
    };
    let gateway = Ipv4Addr::new(198, 18, 0, 200);
    lead_everything(&mut world, ROUTE_GATEWAY, Some((gateway, NODE_LOCAL)));
    give_block(&mut world, POD_1, 2_048);
    let leave = |world: &mut World, pod_port: u16| {
        let inner = udp((POD_2, pod_port), (CLIENT, 53), b"?");
        let outcome = world.run(IN, &vxlan(NODE_2, NODE_1, 0, mac::of_node(2), &inner));
        let (source, port) = ends(&outcome.frame).0;
        assert_eq!((outcome.verdict, source), (Redirect, gateway));
        port
    };
    let port = leave(&mut world, 5000);
    assert!(SHARED.contains(&port), "port {port}");
    give_block(&mut world, POD_2, 2_176);
    let port = leave(&mut world, 5001);
    assert!((2_176..2_304).contains(&port), "port {port}");
}
