//! A QUIC packet goes to the backend that its connection id names, from whatever address it comes.

use std::net::{IpAddr, SocketAddr};

use fairlead_dataplane_common::quic::{Layout, ServerEntry, ServerKey};
use fairlead_dataplane_common::{
    BACKEND_DRAINING, BACKEND_EMPTY, Counter, DropReason, FRONTEND_EXTERNAL, FRONTEND_NODE_PORT,
    FrontendKey, LUT_EMPTY, LUT_MOVING, SERVICE_DATAGRAMS, SERVICE_DR, SERVICE_EXTERNAL_LOCAL,
    SERVICE_HOLDS, SERVICE_IN_TURN, SERVICE_NAT, SERVICE_QUIC, SERVICE_SERVERS,
    SERVICE_SOURCE_HASH, SERVICE_SOURCE_RANGES, SERVICE_TRACK, protocol,
};
use packet_tests::{
    CLIENT, CLIENT_V6, Client, NODE_1, POD_1, POD_1_V6, Service, VIP, VIP_V6, Verdict, World, dual,
    fragments, frame,
};

const XDP: &str = "xdp_ingress";
const IN: &str = "tc_uplink_in";
const PORT: u16 = 443;
/// Backends of node 2. The table names only the first. Each backend's server id is its slot.
const HASHED: u32 = 20;
const NAMED: u32 = 21;
const OTHER: u32 = 22;
/// The pod of this node, in each family.
const HERE: [u32; 2] = [1, 11];
const SERVER_MAC: [u8; 6] = [0x02, 0, 0, 0, 0, 0xc8];

const PLAIN: u32 = SERVICE_DATAGRAMS | SERVICE_DR;
const COUNTERS: [Counter; 3] = [
    Counter::QuicRouted,
    Counter::QuicUnknownServer,
    Counter::QuicUnroutable,
];

fn service(table: &[u32], flags: u32) -> Service<'_> {
    Service {
        protocol: protocol::UDP,
        port: PORT,
        table,
        flags: flags | SERVICE_QUIC,
        affinity_seconds: Layout::KATRAN.0,
        ..Service::default()
    }
}

/// A world with a service in Katran's format, and that service's slot.
fn world(flags: u32) -> Option<(World, u32)> {
    let mut world = World::open()?;
    world.set_uplink(1500);
    world.set_adjacent(1, true);
    let slot = world.add(&service(&[HASHED], flags));
    for backend in [HASHED, NAMED, OTHER] {
        world.add_backend(backend, 1);
    }
    for backend in [HASHED, NAMED, OTHER].into_iter().chain(HERE) {
        let entry = ServerEntry {
            backend: 100 + backend,
            slot: backend,
        };
        let key = ServerKey::new(slot + 1, backend.into());
        world.tables.quic_servers.insert(&key, &entry, 0).unwrap();
    }
    Some((world, slot))
}

/// A packet with this header, and this server id in Katran's version 2.
fn packet(header: &[u8], server: u32) -> Vec<u8> {
    [header, &[0x80, 0, 0, server as u8], &[0xa5; 30]].concat()
}

fn short(server: u32) -> Vec<u8> {
    packet(&[0x41], server)
}

fn long(first: u8, server: u32) -> Vec<u8> {
    packet(&[first, 0, 0, 0, 1, 8], server)
}

fn ends(client: Client, port: u16) -> (SocketAddr, SocketAddr) {
    match client {
        Client::V4 => ((CLIENT, port).into(), (VIP, PORT).into()),
        Client::V6 => ((CLIENT_V6, port).into(), (VIP_V6, PORT).into()),
    }
}

fn datagram(client: Client, port: u16, payload: &[u8]) -> Vec<u8> {
    let (from, to) = ends(client, port);
    dual::udp(from, to, payload)
}

/// The slot of the backend that the tunnelled packet names.
fn send(world: &mut World, hook: &'static str, frame: &[u8]) -> Option<u32> {
    world.run(hook, frame).named().map(|id| id - 100)
}

fn counted(world: &World) -> [u64; 3] {
    COUNTERS.map(|counter| world.counter(counter))
}

