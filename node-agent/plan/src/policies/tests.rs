use std::net::IpAddr;

use fairlead_dataplane_common::{
    POLICY_EGRESS, POLICY_PEER_ANY, POLICY_PEER_CLASS, POLICY_PEER_IDENTITY,
    SUBJECT_ISOLATED_INGRESS, identity_of, protocol,
};
use fairlead_proto_node as proto;

use super::identities::identities;
use super::*;
use crate::desired::{Changes, Subject};
use crate::examples::{own, state};

mod tenant_ports;
mod tiered;

/// The ifindex of the host's end of the test pod's veth.
const VETH: u32 = 10;
const WEB: u64 = 0x1111;
const CLIENT: u64 = 0x2222;
const STRANGER: u64 = 0x3333;

fn endpoint(name: &str, address: &str, identity: u64) -> proto::Endpoint {
    let address: IpAddr = address.parse().unwrap();
    let address = match address {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    };
    proto::Endpoint {
        key: Some(proto::EndpointKey {
            namespace: "shop".to_owned(),
            name: name.to_owned(),
        }),
        addresses: vec![address.into()],
        identity,
        ..proto::Endpoint::default()
    }
}

fn desired(rules: Vec<proto::PolicyRule>) -> Desired {
    let mut state = state();
    state.endpoints = vec![
        endpoint("web", "10.244.1.2", WEB),
        endpoint("client", "10.244.2.2", CLIENT),
        endpoint("stranger", "10.244.3.2", STRANGER),
    ];
    let subject = proto::SubjectPolicy {
        identity: WEB,
        isolates_ingress: true,
        ingress: rules,
        ..proto::SubjectPolicy::default()
    };
    let whole = Changes::whole(state).with_policies(vec![subject]);
    Desired::default().advance(&whole, &own()).unwrap().0
}

fn pod(name: Option<&str>, address: &str) -> LocalPod {
    let address: IpAddr = address.parse().unwrap();
    LocalPod {
        uid: "uid".to_owned(),
        entries: PodEntries {
            addresses: [address.into(), Address::UNSPECIFIED],
            interface: VETH,
            mac: [0; 6],
            vpc: 0,
            alias: 0,
            netns_cookie: None,
            namespace: Some(3),
            is_subject: name.is_some(),
            redirects: false,
            limits: 0,
        },
        is_static: false,
        name: name.map(|name| ("shop".to_owned(), name.to_owned())),
    }
}

fn held() -> Held {
    Held {
        pods: BTreeMap::from([(VETH, pod(Some("web"), "10.244.1.2"))]),
        ..Held::default()
    }
}

/// Models the programs' ingress check for the test pod.
fn allows(held: &Held, peer: &str, (protocol, port): (u8, u16)) -> bool {
    if !held.pods[&VETH].entries.is_subject {
        return true;
    }
    let Some(subject) = held.subjects.get(&VETH) else {
        return false;
    };
    if subject.flags & SUBJECT_ISOLATED_INGRESS == 0 {
        return true;
    }
    let address = Address::from(peer.parse::<IpAddr>().unwrap());
    let covers =
        |(Reverse(bits), prefix): &BlockPrefix| address.masked(&Address::mask(*bits)) == *prefix;
    let blocks = held.blocks.iter().filter(|(prefix, _)| covers(prefix));
    let class = blocks.min_by_key(|((bits, _), _)| *bits);
    let peers = [
        Some((POLICY_PEER_ANY, 0)),
        held.identities
            .get(&(0, address))
            .map(|identity| (POLICY_PEER_IDENTITY, *identity)),
        class.map(|(_, class)| (POLICY_PEER_CLASS, *class)),
    ];
    let none = BTreeMap::new();
    let rules = held.rules.get(&identity_of(subject.identity));
    let mut rules = rules.unwrap_or(&none).keys();
    rules.any(|(key, bits)| {
        let is_port = match bits - PolicyKey::PEER_BITS {
            0 => true,
            8 => key.protocol == protocol,
            bits => {
                let free = 24 - bits;
                key.protocol == protocol && u16::from_be(key.port_be) >> free == port >> free
            }
        };
        let peer = (key.flags & !POLICY_EGRESS, identity_of(key.peer));
        is_port && key.flags & POLICY_EGRESS == 0 && peers.contains(&Some(peer))
    })
}

