//! The particular cases of cluster rules, names and audit mode. [`super::model`] covers the order of rules.

use fairlead_dataplane_common::tiers::{NODE_DNS_PORT, OUTSIDER, VIEW_AUDITED, VIEW_EGRESS};
use fairlead_dataplane_common::{RULE_DENIED, identity_of};
use fairlead_plan::desired::RuleAction::{Accept, Deny};
use fairlead_plan::desired::Tier::{Admin, Baseline, Namespace};
use fairlead_plan::desired::{Peers, Rule, Subject};
use packet_tests::dual;

use super::cluster_ips::{self, CLUSTER_IP, ON_NODE_2, ON_NODE_3, ON_THIS_HOST, request};
use super::planned::{EXPIRED, LIVE, Planned, egress, peers, subject};
use super::*;

const OPEN: [bool; 2] = [false, false];
const EGRESS_ISOLATED: [bool; 2] = [false, true];

fn sent(planned: &mut Planned, from: u16, to: (Ipv4Addr, u16), flags: u8) -> Verdict {
    let frame = tcp((POD_1, from), to, flags, b"");
    planned.world.run(FROM_POD, &frame).verdict
}

#[test]
fn denial_of_the_own_node_spares_its_dns_and_its_calls() {
    for tier in [Admin, Baseline] {
        let Some(mut planned) = World::open().map(Planned::of) else {
            return;
        };
        let deny = egress(tier, Deny, Peers::Anyone, None);
        let deny_ingress = Rule {
            is_egress: false,
            ..deny.clone()
        };
        let other = egress(tier, Deny, Peers::Anyone, Some(1));
        planned.enforce(subject(OPEN, vec![other]));
        assert_eq!(sent(&mut planned, 4000, (NODE_1, 22), SYN), Pass);
        planned.enforce(subject(OPEN, vec![deny, deny_ingress]));
        let pod = |from, to, flags| tcp((POD_1, from), (NODE_1, to), flags, b"");
        let node = |from, to, flags| tcp((NODE_1, from), (POD_1, to), flags, b"");
        let query = udp((POD_1, 5000), (NODE_1, NODE_DNS_PORT), b"?");
        let datagram = udp((POD_1, 5000), (NODE_1, 123), b"?");
        check(
            &mut planned.world,
            &[
                (
                    "a new one",
                    FROM_POD,
                    pod(5000, 22, SYN),
                    Drop(PolicyEgress),
                ),
                ("a datagram", FROM_POD, datagram, Drop(PolicyEgress)),
                (
                    "the node's part of an open one",
                    TO_POD,
                    node(22, 4000, ACK),
                    Pass,
                ),
                (
                    "the pod's part",
                    FROM_POD,
                    pod(4000, 22, ACK),
                    Drop(PolicyEgress),
                ),
                ("the DNS", FROM_POD, query, Pass),
                ("also by TCP", FROM_POD, pod(5000, NODE_DNS_PORT, SYN), Pass),
                ("a probe", TO_POD, node(6000, 8080, SYN), Pass),
                ("its answer", FROM_POD, pod(8080, 6000, SYN | ACK), Pass),
                (
                    "the node's datagram",
                    TO_POD,
                    udp((NODE_1, 7), (POD_1, 9), b"?"),
                    Pass,
                ),
                (
                    "its answer",
                    FROM_POD,
                    udp((POD_1, 9), (NODE_1, 7), b"!"),
                    Pass,
                ),
            ],
        );
    }
}

