//! The ports that pods' connections to the outside leave from: how many there are, and when they come back.

use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::ops::Range;

use fairlead_dataplane_common::tenant_ports::{self, NO_BLOCK};
use fairlead_dataplane_common::{
    Address, DropReason, EndpointKey, FlowEntry, FlowKey, NatEntry, PortPlan, VPC_MASQUERADE,
    protocol,
};
use fairlead_plan::local::source_ports::{LocalPorts, SourcePorts};
use packet_tests::frame::{ACK, FIN, RST, SYN, echo, ends, tcp, udp};
use packet_tests::{NODE_1, NODE_2, POD_1, Verdict, World};

const OUT: &str = "tc_uplink_out";
const IN: &str = "tc_uplink_in";
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);
/// `TC_ACT_OK`.
const PASS: u32 = 0;
/// `TC_ACT_REDIRECT`.
const REDIRECT: u32 = 7;
/// The ports that tenants share with all other pods.
pub(crate) const SHARED: Range<u16> = 10_000..30_000;

/// A world whose host has the kernel's own settings, whatever this machine's are.
fn world() -> Option<World> {
    let mut world = World::open()?;
    set_ports(&mut world, "32768 60999", "");
    Some(world)
}

fn set_ports(world: &mut World, own: &str, reserved: &str) {
    let host = LocalPorts::parse(own, reserved).expect("ranges of ports");
    // As on a host that has just begun.
    let written = world.tables.port_plan.set(0, &PortPlan::default(), 0);
    written.expect("forget the plan before");
    let ports = SourcePorts::beside(&host);
    world.tables.set_source_ports(&ports).expect("write ports");
}

/// Another pod of the node.
fn pod(number: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(POD_1) + number % 16)
}

/// Sends a pod's segment. Returns its masqueraded port, or `None` if it is refused.
fn leave(world: &mut World, from: (Ipv4Addr, u16), flags: u8) -> Option<u16> {
    let (action, frame) = world.run_quickly(OUT, &tcp(from, (OUTSIDE, 443), flags, b""));
    (action == PASS).then(|| ends(&frame).0.1)
}

/// Sends a reply to one of the node's ports, and returns the receiver.
fn reply(world: &mut World, port: u16, flags: u8) -> Option<(Ipv4Addr, u16)> {
    let reply = tcp((OUTSIDE, 443), (NODE_1, port), flags, b"");
    let (action, frame) = world.run_quickly(IN, &reply);
    (action == REDIRECT).then(|| ends(&frame).1)
}

#[test]
fn two_hundred_thousand_connections_in_a_row_find_a_port() {
    let Some(mut world) = world() else {
        return;
    };
    for number in 0..200_000_u32 {
        let from = (pod(number), 1_024 + (number / 16) as u16);
        let port = leave(&mut world, from, SYN);
        let port = port.unwrap_or_else(|| panic!("connection {number} is refused"));
        reply(&mut world, port, SYN | ACK);
        // Either side may be the first to end it.
        if number % 2 == 0 {
            assert_eq!(leave(&mut world, from, FIN | ACK), Some(port));
            reply(&mut world, port, FIN | ACK);
        } else {
            reply(&mut world, port, FIN | ACK);
            assert_eq!(leave(&mut world, from, FIN | ACK), Some(port));
        }
    }
}

#[test]
fn thirty_thousand_connections_at_once_have_ports_of_their_own() {
    let Some(mut world) = world() else {
        return;
    };
    let mut held = Vec::new();
    for number in 0..30_000_u32 {
        let from = (POD_1, 1_024 + number as u16);
        let port = leave(&mut world, from, SYN);
        let port = port.unwrap_or_else(|| panic!("connection {number} is refused"));
        held.push((from, port));
    }
    let ports: HashSet<u16> = held.iter().map(|(_, port)| *port).collect();
    assert_eq!(ports.len(), held.len(), "a port was given twice");
    for port in &ports {
        let is_free = (1_024..30_000).contains(port) || *port >= 61_000;
        assert!(is_free && *port != protocol::VXLAN_PORT, "port {port}");
    }
    for (from, port) in held {
        assert_eq!(reply(&mut world, port, SYN | ACK), Some(from));
    }
    // For another destination, all ports are free.
    let (_, frame) = world.run_quickly(OUT, &tcp((POD_1, 1_024), (OUTSIDE, 444), SYN, b""));
    assert!(ends(&frame).0.1 >= 61_000);
}

