//! Flow entries behave alike in a cell, in its head, and in the hash map that takes the overflow.

use std::net::Ipv6Addr;

use fairlead_dataplane_common::flow_table::is_compact;
use fairlead_dataplane_common::{
    BACKEND_SILENT, BackendEntry, FLOW_ESTABLISHED, FlowKey, LUT_MOVING, SERVICE_IN_TURN,
    SERVICE_TRACK, maps, protocol,
};
use packet_tests::frame::{ACK, FIN, SYN};
use packet_tests::{CAPACITIES, CLIENT_V6, Client, Service, VIP_V6, World, frame_v6, key_of};

const XDP: &str = "xdp_ingress";
/// Backends of node 2.
const OLD: u32 = 20;
const NEW: u32 = 21;

fn service(table: &[u32], flags: u32) -> Service<'_> {
    Service {
        protocol: protocol::TCP,
        port: 90,
        table,
        base: &[OLD],
        flags,
        ..Service::default()
    }
}

fn world(service: &Service<'_>) -> Option<(World, u32)> {
    world_of(CAPACITIES.flows, service)
}

fn world_of(capacity: u32, service: &Service<'_>) -> Option<(World, u32)> {
    let mut world = World::with_flow_capacity(capacity)?;
    world.add_backend(OLD, 1);
    world.add_backend(NEW, 1);
    let slot = world.add(service);
    Some((world, slot))
}

/// The slot of the backend that gets a segment from `port`.
fn send(world: &mut World, port: u16, flags: u8) -> u32 {
    let outcome = world.run(XDP, &Client::V4.tcp(port, 90, flags));
    outcome.named().expect("it is encapsulated") - 100
}

#[test]
fn thousands_of_flows_each_follow_their_own_entry() {
    assert_flows_follow_their_entries(maps::FLOW_CAPACITY_DEFAULT);
}

#[test]
fn flows_follow_their_entries_in_a_table_that_is_not_compact() {
    const CAPACITY: u32 = 2 * maps::FLOW_CAPACITY_DEFAULT;
    assert!(!is_compact(CAPACITY));
    assert_flows_follow_their_entries(CAPACITY);
}

fn assert_flows_follow_their_entries(capacity: u32) {
    // Among so many, dozens share a bucket and some also a tag.
    const PORTS: std::ops::Range<u16> = 1_000..9_000;
    let Some((mut world, slot)) = world_of(capacity, &service(&[OLD, NEW], SERVICE_IN_TURN)) else {
        return;
    };
    let mut round = |flags| PORTS.map(|port| send(&mut world, port, flags)).collect();
    // Heads forward the third round.
    let [first, second, third]: [Vec<u32>; 3] = [SYN, ACK, ACK].map(&mut round);
    assert!(first.chunks(2).all(|pair| pair == [OLD, NEW]));
    assert!(first == second && first == third);
    assert_eq!(world.tracked(slot) as usize, PORTS.len());
    let entries = world.tables.flows.all().unwrap();
    assert_eq!(entries.len(), PORTS.len());
    for (_, entry) in entries {
        assert_eq!((entry.state, entry.packets), (FLOW_ESTABLISHED, 3));
    }
}

#[test]
fn flow_in_a_full_bucket_is_tracked_and_ends_like_any_other() {
    let Some((mut world, slot)) = world(&service(&[OLD], SERVICE_TRACK)) else {
        return;
    };
    let others = world.fill_bucket(&Client::V4.flow(protocol::TCP, 1, 90));
    assert_eq!(send(&mut world, 1, SYN), OLD);
    world.change(slot, &service(&[NEW], SERVICE_TRACK));
    let steps = [(ACK, OLD), (FIN | ACK, OLD), (SYN, NEW), (ACK, NEW)];
    for (flags, backend) in steps {
        assert_eq!(send(&mut world, 1, flags), backend, "flags {flags:#x}");
        assert_eq!(world.flows(), others.len() + 1);
    }
}

#[test]
fn retransmitted_syn_finds_its_entry_after_the_full_bucket_was_swept() {
    let Some((mut world, _)) = world(&service(&[OLD, NEW], SERVICE_IN_TURN)) else {
        return;
    };
    let others = world.fill_bucket(&Client::V4.flow(protocol::TCP, 1, 90));
    assert_eq!(send(&mut world, 1, SYN), OLD);
    for key in others {
        assert!(world.tables.flows.remove_if(key, |_| true).unwrap());
    }
    for flags in [SYN, SYN, SYN, ACK] {
        world.tables.flows.sweep(|_, _| {}).unwrap();
        assert_eq!(send(&mut world, 1, flags), OLD);
    }
    assert_eq!(world.flows(), 1);
}

