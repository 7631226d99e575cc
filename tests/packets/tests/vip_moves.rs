//! `externalTrafficPolicy: Local` after the VIP has moved to this node. Its maps may still hold the entries of an
//! earlier connection from the same port.

use fairlead_dataplane_common::{
    BACKEND_EMPTY, BackendEntry, LUT_EMPTY, LUT_MOVING, LoadEntry, SERVICE_EXTERNAL_LOCAL,
    SERVICE_LEAVING, mac, protocol,
};
use packet_tests::frame::{self, ACK, FIN, RST, SYN, ends, tcp};
use packet_tests::{CLIENT, Client, NODE_1, NODE_2, Outcome, POD_1, Service, VIP, World, key_of};

const XDP: &str = "xdp_ingress";
const IN: &str = "tc_uplink_in";
const POD: &str = "tc_from_pod";
const PORT: u16 = 90;
const FROM: u16 = 1000;
/// Two backends of this node, at these ports of its pod.
const HERE: u32 = 1;
const HERE_TOO: u32 = 30;
const AT_HERE: u16 = 8080;
const AT_HERE_TOO: u16 = 9090;
/// A backend of this node whose pod has ended.
const ENDED: u32 = 31;
/// The backends of nodes 2 and 3.
const SECOND: u32 = 2;
const THIRD: u32 = 3;

const SERVICE: Service<'static> = Service {
    protocol: protocol::TCP,
    port: PORT,
    table: &[SECOND],
    local: &[HERE],
    base: &[],
    formers: &[],
    flags: SERVICE_EXTERNAL_LOCAL,
    affinity_seconds: 0,
    frontend_flags: 0,
};

/// A world with the service, and the service's slot.
fn world() -> Option<(World, u32)> {
    let mut world = World::open()?;
    let slot = world.add(&SERVICE);
    for backend in [HERE_TOO, ENDED] {
        world.add_backend(backend, 0);
    }
    let other = BackendEntry {
        id: 100 + HERE_TOO,
        port_be: AT_HERE_TOO.to_be(),
        ..world.backend(HERE)
    };
    world.set_backend(HERE_TOO, other);
    let ring = [ENDED, HERE_TOO, HERE, SECOND, THIRD];
    for (backend, &next) in ring.iter().zip(ring.iter().cycle().skip(1)) {
        let load = LoadEntry {
            next,
            ..LoadEntry::default()
        };
        world.tables.loads.set(*backend, load).unwrap();
    }
    Some((world, slot))
}

fn segment(flags: u8) -> Vec<u8> {
    Client::V4.tcp(FROM, PORT, flags)
}

/// The client's segment as another node sends it for the backend in slot `named`.
fn sent(flags: u8, named: u32, source: [u8; 6]) -> Vec<u8> {
    let label = mac::of_backend(100 + named);
    let mut frame = frame::vxlan(NODE_2, NODE_1, 0, label, &segment(flags));
    frame[56..62].copy_from_slice(&source);
    frame
}

/// Returns the client's segment from the node of the backend in slot `named`.
fn send_back(world: &mut World, named: u32) -> Outcome {
    world.run(IN, &sent(ACK, named, mac::of_sent_back(2)))
}

#[track_caller]
fn assert_asks(outcome: &Outcome, slot: u32) {
    assert_eq!(outcome.named(), Some(100 + slot), "{:?}", outcome.verdict);
    assert_eq!(outcome.frame[56..62], mac::of_node(1), "it may come back");
}

#[track_caller]
fn assert_delivered(outcome: &Outcome, port: u16) {
    assert_eq!(
        ends(&outcome.frame).1,
        (POD_1, port),
        "{:?}",
        outcome.verdict
    );
}

/// Makes all entries 1,000 jiffies older.
fn pass_time(world: &mut World) {
    let tables = &mut *world.tables;
    for map in [&mut tables.replies, &mut tables.newcomers] {
        for (key, mut entry) in Vec::from_iter(map.iter().map(Result::unwrap)) {
            entry.seen_jiffies -= 1_000;
            map.insert(&key, &entry, 0).unwrap();
        }
    }
    let flow = Client::V4.flow(protocol::TCP, FROM, PORT);
    if let Some(mut entry) = world.flow(&flow) {
        entry.seen_jiffies -= 1_000;
        world.forget(&flow);
        world.tables.flows.insert(key_of(&flow), entry).unwrap();
    }
}

/// Leaves a flow entry that was made from a SYN, for the backend in slot `backend`.
fn track(world: &mut World, slot: u32, backend: u32) {
    let cluster = Service {
        table: &[backend | LUT_MOVING],
        base: &[THIRD],
        flags: 0,
        ..SERVICE
    };
    world.change(slot, &cluster);
    for flags in [SYN, ACK] {
        world.run(IN, &segment(flags));
    }
    world.change(slot, &SERVICE);
}

#[test]
fn search_comes_before_other_nodes_second_chances() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    // The policy was `Cluster` until a moment ago, so the slot's history names other nodes.
    let moving = Service {
        local: &[HERE | LUT_MOVING],
        base: &[HERE_TOO],
        formers: &[THIRD, LUT_EMPTY],
        ..SERVICE
    };
    world.change(slot, &moving);
    let asked = world.run(IN, &sent(ACK, HERE, mac::of_node(2)));
    assert_eq!(asked.frame[56..62], mac::of_sent_back(1));
    assert_asks(&world.run(IN, &segment(ACK)), SECOND);
}

