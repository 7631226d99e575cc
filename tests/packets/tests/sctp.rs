//! SCTP through services: only addresses change, and an association keeps its backend.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::protocol::SCTP;
use fairlead_dataplane_common::{
    BACKEND_DRAINING, BACKEND_EMPTY, BackendEntry, DropReason, FLOW_CLOSING, FLOW_ESTABLISHED,
    FLOW_OPENING, FRONTEND_CLUSTER, FrontendKey, LUT_MOVING, ROUTE_SERVICES, RouteEntry, RouteKey,
    SERVICE_DR, SERVICE_NAT, SERVICE_TRACK, mac,
};
use packet_tests::dual::{self, Kind, assert_checksums, ends};
use packet_tests::fragments::{split, split_v6};
use packet_tests::frame::{OVERHEAD, OWN_MAC, SYN, fix_ip, tcp, vxlan};
use packet_tests::sctp::{Chunk, carrying, packet};
use packet_tests::{
    CLIENT, CLIENT_V6, Client, NODE_1, NODE_2, POD_1, POD_1_V6, POD_2, Service, VIP, VIP_V6,
    Verdict, World,
};

use Verdict::{Drop, Pass, Redirect, Transmit};

const XDP: &str = "xdp_ingress";
const IN: &str = "tc_uplink_in";
const OUT: &str = "tc_uplink_out";
const FROM_POD: &str = "tc_from_pod";

/// The port of all backends of a [`World`], and so of their service.
const PORT: u16 = 8080;
const CLUSTER_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
/// The slots of the backends on this node, on node 2 and on node 3. A backend's id is 100 more.
const HERE: u32 = 1;
const ON_NODE_2: u32 = 2;
const ON_NODE_3: u32 = 3;

fn service(table: &[u32]) -> Service<'_> {
    Service {
        protocol: SCTP,
        port: PORT,
        table,
        ..Service::default()
    }
}

/// A world with a service at the VIPs and at [`CLUSTER_IP`], and that service's slot.
fn world(service: &Service<'_>) -> Option<(World, u32)> {
    let mut world = World::open()?;
    world.set_uplink(1_500);
    let slot = world.add(service);
    let address = CLUSTER_IP.into();
    let route = RouteEntry {
        kind: ROUTE_SERVICES,
        ..RouteEntry::default()
    };
    let key = Key::new(RouteKey::BITS, RouteKey { vpc_be: 0, address });
    world.tables.routes.insert(&key, &route, 0).unwrap();
    let key = FrontendKey::new(0, address, SCTP, service.port.to_be());
    world.add_frontend(key, slot, FRONTEND_CLUSTER);
    Some((world, slot))
}

fn at(address: impl Into<IpAddr>, port: u16) -> SocketAddr {
    SocketAddr::new(address.into(), port)
}

fn from_outside(port: u16, chunk: Chunk) -> Vec<u8> {
    packet((CLIENT, port), (VIP, PORT), chunk)
}

/// Runs a packet, and asserts that it goes on between these ends with a right CRC.
#[track_caller]
fn assert_sent(world: &mut World, hook: &'static str, frame: &[u8], between: [SocketAddr; 2]) {
    let outcome = world.run(hook, frame);
    assert!(
        matches!(outcome.verdict, Pass | Redirect),
        "{:?}",
        outcome.verdict
    );
    assert_eq!(ends(&outcome.frame), between.into());
    assert_checksums(&outcome.frame);
}

#[test]
fn vip_and_pod_change_places_and_the_crc_stays() {
    let families: [(u32, [IpAddr; 3]); 2] = [
        (HERE, [CLIENT.into(), VIP.into(), POD_1.into()]),
        (11, [CLIENT_V6.into(), VIP_V6.into(), POD_1_V6.into()]),
    ];
    for (backend, [client, vip, pod]) in families {
        let Some((mut world, _)) = world(&service(&[backend])) else {
            return;
        };
        let (client, vip, pod) = (at(client, 5000), at(vip, PORT), at(pod, PORT));
        for (request, reply) in [(Chunk::Init, Chunk::InitAck), (Chunk::Data, Chunk::Data)] {
            let request = packet(client, vip, request);
            assert_eq!(world.run(XDP, &request).verdict, Pass);
            assert_sent(&mut world, IN, &request, [client, pod]);
            assert_sent(
                &mut world,
                FROM_POD,
                &packet(pod, client, reply),
                [vip, client],
            );
        }
        assert_eq!(world.backend_stats(backend).connections, 1);
        let reply = packet(vip, client, Chunk::Data);
        let error = world.run(IN, &dual::error(Kind::TooBig, client, vip, &reply));
        assert_eq!(dual::quoted_ends(&error.frame), (pod, client));
        assert_checksums(&error.frame);
    }
}

