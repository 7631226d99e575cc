//! The counters of flow history: every packet of a pod counts once, under its server's port.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use aya::Ebpf;
use aya::maps::{PerCpuArray, PerCpuValues};
use fairlead_dataplane::loader::{Programs, open_object};
use fairlead_dataplane::maps::Bank;
use fairlead_dataplane::object;
use fairlead_dataplane_common::history::{CELLS, Control, DENIED, Key, SERVES, SHARE, words_of};
use fairlead_dataplane_common::maps::HISTORY;
use fairlead_dataplane_common::protocol::{ICMP, SCTP, TCP, UDP};
use fairlead_dataplane_common::{
    BackendEntry, DropReason, EndpointKey, SUBJECT_ISOLATED_EGRESS, SUBJECT_ISOLATED_INGRESS, mac,
};
use fairlead_plan::capacity::Capacities;
use packet_tests::dual::{self, Kind};
use packet_tests::fragments::split_at;
use packet_tests::frame::{ACK, RST, SYN, echo, tcp};
use packet_tests::sctp::{self, Chunk};
use packet_tests::{CLIENT, NODE_1, POD_1, POD_1_V6, POD_2, POD_2_V6, VIP, Verdict, World};

use crate::policy::isolate;

const IN: &str = "tc_uplink_in";
const FROM_POD: &str = "tc_from_pod";
const TO_POD: &str = "tc_to_pod";

/// The veth of [`POD_1`].
const VETH: u32 = 1;
const FAMILIES: [(IpAddr, IpAddr); 2] = [
    (IpAddr::V4(POD_1), IpAddr::V4(POD_2)),
    (IpAddr::V6(POD_1_V6), IpAddr::V6(POD_2_V6)),
];

fn world() -> Option<World> {
    let mut world = World::open()?;
    // Each CPU has its own shortcuts and cells.
    packet_tests::stay_on_one_cpu();
    world.set_adjacent(1, true);
    Some(world)
}

fn key(peer: impl Into<IpAddr>, protocol: u8, port: u16, flags: u8) -> Key {
    let peer: IpAddr = peer.into();
    Key::new(VETH, words_of(&peer.into()), protocol, port, flags)
}

fn drain(world: &mut World) -> Bank {
    let mut maps = world.programs_mut().history().unwrap();
    let left = maps.flip(&mut world.tables).unwrap();
    maps.take(left).unwrap()
}

/// The requests and replies of each key since the last call.
fn packets(world: &mut World) -> HashMap<Key, (u64, u64)> {
    let counts = drain(world).counts.into_iter();
    counts
        .map(|(key, one)| (key, (one.packets, one.reply_packets)))
        .collect()
}

/// Runs a packet between [`POD_1`] and a pod of node 2.
fn exchange(world: &mut World, is_sent: bool, mut frame: Vec<u8>) {
    if !is_sent {
        frame[6..12].copy_from_slice(&mac::of_pods(2, 0).unwrap());
    }
    world.run_blindly(if is_sent { FROM_POD } else { IN }, &frame);
}

#[test]
fn replies_count_with_requests_under_the_servers_port() {
    /// The first packet, its reply, and all later packets.
    type Packets = [fn(SocketAddr, SocketAddr) -> Vec<u8>; 3];
    let segments: Packets = [
        |from, to| dual::tcp(from, to, SYN, b""),
        |from, to| dual::tcp(from, to, SYN | ACK, b""),
        |from, to| dual::tcp(from, to, ACK, b"data"),
    ];
    let datagrams: Packets = [|from, to| dual::udp(from, to, b"data"); 3];
    let chunks: Packets = [
        |from, to| sctp::packet(from, to, Chunk::Init),
        |from, to| sctp::packet(from, to, Chunk::InitAck),
        |from, to| sctp::packet(from, to, Chunk::Data),
    ];
    let Some(mut world) = world() else {
        return;
    };
    let ports = [(40_000, 80), (40_000, 50_051), (2_000, 8_125), (123, 123)];
    for (own, peer) in FAMILIES {
        for (protocol, [first, reply, later]) in [(TCP, segments), (UDP, datagrams), (SCTP, chunks)]
        {
            for (number, (client_port, server_port)) in (0..).zip(ports.repeat(2)) {
                let serves = number >= 4;
                let (client, server) = if serves { (peer, own) } else { (own, peer) };
                // Other ports for the second role, because they would be the same flow.
                let client = SocketAddr::new(client, client_port + number);
                let server = SocketAddr::new(server, server_port + number);
                exchange(&mut world, !serves, first(client, server));
                exchange(&mut world, serves, reply(server, client));
                let key = key(
                    peer,
                    protocol,
                    server.port(),
                    if serves { SERVES } else { 0 },
                );
                // The second period begins with shortcuts into the other bank.
                for expected in [4, 3] {
                    for _ in 0..3 {
                        exchange(&mut world, serves, later(server, client));
                        exchange(&mut world, !serves, later(client, server));
                    }
                    let expected = HashMap::from([(key, (expected, expected))]);
                    assert_eq!(
                        packets(&mut world),
                        expected,
                        "{protocol} {client} {server}"
                    );
                }
            }
        }
    }
}