#[test]
fn flood_of_a_pod_ends_no_connection_that_goes_on() {
    let Some(mut world) = world() else {
        return;
    };
    let from = (POD_1, 5_000);
    let port = leave(&mut world, from, SYN).expect("a port");
    reply(&mut world, port, SYN | ACK);
    leave(&mut world, from, ACK);
    for number in 0..300_000_u32 {
        let to = (
            Ipv4Addr::from(u32::from(OUTSIDE) + 1 + number / 60_000),
            number as u16,
        );
        world.run_blindly(OUT, &tcp((pod(1), 6_000), to, SYN, b""));
    }
    assert_eq!(reply(&mut world, port, ACK), Some(from));
    assert_eq!(leave(&mut world, from, ACK), Some(port));
}

/// Makes all flows of the node look as if their last packet was `seconds` ago.
fn age(world: &mut World, seconds: u64) {
    let plan = world.tables.port_plan.get(&0, 0).expect("read the plan");
    let entries: Vec<_> = world
        .tables
        .snat_in
        .iter()
        .collect::<Result<_, _>>()
        .unwrap();
    for (key, mut entry) in entries {
        entry.seen_jiffies -= seconds * u64::from(plan.jiffies_per_second);
        world.tables.snat_in.insert(&key, &entry, 0).unwrap();
    }
}

#[test]
fn idle_connection_keeps_its_port_until_nobody_else_has_one_to_give() {
    let Some(mut world) = world() else {
        return;
    };
    // Three ports in all.
    set_ports(&mut world, "1024 32767", "32768-65532");
    let plan = world.tables.port_plan.get(&0, 0).unwrap();
    assert_eq!(plan.usual + plan.further, 4_536, "the least there is");
    let mut write = |plan| world.tables.port_plan.set(0, plan, 0).unwrap();
    write(&PortPlan {
        usual: 3,
        further: 0,
        ..plan
    });
    let open = |world: &mut World, pod_port: u16| {
        let port = leave(world, (POD_1, pod_port), SYN)?;
        reply(world, port, SYN | ACK);
        Some(port)
    };
    let idle = open(&mut world, 1).expect("a port");
    age(&mut world, 10_000);
    let busy = [2, 3].map(|pod_port| open(&mut world, pod_port).expect("a port"));
    assert!(!busy.contains(&idle), "others were free");

    // The idle connection sends again, so it is no longer idle.
    assert_eq!(leave(&mut world, (POD_1, 1), ACK), Some(idle));
    assert_eq!(open(&mut world, 4), None, "all are in use");

    // An ended connection loses its port before an idle one does.
    age(&mut world, 1_000);
    reply(&mut world, busy[0], RST);
    assert_eq!(open(&mut world, 5), Some(busy[0]));
    let last = open(&mut world, 6).expect("the port of an idle connection");
    assert!(last == idle || last == busy[1]);
    // The port's previous owner can no longer send from it.
    let (before, pod_port) = if last == idle {
        (idle, 1)
    } else {
        (busy[1], 3)
    };
    let now = leave(&mut world, (POD_1, pod_port), ACK);
    assert_ne!(now, Some(before));
    assert_eq!(reply(&mut world, last, ACK), Some((POD_1, 6)));
}

#[test]
fn ports_of_the_host_are_never_taken() {
    let Some(mut world) = world() else {
        return;
    };
    set_ports(&mut world, "40000 65535", "1024-29999,32768-39000");
    // Too few ports are free, so the node falls back to those from 61000 on.
    let port = leave(&mut world, (POD_1, 1), SYN).expect("a port");
    assert!(port >= 61_000);
    set_ports(&mut world, "45000 65535", "1024-29999,32768-39000,39002");
    for pod_port in 1..6_000 {
        if let Some(port) = leave(&mut world, (POD_1, pod_port), SYN) {
            let is_left = (39_001..45_000).contains(&port) && port != 39_002;
            assert!(is_left || port >= 61_000 && pod_port == 1, "port {port}");
        }
    }
}

