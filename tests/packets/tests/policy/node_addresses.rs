//! A NodePolicy at the addresses that only the node's kernel knows.

use std::net::{Ipv6Addr, SocketAddr};

use fairlead_plan::desired::NODE_IDENTITY;
use fairlead_proto_node::{PolicyRule, Protocol, RuleAction, SubjectPolicy};
use nix::sched::{CloneFlags, unshare};
use packet_tests::frame::{OWN_MAC, ipv4};
use packet_tests::node::ip;
use packet_tests::{dual, is_root_missing};

use super::planned::{Planned, for_peer};
use super::*;

/// The only port that the rules open, in both directions.
const OPEN: u16 = 22;
const CLOSED: u16 = 8022;
const FURTHER: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 201);
const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x65);
const ROUTER: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const GUEST_MAC: [u8; 6] = [2, 0, 0, 0, 0, 0x77];

/// An isolated node in a namespace of its own, with default routes. The loopback stands in for its uplink.
fn isolated(forwards: bool) -> Option<World> {
    if is_root_missing() {
        return None;
    }
    unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace of our own");
    for setting in ["ipv4/conf/lo/forwarding", "ipv6/conf/all/forwarding"] {
        let value = u8::from(forwards).to_string();
        std::fs::write(format!("/proc/sys/net/{setting}"), value).unwrap();
    }
    ip("link add card up type veth peer name other");
    ip("link set other up");
    ip("link set lo up");
    ip("route add default dev card");
    ip("-6 route add default dev card");
    let mut planned = Planned::of(World::open()?);
    let rule = PolicyRule {
        anyone: true,
        identities: Vec::new(),
        ..for_peer(
            RuleAction::Accept,
            &[(Protocol::Tcp, OPEN.into(), OPEN.into())],
        )
    };
    planned.publish(vec![SubjectPolicy {
        identity: NODE_IDENTITY,
        isolates_ingress: true,
        isolates_egress: true,
        ingress: vec![rule.clone()],
        egress: vec![rule],
        ..SubjectPolicy::default()
    }]);
    let mut world = planned.world;
    world.set_uplink(1500);
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.flags |= CONFIG_NODE_SUBJECT;
    world.tables.config.set(0, &config, 0).unwrap();
    Some(world)
}

/// The frame as the node sends it.
fn sent(frame: Vec<u8>) -> Vec<u8> {
    with_mac(6, OWN_MAC, frame)
}

fn broadcast(frame: Vec<u8>) -> Vec<u8> {
    with_mac(0, [0xff; 6], frame)
}

fn with_mac(offset: usize, mac: [u8; 6], mut frame: Vec<u8>) -> Vec<u8> {
    frame[offset..offset + 6].copy_from_slice(&mac);
    frame
}

/// Checks connections in both directions between `own` and the client.
fn assert_isolated(world: &mut World, own: IpAddr) {
    let client: IpAddr = match own {
        IpAddr::V4(_) => CLIENT.into(),
        IpAddr::V6(_) => CLIENT_V6.into(),
    };
    let segment = |from: (IpAddr, u16), to: (IpAddr, u16), flags| {
        dual::tcp(SocketAddr::from(from), SocketAddr::from(to), flags, b"")
    };
    let received = |port| segment((client, 5000), (own, port), SYN);
    let asked = |port| sent(segment((own, 5000), (client, port), SYN));
    let reply = sent(segment((own, OPEN), (client, 5000), SYN | ACK));
    let incoming_reply = segment((client, OPEN), (own, 5000), SYN | ACK);
    for (what, program, frame, verdict) in [
        ("a closed port", IN, received(CLOSED), Drop(PolicyIngress)),
        ("an open one", IN, received(OPEN), Pass),
        ("its reply", OUT, reply, Pass),
        ("to a closed port", OUT, asked(CLOSED), Drop(PolicyEgress)),
        ("to an open one", OUT, asked(OPEN), Pass),
        ("its answer", IN, incoming_reply, Pass),
    ] {
        assert_eq!(world.run(program, &frame).verdict, verdict, "{own}: {what}");
    }
}

#[test]
fn policy_holds_while_the_node_has_an_address() {
    let Some(mut world) = isolated(true) else {
        return;
    };
    for (address, options) in [
        ("198.18.0.201", "dev card"),
        ("192.0.2.11", "dev lo"),
        ("192.0.2.12", "dev lo scope host"),
        ("169.254.7.7", "dev card scope link"),
        ("2001:db8::201", "dev card nodad"),
        ("2001:db8:7::1", "dev lo nodad"),
    ] {
        let own: IpAddr = address.parse().unwrap();
        let client = [CLIENT.into(), CLIENT_V6.into()][usize::from(own.is_ipv6())];
        let (client, server) = (SocketAddr::new(client, 5000), SocketAddr::new(own, CLOSED));
        let request = dual::tcp(client, server, SYN, b"");
        let is_forwarded = |world: &mut World| world.run(IN, &request).verdict == Pass;
        assert!(is_forwarded(&mut world), "{own} before");
        ip(&format!("address add {own} {options}"));
        // A kernel worker adds the route of an IPv6 address.
        let deadline = testbed::Deadline::seconds(10);
        let is_local = || !is_forwarded(&mut world);
        deadline.until(address, is_local).unwrap();
        assert_isolated(&mut world, own);
        let length = if own.is_ipv4() { 32 } else { 128 };
        let device = options.split(' ').nth(1).unwrap();
        ip(&format!("address del {own}/{length} dev {device}"));
        ip("route replace default dev card");
        assert!(is_forwarded(&mut world), "{own} afterwards");
    }
    assert_isolated(&mut world, LINK_LOCAL.into());
}

