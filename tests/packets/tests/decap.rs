//! Packets for VIPs that other balancers sent in IP in IP or GUE. The node decapsulates and delivers them, and never
//! forwards them.

use std::net::Ipv4Addr;

use fairlead_dataplane_common::{
    Address, Counter, DropReason, SERVICE_SOURCE_RANGES, SourceRangeKey, mac, protocol,
};
use packet_tests::frame::{self, ACK, NETWORK, OWN_MAC, ROUTER_MAC, SYN, ends, tcp};
use packet_tests::{
    CLIENT, CLIENT_V6, NODE_1, NODE_1_V6, NODE_2, POD_1, POD_1_V6, Service, VIP, VIP_V6, Verdict,
    World, frame_v6,
};

const XDP: &str = "xdp_ingress";
const IN: &str = "tc_uplink_in";

/// `inner` in every kind of tunnel over both families, from another balancer.
fn tunnels(inner: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    let packet = &inner[NETWORK..];
    let held = if packet[0] >> 4 == 4 {
        protocol::IPIP
    } else {
        protocol::IPV6
    };
    let variant_0 = [&[0, held, 0, 0][..], packet].concat();
    let gue = |payload: &[u8]| frame::udp((CLIENT, 50_000), (NODE_1, 6080), payload);
    let gue_v6 = |payload: &[u8]| frame_v6::udp((CLIENT_V6, 50_000), (NODE_1_V6, 6080), payload);
    vec![
        ("IP in IPv4", frame::ipv4(CLIENT, NODE_1, held, packet)),
        ("GUE of variant 1 over IPv4", gue(packet)),
        ("GUE of variant 0 over IPv4", gue(&variant_0)),
        (
            "IP in IPv6",
            frame_v6::ipv6(CLIENT_V6, NODE_1_V6, held, packet),
        ),
        ("GUE of variant 1 over IPv6", gue_v6(packet)),
        ("GUE of variant 0 over IPv6", gue_v6(&variant_0)),
    ]
}

/// A world that accepts tunnels from the other balancer.
fn world() -> Option<World> {
    let mut world = World::open()?;
    world.add_node_v6();
    for (balancer, bits) in [(Address::from(CLIENT), 128), (CLIENT_V6.into(), 64)] {
        world.allow_source(SourceRangeKey::TUNNELS, balancer, bits);
    }
    Some(world)
}

#[test]
fn tunnel_of_a_stranger_ends_nowhere() {
    let Some(mut world) = World::open() else {
        return;
    };
    world.add_node_v6();
    // Somebody else was named.
    let other = Ipv4Addr::new(192, 0, 2, 1);
    world.allow_source(SourceRangeKey::TUNNELS, other.into(), 96 + 24);
    let inner = tcp((CLIENT, 40_000), (VIP, 81), ACK, b"data");
    for (description, tunnel) in tunnels(&inner) {
        let outcome = world.run(XDP, &tunnel);
        let verdict = Verdict::Drop(DropReason::UnknownPeer);
        assert_eq!(outcome.verdict, verdict, "{description}");
        assert_eq!(world.run(IN, &tunnel).verdict, verdict, "{description}");
    }
    let of_a_node = frame::ipv4(NODE_2, NODE_1, protocol::IPIP, &inner[NETWORK..]);
    assert_eq!(world.run(XDP, &of_a_node).verdict, Verdict::Pass);
    assert_eq!(world.counter(Counter::Decapsulated), 1);
}

