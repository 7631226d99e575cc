//! Connections that have lost their flow entry, in services whose table does not determine the backend. The packet
//! visits one node after another until a node knows the connection.

use fairlead_dataplane_common::{
    FLOW_GUESSED, LoadEntry, SERVICE_AFFINITY, SERVICE_IN_TURN, SERVICE_LEAST_LOAD,
    SERVICE_SOURCE_HASH, SERVICE_TRACK, mac, protocol,
};
use packet_tests::frame::{self, ACK, RST, SYN, TRANSPORT, ends};
use packet_tests::{
    CLIENT, Client, NODE_1, NODE_2, NODE_3, Outcome, POD_1, Service, VIP, Verdict, World,
};

const IN: &str = "tc_uplink_in";
const PORT: u16 = 90;
/// The pod of this node.
const HERE: u32 = 1;
/// Two backends of node 2, and one of node 3.
const SECOND: u32 = 20;
const SECOND_TOO: u32 = 21;
const THIRD: u32 = 22;

/// A world with a round-robin service whose backends form a ring, and the service's slot.
fn world(flags: u32, table: &[u32]) -> Option<(World, u32)> {
    let mut world = World::open()?;
    for (slot, node) in [(SECOND, 1), (SECOND_TOO, 1), (THIRD, 2)] {
        world.add_backend(slot, node);
    }
    let slot = world.add(&Service {
        protocol: protocol::TCP,
        port: PORT,
        table,
        flags: flags | SERVICE_TRACK,
        affinity_seconds: 10,
        ..Service::default()
    });
    Some((world, slot))
}

/// Links the backends into a ring.
fn join(world: &mut World, ring: &[u32]) {
    let next = ring.iter().cycle().skip(1);
    for (slot, next) in ring.iter().zip(next) {
        let load = LoadEntry {
            next: *next,
            ..LoadEntry::default()
        };
        world.tables.loads.set(*slot, load).expect("write a load");
    }
}

/// A client's packet as `node` sends it here for the backend in slot `named`.
fn sent(packet: &[u8], node: std::net::Ipv4Addr, named: u32, source: [u8; 6]) -> Vec<u8> {
    let mut frame = frame::vxlan(node, NODE_1, 0, mac::of_backend(100 + named), packet);
    frame[56..62].copy_from_slice(&source);
    frame
}

/// A packet's destination node, the backend that it names, and its mark.
fn goes_to(outcome: &Outcome) -> (std::net::Ipv4Addr, Option<u32>, [u8; 6]) {
    assert_eq!(outcome.verdict, Verdict::Redirect);
    let label = outcome.frame[56..62].try_into().expect("six bytes");
    (ends(&outcome.frame).1.0, outcome.named(), label)
}

#[test]
fn packet_goes_back_if_no_backend_here_knows_its_connection() {
    let Some((mut world, _)) = world(SERVICE_IN_TURN, &[HERE, SECOND]) else {
        return;
    };
    let ack = Client::V4.tcp(1000, PORT, ACK);
    let from_node_2 = |packet: &[u8]| sent(packet, NODE_2, HERE, mac::of_node(2));
    join(&mut world, &[HERE, SECOND]);
    let back = (NODE_2, Some(100 + HERE), mac::of_sent_back(1));
    assert_eq!(goes_to(&world.run(IN, &from_node_2(&ack))), back);

    // A connection that began on this node is known.
    let syn = Client::V4.tcp(1001, PORT, SYN);
    let outcome = world.run(IN, &from_node_2(&syn));
    assert_eq!(ends(&outcome.frame).1, (POD_1, 8080));
    let outcome = world.run(IN, &from_node_2(&Client::V4.tcp(1001, PORT, ACK)));
    assert_eq!(ends(&outcome.frame).1, (POD_1, 8080));

    // A reset always goes to the pod. So does any packet if there is no other node.
    let reset = Client::V4.tcp(1002, PORT, RST);
    let outcome = world.run(IN, &from_node_2(&reset));
    assert_eq!(ends(&outcome.frame).1, (POD_1, 8080));
    join(&mut world, &[HERE]);
    let outcome = world.run(IN, &from_node_2(&ack));
    assert_eq!(ends(&outcome.frame).1, (POD_1, 8080));
}

#[test]
fn connection_is_found_at_another_backend_of_the_same_node() {
    let Some((mut world, _)) = world(SERVICE_LEAST_LOAD, &[HERE, SECOND]) else {
        return;
    };
    const OTHER: u32 = 30;
    let other = fairlead_dataplane_common::BackendEntry {
        id: 100 + OTHER,
        port_be: 9090_u16.to_be(),
        ..world.backend(HERE)
    };
    world.add_backend(OTHER, 0);
    world.set_backend(OTHER, other);
    join(&mut world, &[HERE, OTHER, SECOND]);
    let syn = Client::V4.tcp(1000, PORT, SYN);
    world.run(IN, &sent(&syn, NODE_2, OTHER, mac::of_node(2)));
    let ack = Client::V4.tcp(1000, PORT, ACK);
    let outcome = world.run(IN, &sent(&ack, NODE_2, HERE, mac::of_node(2)));
    assert_eq!(ends(&outcome.frame).1, (POD_1, 9090));
}

