//! The packets that policies allow a pod, or the node itself, to send and receive.

mod cluster_ips;
mod icmp;
mod model;
mod node_addresses;
mod node_ports;
mod planned;
mod sctp;
mod tiers;
mod translated;

use std::net::{IpAddr, Ipv4Addr};

use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{
    Address, CONFIG_NODE_SUBJECT, Config, DropReason, EndpointKey, POD_SUBJECT, POLICY_EGRESS,
    POLICY_PEER_ANY, POLICY_PEER_CLASS, POLICY_PEER_IDENTITY, PolicyKey, SUBJECT_ISOLATED_EGRESS,
    SUBJECT_ISOLATED_INGRESS, SUBJECT_NODE, SubjectEntry, identity_words, mac, protocol,
};
use packet_tests::fragments::split;
use packet_tests::frame::{ACK, RST, SYN, echo, icmp_error, tcp, udp, vxlan};
use packet_tests::{
    CLIENT, CLIENT_V6, NODE_1, NODE_2, POD_1, POD_1_V6, POD_2, POD_2_V6, VIP, VIP_V6, Verdict,
    World, frame_v6,
};

const IN: &str = "tc_uplink_in";
const OUT: &str = "tc_uplink_out";
const FROM_POD: &str = "tc_from_pod";
const TO_POD: &str = "tc_to_pod";

/// The pod's veth is the loopback here.
const VETH: u32 = 1;
/// The identity of [`POD_1`].
const SUBJECT: u64 = 0x0011_2233_4455_6677;
/// The same of [`POD_2`].
const PEER: u64 = 0x1011_2233_4455_6677;
/// Addresses of [`CLIENT`]'s network.
const CLASS: u64 = 0x2011_2233_4455_6677;

use DropReason::{PolicyEgress, PolicyIngress, PolicyUnknown};
use Verdict::{Drop, Pass, Redirect};

/// Makes the pod a subject of policies.
pub(crate) fn isolate(world: &mut World, flags: u32, revision: u32) {
    let subject = SubjectEntry {
        identity: identity_words(SUBJECT),
        flags,
        revision,
        ..SubjectEntry::default()
    };
    world.tables.subjects.insert(&VETH, &subject, 0).unwrap();
    flag(world);
    let at = |address: IpAddr| EndpointKey {
        address: address.into(),
        vpc: 0,
    };
    for address in [POD_2.into(), POD_2_V6.into()] {
        let identities = &mut world.tables.identities;
        identities
            .insert(&at(address), &identity_words(PEER), 0)
            .unwrap();
    }
    let block = Key::new(96 + 24, Address::from(Ipv4Addr::new(198, 18, 1, 0)));
    let blocks = &mut world.tables.policy_blocks;
    blocks.insert(&block, &identity_words(CLASS), 0).unwrap();
    world.tables.change(|_| Ok(())).unwrap();
}

fn flag(world: &mut World) {
    let mut pod = world.tables.pods.get(&VETH, 0).unwrap();
    pod.flags = POD_SUBJECT;
    world.tables.pods.insert(&VETH, &pod, 0).unwrap();
    for address in [Address::from(POD_1), POD_1_V6.into()] {
        let key = EndpointKey { address, vpc: 0 };
        let mut endpoint = world.tables.endpoints.get(&key, 0).unwrap();
        endpoint.flags = POD_SUBJECT;
        world.tables.endpoints.insert(&key, &endpoint, 0).unwrap();
    }
    world.tables.change(|_| Ok(())).unwrap();
}

/// A rule for TCP at a port, or for everything.
fn rule(flags: u8, peer: u64, port: Option<u16>) -> Key<PolicyKey> {
    let key = PolicyKey {
        subject: identity_words(SUBJECT),
        peer: identity_words(peer),
        flags,
        protocol: if port.is_some() { protocol::TCP } else { 0 },
        port_be: port.unwrap_or(0).to_be(),
    };
    let bits = if port.is_some() {
        PolicyKey::BITS
    } else {
        PolicyKey::PEER_BITS
    };
    Key::new(bits, key)
}

fn allow(world: &mut World, rule: &Key<PolicyKey>) {
    world.tables.policies.insert(rule, &[1, 7], 0).unwrap();
}

/// What another node's pod sends, as it arrives.
fn from_pod_2(inner: &[u8]) -> Vec<u8> {
    vxlan(NODE_2, NODE_1, 0, mac::of_node(1), inner)
}