/// Gives `address` to a local pod behind `ifindex`.
fn set_local_pod(world: &mut World, address: IpAddr, ifindex: u32) {
    let at = |address: IpAddr| EndpointKey {
        address: address.into(),
        vpc: 0,
    };
    let endpoints = &mut world.tables.endpoints;
    let mut endpoint = endpoints.get(&at(POD_1.into()), 0).unwrap();
    endpoint.ifindex = ifindex;
    endpoints.insert(&at(address), &endpoint, 0).unwrap();
    world.tables.change(|_| Ok(())).unwrap();
}

#[test]
fn new_connections_count_in_the_cell_of_the_first() {
    let Some(mut world) = world() else {
        return;
    };
    for (own, peer) in FAMILIES {
        for serves in [false, true] {
            let (client, server) = if serves { (peer, own) } else { (own, peer) };
            let [web, dns] = [8_080, 53].map(|port| SocketAddr::new(server, port));
            for port in [40_000, 40_001, 9_000, 2_000, 40_002] {
                let client = SocketAddr::new(client, port);
                exchange(&mut world, !serves, dual::tcp(client, web, SYN, b""));
                exchange(&mut world, serves, dual::tcp(web, client, SYN | ACK, b""));
                exchange(&mut world, !serves, dual::tcp(client, web, ACK, b""));
                exchange(&mut world, !serves, dual::udp(client, dns, b"question"));
                exchange(&mut world, serves, dual::udp(dns, client, b"answer"));
            }
            let role = if serves { SERVES } else { 0 };
            let expected = [
                (key(peer, TCP, 8_080, role), (10, 5)),
                (key(peer, UDP, 53, role), (5, 5)),
            ];
            assert_eq!(packets(&mut world), HashMap::from(expected), "{client}");
        }
    }
}

#[test]
fn flows_without_shortcuts_count_under_the_servers_port() {
    let Some(mut world) = world() else {
        return;
    };
    let (clients, servers) = ([40_000, 60_000, 2_000, 20_000], [80, 8_080, 50_051, 50_052]);
    for client in clients.map(|port| SocketAddr::from((CLIENT, port))) {
        for server in servers.map(|port| SocketAddr::from((POD_1, port))) {
            for flags in [SYN, ACK, ACK, ACK] {
                world.run(TO_POD, &dual::tcp(client, server, flags, b""));
                world.run(FROM_POD, &dual::tcp(server, client, flags | ACK, b""));
                world.run(TO_POD, &dual::udp(client, server, b"question"));
                world.run(FROM_POD, &dual::udp(server, client, b"answer"));
            }
        }
    }
    let counted = packets(&mut world);
    for port in servers {
        assert_eq!(counted[&key(CLIENT, TCP, port, SERVES)], (16, 16), "{port}");
        assert_eq!(counted[&key(CLIENT, UDP, port, SERVES)], (16, 16), "{port}");
    }
}

#[test]
fn former_servers_port_counts_as_a_clients() {
    let Some(mut world) = world() else {
        return;
    };
    let web = (POD_2, 80);
    for port in [8_080, 50_051] {
        let (own, caller) = ((POD_1, port), (POD_2, port - 1));
        exchange(&mut world, false, tcp(caller, own, SYN, b""));
        exchange(&mut world, true, tcp(own, caller, SYN | ACK, b""));
        exchange(&mut world, true, tcp((POD_1, 40_000), web, SYN, b""));
        exchange(&mut world, true, tcp(own, web, SYN, b""));
        drain(&mut world);
        exchange(&mut world, true, tcp(own, web, ACK, b""));
        let expected = [(key(POD_2, TCP, 80, 0), (1, 0))];
        assert_eq!(packets(&mut world), HashMap::from(expected), "{port}");
    }
}