#[test]
fn denial_of_outsiders_spares_services_replies_pods_and_nodes() {
    const NEW: Ipv4Addr = Ipv4Addr::new(10, 244, 2, 77);
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let deny = Rule {
        is_egress: false,
        ..egress(Admin, Deny, peers(&[OUTSIDER], &[], &[]), None)
    };
    planned.enforce(subject(OPEN, vec![deny]));
    let families: [[IpAddr; 3]; 2] = [
        [CLIENT.into(), POD_1.into(), VIP.into()],
        [CLIENT_V6.into(), POD_1_V6.into(), VIP_V6.into()],
    ];
    for [client, pod, vip] in families {
        let segment = |from: (IpAddr, u16), to: (IpAddr, u16), flags| {
            dual::tcp(from.into(), to.into(), flags, b"")
        };
        let open = |port, to| segment((client, port), to, SYN);
        let datagram = |to: (IpAddr, u16)| dual::udp((client, 5).into(), to.into(), b"?");
        let (asked, answered) = (
            segment((pod, 6000), (client, 443), SYN),
            segment((client, 443), (pod, 6000), SYN | ACK),
        );
        let denied = Drop(PolicyIngress);
        check(
            &mut planned.world,
            &[
                ("a Service", IN, open(1, (vip, 81)), Redirect),
                ("the port behind it", IN, open(2, (pod, 8080)), denied),
                ("another port", IN, open(1, (pod, 22)), denied),
                ("a datagram", IN, datagram((pod, 8080)), denied),
                ("one for a Service", IN, datagram((vip, 54)), Redirect),
                ("its own connection", FROM_POD, asked, Pass),
                ("the reply", IN, answered, Redirect),
            ],
        );
    }
    let via_node_2 = |from| from_pod_2(&tcp((from, 7), (POD_1, 8080), SYN, b""));
    let by_tun = tcp((CLIENT, 8), (VIP, 80), SYN, b"");
    let by_tun = vxlan(NODE_2, NODE_1, 0, mac::of_backend(101), &by_tun);
    let probe = tcp((NODE_1, 9), (POD_1, 8080), SYN, b"");
    check(
        &mut planned.world,
        &[
            ("forwarded", IN, via_node_2(CLIENT), Drop(PolicyIngress)),
            ("tun", IN, by_tun, Redirect),
            ("nat", IN, via_node_2(NODE_2), Redirect),
            ("a pod", IN, via_node_2(POD_2), Redirect),
            ("a new pod", IN, via_node_2(NEW), Redirect),
            ("a probe", TO_POD, probe, Pass),
        ],
    );
}

#[test]
fn isolation_alone_keeps_no_pod_from_its_node() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let deny = egress(Admin, Deny, Peers::Anyone, Some(22));
    planned.enforce(subject(EGRESS_ISOLATED, vec![deny]));
    assert_eq!(sent(&mut planned, 1, (NODE_1, 80), SYN), Pass);
    assert_eq!(sent(&mut planned, 1, (NODE_1, 22), SYN), Drop(PolicyEgress));
}

#[test]
fn expired_name_ends_no_connection_but_a_removed_one_does() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let with = |names: &[&str]| {
        let rule = egress(Namespace, Accept, peers(&[], &[], names), Some(443));
        subject(EGRESS_ISOLATED, vec![rule])
    };
    let server = (CLIENT, 443);
    planned.enforce(with(&["*.example.com"]));
    assert_eq!(sent(&mut planned, 1, server, SYN), Drop(PolicyEgress));
    planned.resolve(
        CLIENT.into(),
        &[("other.org", LIVE), ("*.example.com", LIVE)],
    );
    assert_eq!(sent(&mut planned, 1, server, SYN), Pass);
    assert_eq!(sent(&mut planned, 1, (CLIENT, 80), SYN), Drop(PolicyEgress));

    planned.resolve(CLIENT.into(), &[("*.example.com", EXPIRED)]);
    assert_eq!(sent(&mut planned, 2, server, SYN), Drop(PolicyEgress));
    assert_eq!(
        sent(&mut planned, 3, server, ACK),
        Pass,
        "its entry was evicted"
    );
    planned.resolve(CLIENT.into(), &[]);
    for more in ["a.org", "b.org"] {
        planned.enforce(with(&[more, "*.example.com"]));
        assert_eq!(sent(&mut planned, 1, server, ACK), Pass, "{more}");
    }
    planned.resolve(CLIENT.into(), &[("www.example.com", EXPIRED)]);
    planned.enforce(with(&["www.example.com"]));
    assert_eq!(sent(&mut planned, 1, server, ACK), Pass, "another pattern");
    planned.enforce(with(&["a.org"]));
    assert_eq!(sent(&mut planned, 1, server, ACK), Drop(PolicyEgress));
}

#[test]
fn pod_without_an_identity_passes_no_rule_that_may_deny_it() {
    const NEW: Ipv4Addr = Ipv4Addr::new(10, 244, 2, 77);
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let deny = egress(Admin, Deny, peers(&[PEER], &[], &[]), Some(80));
    let rules = subject(OPEN, vec![deny]);
    planned.enforce(rules.clone());
    assert_eq!(sent(&mut planned, 1, (NEW, 80), SYN), Drop(PolicyEgress));
    assert_eq!(sent(&mut planned, 1, (NEW, 81), SYN), Redirect);
    assert_eq!(sent(&mut planned, 1, (CLIENT, 80), SYN), Pass);
    planned.set_pod("new", &[NEW.into()], PEER + 1);
    planned.enforce(rules);
    assert_eq!(sent(&mut planned, 1, (NEW, 80), SYN), Redirect);
}