fn check(world: &mut World, cases: &[(&str, &'static str, Vec<u8>, Verdict)]) {
    for (description, program, frame, verdict) in cases {
        assert_eq!(world.run(program, frame).verdict, *verdict, "{description}");
    }
}

#[test]
fn isolated_pod_gets_what_rules_allow_and_replies_to_what_it_asked() {
    let Some(mut world) = World::open() else {
        return;
    };
    isolate(&mut world, SUBJECT_ISOLATED_INGRESS, 1);
    let request = tcp((POD_2, 5000), (POD_1, 8080), SYN, b"");
    let asked = tcp((POD_1, 6000), (POD_2, 80), SYN, b"");
    let answered = tcp((POD_2, 80), (POD_1, 6000), SYN | ACK, b"");
    let datagram = udp((POD_1, 6000), (POD_2, 53), b"?");
    let reply = udp((POD_2, 53), (POD_1, 6000), b"!");
    check(
        &mut world,
        &[
            ("from a pod", IN, from_pod_2(&request), Drop(PolicyIngress)),
            (
                "from outside",
                IN,
                tcp((CLIENT, 1), (VIP, 81), SYN, b""),
                Drop(PolicyIngress),
            ),
            (
                "a ping",
                IN,
                from_pod_2(&echo(8, POD_2, POD_1, 7)),
                Drop(PolicyIngress),
            ),
            (
                "what was not asked for",
                IN,
                from_pod_2(&reply),
                Drop(PolicyIngress),
            ),
            ("it may ask", FROM_POD, asked, Redirect),
            ("and is answered", IN, from_pod_2(&answered), Redirect),
            ("in datagrams", FROM_POD, datagram, Redirect),
            ("as well", IN, from_pod_2(&reply), Redirect),
            ("its own ping", FROM_POD, echo(8, POD_1, POD_2, 9), Redirect),
            (
                "comes back",
                IN,
                from_pod_2(&echo(0, POD_2, POD_1, 9)),
                Redirect,
            ),
        ],
    );
    allow(&mut world, &rule(POLICY_PEER_IDENTITY, PEER, Some(8080)));
    allow(&mut world, &rule(POLICY_PEER_CLASS, CLASS, Some(8080)));
    let elsewhere = tcp((POD_2, 5000), (POD_1, 8081), SYN, b"");
    check(
        &mut world,
        &[
            ("an identity", IN, from_pod_2(&request), Redirect),
            (
                "its other ports",
                IN,
                from_pod_2(&elsewhere),
                Drop(PolicyIngress),
            ),
            (
                "a block, at the pod's port",
                IN,
                tcp((CLIENT, 1), (VIP, 81), SYN, b""),
                Redirect,
            ),
            (
                "the answer",
                FROM_POD,
                tcp((POD_1, 8080), (CLIENT, 1), SYN | ACK, b""),
                Pass,
            ),
        ],
    );
    allow(&mut world, &rule(POLICY_PEER_ANY, 0, None));
    check(
        &mut world,
        &[("anyone, anywhere", IN, from_pod_2(&elsewhere), Redirect)],
    );
}

#[test]
fn forged_source_opens_no_flow_for_its_owner() {
    let Some(mut world) = World::open() else {
        return;
    };
    isolate(&mut world, SUBJECT_ISOLATED_INGRESS, 1);
    let forged = udp((POD_2, 6000), (CLIENT, 53), b"?");
    let outcome = world.run(FROM_POD, &forged);
    assert_eq!(outcome.verdict, Drop(DropReason::Spoofed));
    assert_eq!(world.tables.policy_flows.keys().count(), 0);
}

#[test]
fn isolated_pod_sends_what_rules_allow_and_answers() {
    let Some(mut world) = World::open() else {
        return;
    };
    isolate(&mut world, SUBJECT_ISOLATED_EGRESS, 1);
    let outside = tcp((POD_1, 1), (CLIENT, 443), SYN, b"");
    let to_pod = |port| tcp((POD_1, 2), (POD_2, port), SYN, b"");
    let reply = tcp((POD_1, 8080), (POD_2, 5000), SYN | ACK, b"");
    let request = tcp((POD_2, 5000), (POD_1, 8080), SYN, b"");
    check(
        &mut world,
        &[
            ("outside", FROM_POD, outside.clone(), Drop(PolicyEgress)),
            ("a pod", FROM_POD, to_pod(80), Drop(PolicyEgress)),
            (
                "its node",
                FROM_POD,
                tcp((POD_1, 1), (NODE_1, 53), SYN, b""),
                Pass,
            ),
            (
                "another node",
                FROM_POD,
                tcp((POD_1, 1), (NODE_2, 53), SYN, b""),
                Drop(PolicyEgress),
            ),
            ("it is asked", IN, from_pod_2(&request), Redirect),
            ("and answers", FROM_POD, reply, Redirect),
        ],
    );
    allow(
        &mut world,
        &rule(POLICY_EGRESS | POLICY_PEER_IDENTITY, PEER, Some(80)),
    );
    // Rules of the other direction do not apply.
    allow(&mut world, &rule(POLICY_PEER_CLASS, CLASS, None));
    check(
        &mut world,
        &[
            ("an identity", FROM_POD, to_pod(80), Redirect),
            ("its other ports", FROM_POD, to_pod(81), Drop(PolicyEgress)),
            ("outside", FROM_POD, outside, Drop(PolicyEgress)),
        ],
    );
}

#[test]
fn ipv6_is_held_to_the_same_rules() {
    let Some(mut world) = World::open() else {
        return;
    };
    let both = SUBJECT_ISOLATED_INGRESS | SUBJECT_ISOLATED_EGRESS;
    isolate(&mut world, both, 1);
    let sent = frame_v6::tcp((POD_1_V6, 1), (POD_2_V6, 80), SYN, b"");
    let received = frame_v6::tcp((CLIENT_V6, 1), (VIP_V6, 81), SYN, b"");
    check(
        &mut world,
        &[
            ("sent", FROM_POD, sent.clone(), Drop(PolicyEgress)),
            ("received", IN, received.clone(), Drop(PolicyIngress)),
        ],
    );
    allow(
        &mut world,
        &rule(POLICY_EGRESS | POLICY_PEER_IDENTITY, PEER, Some(80)),
    );
    allow(&mut world, &rule(POLICY_PEER_ANY, 0, Some(8080)));
    check(
        &mut world,
        &[
            ("sent", FROM_POD, sent, Redirect),
            ("received", IN, received, Redirect),
        ],
    );
}

#[test]
fn change_of_a_policy_is_met_by_the_next_packet_of_a_connection() {
    let Some(mut world) = World::open() else {
        return;
    };
    isolate(&mut world, SUBJECT_ISOLATED_INGRESS, 1);
    let rule = rule(POLICY_PEER_IDENTITY, PEER, Some(8080));
    allow(&mut world, &rule);
    let packet = |flags| from_pod_2(&tcp((POD_2, 5000), (POD_1, 8080), flags, b""));
    let reply = tcp((POD_1, 8080), (POD_2, 5000), ACK, b"data");
    let asked = tcp((POD_1, 6000), (POD_2, 80), SYN, b"");
    let answered = from_pod_2(&tcp((POD_2, 80), (POD_1, 6000), ACK, b""));
    check(
        &mut world,
        &[
            ("it begins", IN, packet(SYN), Redirect),
            ("goes on", IN, packet(ACK), Redirect),
            ("both ways", FROM_POD, reply.clone(), Redirect),
            ("another", FROM_POD, asked, Redirect),
        ],
    );
    world.tables.policies.remove(&rule).unwrap();
    isolate(&mut world, SUBJECT_ISOLATED_INGRESS, 2);
    check(
        &mut world,
        &[
            (
                "the pod's own",
                FROM_POD,
                reply.clone(),
                Drop(PolicyIngress),
            ),
            ("and the client's", IN, packet(ACK), Drop(PolicyIngress)),
            ("but what it asked itself", IN, answered, Redirect),
        ],
    );
    allow(&mut world, &rule);
    check(&mut world, &[("allowed again", FROM_POD, reply, Redirect)]);
}

#[test]
fn errors_and_fragments_go_with_the_flow_they_belong_to() {
    const HOP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
    let Some(mut world) = World::open() else {
        return;
    };
    isolate(&mut world, SUBJECT_ISOLATED_INGRESS, 1);
    let about = |port| {
        icmp_error(
            (3, 4),
            HOP,
            POD_1,
            &tcp((POD_1, port), (POD_2, 80), ACK, b"long"),
            28,
        )
    };
    let asked = tcp((POD_1, 6000), (POD_2, 80), SYN, b"");
    assert_eq!(world.run(FROM_POD, &asked).verdict, Redirect);
    check(
        &mut world,
        &[("of a flow", IN, from_pod_2(&about(6000)), Redirect)],
    );
    allow(&mut world, &rule(POLICY_PEER_IDENTITY, PEER, None));
    let data = vec![7; 3_000];
    for (source, verdict) in [(POD_2, Redirect), (CLIENT, Drop(PolicyIngress))] {
        let fragments = split(&udp((source, 5000), (POD_1, 53), &data), 9);
        for (number, fragment) in fragments.iter().enumerate() {
            let outcome = world.run(IN, &from_pod_2(fragment));
            assert_eq!(outcome.verdict, verdict, "{source}: fragment {number}");
        }
    }
}

/// Isolates a pod in which nothing listens.
fn isolate_without_listeners(world: &mut World) {
    isolate(world, SUBJECT_ISOLATED_INGRESS, 1);
    let mut subject = world.tables.subjects.get(&VETH, 0).unwrap();
    // No namespace has this id.
    subject.namespace = 1_000_000;
    world.tables.subjects.insert(&VETH, &subject, 0).unwrap();
}

#[test]
fn stray_segment_and_its_reset_leave_no_entry() {
    let Some(mut world) = World::open() else {
        return;
    };
    isolate_without_listeners(&mut world);
    let stray = from_pod_2(&tcp((POD_2, 5000), (POD_1, 8080), ACK, b""));
    let own = |port, flags| tcp((POD_1, port), (POD_2, 5000), flags, b"");
    for (what, program, frame, entries) in [
        ("a stray segment", IN, stray, 0),
        ("its reset", FROM_POD, own(8080, RST), 0),
        ("an older connection", FROM_POD, own(6000, ACK), 1),
    ] {
        assert_eq!(world.run(program, &frame).verdict, Redirect, "{what}");
        assert_eq!(world.tables.policy_flows.keys().count(), entries, "{what}");
    }
}

#[test]
fn stray_segment_lets_no_syn_past_the_rules() {
    use packet_tests::frame::{NETWORK, TRANSPORT, ipv4};

    let Some(mut world) = World::open() else {
        return;
    };
    isolate_without_listeners(&mut world);
    let own = tcp((POD_1, 8080), (POD_2, 5000), ACK, b"");
    let stray = |from, to| from_pod_2(&tcp((POD_2, from), (POD_1, to), ACK, b""));
    let long = |flags| tcp((POD_2, 5000), (POD_1, 8080), flags, &[7; 1_200]);
    let fragment = |flags| from_pod_2(&split(&long(flags), 9)[0]);
    let syn = tcp((POD_2, 5000), (POD_1, 8080), SYN, b"");
    let mut payload = vec![1, 1, 1, 0];
    payload.extend_from_slice(&syn[TRANSPORT..]);
    let mut hidden = ipv4(POD_2, POD_1, protocol::TCP, &payload);
    hidden[NETWORK] += 1;
    check(
        &mut world,
        &[
            ("a stray segment", IN, stray(5000, 8080), Redirect),
            ("the pod's own", FROM_POD, own, Redirect),
            ("a fragment", IN, fragment(ACK), Redirect),
            ("a SYN", IN, from_pod_2(&syn), Drop(PolicyIngress)),
            ("in pieces", IN, fragment(SYN), Drop(DropReason::Malformed)),
            ("port 0", IN, stray(0, 0), Drop(PolicyIngress)),
            ("options", IN, from_pod_2(&hidden), Drop(PolicyIngress)),
        ],
    );
}

#[test]
fn pods_own_node_reaches_it_whatever_policies_say() {
    let Some(mut world) = World::open() else {
        return;
    };
    let both = SUBJECT_ISOLATED_INGRESS | SUBJECT_ISOLATED_EGRESS;
    isolate(&mut world, both, 1);
    let probe = tcp((NODE_1, 5000), (POD_1, 8080), SYN, b"");
    let other = Ipv4Addr::new(172, 17, 0, 1);
    let cases = [
        ("a probe", TO_POD, probe, Pass),
        (
            "its answer",
            FROM_POD,
            tcp((POD_1, 8080), (NODE_1, 5000), ACK, b""),
            Pass,
        ),
        (
            "from another of its addresses",
            TO_POD,
            tcp((other, 1), (POD_1, 8080), SYN, b""),
            Pass,
        ),
        (
            "its answer",
            FROM_POD,
            tcp((POD_1, 8080), (other, 1), SYN | ACK, b""),
            Pass,
        ),
        (
            "what nobody asked",
            FROM_POD,
            tcp((POD_1, 8080), (other, 2), ACK, b""),
            Drop(PolicyEgress),
        ),
    ];
    check(&mut world, &cases);
    // The same cases hold for a pod whose policies are not known yet.
    world.tables.subjects.remove(&VETH).unwrap();
    check(&mut world, &cases[..2]);
    let strangers = [
        (
            "others",
            IN,
            tcp((CLIENT, 1), (VIP, 81), SYN, b""),
            Drop(PolicyUnknown),
        ),
        (
            "to others",
            FROM_POD,
            tcp((POD_1, 1), (POD_2, 80), SYN, b""),
            Drop(PolicyUnknown),
        ),
    ];
    check(&mut world, &strangers);
}

#[test]
fn what_the_host_sends_opens_no_port_for_forwarded_packets() {
    let Some(mut world) = World::open() else {
        return;
    };
    let both = SUBJECT_ISOLATED_INGRESS | SUBJECT_ISOLATED_EGRESS;
    isolate(&mut world, both, 1);
    let (host, pod) = ((Ipv4Addr::new(172, 17, 0, 1), 7), (POD_1, 8080));
    for frame in [udp(host, pod, b"?"), tcp(host, pod, ACK, b"")] {
        assert_eq!(world.run(TO_POD, &frame).verdict, Pass);
        let forwarded = world.run_forwarded(TO_POD, &frame).verdict;
        assert!(matches!(forwarded, Drop(_)), "{forwarded:?}");
    }
    assert_eq!(world.run(FROM_POD, &udp(pod, host, b"!")).verdict, Pass);
}

#[test]
fn pod_without_known_policies_opens_only_the_dns_of_its_node() {
    let Some(mut world) = World::open() else {
        return;
    };
    isolate(&mut world, 0, 1);
    world.tables.subjects.remove(&VETH).unwrap();
    let dns = fairlead_dataplane_common::tiers::NODE_DNS_PORT;
    let stream = |port| tcp((POD_1, 1), (NODE_1, port), SYN, b"");
    let datagram = |port| udp((POD_1, 1), (NODE_1, port), b"");
    let cases = [
        ("SSH", FROM_POD, stream(22), Drop(PolicyUnknown)),
        ("SNMP", FROM_POD, datagram(161), Drop(PolicyUnknown)),
        ("DNS by TCP", FROM_POD, stream(dns), Pass),
        ("DNS by UDP", FROM_POD, datagram(dns), Pass),
    ];
    check(&mut world, &cases);
}

#[test]
fn node_itself_is_held_to_its_own_policies_and_other_nodes_are_not() {
    let Some(mut world) = World::open() else {
        return;
    };
    let subject = SubjectEntry {
        identity: identity_words(SUBJECT),
        flags: SUBJECT_ISOLATED_INGRESS,
        ..SubjectEntry::default()
    };
    let to = |port| tcp((CLIENT, 1), (NODE_1, port), SYN, b"");
    world
        .tables
        .subjects
        .insert(&SUBJECT_NODE, &subject, 0)
        .unwrap();
    check(&mut world, &[("nobody looks", IN, to(22), Pass)]);
    let config = world.tables.config.get(&0, 0).unwrap();
    let flags = config.flags | CONFIG_NODE_SUBJECT;
    world
        .tables
        .config
        .set(0, &Config { flags, ..config }, 0)
        .unwrap();
    allow(&mut world, &rule(POLICY_PEER_ANY, 0, Some(6443)));
    let mut arp = to(22);
    arp[12..14].copy_from_slice(&[8, 6]);
    check(
        &mut world,
        &[
            ("a closed port", IN, to(22), Drop(PolicyIngress)),
            ("an open one", IN, to(6443), Pass),
            ("a node", IN, tcp((NODE_2, 1), (NODE_1, 22), SYN, b""), Pass),
            ("ARP", IN, arp, Pass),
            ("a VIP", IN, tcp((CLIENT, 1), (VIP, 81), SYN, b""), Redirect),
            (
                "it asks",
                OUT,
                tcp((NODE_1, 5000), (CLIENT, 80), SYN, b""),
                Pass,
            ),
            (
                "and is answered",
                IN,
                tcp((CLIENT, 80), (NODE_1, 5000), SYN | ACK, b""),
                Pass,
            ),
            (
                "a pod's, masqueraded",
                OUT,
                tcp((POD_1, 5000), (CLIENT, 80), SYN, b""),
                Pass,
            ),
        ],
    );
}