#[test]
fn earlier_datagram_to_a_clients_port_does_not_reverse_its_flow() {
    let Some(mut world) = world() else {
        return;
    };
    let caller = SocketAddr::from((POD_2, 35_000));
    let [closed, open] = [40_000, 40_001].map(|port| SocketAddr::from((POD_1, port)));
    let probe = dual::udp(caller, closed, b"probe");
    let refusal = dual::error(Kind::Unreachable, closed, caller, &probe);
    exchange(&mut world, false, probe);
    exchange(&mut world, true, refusal);
    exchange(&mut world, false, dual::udp(caller, open, b"question"));
    exchange(&mut world, true, dual::udp(open, caller, b"answer"));
    let served = [closed, open].map(|own| (key(POD_2, UDP, own.port(), SERVES), (1, 1)));
    assert_eq!(packets(&mut world), HashMap::from(served));

    for (own, port) in [(closed, 8_125), (open, 53)] {
        let server = SocketAddr::from((POD_2, port));
        exchange(&mut world, true, dual::udp(own, server, b"question"));
    }
    let asked = [8_125, 53].map(|port| (key(POD_2, UDP, port, 0), (1, 0)));
    assert_eq!(packets(&mut world), HashMap::from(asked));
}

#[test]
fn malformed_packet_of_a_known_flow_does_not_count() {
    let Some(mut world) = world() else {
        return;
    };
    for (own, peer) in FAMILIES {
        let (client, server) = (SocketAddr::new(own, 40_000), SocketAddr::new(peer, 80));
        let frame = dual::tcp(client, server, SYN, b"data");
        exchange(&mut world, true, frame.clone());
        exchange(&mut world, true, frame[..frame.len() - 1].to_vec());
        let expected = [(key(peer, TCP, 80, 0), (1, 0))];
        assert_eq!(packets(&mut world), HashMap::from(expected));
    }
}

#[test]
fn local_connections_count_for_the_pod_with_the_address() {
    let Some(mut world) = world() else {
        return;
    };
    let neighbour = Ipv4Addr::new(10, 244, 1, 11);
    for (ifindex, ports) in [(2, 40_000..40_003), (3, 40_003..40_007)] {
        set_local_pod(&mut world, neighbour.into(), ifindex);
        for port in ports {
            world.run(FROM_POD, &tcp((POD_1, port), (neighbour, 80), SYN, b""));
            let reply = tcp((POD_1, 443), (neighbour, port), SYN | ACK, b"");
            world.run(FROM_POD, &reply);
        }
    }
    let at = |ifindex, port, role| Key::new(ifindex, words_of(&POD_1.into()), TCP, port, role);
    let expected = [
        (key(neighbour, TCP, 80, 0), (7, 0)),
        (at(2, 80, SERVES), (3, 0)),
        (at(3, 80, SERVES), (4, 0)),
        (key(neighbour, TCP, 443, SERVES), (0, 7)),
        (at(2, 443, 0), (0, 3)),
        (at(3, 443, 0), (0, 4)),
    ];
    assert_eq!(packets(&mut world), HashMap::from(expected));
}

#[test]
fn packet_between_local_pods_counts_at_both_with_its_bytes() {
    let Some(mut world) = world() else {
        return;
    };
    let neighbour = Ipv4Addr::new(10, 244, 1, 11);
    set_local_pod(&mut world, neighbour.into(), 2);
    let frame = tcp((POD_1, 40_000), (neighbour, 80), ACK, b"data");
    for _ in 0..3 {
        assert_eq!(world.run(FROM_POD, &frame).verdict, Verdict::Redirect);
    }
    let bank = drain(&mut world);
    assert_eq!(bank.counts.len(), 2);
    let received = Key::new(2, words_of(&POD_1.into()), TCP, 80, SERVES);
    for key in [key(neighbour, TCP, 80, 0), received] {
        let counts = bank.counts[&key];
        assert_eq!((counts.packets, counts.bytes), (3, 3 * frame.len() as u64));
    }
}

