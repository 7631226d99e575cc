//! What a pod's packet costs on its way to another pod, on the same node and between two without encapsulation;
//! and how much more if policies are about the pods, which look at who sends and at who gets it, or if flow history counts it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context, Result};
use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{
    EndpointEntry, EndpointKey, POD_SUBJECT, POLICY_EGRESS, POLICY_PEER_ANY, PodEntry, PolicyKey,
    SUBJECT_ISOLATED_EGRESS, SUBJECT_ISOLATED_INGRESS, SubjectEntry, identity_words, mac,
};
use packet_tests::frame::{ACK, OWN_MAC, SYN};
use packet_tests::{POD_1, POD_1_V6, POD_2, POD_2_V6, World, dual};

use crate::cases::{Action, Case, DATA, Program, V4, V6};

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

/// The cases: a packet of an established connection on each path, plain, with policies and with flow history.
/// A SYN takes no shortcut, so it shows the cost of flow history on the full path.
pub(crate) fn all() -> Vec<Case> {
    macro_rules! names {
        ($name:literal) => {
            [
                $name,
                concat!($name, "_policies"),
                concat!($name, "_history"),
            ]
        };
    }
    let paths = [
        (names!("pod_to_pod"), SENDS, GETS, ACK),
        (names!("pod_to_node"), SENDS, FAR, ACK),
        (names!("node_to_pod"), FAR, GETS, ACK),
        (names!("node_to_pod_syn"), FAR, GETS, SYN),
        (names!("pod_to_node_syn"), SENDS, FAR, SYN),
        (names!("pod_to_pod_syn"), SENDS, GETS, SYN),
    ];
    let mut cases = Vec::new();
    for ([name, with_policies, with_history], from, to, flags) in paths {
        for (family, ends) in [V4, V6].into_iter().zip(from.into_iter().zip(to)) {
            let (from, to) = (SocketAddr::new(ends.0, 40_000), SocketAddr::new(ends.1, 80));
            let mut frame = dual::tcp(from, to, flags, &DATA);
            let is_arriving = FAR.contains(&from.ip());
            if is_arriving {
                let source = mac::of_pods(NODE.1, 0).expect("both fit");
                frame[6..12].copy_from_slice(&source);
            }
            let case = |name, over, are_subjects, has_history| Case {
                program: if is_arriving {
                    Program::Arriving {
                        are_subjects,
                        has_history,
                    }
                } else {
                    Program::Leaving {
                        are_subjects,
                        has_history,
                    }
                },
                over: Some(over),
                ..Case::new(name, family, frame.clone(), Action::Redirect)
            };
            cases.push(case(name, "floor", false, false));
            cases.push(case(with_policies, name, true, false));
            cases.push(case(with_history, name, false, true));
        }
    }
    cases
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
            .insert(ifindex, entry, 0)
            .context("write a pod")?;
        for address in addresses {
            let entry = EndpointEntry {
                ifindex,
                // As arriving frames have it, which are run over and over.
                mac: OWN_MAC,
                flags,
            };
            let key = EndpointKey { address, vpc: 0 };
            let written = tables.endpoints.insert(key, entry, 0);
            written.context("write an endpoint")?;
        }
        let subject = identity_words(ifindex.into());
        let entry = SubjectEntry {
            identity: subject,
            flags: isolated[pod],
            revision: 1,
            ..SubjectEntry::default()
        };
        let written = tables.subjects.insert(ifindex, entry, 0);
        written.context("write whom policies are about")?;
        let rule = PolicyKey {
            subject,
            flags: key_flags[pod],
            ..PolicyKey::default()
        };
        let rule = Key::new(PolicyKey::PEER_BITS, rule);
        let written = tables.policies.insert(&rule, [1, 7], 0);
        written.context("write a rule")?;
    }
    Ok(())
}