/// Applies a plan; `each` sees the maps after every step.
fn apply(held: &mut Held, desired: &Desired, revision: u32, mut each: impl FnMut(&Held)) -> Plan {
    let plan = plan(desired, held, &Extent::Everything, revision);
    for action in &plan.actions {
        held.record(action);
        each(held);
    }
    let again = super::plan(desired, held, &Extent::Everything, revision + REVISIONS);
    assert_eq!(again.actions, [], "nothing is left to do");
    plan
}

fn rule(peers: &[u64], blocks: &[(&str, &[&str])], ports: &[(u8, u32, u32)]) -> proto::PolicyRule {
    let blocks = blocks.iter().map(|(cidr, except)| proto::IpBlock {
        cidr: (*cidr).to_owned(),
        except: except.iter().map(|part| (*part).to_owned()).collect(),
    });
    let ports = ports
        .iter()
        .map(|(protocol, first, last)| proto::PortRange {
            protocol: (*protocol).into(),
            first: *first,
            last: *last,
        });
    proto::PolicyRule {
        policy: "shop/web".to_owned(),
        identities: peers.to_vec(),
        blocks: blocks.collect(),
        ports: ports.collect(),
        ..proto::PolicyRule::default()
    }
}

/// A peer, the protocol and port that it connects to, and the expected verdict.
type Case = (&'static str, (u8, u16), bool);

const TCP: u8 = protocol::TCP;
const UDP: u8 = protocol::UDP;

#[test]
fn maps_say_what_rules_say() {
    let anyone = proto::PolicyRule {
        anyone: true,
        ..rule(&[], &[], &[(TCP, 80, 80)])
    };
    let (client, stranger, outside) = ("10.244.2.2", "10.244.3.2", "203.0.113.9");
    let cases: [(Vec<proto::PolicyRule>, &[Case]); 7] = [
        (vec![], &[(client, (TCP, 80), false)]),
        (
            vec![anyone],
            &[
                (client, (TCP, 80), true),
                (outside, (TCP, 80), true),
                ("2001:db8::1", (TCP, 80), true),
                (outside, (TCP, 81), false),
                (outside, (UDP, 80), false),
            ],
        ),
        (
            vec![rule(&[CLIENT], &[], &[])],
            &[
                (client, (TCP, 1), true),
                (client, (protocol::ICMP, 0), true),
                (stranger, (TCP, 1), false),
                (outside, (TCP, 1), false),
            ],
        ),
        (
            vec![rule(&[CLIENT], &[], &[(TCP, 80, 90), (UDP, 0, 0)])],
            &[
                (client, (TCP, 79), false),
                (client, (TCP, 80), true),
                (client, (TCP, 90), true),
                (client, (TCP, 91), false),
                (client, (UDP, 5000), true),
            ],
        ),
        (
            // Host bits are ignored, and blocks match pods' addresses too.
            vec![rule(&[], &[("10.244.9.9/16", &["10.244.3.0/24"])], &[])],
            &[
                (client, (TCP, 80), true),
                (stranger, (TCP, 80), false),
                (outside, (TCP, 80), false),
            ],
        ),
        (
            vec![
                rule(
                    &[],
                    &[("10.244.0.0/16", &["10.244.3.0/24"])],
                    &[(TCP, 80, 80)],
                ),
                rule(&[], &[("10.244.3.2/32", &[])], &[(TCP, 81, 81)]),
                rule(&[], &[("10.0.0.0/8", &[])], &[(TCP, 82, 82)]),
            ],
            &[
                (client, (TCP, 80), true),
                (client, (TCP, 81), false),
                (client, (TCP, 82), true),
                (stranger, (TCP, 80), false),
                (stranger, (TCP, 81), true),
                (stranger, (TCP, 82), true),
            ],
        ),
        (
            vec![rule(&[], &[("::/0", &["2001:db8:1::/48"])], &[])],
            &[
                ("2001:db8::1", (TCP, 80), true),
                ("2001:db8:1::1", (TCP, 80), false),
                (client, (TCP, 80), false),
            ],
        ),
    ];
    for (number, (rules, expected)) in cases.into_iter().enumerate() {
        let mut held = held();
        apply(&mut held, &desired(rules), 7, |_| {});
        for (peer, at, is_allowed) in expected {
            assert_eq!(
                allows(&held, peer, *at),
                *is_allowed,
                "{number}: {peer} {at:?}"
            );
        }
    }
}

#[test]
fn on_the_way_nothing_passes_that_neither_state_allows() {
    let states = [
        vec![],
        vec![rule(&[CLIENT], &[], &[(TCP, 80, 80)])],
        vec![rule(
            &[],
            &[("10.244.0.0/16", &["10.244.2.0/24"])],
            &[(TCP, 80, 80)],
        )],
        vec![rule(
            &[STRANGER],
            &[("10.244.2.0/24", &[])],
            &[(TCP, 80, 90)],
        )],
    ];
    let peers = ["10.244.2.2", "10.244.3.2", "203.0.113.9"];
    let ports = [(TCP, 80), (TCP, 85)];
    let all = || peers.iter().flat_map(|peer| ports.map(|at| (*peer, at)));
    let what =
        |held: &Held| -> Vec<bool> { all().map(|(peer, at)| allows(held, peer, at)).collect() };
    for (from, to) in (0..4).flat_map(|from| (0..4).map(move |to| (from, to))) {
        let mut held = held();
        let empty = what(&held);
        let mut after = held.clone();
        apply(&mut after, &desired(states[from].clone()), 7, |_| {});
        let first = what(&after);
        apply(&mut held, &desired(states[from].clone()), 7, |now| {
            for (is, (before, after)) in what(now).iter().zip(empty.iter().zip(&first)) {
                assert!(!is || *before || *after, "to {from}");
            }
        });
        let mut after = held.clone();
        apply(&mut after, &desired(states[to].clone()), 9, |_| {});
        let second = what(&after);
        let revision = held.subjects[&VETH].revision;
        let mut last = revision;
        apply(&mut held, &desired(states[to].clone()), 9, |now| {
            for (is, (before, after)) in what(now).iter().zip(first.iter().zip(&second)) {
                assert!(!is || *before || *after, "from {from} to {to}");
            }
            last = now.subjects[&VETH].revision;
        });
        let narrows = first
            .iter()
            .zip(&second)
            .any(|(before, after)| *before && !after);
        assert!(
            !narrows || last != revision,
            "from {from} to {to}: flows are asked about again"
        );
    }
}

#[test]
fn pod_of_which_nothing_is_known_is_cut_off_until_it_is() {
    let nobody = desired(vec![]);
    let mut known = nobody.clone();
    known.subjects.clear();
    let cases = [
        // A pod without a name is unrestricted, unless its address belongs to a subject.
        (pod(None, "10.244.1.9"), &nobody, false, None),
        (pod(None, "10.244.1.2"), &nobody, true, None),
        (pod(Some("web"), "10.244.1.2"), &nobody, true, None),
        (pod(Some("web"), "10.244.1.2"), &known, false, None),
        // The address belonged to another pod, which no policy selects.
        (
            pod(Some("new"), "10.244.3.2"),
            &known,
            true,
            Some(CutOff::Unknown),
        ),
    ];
    for (pod, desired, is_subject, cut_off) in cases {
        let what = format!("{:?} at {:?}", pod.name, pod.entries.addresses[0]);
        let mut held = Held {
            pods: BTreeMap::from([(VETH, pod)]),
            ..Held::default()
        };
        let plan = apply(&mut held, desired, 7, |_| {});
        assert_eq!(held.pods[&VETH].entries.is_subject, is_subject, "{what}");
        assert_eq!(plan.cut_off.get(&VETH).copied(), cut_off, "{what}");
        assert!(
            !allows(&held, "203.0.113.9", (TCP, 80)) || !is_subject,
            "{what}"
        );
    }
}

#[test]
fn deleted_pod_is_cut_off_although_its_name_is_reused_or_forgotten() {
    let isolating = desired(vec![]);
    let successor = proto::Endpoint {
        node: "node-2".to_owned(),
        ..endpoint("web", "10.244.2.9", STRANGER)
    };
    let changes = Changes {
        endpoints: [(("shop".to_owned(), "web".to_owned()), Some(successor))].into(),
        ..Changes::default()
    };
    let reused = isolating.advance(&changes, &own()).unwrap().0;
    for is_named in [true, false] {
        let mut held = held();
        apply(&mut held, &isolating, 7, |_| {});
        held.pods
            .get_mut(&VETH)
            .unwrap()
            .name
            .take_if(|_| !is_named);
        for extent in [Extent::of(&isolating, &reused, &held), Extent::Everything] {
            let cut_off = plan(&reused, &held, &extent, 9).cut_off;
            assert_eq!(cut_off, BTreeMap::from([(VETH, CutOff::Unknown)]));
        }
    }
}

#[test]
fn deleted_pod_does_not_get_the_policies_of_a_namesake_on_its_node() {
    let isolating = desired(vec![]);
    for (uid_hash, cut_off) in [
        (proto::uid_hash("another"), Some(CutOff::Unknown)),
        (proto::uid_hash("uid"), None),
        (0, None),
    ] {
        let namesake = proto::Endpoint {
            node: own().as_str().to_owned(),
            uid_hash,
            ..endpoint("web", "10.244.1.9", STRANGER)
        };
        let changes = Changes {
            endpoints: [(("shop".to_owned(), "web".to_owned()), Some(namesake))].into(),
            ..Changes::default()
        };
        let reused = isolating.advance(&changes, &own()).unwrap().0;
        let mut held = held();
        apply(&mut held, &isolating, 7, |_| {});
        for extent in [Extent::of(&isolating, &reused, &held), Extent::Everything] {
            let plan = plan(&reused, &held, &extent, 9);
            assert_eq!(plan.cut_off.get(&VETH).copied(), cut_off);
        }
    }
}

#[test]
fn static_pod_without_a_mirror_is_free_unless_it_was_isolated() {
    let isolating = desired(vec![]);
    let mut no_mirror = isolating.clone();
    no_mirror.endpoints.clear();
    let mut held = held();
    let pod = held.pods.get_mut(&VETH).unwrap();
    (pod.is_static, pod.entries.is_subject) = (true, false);
    for (desired, is_free, cut_off) in [
        (&no_mirror, true, None),
        (&isolating, false, None),
        (&no_mirror, false, Some(CutOff::Unknown)),
    ] {
        let plan = apply(&mut held, desired, 7, |_| {});
        assert_eq!(allows(&held, "203.0.113.9", (TCP, 80)), is_free);
        assert_eq!(plan.cut_off.get(&VETH).copied(), cut_off);
    }
}

#[test]
fn subject_with_more_rules_than_there_is_capacity_for_is_cut_off_and_others_are_not() {
    let many: Vec<u64> = (0..300_000).map(|number| number + 10).collect();
    let mut desired = desired(vec![rule(&many, &[], &[])]);
    let mut held = held();
    let mut other = pod(Some("client"), "10.244.2.2");
    other.entries.interface = VETH + 1;
    held.pods.insert(VETH + 1, other);
    let isolated = Subject {
        isolates_ingress: true,
        ..Subject::default()
    };
    desired.subjects.insert(CLIENT, Arc::new(isolated));
    let plan = apply(&mut held, &desired, 7, |_| {});
    assert_eq!(plan.cut_off, BTreeMap::from([(VETH, CutOff::Full)]));
    assert_eq!(
        held.subjects.keys().copied().collect::<Vec<_>>(),
        [VETH + 1]
    );
}

#[test]
fn subject_waits_one_plan_for_the_space_of_old_entries() {
    let desired = desired(vec![rule(&[CLIENT], &[("203.0.113.0/24", &[])], &[])]);
    let hosts = |count: u32| (0..count).map(|host| Address::from(IpAddr::from(host.to_be_bytes())));
    let mut with_blocks = held();
    let blocks = hosts(maps::POLICY_BLOCKS_MAX - 2);
    with_blocks.blocks = blocks.map(|host| ((Reverse(128), host), 1)).collect();
    let mut with_rules = held();
    let rules = (0..u64::from(maps::POLICIES_MAX) - 2).map(|peer| {
        let key = PolicyKey {
            subject: identity_words(STRANGER),
            peer: identity_words(peer),
            flags: POLICY_PEER_IDENTITY,
            protocol: 0,
            port_be: 0,
        };
        ((key, PolicyKey::PEER_BITS), 1)
    });
    with_rules.rules.insert(STRANGER, rules.collect());

    for (mut held, what) in [
        (with_blocks, "address blocks"),
        (with_rules, "policy rules"),
    ] {
        let first = plan(&desired, &held, &Extent::Everything, 7);
        let message = first.left_out.messages().next().unwrap();
        assert!(message.starts_with("shop/web: ") && message.contains(what));
        assert_eq!(first.cut_off, BTreeMap::from([(VETH, CutOff::Full)]));
        first.actions.iter().for_each(|action| held.record(action));
        let second = apply(&mut held, &desired, 9, |_| {});
        assert!(second.left_out.is_empty() && second.cut_off.is_empty());
        assert!(allows(&held, "203.0.113.9", (TCP, 80)), "{what}");
    }
}

#[test]
fn local_pod_gets_its_identity_before_remote_ones() {
    let desired = desired(vec![rule(&[CLIENT], &[], &[])]);
    let mut held = held();
    let hosts = (2..maps::IDENTITIES_MAX).map(|host| IpAddr::from(host.to_be_bytes()));
    held.identities = hosts.map(|host| ((0, host.into()), STRANGER)).collect();
    let plan = plan(&desired, &held, &Extent::Everything, 7);
    let message = plan.left_out.messages().next().unwrap();
    assert!(message.starts_with("10.244.2.2, 10.244.3.2: "), "{message}");
    assert_eq!(plan.cut_off, BTreeMap::new());
}

#[test]
fn plan_of_what_changed_leaves_nothing_to_a_plan_of_everything() {
    let mut before = desired(vec![rule(&[CLIENT], &[], &[])]);
    let mut held = held();
    apply(&mut held, &before, 7, |_| {});
    let mut random = 0x0dd0_5eed_u64;
    let mut next = |below: u64| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random % below
    };
    for step in 0..200 {
        let mut changes = Changes::default();
        for _ in 0..=next(2) {
            let name = ["web", "client", "stranger", "new"][next(4) as usize];
            let mut sent = endpoint(
                name,
                &format!("10.244.1.{}", 1 + next(3)),
                [WEB, CLIENT, STRANGER][next(3) as usize],
            );
            if next(4) == 0 {
                sent.addresses.clear();
            }
            let key = ("shop".to_owned(), name.to_owned());
            changes.endpoints.insert(key, (next(4) > 0).then_some(sent));
        }
        let (now, _) = before.advance(&changes, &own()).unwrap();
        let extent = Extent::of(&before, &now, &held);
        assert_ne!(extent, Extent::Everything);
        let plan = plan(&now, &held, &extent, 9 + 4 * step);
        let whole = super::plan(&now, &held, &Extent::Everything, 9 + 4 * step);
        assert_eq!(plan.cut_off, whole.cut_off, "step {step}");
        for action in &plan.actions {
            held.record(action);
        }
        let rest = super::plan(&now, &held, &Extent::Everything, 11 + 4 * step);
        assert_eq!(rest.actions, [], "step {step}");
        before = now;
    }
}