#[test]
fn connection_id_decides_and_other_packets_go_by_the_table() {
    let version = |id: &[u8]| [&[0x41], id, &[0xa5; 30]].concat();
    let [routed, unknown, unroutable] = [[1, 0, 0], [0, 1, 0], [0, 0, 1]];
    let cases = [
        ("version 1", version(&[0x40, 5, 0x7f]), NAMED, routed),
        ("version 2", short(NAMED), NAMED, routed),
        ("version 3", version(&[0xc0, 0, 0, 0, 22]), OTHER, routed),
        ("Handshake", long(0xe0, NAMED), NAMED, routed),
        ("Initial", long(0xc0, NAMED), HASHED, [0; 3]),
        ("0-RTT", long(0xd0, NAMED), HASHED, [0; 3]),
        ("an unknown id", short(99), HASHED, unknown),
        ("version 0", version(&[0, 0, 0, 21]), HASHED, unroutable),
        ("cut short", short(NAMED)[..15].to_vec(), HASHED, unroutable),
        ("empty", Vec::new(), HASHED, unroutable),
    ];
    let tracked = SERVICE_TRACK | SERVICE_IN_TURN;
    for flags in [PLAIN, PLAIN | SERVICE_SOURCE_HASH, tracked] {
        let Some((mut world, _)) = world(flags) else {
            return;
        };
        let mut port = 1_000;
        for (hook, client) in [XDP, IN]
            .map(|hook| Client::ALL.map(|it| (hook, it)))
            .concat()
        {
            for (name, payload, backend, counts) in &cases {
                port += 1;
                let what = format!("{name}, {flags:#x}, {hook}, {client:?}");
                let before = counted(&world);
                let sent = send(&mut world, hook, &datagram(client, port, payload));
                assert_eq!(sent, Some(*backend), "{what}");
                let expected = [0, 1, 2].map(|index| before[index] + counts[index]);
                assert_eq!(counted(&world), expected, "{what}");
            }
        }
        assert_eq!(world.flows(), if flags == tracked { 40 } else { 0 });
    }
}

#[test]
fn quic_lb_reads_the_length_of_the_packets_config() {
    let Some((mut world, slot)) = world(PLAIN) else {
        return;
    };
    let lb = Service {
        affinity_seconds: Layout::of_configs([1, 0, 8, 0, 0, 0, 0]).0,
        ..service(&[HASHED], PLAIN)
    };
    world.change(slot, &lb);
    let cases: [(&[u8], u32); 4] = [
        (&[0x07, 21], NAMED),
        (&[0x4c, 0, 0, 0, 0, 0, 0, 0, 22], OTHER),
        (&[0x27, 21], HASHED),
        (&[0xe7, 21], HASHED),
    ];
    for (id, backend) in cases {
        let frame = datagram(Client::V4, 1, &[&[0x41], id, &[0xa5; 30]].concat());
        assert_eq!(send(&mut world, XDP, &frame), Some(backend), "{id:x?}");
    }
}

#[test]
fn id_leads_only_to_a_live_backend_of_its_own_service() {
    let Some((mut world, slot)) = world(PLAIN) else {
        return;
    };
    let frame = datagram(Client::V4, 1, &short(NAMED));
    world.set_state(NAMED, BACKEND_DRAINING);
    for table in [&[][..], &[LUT_EMPTY | LUT_MOVING], &[HASHED]] {
        world.change(slot, &service(table, PLAIN));
        assert_eq!(send(&mut world, XDP, &frame), Some(NAMED), "{table:x?}");
    }
    world.add(&Service {
        port: PORT + 1,
        ..service(&[HASHED], PLAIN)
    });
    let elsewhere = frame::udp((CLIENT, 1), (VIP, PORT + 1), &short(NAMED));
    assert_eq!(send(&mut world, XDP, &elsewhere), Some(HASHED));

    let mut successor = world.backend(NAMED);
    successor.id = 500;
    world.set_state(NAMED, BACKEND_EMPTY);
    assert_eq!(send(&mut world, XDP, &frame), Some(HASHED));
    world.set_backend(NAMED, successor);
    assert_eq!(send(&mut world, XDP, &frame), Some(HASHED));
}

#[test]
fn local_pod_answers_each_new_address_from_the_vip() {
    let pods = [IpAddr::from(POD_1), POD_1_V6.into()];
    for flags in [PLAIN, SERVICE_TRACK] {
        let Some((mut world, _)) = world(flags) else {
            return;
        };
        for ((client, slot), pod) in Client::ALL.into_iter().zip(HERE).zip(pods) {
            for port in [1, 2] {
                let (from, vip) = ends(client, port);
                let request = dual::udp(from, vip, &short(slot));
                assert_eq!(world.run(XDP, &request).verdict, Verdict::Pass);
                let delivered = world.run(IN, &request).frame;
                assert_eq!(dual::ends(&delivered), (from, (pod, 8080).into()));
                dual::assert_checksums(&delivered);
                let reply = dual::udp((pod, 8080).into(), from, b"reply");
                assert_eq!(dual::ends(&world.run("tc_from_pod", &reply).frame).0, vip);
            }
        }
        assert_eq!(counted(&world), [4, 0, 0], "each packet counts once");
    }
}