#[test]
fn port_that_a_translated_flow_has_is_not_given_and_the_reverse() {
    let Some(mut world) = world() else {
        return;
    };
    set_ports(&mut world, "30000 65535", "1024-9999,10100-29999");
    let plan = world.tables.port_plan.get(&0, 0).unwrap();
    let ports: Vec<u32> = (10_000..10_100).collect();
    world.tables.source_ports.write(0, &ports).unwrap();
    let plan = PortPlan {
        usual: 0,
        further: 100,
        translated: 100,
        host_first: 30_000,
        ..plan
    };
    world.tables.port_plan.set(0, &plan, 0).unwrap();
    for port in 10_000..10_050_u16 {
        let reply = FlowKey {
            source: OUTSIDE.into(),
            destination: NODE_1.into(),
            source_port_be: 443_u16.to_be(),
            destination_port_be: port.to_be(),
            protocol: protocol::TCP,
            ..FlowKey::default()
        };
        let taken = world.tables.nat.insert(&reply, &NatEntry::default(), 0);
        taken.unwrap();
    }
    // Half of the free ones: the search is random, and may miss the very last.
    for pod_port in 1..=25 {
        let port = leave(&mut world, (POD_1, pod_port), SYN).expect("a port");
        assert!((10_050..10_100).contains(&port), "port {port}");
        assert_eq!(reply(&mut world, port, SYN | ACK), Some((POD_1, pod_port)));
    }
}

#[test]
fn connection_of_a_version_without_marks_goes_on() {
    let Some(mut world) = world() else {
        return;
    };
    // The entries of a version that used only ports from 61000 on, and had no marks.
    let (pod, outside, node) = (Address::from(POD_1), Address::from(OUTSIDE), NODE_1.into());
    let flow = FlowKey {
        source: pod,
        destination: outside,
        source_port_be: 5_000_u16.to_be(),
        destination_port_be: 443_u16.to_be(),
        protocol: protocol::TCP,
        ..FlowKey::default()
    };
    let port = 63_000_u16;
    let back = FlowKey {
        source: outside,
        destination: node,
        source_port_be: flow.destination_port_be,
        destination_port_be: port.to_be(),
        ..flow
    };
    let entry = |address, port: u16| FlowEntry {
        address,
        port_be: port.to_be(),
        seen_jiffies: 1,
        packets: 10,
        ..FlowEntry::default()
    };
    let tables = &mut world.tables;
    tables
        .snat_out
        .insert(&flow, &entry(node, port), 0)
        .unwrap();
    tables.snat_in.insert(&back, &entry(pod, 5_000), 0).unwrap();
    // The host may have widened its own range since.
    set_ports(&mut world, "10000 65535", "");
    assert_eq!(reply(&mut world, port, ACK), Some((POD_1, 5_000)));
    assert_eq!(leave(&mut world, (POD_1, 5_000), ACK), Some(port));
}

#[test]
fn reset_or_reply_of_an_unknown_connection_takes_no_port() {
    let Some(mut world) = world() else {
        return;
    };
    for flags in [RST, SYN | ACK] {
        let segment = tcp((POD_1, 5_000), (OUTSIDE, 443), flags, b"");
        let verdict = Verdict::Drop(DropReason::NotTranslated);
        assert_eq!(world.run(OUT, &segment).verdict, verdict);
    }
    assert_eq!(world.tables.snat_in.iter().count(), 0);
}

#[test]
fn datagrams_leave_from_ports_that_nobody_can_tell_before() {
    let Some(mut world) = world() else {
        return;
    };
    let ports: Vec<i32> = (1..=100)
        .map(|pod_port| {
            let frame = udp((POD_1, pod_port), (OUTSIDE, 53), b"?");
            ends(&world.run_quickly(OUT, &frame).1).0.1.into()
        })
        .collect();
    let neighbours = ports.windows(2).filter(|two| (two[1] - two[0]).abs() < 3);
    assert!(neighbours.count() < 5, "{ports:?}");
}

/// The other node would take the datagram for this node's own, and deliver its payload into any VPC.
#[test]
fn pod_of_a_vpc_does_not_reach_another_nodes_tunnel() {
    const VETH: u32 = 1;
    let Some(mut world) = world() else {
        return;
    };
    let mut entry = world.tables.pods.get(&VETH, 0).unwrap();
    entry.vpc = 7;
    world.tables.pods.insert(&VETH, &entry, 0).unwrap();
    world.tables.vpcs.insert(&7, &VPC_MASQUERADE, 0).unwrap();
    for (to, verdict) in [
        ((NODE_2, 53), Verdict::Redirect),
        ((OUTSIDE, protocol::VXLAN_PORT), Verdict::Redirect),
        (
            (NODE_2, protocol::VXLAN_PORT),
            Verdict::Drop(DropReason::NoRoute),
        ),
    ] {
        let outcome = world.run("tc_from_pod", &udp((POD_1, 5000), to, b"?"));
        assert_eq!(outcome.verdict, verdict, "{to:?}");
    }
}