#[test]
fn pod_of_a_peer_is_known_by_its_address_in_the_other_vpc_as_well() {
    let mut state = state();
    let theirs = proto::Endpoint {
        vpc: 7,
        ..endpoint("theirs", "10.0.0.5", CLIENT)
    };
    let behind = proto::Endpoint {
        vpc: 7,
        ..endpoint("behind", "10.1.0.5", STRANGER)
    };
    state.endpoints = vec![theirs, behind];
    state.routes.push(proto::Route {
        key: Some(proto::RouteKey {
            vpc: 0,
            prefix: "10.0.0.0/16".to_owned(),
        }),
        peer_vpc: Some(7),
        ..proto::Route::default()
    });
    let (desired, _) = Desired::default()
        .advance(&Changes::whole(state), &own())
        .unwrap();
    let identities = identities(&desired, &Held::default());
    let of = |vpc, address: [u8; 4]| identities.get(&(vpc, IpAddr::from(address).into()));
    assert_eq!(of(0, [10, 0, 0, 5]), Some(&CLIENT));
    assert_eq!(of(7, [10, 0, 0, 5]), Some(&CLIENT));
    assert_eq!(of(0, [10, 1, 0, 5]), None);
}

#[test]
fn many_small_subjects_cut_off_no_other_namespace() {
    // Seventeen subjects of `noisy` ask for more blocks than a node holds. `WEB` has more than each of them.
    let subject = |identity: u64, count: u32| {
        let cidr = |host: u32| format!("11.{}.{}.{}/32", identity % 256, host / 100, host % 100);
        let cidrs = Vec::from_iter((0..count).map(cidr));
        let blocks = Vec::from_iter(cidrs.iter().map(|cidr| (cidr.as_str(), &[][..])));
        proto::SubjectPolicy {
            identity,
            isolates_ingress: true,
            ingress: vec![rule(&[], &blocks, &[])],
            ..proto::SubjectPolicy::default()
        }
    };
    let (mut state, mut subjects) = (state(), vec![subject(WEB, 1_100)]);
    state.endpoints = vec![endpoint("web", "10.244.1.2", WEB)];
    for identity in 100..117 {
        let address = format!("10.244.1.{identity}");
        let mut noisy = endpoint(&address, &address, identity);
        noisy.key.as_mut().unwrap().namespace = "noisy".to_owned();
        state.endpoints.push(noisy);
        subjects.push(subject(identity, 1_000));
    }
    let whole = Changes::whole(state).with_policies(subjects);
    let desired = Desired::default().advance(&whole, &own()).unwrap().0;
    let plan = plan(&desired, &held(), &Extent::Everything, 7);
    assert!(!plan.left_out.is_empty());
    assert_eq!(plan.cut_off, BTreeMap::new());
}