#[test]
fn closed_connection_is_not_taken_for_a_later_one() {
    for (by_client, by_pod, is_over) in [
        (ACK | FIN, ACK | FIN, true),
        (ACK, RST, true),
        (ACK, ACK | FIN, false),
        (RST, ACK, false),
    ] {
        let Some((mut world, _)) = world() else {
            return;
        };
        let reply = |flags| tcp((POD_1, AT_HERE), (CLIENT, FROM), flags, b"");
        world.run(IN, &segment(SYN));
        world.run(IN, &segment(by_client));
        let last = world.run(POD, &reply(by_pod));
        assert_eq!(ends(&last.frame).0, (VIP, PORT));
        pass_time(&mut world);
        let later = world.run(IN, &segment(ACK));
        if !is_over {
            assert_delivered(&later, AT_HERE);
            continue;
        }
        assert_asks(&later, SECOND);

        // The client uses the port at this pod again.
        assert_delivered(&world.run(IN, &segment(SYN)), AT_HERE);
        let accepted = world.run(POD, &reply(SYN | ACK));
        assert_eq!(ends(&accepted.frame).0, (VIP, PORT));
        pass_time(&mut world);
        assert_delivered(&world.run(IN, &segment(ACK)), AT_HERE);
    }
}

#[test]
fn closed_connection_leaves_a_direct_one_untranslated() {
    let Some((mut world, _)) = world() else {
        return;
    };
    let reply = |flags| tcp((POD_1, AT_HERE), (CLIENT, FROM), flags, b"");
    for flags in [SYN, ACK | FIN] {
        world.run(IN, &segment(flags));
    }
    world.run(POD, &reply(ACK | FIN));
    for flags in [SYN | ACK, ACK] {
        let direct = world.run(POD, &reply(flags));
        assert_eq!(ends(&direct.frame).0, (POD_1, AT_HERE));
    }
}

#[test]
fn earlier_connections_entry_does_not_end_the_search() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    track(&mut world, slot, SECOND);
    assert_asks(&world.run(XDP, &segment(ACK)), SECOND);
    assert_asks(&send_back(&mut world, SECOND), THIRD);

    // Yet another connection from that port is back at node 2.
    pass_time(&mut world);
    assert_asks(&world.run(IN, &segment(ACK)), THIRD);
    assert_asks(&send_back(&mut world, THIRD), SECOND);
}

#[test]
fn earlier_connections_removed_backend_causes_no_reset() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    const GONE: u32 = 20;
    world.add_backend(GONE, 1);
    track(&mut world, slot, GONE);
    world.set_state(GONE, BACKEND_EMPTY);
    assert_asks(&world.run(IN, &segment(ACK)), SECOND);
}

#[test]
fn earlier_connections_entry_sends_no_syn_to_a_leaving_pod() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    track(&mut world, slot, HERE);
    world.set_flags(slot, SERVICE_LEAVING);
    assert_asks(&world.run(XDP, &segment(SYN)), SECOND);
}

#[test]
fn guessed_pod_that_has_ended_drops_nothing() {
    let Some((mut world, _)) = world() else {
        return;
    };
    world.run(IN, &sent(SYN, HERE, mac::of_node(2)));
    assert_delivered(&world.run(IN, &sent(ACK, ENDED, mac::of_node(2))), AT_HERE);
}

#[test]
fn node_asks_all_its_backends_before_another_node() {
    let Some((mut world, _)) = world() else {
        return;
    };
    world.run(IN, &sent(SYN, HERE_TOO, mac::of_node(2)));
    let from_node_2 = world.run(IN, &sent(ACK, HERE, mac::of_node(2)));
    assert_delivered(&from_node_2, AT_HERE_TOO);
    assert_delivered(&world.run(IN, &segment(ACK)), AT_HERE_TOO);
}

#[test]
fn connection_at_the_named_node_is_not_rate_limited() {
    let Some((mut world, _)) = world() else {
        return;
    };
    world.run(IN, &sent(SYN, HERE, mac::of_node(2)));
    let segment = sent(ACK, HERE_TOO, mac::of_node(2));
    // Twice the searches that a CPU may start in one window.
    for number in 0..16_384 {
        let (_, frame) = world.run_quickly(IN, &segment);
        assert_eq!(ends(&frame).1, (POD_1, AT_HERE), "segment {number}");
    }
}

#[test]
fn connection_that_no_node_knows_goes_to_the_local_pod() {
    let Some((mut world, _)) = world() else {
        return;
    };
    // The pod still has a connection whose entry `replies` has evicted.
    assert_asks(&world.run(IN, &segment(ACK)), SECOND);
    assert_asks(&send_back(&mut world, SECOND), THIRD);
    assert_delivered(&send_back(&mut world, THIRD), AT_HERE);
    // A segment that was still on its way follows, and so do later ones.
    assert_delivered(&send_back(&mut world, THIRD), AT_HERE);
    assert_delivered(&world.run(IN, &segment(ACK)), AT_HERE);
}