#[test]
fn translated_packets_count_as_the_pod_sees_them() {
    let Some(mut world) = world() else {
        return;
    };
    world.run(IN, &tcp((CLIENT, 1_000), (VIP, 81), SYN, b""));
    world.run(
        FROM_POD,
        &tcp((POD_1, 8080), (CLIENT, 1_000), SYN | ACK, b""),
    );
    world.run(IN, &tcp((CLIENT, 1_000), (VIP, 81), ACK, b""));
    world.run(FROM_POD, &tcp((POD_1, 40_000), (CLIENT, 443), SYN, b""));
    world.run(TO_POD, &tcp((CLIENT, 443), (POD_1, 40_000), SYN | ACK, b""));
    world.run(TO_POD, &tcp((NODE_1, 40_000), (POD_1, 8080), SYN, b""));
    let expected = [
        (key(CLIENT, TCP, 8080, SERVES), (2, 1)),
        (key(CLIENT, TCP, 443, 0), (1, 1)),
        (key(NODE_1, TCP, 8080, SERVES), (1, 0)),
    ];
    assert_eq!(packets(&mut world), HashMap::from(expected));
}

#[test]
fn one_clients_packets_count_apart_with_and_without_translation() {
    let Some(mut world) = world() else {
        return;
    };
    world.add_backend(30, 0);
    let host = BackendEntry {
        address: NODE_1.into(),
        ..world.backend(30)
    };
    world.set_backend(30, host);
    world.add_service_at(VIP.into(), TCP, 90, &[30]);
    world.run(IN, &tcp((POD_1, 40_001), (VIP, 90), SYN, b""));
    for _ in 0..3 {
        for server in [VIP, POD_1] {
            world.run(IN, &tcp((CLIENT, 40_000), (server, 81), SYN, b""));
        }
        for port in [40_000, 40_001] {
            world.run(TO_POD, &tcp((NODE_1, 8080), (POD_1, port), ACK, b""));
        }
    }
    let expected = [
        (key(CLIENT, TCP, 8080, SERVES), (3, 0)),
        (key(CLIENT, TCP, 81, SERVES), (3, 0)),
        (key(NODE_1, TCP, 8080, 0), (0, 3)),
        (key(VIP, TCP, 90, 0), (0, 3)),
    ];
    assert_eq!(packets(&mut world), HashMap::from(expected));
}

#[test]
fn each_of_many_pods_counts_only_its_own_packets() {
    let Some(mut world) = world() else {
        return;
    };
    let pods = [2, 3, 4].map(|number| (number, IpAddr::from([0xfd00, 0, 0, 0, number, 0, 0, 1])));
    for (number, address) in pods {
        set_local_pod(&mut world, address, number.into());
    }
    for (number, address) in pods.repeat(2) {
        let frame = dual::tcp((POD_2_V6, 40_000).into(), (address, 80).into(), SYN, b"");
        (0..number).for_each(|_| exchange(&mut world, false, frame.clone()));
    }
    let expected = pods.map(|(number, _)| {
        let key = Key::new(number.into(), words_of(&POD_2_V6.into()), TCP, 80, SERVES);
        (key, (2 * u64::from(number), 0))
    });
    assert_eq!(packets(&mut world), HashMap::from(expected));
}

#[test]
fn known_peers_address_in_another_vpc_does_not_reach_the_pod() {
    let Some(mut world) = world() else {
        return;
    };
    world.tables.vpcs.insert(&7, &1, 0).unwrap();
    let mut frame = tcp((POD_2, 40_000), (POD_1, 80), SYN, b"");
    for vpc in [0, 7, 0, 7] {
        frame[6..12].copy_from_slice(&mac::of_pods(2, vpc).unwrap());
        let verdict = world.run(IN, &frame).verdict;
        assert_eq!(verdict == Verdict::Redirect, vpc == 0, "{verdict:?}");
    }
    let expected = [(key(POD_2, TCP, 80, SERVES), (2, 0))];
    assert_eq!(packets(&mut world), HashMap::from(expected));
}