#[test]
fn node_that_forwards_nothing_is_isolated_and_its_guests_are_not() {
    let Some(mut world) = isolated(false) else {
        return;
    };
    assert_isolated(&mut world, FURTHER.into());
    assert_isolated(&mut world, LINK_LOCAL.into());
    let request = tcp((CLIENT, 5000), (FURTHER, CLOSED), SYN, b"");
    let own = tcp((FURTHER, 5000), (CLIENT, CLOSED), SYN, b"");
    let at_vip = tcp((CLIENT, 5000), (VIP, 81), SYN, b"");
    check(
        &mut world,
        &[
            ("to a guest", IN, with_mac(0, GUEST_MAC, request), Pass),
            ("from a guest", OUT, with_mac(6, GUEST_MAC, own), Pass),
            ("a VIP", IN, at_vip, Redirect),
        ],
    );
    let of_pod = sent(frame_v6::tcp((POD_1_V6, 5000), (CLIENT_V6, 80), SYN, b""));
    assert_eq!(world.run_forwarded(OUT, &of_pod).verdict, Pass);
}

#[test]
fn pods_of_other_nodes_gain_nothing_at_a_further_address() {
    let Some(mut world) = isolated(false) else {
        return;
    };
    let masqueraded = tcp((NODE_2, 61_000), (FURTHER, CLOSED), SYN, b"");
    let of_pod = frame_v6::tcp((POD_2_V6, 5000), (LINK_LOCAL, CLOSED), SYN, b"");
    let of_node = tcp((NODE_2, 5000), (NODE_1, CLOSED), SYN, b"");
    let asked = sent(tcp((FURTHER, 5000), (NODE_2, CLOSED), SYN, b""));
    let reply = tcp((NODE_2, CLOSED), (FURTHER, 5000), SYN | ACK, b"");
    check(
        &mut world,
        &[
            ("masqueraded", IN, masqueraded, Drop(PolicyIngress)),
            ("with its own address", IN, of_pod, Drop(PolicyIngress)),
            ("a node, at the first address", IN, of_node, Pass),
            ("to a node", OUT, asked, Pass),
            ("its answer", IN, reply, Pass),
        ],
    );
}

#[test]
fn isolated_node_keeps_its_addresses_and_its_neighbours() {
    let Some(mut world) = isolated(true) else {
        return;
    };
    let (nobody, everybody) = (Ipv4Addr::UNSPECIFIED, Ipv4Addr::BROADCAST);
    let group = Ipv4Addr::new(224, 0, 0, 18);
    let behind_alert = |protocol: u8, kind: u8| {
        let payload = [&[protocol, 0, 5, 2, 0, 0, 1, 0, kind][..], &[0; 27]].concat();
        frame_v6::ipv6(ROUTER, ALL_NODES, protocol::HOP_BY_HOP, &payload)
    };
    let discovery = |kind, to| frame_v6::icmp(kind, 0, ROUTER, to, &[0; 20]);
    let v6 = |from, to| frame_v6::udp(from, to, b"?");
    for (what, frame) in [
        ("DHCP", broadcast(udp((CLIENT, 67), (everybody, 68), b"!"))),
        ("a renewal", udp((CLIENT, 67), (NODE_1, 68), b"!")),
        ("DHCPv6", v6((ROUTER, 547), (LINK_LOCAL, 546))),
        ("a router", broadcast(discovery(134, ALL_NODES))),
        ("a neighbour", discovery(135, LINK_LOCAL)),
        ("MLD", broadcast(behind_alert(protocol::ICMPV6, 130))),
        ("IGMP", broadcast(ipv4(CLIENT, group, 2, &[0; 8]))),
        ("VRRP", broadcast(ipv4(CLIENT, group, 112, &[0; 12]))),
        ("a node", broadcast(udp((NODE_2, 1), (group, CLOSED), b"?"))),
    ] {
        assert_eq!(world.run(IN, &frame).verdict, Pass, "{what}");
    }
    for (what, frame) in [
        ("DHCP", udp((nobody, 68), (everybody, 67), b"?")),
        ("a renewal", udp((NODE_1, 68), (CLIENT, 67), b"?")),
        ("DHCPv6", v6((LINK_LOCAL, 546), (ALL_NODES, 547))),
        ("a neighbour", discovery(136, LINK_LOCAL)),
        ("MLD", behind_alert(protocol::ICMPV6, 143)),
    ] {
        assert_eq!(world.run(OUT, &sent(frame)).verdict, Pass, "{what}");
    }
    for (what, frame) in [
        ("a broadcast", udp((CLIENT, 67), (everybody, CLOSED), b"?")),
        ("a multicast", udp((CLIENT, 1), (group, CLOSED), b"?")),
        ("one of IPv6", v6((ROUTER, 547), (ALL_NODES, CLOSED))),
        ("one behind an option", behind_alert(protocol::UDP, 130)),
    ] {
        let verdict = world.run(IN, &broadcast(frame)).verdict;
        assert_eq!(verdict, Drop(PolicyIngress), "{what}");
    }
}
