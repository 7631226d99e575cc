//! An isolated pod's packets for ClusterIPs, which no socket program has translated.

use fairlead_dataplane_common::{
    FRONTEND_CLUSTER, FrontendKey, ROUTE_SERVICES, RouteEntry, RouteKey,
};
use packet_tests::frame::ends;

use super::*;

pub(super) const CLUSTER_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
/// The ports of its services: with a pod of node 2, a pod of node 3, and a real server at this node's address.
pub(super) const ON_NODE_2: u16 = 82;
pub(super) const ON_NODE_3: u16 = 83;
pub(super) const ON_THIS_HOST: u16 = 443;

pub(super) fn world() -> Option<World> {
    let mut world = World::open()?;
    let address = CLUSTER_IP.into();
    let key = Key::new(RouteKey::BITS, RouteKey { vpc_be: 0, address });
    let route = RouteEntry {
        kind: ROUTE_SERVICES,
        ..RouteEntry::default()
    };
    world.tables.routes.insert(&key, &route, 0).unwrap();
    world.add_server(21, (NODE_1, 6443).into(), None);
    for (port, backend) in [(ON_NODE_2, 2), (ON_NODE_3, 3), (ON_THIS_HOST, 21)] {
        let slot = world.add_hidden(&[backend]);
        let key = FrontendKey::new(0, address, protocol::TCP, port.to_be());
        world.add_frontend(key, slot, FRONTEND_CLUSTER);
    }
    isolate(&mut world, ISOLATED, 1);
    Some(world)
}

const ISOLATED: u32 = SUBJECT_ISOLATED_EGRESS | SUBJECT_ISOLATED_INGRESS;

pub(super) fn request(port: u16, flags: u8) -> Vec<u8> {
    tcp((POD_1, 5000), (CLUSTER_IP, port), flags, b"")
}

#[test]
fn egress_rules_decide_for_the_backend() {
    let Some(mut world) = world() else {
        return;
    };
    let to_peer = rule(POLICY_EGRESS | POLICY_PEER_IDENTITY, PEER, Some(8080));
    let reply = from_pod_2(&tcp((CLUSTER_IP, ON_NODE_2), (POD_1, 5000), ACK, b""));
    let spoofed = tcp((CLIENT, 5000), (CLUSTER_IP, ON_NODE_2), SYN, b"");
    allow(&mut world, &to_peer);
    assert_eq!(
        world.run(FROM_POD, &request(ON_NODE_2, SYN)).named(),
        Some(102)
    );
    check(
        &mut world,
        &[
            ("its reply", IN, reply.clone(), Redirect),
            ("its next", FROM_POD, request(ON_NODE_2, ACK), Redirect),
            (
                "another pod",
                FROM_POD,
                request(ON_NODE_3, SYN),
                Drop(PolicyEgress),
            ),
            (
                "in another's name",
                FROM_POD,
                spoofed,
                Drop(DropReason::Spoofed),
            ),
        ],
    );
    isolate(&mut world, ISOLATED, 2);
    check(
        &mut world,
        &[("a later revision", IN, reply.clone(), Redirect)],
    );
    world.tables.policies.remove(&to_peer).unwrap();
    isolate(&mut world, ISOLATED, 3);
    check(
        &mut world,
        &[
            ("no more replies", IN, reply, Drop(PolicyEgress)),
            (
                "nor requests",
                FROM_POD,
                request(ON_NODE_2, ACK),
                Drop(PolicyEgress),
            ),
        ],
    );
}

#[test]
fn backend_at_the_nodes_own_address_needs_no_rule() {
    let Some(mut world) = world() else {
        return;
    };
    let sent = world.run(FROM_POD, &request(ON_THIS_HOST, SYN));
    assert_eq!(sent.verdict, Pass);
    assert_eq!(ends(&sent.frame), ((POD_1, 5000), (NODE_1, 6443)));
    let reply = world.run(TO_POD, &tcp((NODE_1, 6443), (POD_1, 5000), SYN | ACK, b""));
    assert_eq!(reply.verdict, Pass);
    assert_eq!(ends(&reply.frame).0, (CLUSTER_IP, ON_THIS_HOST));
}