#[test]
fn changes_of_a_pod_apply_to_the_next_packet_of_a_known_peer() {
    let Some(mut world) = world() else {
        return;
    };
    let sent = tcp((POD_1, 40_000), (POD_2, 80), SYN, b"");
    let received = tcp((CLIENT, 40_000), (VIP, 81), SYN, b"");
    let expect = |world: &mut World, verdicts: [Verdict; 2]| {
        for _ in 0..3 {
            let outcomes = [world.run(FROM_POD, &sent), world.run(IN, &received)];
            assert_eq!(outcomes.map(|it| it.verdict), verdicts);
        }
    };
    let at = EndpointKey {
        address: POD_1.into(),
        vpc: 0,
    };
    let pod = world.tables.pods.get(&VETH, 0).unwrap();
    let endpoint = world.tables.endpoints.get(&at, 0).unwrap();
    expect(&mut world, [Verdict::Redirect; 2]);

    world.tables.pods.remove(&VETH).unwrap();
    world.tables.endpoints.remove(&at).unwrap();
    world.tables.change(|_| Ok(())).unwrap();
    let gone = [DropReason::Spoofed, DropReason::NoEndpoint];
    expect(&mut world, gone.map(Verdict::Drop));

    world.tables.pods.insert(&VETH, &pod, 0).unwrap();
    world.tables.endpoints.insert(&at, &endpoint, 0).unwrap();
    world.tables.change(|_| Ok(())).unwrap();
    expect(&mut world, [Verdict::Redirect; 2]);

    isolate(
        &mut world,
        SUBJECT_ISOLATED_EGRESS | SUBJECT_ISOLATED_INGRESS,
        1,
    );
    let denied = [DropReason::PolicyEgress, DropReason::PolicyIngress];
    expect(&mut world, denied.map(Verdict::Drop));
}

#[test]
fn resets_errors_fragments_and_echoes_count_with_their_flow() {
    let Some(mut world) = world() else {
        return;
    };
    let own = SocketAddr::from((POD_1, 40_000));
    let [closed, dns] = [50_051, 53].map(|port| SocketAddr::from((POD_2, port)));
    exchange(&mut world, true, dual::tcp(own, closed, SYN, b""));
    exchange(&mut world, false, dual::tcp(closed, own, RST | ACK, b""));
    let datagram = dual::udp(own, dns, &[7; 100]);
    let fragments = split_at(64, &datagram, 9);
    let sent = fragments.len() as u64;
    for fragment in fragments {
        exchange(&mut world, true, fragment);
    }
    exchange(
        &mut world,
        false,
        dual::error(Kind::Unreachable, dns, own, &datagram),
    );
    exchange(&mut world, true, echo(8, POD_1, POD_2, 7));
    exchange(&mut world, false, echo(0, POD_2, POD_1, 7));
    let expected = [
        (key(POD_2, TCP, 50_051, 0), (1, 1)),
        (key(POD_2, UDP, 53, 0), (sent, 1)),
        (key(POD_2, ICMP, 0, 0), (1, 1)),
    ];
    assert_eq!(packets(&mut world), HashMap::from(expected));
}

#[test]
fn denied_packets_count_in_both_directions() {
    let Some(mut world) = world() else {
        return;
    };
    isolate(
        &mut world,
        SUBJECT_ISOLATED_INGRESS | SUBJECT_ISOLATED_EGRESS,
        1,
    );
    let sent = world.run(FROM_POD, &tcp((POD_1, 40_000), (POD_2, 80), SYN, b""));
    assert_eq!(sent.verdict, Verdict::Drop(DropReason::PolicyEgress));
    exchange(
        &mut world,
        false,
        tcp((POD_2, 40_000), (POD_1, 5432), SYN, b""),
    );
    world.run(IN, &tcp((CLIENT, 1_000), (VIP, 81), SYN, b""));
    let expected = [
        (key(POD_2, TCP, 80, DENIED), (1, 0)),
        (key(POD_2, TCP, 5432, SERVES | DENIED), (1, 0)),
        (key(CLIENT, TCP, 8080, SERVES | DENIED), (1, 0)),
    ];
    assert_eq!(packets(&mut world), HashMap::from(expected));
}

#[test]
fn scan_is_summarized_and_leaves_cells_for_others() {
    let Some(mut world) = world() else {
        return;
    };
    let (ports, clients) = (2 * CELLS as u16, SHARE as u8 / 2);
    for port in 1..=ports {
        world.run_blindly(TO_POD, &tcp((CLIENT, 40_000), (POD_1, port), SYN, b""));
    }
    let clients = Vec::from_iter((0..clients).map(|number| Ipv4Addr::new(10, 244, 2, number)));
    for client in &clients {
        world.run_blindly(TO_POD, &tcp((*client, 40_000), (POD_1, 80), SYN, b""));
    }
    let bank = drain(&mut world);
    let counted: u64 = bank.counts.values().map(|counts| counts.packets).sum();
    assert_eq!(
        counted + bank.lost_packets,
        u64::from(ports) + clients.len() as u64
    );
    assert!(bank.counts.len() <= CELLS as usize / 2 + 2 * clients.len());
    let summary = key(CLIENT, TCP, 0, SERVES).with_any_port();
    assert!(bank.counts[&summary].packets > u64::from(CELLS));
    // In a bank that is half full, about one key in forty finds all its cells taken.
    let is_named = |client: &&Ipv4Addr| bank.counts.contains_key(&key(**client, TCP, 80, SERVES));
    assert!(clients.iter().filter(is_named).count() >= clients.len() * 3 / 4);
}