#[test]
fn client_in_a_tunnel_may_use_what_its_own_address_may() {
    let Some(mut world) = world() else {
        return;
    };
    let slot = world.add(&Service {
        protocol: protocol::TCP,
        port: 90,
        table: &[1],
        flags: SERVICE_SOURCE_RANGES,
        ..Service::default()
    });
    let allowed = Ipv4Addr::new(198, 51, 100, 7);
    world.allow_source(slot + 1, allowed.into(), 128);
    for (client, verdict) in [
        (allowed, Verdict::Redirect),
        // The balancer itself is no client of the service's.
        (CLIENT, Verdict::Drop(DropReason::SourceNotAllowed)),
    ] {
        for (description, tunnel) in tunnels(&tcp((client, 40_000), (VIP, 90), SYN, b"")) {
            let outcome = world.run(XDP, &tunnel);
            assert_eq!(outcome.verdict, Verdict::Pass, "{client}, {description}");
            let outcome = world.run(IN, &outcome.frame);
            assert_eq!(outcome.verdict, verdict, "{client}, {description}");
        }
        // A frame with a node's mark, which any host on the segment can forge.
        let mut frame = tcp((client, 40_001), (VIP, 90), SYN, b"");
        frame[6..12].copy_from_slice(&mac::of_node(2));
        assert_eq!(
            world.run(IN, &frame).verdict,
            verdict,
            "{client}, passed on"
        );
    }
}

#[test]
fn packet_in_a_tunnel_is_delivered_here_in_every_form() {
    let Some(mut world) = world() else {
        return;
    };
    let mut count = 0;
    let inner = tcp((CLIENT, 40_000), (VIP, 81), ACK, b"data");
    for (description, tunnel) in tunnels(&inner) {
        let outcome = world.run(XDP, &tunnel);
        assert_eq!(outcome.verdict, Verdict::Pass, "{description}");
        assert_eq!(outcome.frame[..6], OWN_MAC);
        assert_eq!(outcome.frame[6..12], mac::of_node(1), "{description}");
        assert_eq!(outcome.frame[12..], inner[12..], "{description}");
        let outcome = world.run(IN, &outcome.frame);
        assert_eq!(outcome.verdict, Verdict::Redirect, "{description}");
        assert_eq!(ends(&outcome.frame), ((CLIENT, 40_000), (POD_1, 8080)));
        frame::assert_checksums(&outcome.frame);
        count += 1;
    }
    let inner = frame_v6::tcp((CLIENT_V6, 40_000), (VIP_V6, 81), ACK, b"data");
    for (description, tunnel) in tunnels(&inner) {
        let outcome = world.run(XDP, &tunnel);
        assert_eq!(outcome.verdict, Verdict::Pass, "{description}");
        assert_eq!(outcome.frame[12..], inner[12..], "{description}");
        let outcome = world.run(IN, &outcome.frame);
        assert_eq!(outcome.verdict, Verdict::Redirect, "{description}");
        let to = frame_v6::ends(&outcome.frame).1;
        assert_eq!(to, (POD_1_V6, 8080), "{description}");
        frame_v6::assert_checksums(&outcome.frame);
        count += 1;
    }
    assert_eq!(world.counter(Counter::Decapsulated), count);
}

#[test]
fn packet_for_backends_elsewhere_is_dropped_not_sent_on() {
    let Some(mut world) = world() else {
        return;
    };
    for (description, tunnel) in tunnels(&tcp((CLIENT, 1), (VIP, 82), ACK, b"data")) {
        let outcome = world.run(XDP, &tunnel);
        assert_eq!(outcome.verdict, Verdict::Pass, "{description}");
        let outcome = world.run(IN, &outcome.frame);
        let verdict = Verdict::Drop(DropReason::NoLocalBackend);
        assert_eq!(outcome.verdict, verdict, "{description}");
    }
}

#[test]
fn tunnel_to_what_is_no_vip_is_foreign() {
    let Some(mut world) = world() else {
        return;
    };
    let inner = [
        tcp((CLIENT, 1), (NODE_1, 22), ACK, b""),
        tcp((CLIENT, 1), (POD_1, 8080), ACK, b""),
        frame_v6::tcp((CLIENT_V6, 1), (POD_1_V6, 8080), ACK, b""),
    ];
    for inner in inner {
        for (description, tunnel) in tunnels(&inner) {
            let outcome = world.run(XDP, &tunnel);
            let verdict = Verdict::Drop(DropReason::ForeignTunnel);
            assert_eq!(outcome.verdict, verdict, "{description}");
        }
    }
}