#[test]
fn allowed_connections_begin_while_the_last_policy_goes() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    packet_tests::stay_on_one_cpu();
    planned.enforce(subject(
        OPEN,
        vec![egress(Admin, Deny, Peers::Anyone, Some(1))],
    ));
    let frame = tcp((POD_1, 40_000), (POD_2, 80), SYN, b"");
    assert_eq!(planned.world.run(FROM_POD, &frame).verdict, Redirect);
    planned.desired.subjects = Default::default();
    planned.apply(|world, action| {
        assert_eq!(world.run(FROM_POD, &frame).verdict, Redirect, "{action:?}");
    });
    assert_eq!(sent(&mut planned, 40_000, (POD_2, 1), SYN), Redirect);
}

#[test]
fn cluster_ip_leads_to_no_backend_that_a_rule_denies() {
    let Some(mut planned) = cluster_ips::world().map(Planned::of) else {
        return;
    };
    planned.set_pod("pod-3", &[packet_tests::POD_3.into()], PEER + 1);
    let deny = |peers| egress(Admin, Deny, peers, None);
    let rules = vec![
        deny(peers(&[PEER], &[], &[])),
        deny(peers(&[], &[(&format!("{NODE_1}/32"), &[])], &[])),
    ];
    planned.enforce(subject(OPEN, rules.clone()));
    let is_denied = |planned: &mut Planned, port| {
        planned.world.run(FROM_POD, &request(port, SYN)).verdict == Drop(PolicyEgress)
    };
    let ports = [ON_NODE_2, ON_NODE_3, ON_THIS_HOST];
    assert_eq!(
        ports.map(|port| is_denied(&mut planned, port)),
        [true, false, true]
    );

    planned.enforce(subject(EGRESS_ISOLATED, rules.clone()));
    assert_eq!(ports.map(|port| is_denied(&mut planned, port)), [true; 3]);
    let cluster_ip = peers(&[], &[(&format!("{CLUSTER_IP}/32"), &[])], &[]);
    let rules = [rules, vec![egress(Namespace, Accept, cluster_ip, None)]].concat();
    planned.enforce(subject(EGRESS_ISOLATED, rules));
    assert_eq!(
        ports.map(|port| is_denied(&mut planned, port)),
        [true, false, true]
    );
}

#[test]
fn audit_mode_counts_a_connection_once_and_lets_it_pass() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let rules = vec![
        egress(Admin, Deny, Peers::Anyone, Some(22)),
        egress(Namespace, Accept, Peers::Anyone, Some(443)),
    ];
    planned.enforce(Subject {
        audited: Some(Box::new(subject(EGRESS_ISOLATED, rules))),
        ..Subject::default()
    });
    for (port, flags) in [(22, SYN), (22, ACK), (443, SYN), (80, SYN), (81, SYN)] {
        assert_eq!(sent(&mut planned, 1, (CLIENT, port), flags), Pass);
    }
    let rules = [1 << 32, 2 << 32, identity_of([RULE_DENIED, VIEW_EGRESS])];
    assert_eq!(
        rules.map(|rule| planned.count(VIEW_AUDITED, rule)),
        [1, 1, 2]
    );
    assert_eq!(rules.map(|rule| planned.count(0, rule)), [0; 3]);
}

#[test]
fn maps_without_tiers_hold_until_a_table_replaces_them() {
    let Some(mut planned) = World::open().map(Planned::of) else {
        return;
    };
    let allow = egress(
        Namespace,
        Accept,
        peers(&[], &[("198.18.1.0/24", &[])], &[]),
        None,
    );
    planned.enforce(subject(EGRESS_ISOLATED, vec![allow.clone()]));
    assert!(
        planned.held.tiers.is_empty(),
        "an older agent writes the same"
    );
    assert_eq!(sent(&mut planned, 1, (CLIENT, 80), SYN), Pass);
    let deny = egress(Admin, Deny, Peers::Anyone, Some(22));
    planned.enforce_stepwise(
        subject(EGRESS_ISOLATED, vec![allow, deny]),
        |world, action| {
            for (from, to, flags, verdict) in [
                (1, CLIENT, ACK, Pass),
                (2, CLIENT, SYN, Pass),
                (2, POD_2, SYN, Drop(PolicyEgress)),
            ] {
                let frame = tcp((POD_1, from), (to, 80), flags, b"");
                assert_eq!(world.run(FROM_POD, &frame).verdict, verdict, "{action:?}");
            }
        },
    );
    assert!(planned.held.rules.is_empty() && planned.held.blocks.is_empty());
}
