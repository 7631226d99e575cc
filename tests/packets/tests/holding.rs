//! The packets of a sleeping service wait in `held`, within bounds, and can be handed back as they came.

use fairlead_dataplane::maps::held;
use fairlead_dataplane_common::hold::{FRAME_MAX, HeldPacket, PER_SERVICE_MAX};
use fairlead_dataplane_common::{
    DropReason, SERVICE_DATAGRAMS, SERVICE_HOLDS, SERVICE_SOURCE_RANGES, SERVICE_TRACK, mac,
    protocol,
};
use packet_tests::frame::{self, ACK, OWN_MAC, RST, SYN};
use packet_tests::sctp::{self, Chunk};
use packet_tests::{CLIENT, Client, Service, VIP, Verdict, World};

const XDP: &str = "xdp_ingress";
const IN: &str = "tc_uplink_in";
const PORT: u16 = 90;
const BACKEND: u32 = 20;

fn asleep(protocol: u8, flags: u32) -> Service<'static> {
    Service {
        protocol,
        port: PORT,
        flags: SERVICE_HOLDS | flags,
        ..Service::default()
    }
}

fn awake(protocol: u8) -> Service<'static> {
    Service {
        table: &[BACKEND],
        flags: SERVICE_TRACK,
        ..asleep(protocol, 0)
    }
}

/// Takes the packets of the service in `slot`. `None` if nobody has asked to wake it.
fn take(world: &mut World, slot: u32) -> Option<Vec<HeldPacket>> {
    let keys = world.tables.waiting().unwrap().remove(&(slot + 1))?;
    Some(world.tables.take_held(slot + 1, &keys, |_| true).unwrap())
}

fn take_frames(world: &mut World, slot: u32) -> Vec<Vec<u8>> {
    take(world, slot).unwrap().iter().map(held::frame).collect()
}

#[test]
fn syn_is_held_once_and_reaches_the_backend_later() {
    let Some(mut world) = World::open() else {
        return;
    };
    world.add_backend(BACKEND, 1);
    let slot = world.add(&asleep(protocol::TCP, 0));
    let sent = Client::ALL.map(|client| client.tcp(1, PORT, SYN));
    for syn in sent.iter().cycle().take(6) {
        assert_eq!(world.run(XDP, syn).verdict, Verdict::Pass);
        assert_eq!(world.run(IN, syn).verdict, Verdict::TakenIn);
    }
    assert_eq!(take_frames(&mut world, slot), sent);
    assert_eq!(take(&mut world, slot), None);
    world.change(slot, &awake(protocol::TCP));
    assert_eq!(world.run(IN, &sent[0]).verdict, Verdict::Redirect);
    assert_eq!(world.backend_stats(BACKEND).connections, 1);
}

#[test]
fn handshake_that_another_node_has_begun_waits_with_its_syn() {
    let Some(mut world) = World::open() else {
        return;
    };
    let slot = world.add(&asleep(protocol::TCP, 0));
    let sent = [SYN, ACK].map(|flags| Client::V4.tcp(1, PORT, flags));
    for segment in &sent {
        assert_eq!(world.run(IN, segment).verdict, Verdict::TakenIn);
    }
    assert_eq!(take_frames(&mut world, slot), sent);
}

#[test]
fn datagrams_are_held_in_order_also_if_their_flow_is_known() {
    let Some(mut world) = World::open() else {
        return;
    };
    world.add_backend(BACKEND, 1);
    let slot = world.add(&awake(protocol::UDP));
    let datagram = |text: &[u8]| frame::udp((CLIENT, 1), (VIP, PORT), text);
    assert_eq!(
        world.run(XDP, &datagram(b"before")).verdict,
        Verdict::Transmit
    );
    for flags in [SERVICE_TRACK, SERVICE_DATAGRAMS] {
        world.change(slot, &asleep(protocol::UDP, flags));
        let sent = [b"one", b"one", b"two"].map(|text| datagram(text));
        for datagram in &sent {
            assert_eq!(world.run(XDP, datagram).verdict, Verdict::Pass);
            assert_eq!(world.run(IN, datagram).verdict, Verdict::TakenIn);
        }
        assert_eq!(take_frames(&mut world, slot), sent);
    }
}

