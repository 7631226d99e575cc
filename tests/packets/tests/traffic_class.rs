//! Outer and inner headers share the traffic class (RFC 2474) and the congestion marks (RFC 3168). A mark on one
//! applies to the other.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use fairlead_dataplane_common::{Config, DropReason, SERVICE_GUE, mac, protocol};
use packet_tests::dual::traffic_class;
use packet_tests::frame::{ACK, NETWORK, fix_ip, vxlan};
use packet_tests::{
    CLIENT, CLIENT_V6, Client, NODE_1, NODE_2, Outcome, POD_1, POD_1_V6, POD_2, POD_2_V6, Service,
    VIP, VIP_V6, Verdict, World, dual,
};

const HOOKS: [(&str, Verdict); 2] = [
    ("xdp_ingress", Verdict::Transmit),
    ("tc_uplink_in", Verdict::Redirect),
];
const NODE_1_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x101);
const SERVER: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 200);
const SERVER_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x200);
const SERVER_MAC: [u8; 6] = [0x02, 0, 0, 0, 0, 0xc8];
/// Backend slots: of another node, and of servers of both families.
const POD: u32 = 20;
const V4: u32 = 21;
const V6: u32 = 22;
/// Expedited forwarding, capable of being marked.
const CLASS: u8 = 0xba;

fn set_class(frame: &mut [u8], class: u8) {
    if frame[NETWORK] >> 4 == 4 {
        frame[NETWORK + 1] = class;
        fix_ip(frame);
    } else {
        frame[NETWORK] = 0x60 | class >> 4;
        frame[NETWORK + 1] = class << 4;
    }
}

/// A world with the test's services, and the port and the tunnel of each.
fn world() -> Option<(World, Vec<(u16, &'static str)>)> {
    let mut world = World::open()?;
    let config = world.tables.config.get(&0, 0).expect("read config");
    let config = Config {
        other_address: NODE_1_V6.into(),
        ..config
    };
    world
        .tables
        .config
        .set(0, &config, 0)
        .expect("write config");
    world.add_backend(POD, 1);
    for (slot, server) in [(V4, IpAddr::from(SERVER)), (V6, SERVER_V6.into())] {
        world.add_server(slot, (server, 7000).into(), Some(SERVER_MAC));
    }
    let mut services = Vec::new();
    for (port, (description, table, flags)) in (7000..).zip([
        ("VXLAN", [POD], 0),
        ("IP in IPv4", [V4], 0),
        ("IP in IPv6", [V6], 0),
        ("GUE over IPv4", [V4], SERVICE_GUE),
        ("GUE over IPv6", [V6], SERVICE_GUE),
    ]) {
        for protocol in [protocol::TCP, protocol::UDP] {
            world.add(&Service {
                protocol,
                port,
                table: &table,
                flags,
                ..Service::default()
            });
        }
        services.push((port, description));
    }
    Some((world, services))
}

#[test]
fn outer_header_has_the_traffic_class_of_the_packet() {
    let Some((mut world, services)) = world() else {
        return;
    };
    for (port, description) in services {
        for (hook, verdict) in HOOKS {
            for client in Client::ALL {
                for mut frame in [client.tcp(40_000, port, ACK), client.udp(40_000, port)] {
                    let what = format!("{description}, {client:?}, {hook}");
                    let Outcome { frame: plain, .. } = world.run(hook, &frame);
                    assert_eq!(traffic_class(&plain[NETWORK..]), 0, "{what}");
                    set_class(&mut frame, CLASS);
                    let outcome = world.run(hook, &frame);
                    assert_eq!(outcome.verdict, verdict, "{what}");
                    let out = outcome.frame;
                    assert!(out.len() > frame.len(), "{what}");
                    assert_eq!(traffic_class(&out[NETWORK..]), CLASS, "{what}");
                    assert!(out.ends_with(&frame[NETWORK..]), "{what}: it is as it was");
                }
            }
        }
    }
}

#[test]
fn congestion_met_in_a_tunnel_is_told_to_the_ends_inside() {
    const CAPABLE: u8 = 0b10;
    const MARKED: u8 = 0b11;
    let Some((mut world, _)) = world() else {
        return;
    };
    let pods = [
        (IpAddr::from(POD_2), IpAddr::from(POD_1)),
        (POD_2_V6.into(), POD_1_V6.into()),
    ];
    let clients = [
        (IpAddr::from(CLIENT), IpAddr::from(VIP)),
        (CLIENT_V6.into(), VIP_V6.into()),
    ];
    let backends = [101, 111];
    for (number, (pods, client)) in pods.into_iter().zip(clients).enumerate() {
        // XDP decapsulates packets between pods. TC decapsulates packets that name a backend.
        let to_pod = (pods, mac::of_node(1), "xdp_ingress", Verdict::Pass);
        let backend = mac::of_backend(backends[number]);
        let to_backend = (client, backend, "tc_uplink_in", Verdict::Redirect);
        for ((from, to), label, program, verdict) in [to_pod, to_backend] {
            for (before, expected) in [
                (CAPABLE, Ok(MARKED)),
                (MARKED, Ok(MARKED)),
                (0, Err(DropReason::Congested)),
            ] {
                let mut inner = dual::tcp((from, 5000).into(), (to, 81).into(), ACK, b"data");
                set_class(&mut inner, before);
                let mut frame = vxlan(NODE_2, NODE_1, 0, label, &inner);
                frame[56..62].copy_from_slice(&mac::of_node(2));
                let untouched = world.run(program, &frame).frame;
                assert_eq!(
                    traffic_class(&untouched[NETWORK..]),
                    before,
                    "{program}, {from:?}"
                );
                set_class(&mut frame, MARKED);
                let outcome = world.run(program, &frame);
                match expected {
                    Ok(expected) => {
                        assert_eq!(outcome.verdict, verdict, "{program}, {from:?}");
                        assert_eq!(
                            traffic_class(&outcome.frame[NETWORK..]),
                            expected,
                            "{program}, {from:?}"
                        );
                        dual::assert_checksums(&outcome.frame);
                    }
                    Err(reason) => assert_eq!(outcome.verdict, Verdict::Drop(reason)),
                }
            }
        }
    }
}