#[test]
fn broken_tunnel_is_malformed_and_what_is_no_tunnel_passes() {
    let Some(mut world) = world() else {
        return;
    };
    let inner = tcp((CLIENT, 1), (VIP, 81), ACK, b"data");
    for (description, mut tunnel) in tunnels(&inner) {
        // An inner packet longer than the outer one, with space behind in the frame.
        let length = if tunnel[12..14] == [0x08, 0] { 16 } else { 18 };
        let shorter = u16::from_be_bytes([tunnel[length], tunnel[length + 1]]) - 4;
        tunnel[length..length + 2].copy_from_slice(&shorter.to_be_bytes());
        if length == 16 {
            frame::fix_ip(&mut tunnel);
        }
        let outcome = world.run(XDP, &tunnel);
        let verdict = Verdict::Drop(DropReason::Malformed);
        assert_eq!(outcome.verdict, verdict, "{description}");
    }
    let gue = |payload: &[u8]| frame::udp((CLIENT, 50_000), (NODE_1, 6080), payload);
    let passes = [
        (
            "over IPv6, another protocol",
            frame_v6::ipv6(CLIENT_V6, NODE_1_V6, 47, &inner[NETWORK..]),
        ),
        (
            "over IPv6, for another node",
            frame_v6::ipv6(CLIENT_V6, POD_1_V6, protocol::IPIP, &inner[NETWORK..]),
        ),
        ("a control message", gue(&[0x20, 4, 0, 0, 0, 0])),
        ("options", gue(&[0x01, 4, 0, 0, 0, 0, 0, 0])),
        ("flags", gue(&[0, 4, 0x80, 0, 0, 0])),
        ("no IP", gue(&[0, 47, 0, 0, 0, 0])),
        ("an unknown variant", gue(&[0xc0, 4, 0, 0, 0, 0])),
        (
            "for another node",
            frame::ipv4(CLIENT, NODE_2, protocol::IPIP, &inner[NETWORK..]),
        ),
        (
            "another protocol",
            frame::ipv4(CLIENT, NODE_1, 47, &inner[NETWORK..]),
        ),
    ];
    for (description, frame) in passes {
        let outcome = world.run(XDP, &frame);
        assert_eq!(outcome.verdict, Verdict::Pass, "{description}");
        assert_eq!(outcome.frame, frame, "{description}");
        assert_eq!(outcome.frame[6..12], ROUTER_MAC);
    }
    assert_eq!(world.counter(Counter::Decapsulated), 0);
}

#[test]
fn tc_alone_ends_tunnels_as_xdp_does() {
    let Some(mut world) = world() else {
        return;
    };
    let cases = [
        (tcp((CLIENT, 1), (VIP, 81), SYN, b""), Verdict::Redirect),
        (
            frame_v6::tcp((CLIENT_V6, 1), (VIP_V6, 81), SYN, b""),
            Verdict::Redirect,
        ),
        (
            tcp((CLIENT, 1), (VIP, 82), ACK, b""),
            Verdict::Drop(DropReason::NoLocalBackend),
        ),
        (
            tcp((CLIENT, 1), (NODE_1, 22), ACK, b""),
            Verdict::Drop(DropReason::ForeignTunnel),
        ),
    ];
    for (inner, verdict) in cases {
        for (description, tunnel) in tunnels(&inner) {
            let alone = world.run(IN, &tunnel);
            assert_eq!(alone.verdict, verdict, "{description}");
            if verdict == Verdict::Redirect {
                let stripped = world.run(XDP, &tunnel).frame;
                assert_eq!(alone.frame, world.run(IN, &stripped).frame, "{description}");
            }
        }
    }
}