#[test]
fn connection_id_replaces_the_entry_of_a_tracked_flow() {
    let Some((mut world, _)) = world(SERVICE_TRACK) else {
        return;
    };
    for (hook, port) in [(XDP, 1), (IN, 2)] {
        for (payload, backend) in [
            (long(0xc0, NAMED), HASHED),
            (long(0xc0, NAMED), HASHED),
            (short(NAMED), NAMED),
            (short(NAMED), NAMED),
            (short(99), NAMED),
            (short(OTHER), OTHER),
        ] {
            let frame = datagram(Client::V4, port, &payload);
            assert_eq!(send(&mut world, hook, &frame), Some(backend), "{hook}");
        }
    }
    assert_eq!(world.flows(), 2);
}

#[test]
fn real_server_gets_the_packet_by_dr_tun_and_nat() {
    let server: SocketAddr = "198.18.0.200:443".parse().unwrap();
    let node_port = SocketAddr::from((NODE_1, 30_443));
    let (from, vip) = ends(Client::V4, 1);
    for (flags, to, added, is_nat) in [
        (PLAIN, vip, 0, false),
        (SERVICE_DATAGRAMS, vip, 20, false),
        (SERVICE_NAT | SERVICE_TRACK, vip, 0, true),
        (PLAIN, node_port, 0, true),
    ] {
        let Some((mut world, slot)) = world(flags | SERVICE_SERVERS) else {
            return;
        };
        world.add_server(NAMED, server, Some(SERVER_MAC));
        let key = FrontendKey::new(0, NODE_1.into(), protocol::UDP, node_port.port().to_be());
        world.add_frontend(key, slot, FRONTEND_EXTERNAL | FRONTEND_NODE_PORT);
        // The flow begins at another backend, as if another client had had this address and port.
        world.run(XDP, &dual::udp(from, to, &long(0xc0, NAMED)));
        let request = dual::udp(from, to, &short(NAMED));
        let [first, second] = [0, 1].map(|_| world.run(XDP, &request));
        assert_eq!(first.verdict, Verdict::Transmit, "{flags:#x}");
        assert_eq!(first.frame[..6], SERVER_MAC, "{flags:#x}");
        assert_eq!(first.frame.len(), request.len() + added, "{flags:#x}");
        if is_nat {
            let (node, reached) = dual::ends(&first.frame);
            assert_eq!(reached, server);
            assert_eq!(dual::ends(&second.frame), (node, server));
            let reply = world.run(XDP, &dual::udp(server, node, b"reply"));
            assert_eq!(dual::ends(&reply.frame), (to, from));
        }
    }
}

#[test]
fn local_policy_lets_a_connection_go_on_at_another_node() {
    for flags in [PLAIN, SERVICE_TRACK] {
        let Some((mut world, _)) = world(flags | SERVICE_EXTERNAL_LOCAL) else {
            return;
        };
        let new = world.run(XDP, &datagram(Client::V4, 1, &long(0xc0, NAMED)));
        assert_eq!(new.verdict, Verdict::Drop(DropReason::NoLocalBackend));
        for hook in [XDP, XDP, IN] {
            let frame = datagram(Client::V4, 1, &short(NAMED));
            assert_eq!(send(&mut world, hook, &frame), Some(NAMED));
        }
    }
}

#[test]
fn connection_id_passes_no_source_range_and_no_sleep() {
    let Some((mut world, slot)) = world(SERVICE_TRACK | SERVICE_SOURCE_RANGES) else {
        return;
    };
    let frame = datagram(Client::V4, 1, &short(NAMED));
    for hook in [XDP, IN] {
        let refused = Verdict::Drop(DropReason::SourceNotAllowed);
        assert_eq!(world.run(hook, &frame).verdict, refused);
    }
    assert_eq!((world.flows(), counted(&world)), (0, [0; 3]));
    world.allow_source(slot + 1, CLIENT.into(), 128);
    assert_eq!(send(&mut world, XDP, &frame), Some(NAMED));

    world.change(slot, &service(&[], PLAIN | SERVICE_HOLDS));
    assert_eq!(send(&mut world, XDP, &frame), None);
}

#[test]
fn all_fragments_of_a_datagram_go_by_the_table() {
    let Some((mut world, _)) = world(PLAIN) else {
        return;
    };
    let payload = [short(NAMED), vec![0; 1_200]].concat();
    for frame in fragments::split(&datagram(Client::V4, 1, &payload), 7) {
        assert_eq!(send(&mut world, XDP, &frame), Some(HASHED));
    }
}
