//! Node ports. For real servers, packets to the node's own address use nat, whatever the service's forwarding mode.
//! Pods can use a node port at any node.

use std::net::Ipv4Addr;

use fairlead_dataplane_common::{
    FRONTEND_EVERY_NODE, FRONTEND_EXTERNAL, FRONTEND_NODE_PORT, FrontendKey, SERVICE_DR,
    SERVICE_GUE, SERVICE_SERVERS, mac, protocol,
};
use packet_tests::frame::{ACK, OVERHEAD, ROUTER_MAC, SYN, assert_checksums, ends, tcp};
use packet_tests::{CLIENT, NODE_1, NODE_2, POD_1, POD_2, VIP, Verdict, World};

const XDP: &str = "xdp_ingress";
const SERVER: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 200);
const SERVER_MAC: [u8; 6] = [0x02, 0, 0, 0, 0, 0xc8];
const SLOT: u32 = 21;
const NODE_PORT: u16 = 30_080;

#[test]
fn packet_for_a_node_port_is_translated_for_a_server_and_its_reply_back() {
    for flags in [SERVICE_DR, 0, SERVICE_GUE] {
        let Some(mut world) = World::open() else {
            return;
        };
        world.add_server(SLOT, (SERVER, 9000).into(), Some(SERVER_MAC));
        let slot = world.add_service(protocol::TCP, 7000, &[SLOT]);
        world.set_flags(slot, flags | SERVICE_SERVERS);
        let key = FrontendKey::new(0, NODE_1.into(), protocol::TCP, NODE_PORT.to_be());
        world.add_frontend(key, slot, FRONTEND_EXTERNAL | FRONTEND_NODE_PORT);

        let client = (CLIENT, 40_000);
        let mut port = None;
        for flags in [SYN, ACK] {
            let outcome = world.run(XDP, &tcp(client, (NODE_1, NODE_PORT), flags, b""));
            assert_eq!(outcome.verdict, Verdict::Transmit);
            assert_eq!(outcome.frame[..6], SERVER_MAC);
            let ((node, from), to) = ends(&outcome.frame);
            assert_eq!((node, to), (NODE_1, (SERVER, 9000)));
            assert_eq!(*port.get_or_insert(from), from, "the flow keeps its port");
            assert_checksums(&outcome.frame);
        }
        assert_eq!(world.flows(), 1, "the flow is tracked");

        let port = port.expect("a port");
        let reply = tcp((SERVER, 9000), (NODE_1, port), ACK, b"answer");
        let outcome = world.run(XDP, &reply);
        assert_eq!(outcome.verdict, Verdict::Transmit);
        assert_eq!(outcome.frame[..6], ROUTER_MAC);
        assert_eq!(ends(&outcome.frame), ((NODE_1, NODE_PORT), client));
        assert_checksums(&outcome.frame);

        // At the VIP the service's own forwarding mode applies, and no flow is tracked.
        let to_vip = tcp(client, (VIP, 7000), ACK, b"data");
        let outcome = world.run(XDP, &to_vip);
        assert_eq!(outcome.verdict, Verdict::Transmit);
        assert_eq!(
            outcome.frame[outcome.frame.len() - 40..],
            to_vip[to_vip.len() - 40..]
        );
        assert_eq!(world.flows(), 1);
    }
}

#[test]
fn pod_that_asks_its_own_node_at_a_node_port_is_balanced() {
    let Some(mut world) = World::open() else {
        return;
    };
    // Backends on node 2, and on this node, where the client pod runs.
    for (port, backend) in [(NODE_PORT, 2), (NODE_PORT + 1, 1)] {
        let slot = world.add_service(protocol::TCP, port, &[backend]);
        let key = FrontendKey::new(0, NODE_1.into(), protocol::TCP, port.to_be());
        world.add_frontend(key, slot, FRONTEND_EXTERNAL | FRONTEND_NODE_PORT);
    }
    let from_pod = |port| tcp((POD_1, 5000), (NODE_1, port), SYN, b"");
    let sent = world.run("tc_from_pod", &from_pod(NODE_PORT));
    assert_eq!(sent.verdict, Verdict::Redirect);
    assert_eq!(
        sent.frame[50..56],
        mac::of_backend(102),
        "named to its node"
    );
    let home = world.run("tc_from_pod", &from_pod(NODE_PORT + 1));
    assert_eq!(home.verdict, Verdict::Redirect);
    let ((asker, port), backend) = ends(&home.frame);
    assert_eq!(backend, (POD_1, 8080), "it is its own backend");
    let reply = tcp((POD_1, 8080), (asker, port), SYN | ACK, b"");
    let reply = world.run("tc_from_pod", &reply);
    assert_eq!(reply.verdict, Verdict::Redirect);
    let expected = ((NODE_1, NODE_PORT + 1), (POD_1, 5000));
    assert_eq!(
        ends(&reply.frame),
        expected,
        "and is answered by whom it asked"
    );
    let other = world.run("tc_from_pod", &from_pod(NODE_PORT + 2));
    assert_eq!(other.verdict, Verdict::Pass, "no service: the node's own");
}

