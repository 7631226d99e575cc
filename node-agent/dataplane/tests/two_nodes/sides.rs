//! Interfaces that are no uplink, and devices without Ethernet.

use std::collections::BTreeSet;
use std::net::IpAddr;

use testbed::{NetNs, NetNsHandle};

use crate::family::{Family, V4, address};
use crate::node::Node;
use crate::segment::Segment;
use crate::state::state;
use crate::traffic::{ask, echo_datagrams, exchange, serve};
use crate::{CLIENT, check_pods, cluster, skip};

const NODE_PORT: u16 = 30_080;

/// Joins two hosts by a device `vpn0` without Ethernet. It ends with the test's process.
fn vpn(near: &NetNs, far: &NetNs) {
    for host in [near, far] {
        host.ip("tuntap add vpn0 mode tun").unwrap();
        host.ip("link set vpn0 mtu 1400 up").unwrap();
    }
    let far = far.name().to_owned();
    // A thread keeps the namespace of the one that has started it.
    let relay = move || testbed::traffic::relay("vpn0", &far, "vpn0");
    near.run(|| drop(std::thread::spawn(relay))).unwrap();
}

/// The address of end `number` of the link `link`, which is no uplink.
fn end(family: Family, link: u8, number: u8) -> IpAddr {
    address(&family.pick(
        format!("192.0.2.{}", 4 * link + number),
        format!("2001:db8:f{link}::{number}"),
    ))
}

/// The addresses of the server and of the client, as the server saw them.
fn response_of(nodes: &[Node; 2], from: &NetNsHandle, to: IpAddr, port: u16) -> (IpAddr, IpAddr) {
    ask(from, to, port).unwrap_or_else(|error| {
        let drops = nodes.each_ref().map(Node::drops);
        panic!("{to} port {port}: {error}; drops {drops:?}")
    })
}

#[test]
#[ignore = "cargo xtask test --long layouts"]
fn machines_behind_a_vpn_or_a_further_card_reach_node_ports_and_are_reached_by_pods() {
    if skip() {
        return;
    }
    let segment = Segment::new();
    let (nodes, _client) = cluster(&segment, V4);
    let mut state = state(V4);
    for service in &mut state.services {
        service.node_port = NODE_PORT.into();
    }
    // One node uses links, and the other filters. Each has one machine behind a VPN, and one behind a card.
    let mut machines = Vec::new();
    for (number, node) in (1..).zip(&nodes) {
        for (link, device) in [(2 * number, "vpn0"), (2 * number + 1, "eth1")] {
            let machine = NetNs::unique("two-side").unwrap();
            if device == "vpn0" {
                vpn(&node.host, &machine);
            } else {
                let peer = machine.name();
                let add = format!("link add eth1 type veth peer name eth1 netns {peer}");
                node.host.ip(&add).unwrap();
            }
            for (host, side) in [(&node.host, 1), (&machine, 2)] {
                host.ip(&format!("link set {device} up")).unwrap();
                for family in Family::BOTH {
                    let (own, length) = (end(family, link, side), family.pick(30, 64));
                    let add = format!("address add {own}/{length} dev {device} nodad");
                    host.ip(&add).unwrap();
                }
            }
            serve(&machine);
            machines.push((number, link, machine));
        }
        serve(&node.host);
        node.apply(&state, 2);
        echo_datagrams(&NetNsHandle::open(&node.pod).unwrap(), V4.pod(number));
    }
    for (number, link, machine) in &machines {
        let (here, there) = (*number, 3 - number);
        for family in Family::BOTH {
            let (node, own) = (end(family, *link, 1), end(family, *link, 2));
            assert_eq!(response_of(&nodes, machine, node, 8080), (node, own));
            // The other node has no way to the machine, so its pod sees this node.
            let both = [
                (family.pod(here), own),
                (family.pod(there), family.host(100 + here)),
            ];
            let responses = (0..24).map(|_| response_of(&nodes, machine, node, NODE_PORT));
            assert_eq!(BTreeSet::from_iter(responses), both.into(), "at {node}");
        }
        let (node, own) = (end(V4, *link, 1), end(V4, *link, 2));
        let echoed = (0..24).map(|_| exchange(machine, (node, NODE_PORT).into(), b"?").0);
        assert_eq!(BTreeSet::from_iter(echoed).len(), 2, "datagrams to {node}");
        let pod = NetNsHandle::open(&nodes[usize::from(here) - 1].pod).unwrap();
        assert_eq!(response_of(&nodes, &pod, own, 8080), (own, node));
    }
}

#[test]
#[ignore = "cargo xtask test --long layouts"]
fn vpn_is_the_way_between_nodes() {
    if skip() {
        return;
    }
    let segment = Segment::new();
    let (mut nodes, client) = cluster(&segment, V4);
    vpn(&nodes[0].host, &nodes[1].host);
    for (number, node) in (1..).zip(&mut nodes) {
        let (own, other) = (end(V4, 1, number), V4.host(103 - number));
        let host = &node.host;
        host.ip(&format!("address add {own}/30 dev vpn0")).unwrap();
        host.ip(&format!("route add {other} dev vpn0")).unwrap();
        serve(host);
        node.set_uplinks(&["vpn0", "eth0"]);
        node.until_path_mtu_is(1_400);
    }
    check_pods(&nodes);
    let responses = (0..24).map(|_| response_of(&nodes, &client, V4.vip(), 80));
    let both = [1, 2].map(|number| (V4.pod(number), V4.host(CLIENT)));
    assert_eq!(BTreeSet::from_iter(responses), both.into());

    // Tailscale's MTU leaves the pods less than IPv6's minimum.
    for node in &mut nodes {
        node.host.ip("link set vpn0 mtu 1280").unwrap();
        node.set_uplinks(&["vpn0", "eth0"]);
        node.until_path_mtu_is(1_280);
    }
    check_pods(&nodes);
    let [near, far] = [0, 1].map(|at| NetNsHandle::open(&nodes[at].pod).unwrap());
    for family in Family::BOTH {
        echo_datagrams(&far, family.pod(2));
        let (_, seen) = exchange(&near, (family.pod(2), 8080).into(), &[7; 1_220]);
        assert_eq!(seen, family.pod(1));
    }
}

#[test]
#[ignore = "cargo xtask test --long layouts"]
fn replies_return_to_the_host_if_its_firewall_has_changed_the_source() {
    if skip() {
        return;
    }
    let segment = Segment::new();
    let (nodes, _client) = cluster(&segment, V4);
    let (host, pod) = (&nodes[0].host, NetNsHandle::open(&nodes[0].pod).unwrap());
    for family in Family::BOTH {
        let (table, own) = (family.pick("ip probes", "ip6 probes"), family.pod(1));
        let source = address(family.pick("192.0.2.127", "2001:db8:7127::1"));
        let rules = format!(
            "add table {table}; add chain {table} out {{ type nat hook postrouting priority 100; }}; \
             add rule {table} out meta l4proto {{ tcp, udp }} th dport 8080 snat to {source}"
        );
        host.nft(&rules).unwrap();
        assert_eq!(response_of(&nodes, host, own, 8080), (own, source));
        echo_datagrams(&pod, own);
        let (_, seen) = exchange(host, (own, 8080).into(), b"probe");
        assert_eq!(seen, source);
    }
}