#[test]
fn packets_reach_another_node_unchanged_by_tun_and_by_dr() {
    let Some((mut world, slot)) = world(&service(&[ON_NODE_2])) else {
        return;
    };
    let init = from_outside(5000, Chunk::Init);
    let sent = world.run(IN, &init);
    assert_eq!(sent.named(), Some(102));
    assert_eq!(sent.frame[OVERHEAD + 14..], init[14..]);
    for chunk in [Chunk::Init, Chunk::InitAck] {
        let between_pods = packet((POD_1, 5000), (POD_2, PORT), chunk);
        let sent = world.run(FROM_POD, &between_pods);
        assert_eq!(sent.frame[OVERHEAD + 14..], between_pods[14..]);
    }
    world.set_adjacent(1, true);
    world.set_flags(slot, SERVICE_DR);
    let sent = world.run(IN, &init);
    assert_eq!((sent.verdict, &sent.frame[14..]), (Redirect, &init[14..]));
}

#[test]
fn chunks_move_a_flow_entry_through_a_connections_states() {
    let tracked = Service {
        flags: SERVICE_TRACK,
        ..service(&[ON_NODE_2])
    };
    let Some((mut world, _)) = world(&tracked) else {
        return;
    };
    for (port, last) in [(5000, Chunk::Shutdown), (5001, Chunk::Abort)] {
        for (chunk, state) in [
            (Chunk::Init, FLOW_OPENING),
            (Chunk::CookieEcho, FLOW_ESTABLISHED),
            (Chunk::Asconf, FLOW_ESTABLISHED),
            (last, FLOW_CLOSING),
            (Chunk::Init, FLOW_OPENING),
        ] {
            assert_eq!(world.run(IN, &from_outside(port, chunk)).named(), Some(102));
            let entry = world.flow(&Client::V4.flow(SCTP, port, PORT));
            assert_eq!(entry.map(|entry| entry.state), Some(state), "{chunk:?}");
        }
    }
}

#[test]
fn association_keeps_its_backend_until_that_is_gone() {
    let Some((mut world, slot)) = world(&service(&[ON_NODE_2])) else {
        return;
    };
    let named = |world: &mut World, port, chunk| world.run(IN, &from_outside(port, chunk)).named();
    assert_eq!(named(&mut world, 5000, Chunk::Init), Some(102));
    let moved = Service {
        base: &[ON_NODE_2],
        ..service(&[ON_NODE_3 | LUT_MOVING])
    };
    world.change(slot, &moved);
    world.set_state(ON_NODE_2, BACKEND_DRAINING);
    for (port, chunk, backend) in [
        (5000, Chunk::Heartbeat, 102),
        (5001, Chunk::Init, 103),
        (5001, Chunk::Data, 103),
        (5000, Chunk::Data, 102),
    ] {
        assert_eq!(
            named(&mut world, port, chunk),
            Some(backend),
            "{port} {chunk:?}"
        );
    }

    // The new backend answers with an ABORT, so the client need not wait.
    world.change(slot, &service(&[ON_NODE_2]));
    world.set_flags(slot, SERVICE_TRACK);
    world.set_state(ON_NODE_3, BACKEND_EMPTY);
    assert_eq!(named(&mut world, 5001, Chunk::Data), Some(102));
}

#[test]
fn unknown_association_gets_a_second_chance() {
    let moved = Service {
        base: &[ON_NODE_3],
        ..service(&[HERE | LUT_MOVING])
    };
    let Some((mut world, _)) = world(&moved) else {
        return;
    };
    let passed = |chunk| {
        vxlan(
            NODE_2,
            NODE_1,
            0,
            mac::of_backend(101),
            &from_outside(5000, chunk),
        )
    };
    assert_eq!(world.run(IN, &passed(Chunk::Data)).named(), Some(103));
    for chunk in [Chunk::Init, Chunk::Data] {
        assert_sent(
            &mut world,
            IN,
            &passed(chunk),
            [at(CLIENT, 5000), at(POD_1, PORT)],
        );
    }
}