/// Writes a cell for every CPU, and returns the number of CPUs.
fn write_cell(ebpf: &mut Ebpf, index: u32, words: [u64; 8]) -> u64 {
    let map = ebpf.map_mut(HISTORY).unwrap();
    let mut cells = PerCpuArray::<_, [u64; 8]>::try_from(map).unwrap();
    let cpus = cells.get(&index, 0).unwrap().len();
    let values = PerCpuValues::try_from(vec![words; cpus]).unwrap();
    cells.set(index, values, 0).unwrap();
    cpus as u64
}

#[test]
fn older_agents_cells_are_counted_on_and_drained() {
    if world().is_none() {
        return;
    }
    let capacities = Capacities {
        has_history: true,
        ..packet_tests::CAPACITIES
    };
    let mut ebpf = open_object(object::embedded().unwrap(), None, capacities).unwrap();
    // An older agent had another hash, so only the first key is at its home.
    let (control, ports) = (Control(0), [80, 443]);
    let keys = ports.map(|port| key(POD_2, TCP, port, 0));
    let home = control.home(&keys[0]);
    // Its cell has the key, the packets and bytes of both directions, and claims, with or without marks above them.
    for ((position, key), claims) in (home..).zip(keys).zip([0xfffd_0001_0000_0002, 2]) {
        let words = [key.peer[0], key.peer[1], key.rest, 5, 500, 7, 700, claims];
        write_cell(&mut ebpf, control.index(position), words);
    }
    let cpus = write_cell(&mut ebpf, control.overflow(), [0, 0, 0, 0, 0, 0, 0, 2]);
    let (programs, tables) = Programs::of(ebpf).unwrap();
    let mut world = World::of(programs, tables);
    world.set_adjacent(1, true);

    for port in ports {
        for client_port in 40_000..40_003 {
            let (client, server) = ((POD_1, client_port), (POD_2, port));
            exchange(&mut world, true, tcp(client, server, SYN, b""));
            exchange(&mut world, false, tcp(server, client, SYN | ACK, b""));
        }
    }
    let length = tcp((POD_1, 40_000), (POD_2, 80), SYN, b"").len() as u64;
    let bank = drain(&mut world);
    assert_eq!((bank.counts.len(), bank.lost_packets), (2, 0));
    for key in keys {
        let counts = bank.counts[&key];
        assert_eq!(
            (counts.packets, counts.bytes, counts.reply_packets),
            (5 * cpus + 3, 500 * cpus + 3 * length, 7 * cpus + 3)
        );
    }
    for _ in 0..2 {
        assert_eq!(drain(&mut world), Bank::default());
    }
}

#[test]
fn programs_without_history_are_shorter_and_forward_alike() {
    let Some(mut with) = world() else {
        return;
    };
    let capacities = Capacities {
        has_history: false,
        ..packet_tests::CAPACITIES
    };
    let ebpf = open_object(object::embedded().unwrap(), None, capacities).unwrap();
    let (programs, tables) = Programs::of(ebpf).unwrap();
    let mut without = World::of(programs, tables);
    let frames = [
        (TO_POD, tcp((NODE_1, 40_000), (POD_1, 80), SYN, b"")),
        (IN, tcp((CLIENT, 40_000), (VIP, 81), SYN, b"")),
        (
            FROM_POD,
            tcp((POD_1, 8080), (CLIENT, 40_000), SYN | ACK, b""),
        ),
    ];
    for (program, frame) in frames.iter().chain(&frames) {
        assert_eq!(with.run(program, frame), without.run(program, frame));
    }
    let [with, without] = [&mut with, &mut without].map(|world| {
        let program = world.programs_mut().get_mut(TO_POD).unwrap();
        program.info().unwrap().size_translated().unwrap()
    });
    assert!(without < with, "{without} bytes, against {with}");
}
