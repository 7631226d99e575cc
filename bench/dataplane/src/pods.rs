//! The cost of a pod's packet, plain, with policies and with flow history. Its peer is another pod, a VIP's client or
//! the host. Nodes reach each other without encapsulation.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context, Result, ensure};
use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{
    EndpointEntry, EndpointKey, POD_SUBJECT, POLICY_EGRESS, POLICY_PEER_ANY, PodEntry, PolicyKey,
    SUBJECT_ISOLATED_EGRESS, SUBJECT_ISOLATED_INGRESS, SubjectEntry, identity_words, mac, protocol,
};
use packet_tests::frame::{ACK, OWN_MAC, SYN};
use packet_tests::{CLIENT, CLIENT_V6, NODE_1, POD_1, POD_1_V6, POD_2, POD_2_V6, World, dual};

use crate::cases::{Action, Case, DATA, Program, V4, V6};
use crate::services::NODE_1_V6;

/// The veth of the pod that sends, which is the packet tests' own, and of the one that gets.
const VETHS: [u32; 2] = [1, 2];
/// The addresses of the one that sends, of the one that gets, and of one on another node.
const SENDS: [IpAddr; 2] = [IpAddr::V4(POD_1), IpAddr::V6(POD_1_V6)];
const GETS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(10, 244, 1, 11)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x10, 0x244, 1, 0, 0, 0, 0x11)),
];
const FAR: [IpAddr; 2] = [IpAddr::V4(POD_2), IpAddr::V6(POD_2_V6)];
/// The other node, by its slot and its id.
const NODE: (u32, u32) = (1, 2);

const CLIENTS: [IpAddr; 2] = [IpAddr::V4(CLIENT), IpAddr::V6(CLIENT_V6)];
const HOST: [IpAddr; 2] = [IpAddr::V4(NODE_1), IpAddr::V6(NODE_1_V6)];
/// The slots and the port of the packet tests' backends at [`SENDS`].
const BACKENDS: ([u32; 2], u16) = ([1, 11], 8080);
const CLIENT_PORT: u16 = 40_000;

const FROM_POD: &str = "tc_from_pod";
const FROM_UPLINK: &str = "tc_uplink_in";
const FROM_HOST: &str = "tc_to_pod";

/// The cases: a packet on each path, plain, with policies and with flow history. Only the first three paths have shortcuts.
pub(crate) fn all(world: &mut World) -> Result<Vec<Case>> {
    macro_rules! names {
        ($name:literal) => {
            [
                $name,
                concat!($name, "_policies"),
                concat!($name, "_history"),
            ]
        };
    }
    connect_clients(world)?;
    let (web, request, reply) = (
        (CLIENT_PORT, 80),
        (CLIENT_PORT, BACKENDS.1),
        (BACKENDS.1, CLIENT_PORT),
    );
    #[rustfmt::skip]
    let paths = [
        (names!("pod_to_pod"), FROM_POD, SENDS, GETS, web, ACK, Action::Redirect),
        (names!("pod_to_node"), FROM_POD, SENDS, FAR, web, ACK, Action::Redirect),
        (names!("node_to_pod"), FROM_UPLINK, FAR, GETS, web, ACK, Action::Redirect),
        (names!("node_to_pod_syn"), FROM_UPLINK, FAR, GETS, web, SYN, Action::Redirect),
        (names!("pod_to_node_syn"), FROM_POD, SENDS, FAR, web, SYN, Action::Redirect),
        (names!("pod_to_pod_syn"), FROM_POD, SENDS, GETS, web, SYN, Action::Redirect),
        (names!("client_to_pod"), FROM_UPLINK, CLIENTS, SENDS, request, ACK, Action::Redirect),
        // No route of the kernel leads through the uplink, so the stack gets the reply.
        (names!("pod_to_client"), FROM_POD, SENDS, CLIENTS, reply, ACK, Action::Ok),
        (names!("host_to_pod"), FROM_HOST, HOST, SENDS, web, ACK, Action::Ok),
        (names!("host_to_high_port"), FROM_HOST, HOST, SENDS, (CLIENT_PORT, 50_051), ACK, Action::Ok),
        (names!("node_to_high_port_syn"), FROM_UPLINK, FAR, GETS, (CLIENT_PORT, 50_051), SYN, Action::Redirect),
    ];
    let mut cases = Vec::new();
    for ([name, with_policies, with_history], program, from, to, ports, flags, action) in paths {
        for (family, (from, to)) in [V4, V6].into_iter().zip(from.into_iter().zip(to)) {
            let mut frame = dual::tcp((from, ports.0).into(), (to, ports.1).into(), flags, &DATA);
            if FAR.contains(&from) {
                let source = mac::of_pods(NODE.1, 0).expect("both fit");
                frame[6..12].copy_from_slice(&source);
            }
            let case = |name, over, are_subjects, has_history| Case {
                program: Program::OfNode {
                    name: program,
                    are_subjects,
                    has_history,
                },
                over: Some(over),
                ..Case::new(name, family, frame.clone(), action)
            };
            cases.push(case(name, "floor", false, false));
            cases.push(case(with_policies, name, true, false));
            cases.push(case(with_history, name, false, true));
        }
    }
    Ok(cases)
}

