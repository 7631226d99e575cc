//! Flow entries behave alike in a cell and in the hash map that takes the overflow.

use fairlead_dataplane_common::{
    BACKEND_SILENT, FLOW_ESTABLISHED, LUT_MOVING, SERVICE_IN_TURN, SERVICE_TRACK, protocol,
};
use packet_tests::frame::{ACK, FIN, SYN};
use packet_tests::{Client, Service, World};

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
    let mut world = World::open()?;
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
    // Among so many, dozens share a bucket and some also a tag.
    const PORTS: std::ops::Range<u16> = 1_000..9_000;
    let Some((mut world, slot)) = world(&service(&[OLD, NEW], SERVICE_IN_TURN)) else {
        return;
    };
    let mut round = |flags| PORTS.map(|port| send(&mut world, port, flags)).collect();
    let (first, second): (Vec<u32>, Vec<u32>) = (round(SYN), round(ACK));
    assert!(first.chunks(2).all(|pair| pair == [OLD, NEW]));
    assert!(first == second);
    assert_eq!(world.noted(slot) as usize, PORTS.len());
    let entries = world.tables.flows.all().unwrap();
    assert_eq!(entries.len(), PORTS.len());
    for (_, entry) in entries {
        assert_eq!((entry.state, entry.packets), (FLOW_ESTABLISHED, 2));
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
