use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::{Value, json};

use super::*;
use crate::cluster_network_policy::ClusterNetworkPolicy;

fn cluster(spec: &Value) -> Policy {
    let object = json!({"metadata": {"name": "a"}, "spec": spec});
    Policy::from(&serde_json::from_value::<ClusterNetworkPolicy>(object).unwrap())
}

fn egress(rule: &Value) -> Policy {
    cluster(&json!({"tier": "Admin", "subject": {"namespaces": {}}, "egress": [rule]}))
}

#[test]
fn names_with_equal_ports_share_a_rule() {
    let text =
        "API.example.com.:443, *.example.com\n b.test:443/tcp,ntp.test:123-124/UDP c.test/SCTP";
    let rules = egress_names(text).unwrap();
    let told = rules.iter().map(|rule| {
        let ports = rule.ports.first().map(|one| (one.protocol, one.range));
        assert_eq!(rule.has_all_ports, ports.is_none());
        (rule.names.join(" "), ports)
    });
    let expected = [
        ("*.example.com", None),
        (
            "api.example.com b.test",
            Some((Protocol::Tcp, Some((443, 443)))),
        ),
        ("ntp.test", Some((Protocol::Udp, Some((123, 124))))),
        ("c.test", Some((Protocol::Sctp, None))),
    ];
    assert_eq!(
        Vec::from_iter(told),
        expected.map(|(names, ports)| (names.to_owned(), ports))
    );
}

#[test]
fn wrong_name_is_refused_with_advice() {
    for (text, expected) in [
        (" , ", "at least one name"),
        ("a.test, https://b.test", "https://b.test: write a name"),
        ("192.0.2.1:443", "an address is no name"),
        ("api-*.example.com", "whole first label"),
        ("*", "whole first label"),
        ("*.com", "two labels"),
        ("a..test", "labels of 1 to 63"),
        ("bücher.test", "labels of 1 to 63"),
        ("a.test:0", "the port must be"),
        ("a.test:https", "the port must be"),
        ("a.test:90-80", "the port must be"),
        ("a.test:1/ICMP", "TCP, UDP or SCTP"),
        (&"a.test,".repeat(257), "at most 256"),
    ] {
        let error = egress_names(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn annotations_add_rules_and_set_the_mode() {
    let read = |names: &str, mode: &str| {
        let annotations = json!({EGRESS_NAMES: names, MODE: mode});
        let object =
            json!({"metadata": {"annotations": annotations}, "spec": {"policyTypes": ["Egress"]}});
        let policy = Policy::from(&serde_json::from_value::<NetworkPolicy>(object).unwrap());
        assert!(policy.isolates(Direction::Egress));
        (policy.rules(Direction::Egress).len(), policy.mode)
    };
    assert_eq!(read("a.test", "audit"), (1, Mode::Audit));
    assert_eq!(read("a.test, *", "Audit"), (0, Mode::Enforce));
}

#[test]
fn rule_that_cannot_be_read_fails_closed() {
    let all = json!({"namespaces": {}});
    let selector = json!({"matchExpressions": [{"key": "a", "operator": "Near"}]});
    for (mut rule, field) in [
        (json!({"to": [all, {}]}), "to[1]"),
        (json!({"to": []}), "to"),
        (json!({"to": [{"accounts": {}}]}), "to[0].accounts"),
        (json!({"to": [{"nodes": selector}]}), "to[0]"),
        (json!({"to": [all], "protocols": [{}]}), "protocols[0]"),
        (
            json!({"to": [all], "protocols": [{"tcp": {"flags": 2}}]}),
            "protocols[0].tcp.flags",
        ),
    ] {
        for action in ["Accept", "Deny", "Pass"] {
            rule["action"] = action.into();
            let policy = egress(&rule);
            let denies = action != "Accept";
            let expected = Rule {
                action: if denies { Action::Deny } else { Action::Accept },
                is_for_anyone: denies,
                has_all_ports: true,
                ..Rule::default()
            };
            assert_eq!(policy.rules(Direction::Egress), [expected], "{rule}");
            let fault = &policy.faults[0];
            assert!(
                fault.starts_with(&format!("spec.egress[0].{field}: ")),
                "{fault}"
            );
        }
    }
}

#[test]
fn policy_of_an_unknown_tier_selects_no_pod() {
    let policy = cluster(&json!({"tier": "Platform", "subject": {"namespaces": {}}}));
    let Subjects::Pods(pods) = &policy.subjects else {
        panic!("{policy:?}");
    };
    assert!(!pods.select("a", &Labels::new(), &Labels::new()));
    assert!(policy.faults[0].starts_with("spec.tier: "));
}