#[test]
fn sctp_init_wakes_its_service() {
    let Some(mut world) = World::open() else {
        return;
    };
    let slot = world.add(&asleep(protocol::SCTP, 0));
    let init = sctp::packet((CLIENT, 1), (VIP, PORT), Chunk::Init);
    assert_eq!(world.run(XDP, &init).verdict, Verdict::Pass);
    assert_eq!(world.run(IN, &init).verdict, Verdict::TakenIn);
    assert_eq!(take_frames(&mut world, slot), [init]);
}

#[test]
fn packets_that_begin_nothing_wake_nobody() {
    let Some(mut world) = World::open() else {
        return;
    };
    let slot = world.add(&asleep(protocol::TCP, 0));
    let segment = |flags| Client::V4.tcp(1, PORT, flags);
    let reply = world.run(IN, &segment(ACK));
    assert_eq!(reply.frame[frame::TRANSPORT + 13], RST);
    assert_eq!(
        world.run(IN, &segment(RST)).verdict,
        Verdict::Drop(DropReason::NoBackend)
    );
    world.change(slot, &asleep(protocol::TCP, SERVICE_SOURCE_RANGES));
    assert_eq!(
        world.run(IN, &segment(SYN)).verdict,
        Verdict::Drop(DropReason::SourceNotAllowed)
    );
    assert_eq!(take(&mut world, slot), None);
}

#[test]
fn flood_fills_only_its_own_services_share() {
    let Some(mut world) = World::open() else {
        return;
    };
    let flooded = world.add(&asleep(protocol::UDP, 0));
    let other = world.add(&asleep(protocol::TCP, 0));
    let datagram = Client::V4.udp(1, PORT);
    for _ in 0..PER_SERVICE_MAX {
        world.run_blindly(IN, &datagram);
    }
    assert_eq!(
        world.run(IN, &datagram).verdict,
        Verdict::Drop(DropReason::HoldFull)
    );
    assert_eq!(world.service_drops(flooded, DropReason::HoldFull), 1);
    assert_eq!(
        world.run(IN, &Client::V4.tcp(1, PORT, SYN)).verdict,
        Verdict::TakenIn
    );
    assert_eq!(
        take_frames(&mut world, flooded).len(),
        PER_SERVICE_MAX as usize
    );
    assert_eq!(take_frames(&mut world, other).len(), 1);
    assert_eq!(world.run(IN, &datagram).verdict, Verdict::TakenIn);
}

#[test]
fn packet_that_is_too_large_still_wakes_its_service() {
    let Some(mut world) = World::open() else {
        return;
    };
    let slot = world.add(&asleep(protocol::UDP, 0));
    let large = frame::udp((CLIENT, 1), (VIP, PORT), &[7; FRAME_MAX]);
    assert_eq!(
        world.run(IN, &large).verdict,
        Verdict::Drop(DropReason::HoldTooLarge)
    );
    assert_eq!(take(&mut world, slot), Some(Vec::new()));
}

#[test]
fn expired_packet_is_counted_for_its_service() {
    let Some(mut world) = World::open() else {
        return;
    };
    let slot = world.add(&asleep(protocol::TCP, 0));
    world.run(IN, &Client::V6.tcp(1, PORT, SYN));
    let packet = take(&mut world, slot).unwrap().remove(0);
    world.programs_mut().release(&packet, Some(slot)).unwrap();
    assert_eq!(world.service_drops(slot, DropReason::HoldExpired), 1);
}

#[test]
fn frame_comes_back_with_its_tag_and_without_the_mark_of_dr() {
    let Some(mut world) = World::open() else {
        return;
    };
    let slot = world.add(&asleep(protocol::TCP, 0));
    let syn = Client::V4.tcp(1, PORT, SYN);
    let tagged = [&syn[..12], &[0x81, 0, 0, 100], &syn[12..]].concat();
    world.run(IN, &tagged);
    assert_eq!(take_frames(&mut world, slot), [tagged]);
    let with_source = |source: [u8; 6]| [&syn[..6], &source, &syn[12..]].concat();
    world.run(IN, &with_source(mac::of_node(2)));
    assert_eq!(take_frames(&mut world, slot), [with_source(OWN_MAC)]);
}