#[test]
fn new_guess_replaces_an_entry_that_had_found_no_cell() {
    let Some((mut world, _)) = world(&service(&[NEW | LUT_MOVING], 0)) else {
        return;
    };
    let others = world.fill_bucket(&Client::V4.flow(protocol::TCP, 1, 90));
    assert_eq!(send(&mut world, 1, ACK), OLD);
    for key in others {
        assert!(world.tables.flows.remove_if(key, |_| true).unwrap());
    }
    assert_eq!(send(&mut world, 1, ACK), OLD);
    world.set_backend_flags(OLD, BACKEND_SILENT);
    assert_eq!(send(&mut world, 1, ACK), NEW);
    assert_eq!(world.flows(), 1);
}

/// Opens a connection from port 1, and sends so many segments that its head forwards the last.
fn establish(world: &mut World) {
    for flags in [SYN, ACK, ACK] {
        assert_eq!(send(world, 1, flags), OLD);
    }
}

#[test]
fn every_packet_of_a_long_connection_is_counted() {
    // A head is full after 8,192.
    const SEGMENTS: u64 = 10_000;
    let Some((mut world, _)) = world(&service(&[OLD], SERVICE_TRACK)) else {
        return;
    };
    let flow = Client::V4.flow(protocol::TCP, 1, 90);
    establish(&mut world);
    let before = world.flow(&flow).unwrap();
    for _ in 0..SEGMENTS {
        assert_eq!(send(&mut world, 1, ACK), OLD);
    }
    let after = world.flow(&flow).unwrap();
    let length = Client::V4.tcp(1, 90, ACK).len() as u64;
    assert_eq!((before.packets, after.packets), (3, 3 + SEGMENTS));
    assert_eq!(after.bytes, before.bytes + SEGMENTS * length);
    assert!(after.seen_jiffies > before.seen_jiffies);
    assert_eq!(world.tables.flows.all().unwrap(), [(key_of(&flow), after)]);
}

#[test]
fn tc_counts_a_connections_packets_and_notices_its_end() {
    let Some((mut world, slot)) = world(&service(&[OLD], SERVICE_TRACK)) else {
        return;
    };
    let flow = Client::V4.flow(protocol::TCP, 1, 90);
    for backend in [OLD, NEW] {
        world.change(slot, &service(&[backend], SERVICE_TRACK));
        for (packets, flags) in (1..).zip([SYN, ACK, ACK, ACK, FIN | ACK, ACK]) {
            let outcome = world.run("tc_uplink_in", &Client::V4.tcp(1, 90, flags));
            assert_eq!(outcome.named(), Some(100 + backend));
            assert_eq!(world.flow(&flow).unwrap().packets, packets);
        }
    }
}

#[test]
fn new_connection_on_the_same_ports_inherits_nothing() {
    let flow = Client::V4.flow(protocol::TCP, 1, 90);
    for is_swept in [false, true] {
        let Some((mut world, slot)) = world(&service(&[OLD], SERVICE_TRACK)) else {
            return;
        };
        establish(&mut world);
        assert_eq!(send(&mut world, 1, FIN | ACK), OLD);
        assert_eq!(send(&mut world, 1, ACK), OLD);
        if is_swept {
            world.forget(&flow);
        }
        world.change(slot, &service(&[NEW], SERVICE_TRACK));
        for flags in [SYN, ACK, ACK] {
            assert_eq!(send(&mut world, 1, flags), NEW);
        }
        assert_eq!(world.flow(&flow).unwrap().packets, 3);
    }
}

#[test]
fn established_connection_is_reset_when_another_backend_has_its_slot() {
    let Some((mut world, slot)) = world(&service(&[OLD], SERVICE_TRACK)) else {
        return;
    };
    establish(&mut world);
    let successor = BackendEntry {
        id: 999,
        ..world.backend(OLD)
    };
    world.set_backend(OLD, successor);
    world.run(XDP, &Client::V4.tcp(1, 90, ACK));
    assert_eq!(world.service_stats(slot).resets, 1);
}

#[test]
fn ipv6_flow_does_not_follow_an_established_flow_with_the_same_key() {
    let Some((mut world, slot)) = world(&service(&[OLD], SERVICE_TRACK)) else {
        return;
    };
    // The hash folds the upper half of an address into the lower one, rotated by 29 bits.
    let mut octets = CLIENT_V6.octets();
    let words = [0, 1, 0, 1 << 29].map(u32::to_ne_bytes);
    for (octet, change) in octets.iter_mut().zip(words.as_flattened()) {
        *octet ^= change;
    }
    let twin = Ipv6Addr::from(octets);
    let flow = Client::V6.flow(protocol::TCP, 1, 90);
    let other = FlowKey {
        source: twin.into(),
        ..flow
    };
    assert_eq!(key_of(&flow), key_of(&other));

    let send_from = |world: &mut World, source, flags| {
        let frame = frame_v6::tcp((source, 1), (VIP_V6, 90), flags, b"");
        world.run(XDP, &frame).named().unwrap() - 100
    };
    for flags in [SYN, ACK, ACK] {
        assert_eq!(send_from(&mut world, twin, flags), OLD);
    }
    world.change(slot, &service(&[NEW], SERVICE_TRACK));
    for flags in [SYN, ACK, ACK] {
        assert_eq!(send_from(&mut world, CLIENT_V6, flags), NEW);
    }
}