/// Opens a connection from each of the [`CLIENTS`] through a VIP. The VIP is its backend's own address, so that a
/// translated packet can run again.
fn connect_clients(world: &mut World) -> Result<()> {
    let (slots, port) = BACKENDS;
    for ((client, vip), slot) in CLIENTS.into_iter().zip(SENDS).zip(slots) {
        world.add_service_at(vip, protocol::TCP, port, &[slot]);
        let (client, vip) = (
            SocketAddr::new(client, CLIENT_PORT),
            SocketAddr::new(vip, port),
        );
        world.run_blindly(FROM_UPLINK, &dual::tcp(client, vip, SYN, b""));
        world.run_blindly(FROM_POD, &dual::tcp(vip, client, ACK, b""));
        let mut replies = world.tables.replies.keys().flatten();
        let is_open = replies.any(|flow| flow.destination == client.ip().into());
        ensure!(is_open, "the VIP has not taken the connection of {client}");
    }
    Ok(())
}

/// Has policies be about both pods, which allow the two everything, or not.
pub(crate) fn set_subjects(world: &mut World, are_subjects: bool) -> Result<()> {
    world.set_adjacent(NODE.0, true);
    let tables = &mut world.tables;
    let flags = if are_subjects { POD_SUBJECT } else { 0 };
    let isolated = [SUBJECT_ISOLATED_EGRESS, SUBJECT_ISOLATED_INGRESS];
    let key_flags = [POLICY_PEER_ANY | POLICY_EGRESS, POLICY_PEER_ANY];
    for (pod, addresses) in [SENDS, GETS].into_iter().enumerate() {
        let ifindex = VETHS[pod];
        let addresses = addresses.map(Into::into);
        let entry = PodEntry {
            addresses,
            flags,
            ..PodEntry::default()
        };
        tables
            .pods
            .insert(&ifindex, &entry, 0)
            .context("write a pod")?;
        for address in addresses {
            let entry = EndpointEntry {
                ifindex,
                // As arriving frames have it, which are run over and over.
                mac: OWN_MAC,
                flags,
            };
            let key = EndpointKey { address, vpc: 0 };
            let written = tables.endpoints.insert(&key, &entry, 0);
            written.context("write an endpoint")?;
        }
        let subject = identity_words(ifindex.into());
        let entry = SubjectEntry {
            identity: subject,
            flags: isolated[pod],
            revision: 1,
            ..SubjectEntry::default()
        };
        let written = tables.subjects.insert(&ifindex, &entry, 0);
        written.context("write whom policies are about")?;
        let rule = PolicyKey {
            subject,
            flags: key_flags[pod],
            ..PolicyKey::default()
        };
        let rule = Key::new(PolicyKey::PEER_BITS, rule);
        let written = tables.policies.insert(&rule, &[1, 7], 0);
        written.context("write a rule")?;
    }
    tables.change(|_| Ok(())).context("start an epoch")
}