#[test]
fn pod_that_asks_another_node_at_a_node_port_is_balanced_where_it_is() {
    let Some(mut world) = World::open() else {
        return;
    };
    let kinds = [(NODE_PORT, FRONTEND_EVERY_NODE), (NODE_PORT + 1, 0)];
    for (port, flag) in kinds {
        let slot = world.add_service(protocol::TCP, port, &[1]);
        let key = FrontendKey::new(0, NODE_1.into(), protocol::TCP, port.to_be());
        world.add_frontend(key, slot, FRONTEND_EXTERNAL | FRONTEND_NODE_PORT | flag);
    }
    let from_pod = |port| tcp((POD_1, 5000), (NODE_2, port), SYN, b"");
    let home = world.run("tc_from_pod", &from_pod(NODE_PORT));
    assert_eq!(home.verdict, Verdict::Redirect);
    let ((asker, port), backend) = ends(&home.frame);
    assert_eq!(backend, (POD_1, 8080), "it is its own backend");
    assert_eq!(asker, NODE_2, "and sees whom it has asked");
    let reply = tcp((POD_1, 8080), (asker, port), SYN | ACK, b"");
    let reply = world.run("tc_from_pod", &reply);
    assert_eq!(reply.verdict, Verdict::Redirect);
    assert_eq!(ends(&reply.frame), ((NODE_2, NODE_PORT), (POD_1, 5000)));
    // If only this node has a backend, the other node has to find it.
    let sent = world.run("tc_from_pod", &from_pod(NODE_PORT + 1));
    assert_eq!(sent.verdict, Verdict::Redirect);
    assert_eq!(sent.frame[OVERHEAD..][..6], mac::of_node(2));
}

#[test]
fn pod_of_another_node_is_answered_at_a_port_of_this_one() {
    let Some(mut world) = World::open() else {
        return;
    };
    let slot = world.add_service(protocol::TCP, NODE_PORT, &[1]);
    let key = FrontendKey::new(0, NODE_1.into(), protocol::TCP, NODE_PORT.to_be());
    world.add_frontend(key, slot, FRONTEND_EXTERNAL | FRONTEND_NODE_PORT);
    let mut asked = tcp((POD_2, 5000), (NODE_1, NODE_PORT), SYN, b"");
    asked[6..12].copy_from_slice(&mac::of_pods(2, 0).unwrap());
    let delivered = world.run("tc_uplink_in", &asked);
    assert_eq!(delivered.verdict, Verdict::Redirect);
    assert_eq!(ends(&delivered.frame), ((POD_2, 5000), (POD_1, 8080)));
    assert_checksums(&delivered.frame);
    let reply = tcp((POD_1, 8080), (POD_2, 5000), SYN | ACK, b"");
    let reply = world.run("tc_from_pod", &reply);
    assert_eq!(reply.verdict, Verdict::Redirect);
    let expected = ((NODE_1, NODE_PORT), (POD_2, 5000));
    assert_eq!(ends(&reply.frame[OVERHEAD..]), expected);
    // Other ports are the node's own business.
    let mut other = tcp((POD_2, 5000), (NODE_1, 22), SYN, b"");
    other[6..12].copy_from_slice(&mac::of_pods(2, 0).unwrap());
    assert_eq!(world.run("tc_uplink_in", &other).verdict, Verdict::Pass);
}

#[test]
fn pod_that_left_in_its_nodes_name_is_answered_by_a_pod_beside_it() {
    let Some(mut world) = World::open() else {
        return;
    };
    let left = world.run("tc_uplink_out", &tcp((POD_1, 5000), (VIP, 81), SYN, b""));
    let ((node, port), _) = ends(&left.frame);
    assert_eq!(node, NODE_1, "it is masqueraded");
    // Another node has sent it back.
    let delivered = world.run("tc_uplink_in", &left.frame);
    assert_eq!(delivered.verdict, Verdict::Redirect);
    assert_eq!(ends(&delivered.frame), ((NODE_1, port), (POD_1, 8080)));
    let reply = tcp((POD_1, 8080), (NODE_1, port), SYN | ACK, b"");
    let reply = world.run("tc_from_pod", &reply);
    assert_eq!(reply.verdict, Verdict::Redirect);
    assert_eq!(ends(&reply.frame), ((VIP, 81), (POD_1, 5000)));
}