#[test]
fn nodes_are_asked_one_after_the_other_and_then_the_client_is_told() {
    let affinity = SERVICE_AFFINITY | SERVICE_SOURCE_HASH;
    for flags in [SERVICE_IN_TURN, SERVICE_LEAST_LOAD, affinity] {
        let Some((mut world, slot)) = world(flags, &[SECOND_TOO]) else {
            return;
        };
        // `loads` also holds the backend with the least load.
        join(&mut world, &[HERE, SECOND, SECOND_TOO, THIRD]);
        let load = world.tables.loads.get(SECOND_TOO).unwrap();
        let load = LoadEntry { weight: 1, ..load };
        world.tables.loads.set(SECOND_TOO, load).unwrap();
        let ack = Client::V4.tcp(1000, PORT, ACK);
        let flow = Client::V4.flow(protocol::TCP, 1000, PORT);
        let here = mac::of_node(1);
        // A guess.
        let first = world.run(IN, &ack);
        assert_eq!(goes_to(&first), (NODE_2, Some(100 + SECOND_TOO), here));
        let tracked = world.flow(&flow).expect("tracked");
        assert_eq!(tracked.flags, FLOW_GUESSED);

        // Node 2 has now tried both of its backends. Node 3 is next.
        let back = |node, id, named| sent(&ack, node, named, mac::of_sent_back(id));
        let second = world.run(IN, &back(NODE_2, 2, SECOND_TOO));
        assert_eq!(goes_to(&second), (NODE_3, Some(100 + THIRD), here));
        assert_eq!(world.flow(&flow).expect("tracked").backend, 100 + THIRD);
        // Packets that were in flight, and all later ones, go straight there.
        let late = world.run(IN, &back(NODE_2, 2, SECOND_TOO));
        assert_eq!(goes_to(&late), (NODE_3, Some(100 + THIRD), here));
        assert_eq!(
            goes_to(&world.run(IN, &ack)),
            (NODE_3, Some(100 + THIRD), here)
        );

        // Nobody here knows it, so it is node 2's turn again, from its first backend on.
        let third = world.run(IN, &back(NODE_3, 3, THIRD));
        assert_eq!(goes_to(&third), (NODE_2, Some(100 + SECOND), here));
        let last = world.run(IN, &back(NODE_2, 2, SECOND));
        assert_eq!(last.verdict, Verdict::Redirect);
        assert_eq!(ends(&last.frame), ((VIP, PORT), (CLIENT, 1000)));
        assert_eq!(last.frame[TRANSPORT + 13], RST);
        assert_eq!(world.flow(&flow), None);
        assert_eq!(world.service_stats(slot).resets, 1);
    }
}

#[test]
fn xdp_follows_a_guess_that_a_search_has_corrected() {
    let Some((mut world, _)) = world(SERVICE_IN_TURN, &[SECOND]) else {
        return;
    };
    let ack = Client::V4.tcp(1000, PORT, ACK);
    for _ in 0..3 {
        assert_eq!(world.run("xdp_ingress", &ack).named(), Some(100 + SECOND));
    }
    join(&mut world, &[SECOND, THIRD]);
    let asked = world.run(IN, &sent(&ack, NODE_2, SECOND, mac::of_sent_back(2)));
    assert_eq!(asked.named(), Some(100 + THIRD));
    // Only node 2 is known well enough for XDP to send to it.
    world.add_backend(THIRD, 1);
    assert_eq!(world.run("xdp_ingress", &ack).named(), Some(100 + THIRD));
}

#[test]
fn connection_of_a_pod_of_the_balancing_node_is_found_on_the_way_round() {
    let Some((mut world, _)) = world(SERVICE_IN_TURN, &[THIRD]) else {
        return;
    };
    join(&mut world, &[HERE, SECOND, THIRD]);
    // The connection began at the local pod, and its flow entry is gone.
    let syn = Client::V4.tcp(1000, PORT, SYN);
    world.run(IN, &sent(&syn, NODE_2, HERE, mac::of_node(2)));
    let ack = Client::V4.tcp(1000, PORT, ACK);
    assert_eq!(world.run(IN, &ack).named(), Some(100 + THIRD));
    let found = world.run(IN, &sent(&ack, NODE_3, THIRD, mac::of_sent_back(3)));
    assert_eq!(ends(&found.frame).1, (POD_1, 8080));
    let next = world.run(IN, &ack);
    assert_eq!(ends(&next.frame).1, (POD_1, 8080), "it is tracked");
}

#[test]
fn packet_of_a_connection_that_was_seen_to_begin_stays_where_it_was() {
    let Some((mut world, _)) = world(SERVICE_IN_TURN, &[SECOND]) else {
        return;
    };
    join(&mut world, &[SECOND, THIRD]);
    world.run(IN, &Client::V4.tcp(1000, PORT, SYN));
    let ack = Client::V4.tcp(1000, PORT, ACK);
    let again = world.run(IN, &sent(&ack, NODE_2, SECOND, mac::of_sent_back(2)));
    let to_stay = (NODE_2, Some(100 + SECOND), mac::of_second_chance(1, 0));
    assert_eq!(goes_to(&again), to_stay);
}
