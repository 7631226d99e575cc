//! The shortcuts that the first packets of a flow between pods create. Later packets get the same result, faster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use fairlead_dataplane_common::{DropReason, EndpointKey, PodEntry, mac};
use packet_tests::frame::{ACK, FIN, NODE_MTU, RST, SYN};
use packet_tests::node::Node;
use packet_tests::{POD_1, POD_1_V6, POD_2, POD_2_V6, Verdict, World, dual};

const IN: &str = "tc_uplink_in";
const FROM_POD: &str = "tc_from_pod";

/// A pod that [`POD_1`]'s node has as well, in both families.
const NEIGHBOUR: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(10, 244, 1, 11)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x10, 0x244, 1, 0, 0, 0, 0x11)),
];
const OWN: [IpAddr; 2] = [IpAddr::V4(POD_1), IpAddr::V6(POD_1_V6)];
const FAR: [IpAddr; 2] = [IpAddr::V4(POD_2), IpAddr::V6(POD_2_V6)];

/// A world with a second pod on node 1. `is_adjacent` says whether node 2 is reached without a tunnel.
fn world(is_adjacent: bool) -> Option<World> {
    let mut world = World::open()?;
    // Each CPU has its own shortcuts.
    packet_tests::stay_on_one_cpu();
    world.set_adjacent(1, is_adjacent);
    for (own, address) in OWN.into_iter().zip(NEIGHBOUR) {
        let key = |address: IpAddr| EndpointKey {
            address: address.into(),
            vpc: 0,
        };
        let endpoints = &mut world.tables.endpoints;
        let mut entry = endpoints.get(&key(own), 0).unwrap();
        entry.ifindex = 2;
        endpoints.insert(&key(address), &entry, 0).unwrap();
    }
    Some(world)
}

fn pairs(from: [IpAddr; 2], to: [IpAddr; 2]) -> impl Iterator<Item = (SocketAddr, SocketAddr)> {
    let both = from.into_iter().zip(to);
    both.map(|(from, to)| (SocketAddr::new(from, 5000), SocketAddr::new(to, 80)))
}

/// A frame as node 2 passes it on for one of its pods.
fn passed_on(mut frame: Vec<u8>) -> Vec<u8> {
    frame[6..12].copy_from_slice(&mac::of_pods(2, 0).unwrap());
    frame
}

#[test]
fn every_packet_of_a_flow_becomes_what_it_becomes_as_the_only_one() {
    let large = vec![0x5a; usize::from(NODE_MTU)];
    // Segments of 1,460 bytes: more than fit a tunnel.
    let size = [2, 4, 5, 180];
    for is_adjacent in [false, true] {
        let Some(mut world) = world(is_adjacent) else {
            return;
        };
        let paths = [
            ("to a neighbour", FROM_POD, OWN, NEIGHBOUR),
            ("to another node", FROM_POD, OWN, FAR),
            ("from another node", IN, FAR, OWN),
        ];
        for (path, program, from, to) in paths {
            for (from, to) in pairs(from, to) {
                let packets = [
                    ("data", dual::tcp(from, to, ACK, b"data")),
                    ("nothing", dual::tcp(from, to, ACK, b"")),
                    ("the end", dual::tcp(from, to, FIN | ACK, b"")),
                    ("a reset", dual::tcp(from, to, RST, b"")),
                    ("a datagram", dual::udp(from, to, b"data")),
                    ("too much", dual::tcp(from, to, ACK, &large)),
                    (
                        "the beginning",
                        dual::tcp_with_options(from, to, SYN | ACK, &size),
                    ),
                ];
                for (what, packet) in packets {
                    let packet = if program == IN {
                        passed_on(packet)
                    } else {
                        packet
                    };
                    world.tables.change(|_| Ok(())).unwrap();
                    let alone = world.run(program, &packet);
                    // The result is the same whichever other packets of the flow came between.
                    let other = dual::tcp(from, to, ACK, b"other");
                    let other = if program == IN {
                        passed_on(other)
                    } else {
                        other
                    };
                    world.run(program, &other);
                    let next = world.run(program, &packet);
                    assert_eq!(
                        alone, next,
                        "{what} {path}, {from}, adjacent: {is_adjacent}"
                    );
                }
            }
        }
    }
}

#[test]
fn flow_goes_by_what_the_maps_said_until_the_agent_has_changed_them() {
    let Some(mut world) = world(true) else {
        return;
    };
    let cases = [
        ("to a neighbour", FROM_POD, OWN, NEIGHBOUR),
        ("from another node", IN, FAR, OWN),
    ];
    for (path, program, from, to) in cases {
        for (from, to) in pairs(from, to) {
            let packet = dual::tcp(from, to, ACK, b"data");
            let packet = if program == IN {
                passed_on(packet)
            } else {
                packet
            };
            assert_eq!(world.run(program, &packet).verdict, Verdict::Redirect);
            let pod = EndpointKey {
                address: to.ip().into(),
                vpc: 0,
            };
            world.tables.endpoints.remove(&pod).unwrap();
            let verdict = world.run(program, &packet).verdict;
            assert_eq!(verdict, Verdict::Redirect, "{path}: nothing was looked up");
            world.tables.change(|_| Ok(())).unwrap();
            let verdict = world.run(program, &packet).verdict;
            assert_ne!(verdict, Verdict::Redirect, "{path}: the pod is gone");
        }
    }
}

#[test]
fn nobody_goes_by_what_is_remembered_of_another_sender() {
    let Some(_node) = Node::new() else {
        return;
    };
    let Some(mut world) = world(true) else {
        return;
    };
    let uplink = nix::net::if_::if_nametoindex("uplink").unwrap();
    let other_pod = PodEntry {
        addresses: NEIGHBOUR.map(Into::into),
        ..PodEntry::default()
    };
    world.tables.pods.insert(&uplink, &other_pod, 0).unwrap();
    for (from, to) in pairs(OWN, NEIGHBOUR) {
        let packet = dual::tcp(from, to, ACK, b"data");
        assert_eq!(world.run(FROM_POD, &packet).verdict, Verdict::Redirect);
        let outcome = world.run_from(uplink, FROM_POD, &packet);
        assert_eq!(outcome.verdict, Verdict::Drop(DropReason::Spoofed));
    }
    for (from, to) in pairs(FAR, OWN) {
        let packet = passed_on(dual::tcp(from, to, ACK, b"data"));
        assert_eq!(world.run(IN, &packet).verdict, Verdict::Redirect);
        for (source, reason) in [
            (mac::of_pods(77, 0), DropReason::UnknownPeer),
            (mac::of_pods(2, 7), DropReason::UnknownVni),
        ] {
            let mut packet = packet.clone();
            packet[6..12].copy_from_slice(&source.unwrap());
            assert_eq!(world.run(IN, &packet).verdict, Verdict::Drop(reason));
        }
    }
}