#[test]
fn pod_is_balanced_at_its_veth_for_a_cluster_ip_and_a_vip() {
    for address in [CLUSTER_IP, VIP] {
        let Some((mut world, slot)) = world(&service(&[ON_NODE_2])) else {
            return;
        };
        let asked = at(address, PORT);
        let request = |port, chunk| packet((POD_1, port), asked, chunk);
        assert_eq!(
            world.run(FROM_POD, &request(5000, Chunk::Init)).named(),
            Some(102)
        );
        world.change(slot, &service(&[HERE]));
        assert_eq!(
            world.run(FROM_POD, &request(5000, Chunk::Data)).named(),
            Some(102)
        );

        // The pod is now its own backend.
        let (seen, server) = (at(address, 5001), at(POD_1, PORT));
        assert_sent(
            &mut world,
            FROM_POD,
            &request(5001, Chunk::Init),
            [seen, server],
        );
        let reply = packet(server, seen, Chunk::InitAck);
        assert_sent(&mut world, FROM_POD, &reply, [asked, at(POD_1, 5001)]);
    }
}

/// Sends a packet of the node's own process, and returns it as it re-enters.
fn turned_round(world: &mut World, frame: &[u8]) -> Vec<u8> {
    let outcome = world.run(OUT, frame);
    assert_eq!(
        (outcome.verdict, &outcome.frame[..6]),
        (Redirect, &OWN_MAC[..])
    );
    outcome.frame
}

/// Makes the node itself the only backend of the service in `slot`.
fn move_to_host(world: &mut World, slot: u32) {
    const THIS_HOST: u32 = 20;
    let on_host = BackendEntry {
        address: NODE_1.into(),
        id: 100 + THIS_HOST,
        ..world.backend(HERE)
    };
    world.set_backend(THIS_HOST, on_host);
    world.change(slot, &service(&[THIS_HOST]));
}

#[test]
fn only_a_direct_init_ends_the_translation_of_a_hosts_replies() {
    let Some((mut world, slot)) = world(&service(&[HERE])) else {
        return;
    };
    move_to_host(&mut world, slot);
    let (client, host) = (at(CLIENT, 5000), at(NODE_1, PORT));
    let init = from_outside(5000, Chunk::Init);
    assert_sent(&mut world, IN, &init, [client, host]);
    let reply = packet(host, client, Chunk::Data);
    for (received, source) in [
        (dual::error(Kind::TooBig, client, host, &reply), VIP),
        (packet(client, host, Chunk::Heartbeat), VIP),
        (packet(client, host, Chunk::Init), NODE_1),
    ] {
        assert_eq!(world.run(IN, &received).verdict, Pass);
        assert_sent(&mut world, OUT, &reply, [at(source, PORT), client]);
    }
}

#[test]
fn nodes_own_packet_turns_round_and_is_balanced() {
    for address in [CLUSTER_IP, VIP] {
        let Some((mut world, slot)) = world(&service(&[ON_NODE_2])) else {
            return;
        };
        let asked = at(address, PORT);
        let init = |world: &mut World, port| {
            turned_round(world, &packet((NODE_1, port), asked, Chunk::Init))
        };
        let frame = init(&mut world, 5000);
        assert_eq!(world.run(IN, &frame).named(), Some(102));

        world.change(slot, &service(&[HERE]));
        let frame = init(&mut world, 5001);
        assert_sent(&mut world, IN, &frame, [at(NODE_1, 5001), at(POD_1, PORT)]);

        move_to_host(&mut world, slot);
        let (frame, seen) = (init(&mut world, 5002), at(address, 5002));
        assert_sent(&mut world, IN, &frame, [seen, at(NODE_1, PORT)]);
        let reply = turned_round(&mut world, &packet((NODE_1, PORT), seen, Chunk::InitAck));
        assert_sent(&mut world, IN, &reply, [asked, at(NODE_1, 5002)]);
    }
}

#[test]
fn only_the_nodes_own_sctp_counts_as_turned_round() {
    let Some((mut world, _)) = world(&service(&[HERE])) else {
        return;
    };
    for mut frame in [
        packet((CLIENT, 5000), (CLUSTER_IP, PORT), Chunk::Init),
        tcp((NODE_1, 5000), (VIP, 81), SYN, b""),
    ] {
        frame[6..12].copy_from_slice(&mac::of_pods(0, 0).unwrap());
        assert_eq!(world.run(IN, &frame).verdict, Drop(DropReason::UnknownPeer));
    }
}

#[test]
fn turned_round_frame_from_the_wire_is_refused_while_encryption_is_in_force() {
    use fairlead_dataplane_common::protocol::DECRYPTED_MARK;
    use fairlead_dataplane_common::{CONFIG_ENCRYPTED_ONLY, CONFIG_ENCRYPTION};

    let Some((mut world, _)) = world(&service(&[HERE])) else {
        return;
    };
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.more_flags |= CONFIG_ENCRYPTION | CONFIG_ENCRYPTED_ONLY;
    world.tables.config.set(0, &config, 0).unwrap();
    let init = packet((NODE_1, 5000), (CLUSTER_IP, PORT), Chunk::Init);
    let frame = turned_round(&mut world, &init);
    assert_eq!(
        world.run(IN, &frame).verdict,
        Drop(DropReason::NotEncrypted)
    );
    let own = world.run_marked(DECRYPTED_MARK, IN, &frame);
    assert_eq!(own.verdict, Redirect);
}