/// Makes `pod` a tenant's, whose block begins at port `first`.
pub(crate) fn give_block(world: &mut World, pod: Ipv4Addr, first: u32) {
    let identity = [7, u32::from(pod)];
    let (address, vpc) = (pod.into(), 0);
    let identities = &mut world.tables.identities;
    let key = EndpointKey { address, vpc };
    identities.insert(&key, &identity, 0).unwrap();
    let key = tenant_ports::key(identity);
    identities.insert(&key, &[0, first], 0).unwrap();
    world.tables.use_port_blocks(true).unwrap();
}

#[test]
fn tenant_gets_all_ports_of_its_block_and_then_shared_ones() {
    const ECHO_REQUEST: u8 = 8;
    /// The offsets of a source port and of an echo's identifier.
    const PORT: usize = 34;
    const IDENTIFIER: usize = 38;
    let Some(mut world) = world() else {
        return;
    };
    give_block(&mut world, POD_1, 2_176);
    let mut given = [const { Vec::new() }; 3];
    for number in 1..=200 {
        let (from, to) = ((POD_1, number), (OUTSIDE, 443));
        let frames = [
            (tcp(from, to, SYN, b""), PORT),
            (udp(from, to, b"?"), PORT),
            (echo(ECHO_REQUEST, POD_1, OUTSIDE, number), IDENTIFIER),
        ];
        for (ports, (frame, at)) in given.iter_mut().zip(frames) {
            if let (PASS, frame) = world.run_quickly(OUT, &frame) {
                ports.push(u16::from_be_bytes([frame[at], frame[at + 1]]));
            }
        }
    }
    assert_eq!(reply(&mut world, given[0][0], ACK), Some((POD_1, 1)));
    assert_eq!(reply(&mut world, given[0][199], ACK), Some((POD_1, 200)));
    for mut ports in given {
        assert_eq!(ports.len(), 200);
        let (own, further) = ports.split_at_mut(128);
        own.sort_unstable();
        assert_eq!(own.to_vec(), Vec::from_iter(2_176..2_304_u16));
        assert!(further.iter().all(|port| SHARED.contains(port)));
    }
}

#[test]
fn pod_that_is_no_tenants_gets_no_port_of_a_block() {
    let Some(mut world) = world() else {
        return;
    };
    give_block(&mut world, pod(1), 2_176);
    for pod_port in 1..=10_000 {
        let port = leave(&mut world, (POD_1, pod_port), SYN).expect("a port");
        assert!(port >= 10_000, "port {port}");
    }
}

#[test]
fn tenants_flow_wins_back_only_a_port_that_it_could_be_given() {
    let Some(mut world) = world() else {
        return;
    };
    let from = (POD_1, 5_000);
    let evict = |world: &mut World| {
        let key = world.tables.snat_in.keys().next().unwrap().unwrap();
        world.tables.snat_in.remove(&key).unwrap();
    };
    let common = leave(&mut world, from, SYN);
    give_block(&mut world, POD_1, 2_176);
    assert_eq!(leave(&mut world, from, ACK), common, "the flow goes on");
    evict(&mut world);
    let own = leave(&mut world, from, ACK).expect("a port");
    assert!((2_176..2_304).contains(&own), "port {own}");
    evict(&mut world);
    assert_eq!(leave(&mut world, from, ACK), Some(own));
    give_block(&mut world, POD_1, NO_BLOCK);
    evict(&mut world);
    let shared = leave(&mut world, from, ACK).expect("a port");
    assert!(SHARED.contains(&shared), "port {shared}");
    give_block(&mut world, POD_1, 2_176);
    evict(&mut world);
    assert_eq!(leave(&mut world, from, ACK), Some(shared));
}

#[test]
fn tenant_without_a_block_gets_shared_ports_unless_blocks_are_out_of_use() {
    let Some(mut world) = world() else {
        return;
    };
    give_block(&mut world, POD_1, NO_BLOCK);
    for pod_port in 1..=10_000 {
        let port = leave(&mut world, (POD_1, pod_port), SYN).expect("a port");
        assert!(SHARED.contains(&port), "port {port}");
    }
    set_ports(&mut world, "1024 65535", "");
    world.tables.use_port_blocks(false).unwrap();
    let port = leave(&mut world, (POD_1, 20_000), SYN).expect("a port");
    assert!(port >= 61_000, "port {port}");
}
