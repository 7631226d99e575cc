use fairlead_dataplane_common::history::words_of;
use fairlead_dataplane_common::{Address, protocol};
use fairlead_plan::desired::{Node, Peers, PortRange, Rule, RuleAction, Workload};
use fairlead_plan::entries::PodEntries;
use fairlead_plan::policies::LocalPod;
use fairlead_types::NodeName;

use super::*;

const DB: u32 = 5;
const WEB: u64 = 20;

fn name(pod: &str) -> (String, String) {
    ("shop".to_owned(), pod.to_owned())
}

fn endpoint(workload: &str, address: &str, identity: u64) -> Arc<Endpoint> {
    Arc::new(Endpoint {
        vpc: VpcId(0),
        addresses: vec![address.parse().unwrap()],
        identity,
        is_elsewhere: false,
        uid_hash: 0,
        workload: Arc::new(Workload {
            name: workload.to_owned(),
            labels: format!("id={identity},tier=back"),
            namespace_labels: String::new(),
        }),
    })
}

/// A local database that one policy isolates and another opens to a remote web server.
fn directory() -> Directory {
    let rule = |policy: &str, identities| Rule {
        id: 1 << 32,
        policy: policy.to_owned(),
        tier: Tier::Namespace,
        action: RuleAction::Accept,
        is_egress: false,
        peers: Peers::Some {
            identities,
            blocks: Vec::new(),
            names: Vec::new(),
        },
        ports: vec![PortRange {
            protocol: protocol::TCP,
            ports: Some((5432, 5432)),
        }],
    };
    let db = KnownPod {
        pod: LocalPod {
            uid: "u".to_owned(),
            entries: PodEntries {
                addresses: [IpAddr::from([10, 0, 1, 2]).into(), Address::UNSPECIFIED],
                interface: DB,
                mac: [0; 6],
                vpc: 0,
                alias: 0,
                netns_cookie: None,
                namespace: None,
                is_subject: true,
                redirects: false,
                limits: 0,
            },
            name: Some(name("db-0")),
            is_static: false,
        },
        endpoint: Some(endpoint("statefulset/db", "10.0.1.2", 10)),
        subject: Some(Arc::new(Subject {
            isolates_ingress: true,
            isolates_egress: false,
            rules: vec![rule("shop/none", vec![]), rule("shop/db", vec![WEB])],
            audited: None,
        })),
    };
    let mut directory = Directory {
        local: [(DB, db)].into(),
        departed: [
            (name("debug"), endpoint("", "10.0.2.3", 30)),
            (name("earlier"), endpoint("job/earlier", "10.0.2.2", 40)),
        ]
        .into(),
        ..Directory::default()
    };
    let desired = &mut directory.desired;
    let web = endpoint("deployment/web", "10.0.2.2", WEB);
    (desired.pods_at).insert((VpcId(0), web.addresses[0], name("web-1")), WEB);
    desired.endpoints.insert(name("web-1"), web);
    let node = Node {
        id: 2,
        address: [198, 18, 0, 2].into(),
        other_address: None,
        silent: false,
        zone: String::new(),
        keys: Vec::new(),
        probes_sources: false,
    };
    desired.nodes.insert(NodeName::new("n2"), node);
    directory
}

fn key(peer: &str, port: u16, flags: u8) -> Key {
    let peer = Address::from(peer.parse::<IpAddr>().unwrap());
    Key::new(DB, words_of(&peer), protocol::TCP, port, flags)
}

#[test]
fn flow_names_both_ends_and_the_deciding_policies() {
    let directory = directory();
    let mut namer = Namer::new(&directory);
    for (key, expected) in [
        (
            key("10.0.2.2", 5432, SERVES),
            "shop/deployment/web > db Some(5432) allowed shop/db",
        ),
        (
            key("10.0.2.3", 5432, SERVES | DENIED),
            "shop/pod/debug > db Some(5432) denied shop/db,shop/none",
        ),
        (
            key("198.18.0.2", 6443, 0),
            "db > node/n2 Some(6443) allowed ",
        ),
        (
            key("192.0.2.7", 443, 0),
            "db > 192.0.2.7 Some(443) allowed ",
        ),
        (
            key("10.0.2.2", 5432, SERVES).with_any_peer(),
            "others > db Some(5432) allowed ",
        ),
        (
            key("10.0.2.2", 5432, SERVES).with_any_port(),
            "shop/deployment/web > db None allowed ",
        ),
    ] {
        let flow = namer.flow(&key).unwrap();
        let (port, policies) = (flow.port, flow.policies.join(","));
        let text = format!(
            "{} > {} {port:?} {} {policies}",
            flow.from, flow.to, flow.verdict
        );
        assert_eq!(text.replace("shop/statefulset/db", "db"), expected);
    }
    assert_eq!(namer.flow(&key("ff02::16", 0, 0)), None);
    let listener_report = Key::new(DB, [0; 2], 0, 0, SERVES);
    assert_eq!(namer.flow(&listener_report), None);
    let summary = listener_report.with_any_peer().with_any_port();
    assert!(namer.flow(&summary).is_some());
}

#[test]
fn flow_that_audit_mode_would_deny_is_audited() {
    let mut directory = directory();
    let known = directory.local.get_mut(&DB).unwrap();
    let subject = Arc::make_mut(known.subject.as_mut().unwrap());
    let mut audited = subject.clone();
    let rule = Rule {
        policy: "no-web".to_owned(),
        tier: Tier::Admin,
        action: RuleAction::Deny,
        ..audited.rules[1].clone()
    };
    audited.rules.insert(0, rule);
    subject.audited = Some(Box::new(audited));
    for (key, verdict, policies) in [
        (key("10.0.2.2", 5432, SERVES), Verdict::Audited, "no-web"),
        (key("192.0.2.7", 443, 0), Verdict::Allowed, ""),
        (
            key("10.0.2.3", 5432, SERVES | DENIED),
            Verdict::Denied,
            "shop/db,shop/none",
        ),
    ] {
        let flow = Namer::new(&directory).flow(&key).unwrap();
        assert_eq!(
            (flow.verdict, &*flow.policies.join(",")),
            (verdict, policies)
        );
    }
}

#[test]
fn workloads_at_both_ends_keep_their_labels() {
    let directory = directory();
    let flow = Namer::new(&directory)
        .flow(&key("10.0.2.2", 5432, SERVES))
        .unwrap();
    assert_eq!(
        (&*flow.from.labels["id"], &*flow.to.labels["id"]),
        ("20", "10")
    );
    assert_eq!(flow.from.labels["tier"], "back");
}