#[test]
fn node_learns_the_tunnels_mtu_and_its_fragments_follow() {
    let Some((mut world, _)) = world(&service(&[ON_NODE_2])) else {
        return;
    };
    for address in [CLUSTER_IP, VIP, POD_2] {
        let (from, to) = (at(NODE_1, 5000), at(address, PORT));
        let full = carrying(from, to, Chunk::Data, &[7; 1_464]);
        let frame = turned_round(&mut world, &full);
        let error = world.run(IN, &frame);
        assert_eq!((error.verdict, &error.frame[..6]), (Redirect, &OWN_MAC[..]));
        assert_eq!(dual::quoted_ends(&error.frame), (from, to));
        assert_eq!(error.frame[40..42], 1_450_u16.to_be_bytes());
        for fragment in split(&full, 9).iter().filter(|_| address != POD_2) {
            let frame = turned_round(&mut world, fragment);
            assert_eq!(world.run(IN, &frame).named(), Some(102));
        }
    }
}

#[test]
fn client_learns_the_tunnels_mtu_and_its_fragments_follow() {
    let families: [(u32, IpAddr, IpAddr, usize); 2] = [
        (ON_NODE_2, CLIENT.into(), VIP.into(), 20),
        (10 + ON_NODE_2, CLIENT_V6.into(), VIP_V6.into(), 40),
    ];
    for (backend, client, vip, ip_bytes) in families {
        let Some((mut world, _)) = world(&service(&[backend])) else {
            return;
        };
        let (client, vip) = (at(client, 5000), at(vip, PORT));
        let full = carrying(client, vip, Chunk::Data, &vec![7; 1_484 - ip_bytes]);
        assert_eq!(world.run(XDP, &full).verdict, Pass);
        let error = world.run(IN, &full);
        assert_eq!(error.verdict, Redirect);
        assert_checksums(&error.frame);
        let (icmp, quote) = error.frame[14 + ip_bytes..].split_at(8);
        assert_eq!(icmp[6..], 1_450_u16.to_be_bytes());
        // The client believes only an error that quotes its ports and its verification tag.
        assert!(quote.starts_with(&full[14..14 + ip_bytes + 8]));

        let fragments = match client {
            SocketAddr::V4(_) => split(&full, 9),
            SocketAddr::V6(_) => split_v6(&full, 9),
        };
        for (hook, verdict) in [(XDP, Transmit), (IN, Redirect)] {
            for fragment in &fragments {
                let sent = world.run(hook, fragment);
                assert_eq!((sent.verdict, sent.named()), (verdict, Some(100 + backend)));
                assert_eq!(sent.frame[OVERHEAD + 14..], fragment[14..]);
            }
        }
    }
}

#[test]
fn packet_that_needs_another_port_is_dropped() {
    const NEEDS_PORT: Verdict = Drop(DropReason::SctpNeedsPort);
    let translated = Service {
        flags: SERVICE_NAT,
        ..service(&[ON_NODE_2])
    };
    let Some((mut world, _)) = world(&translated) else {
        return;
    };
    world.add(&Service {
        port: PORT + 1,
        ..service(&[HERE])
    });
    let masqueraded = carrying((POD_1, 5000), (CLIENT, PORT), Chunk::Data, &[7; 1_200]);
    let to_port = |port| packet((CLIENT, 5000), (VIP, port), Chunk::Init);
    let mut short = to_port(PORT);
    short.truncate(46);
    short[16..18].copy_from_slice(&32_u16.to_be_bytes());
    fix_ip(&mut short);
    for (what, hook, frame, verdict) in [
        ("nat", IN, to_port(PORT), NEEDS_PORT),
        (
            "a fragment to the outside",
            OUT,
            split(&masqueraded, 9).remove(0),
            NEEDS_PORT,
        ),
        ("a packet to the outside", OUT, masqueraded, NEEDS_PORT),
        (
            "a target port",
            IN,
            to_port(PORT + 1),
            Drop(DropReason::RewriteFailed),
        ),
        (
            "no service",
            IN,
            to_port(PORT + 2),
            Drop(DropReason::UnknownPort),
        ),
        ("no chunk", IN, short, Drop(DropReason::Malformed)),
    ] {
        assert_eq!(world.run(hook, &frame).verdict, verdict, "{what}");
    }
}
