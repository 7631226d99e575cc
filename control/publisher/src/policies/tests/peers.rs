//! The API server, Services and ICMP in rules.

use fairlead_api::traffic_policy::EXTRA_RULES;
use k8s_openapi::api::networking::v1::NetworkPolicy;

use super::*;

/// A policy for the namespace x.
fn own(rules: &str) -> Value {
    json!({
        "metadata": { "name": "own", "namespace": "x", "annotations": { EXTRA_RULES: rules } },
        "spec": { "policyTypes": ["Ingress", "Egress"] },
    })
}

fn set_service(cache: &mut Cache, namespace: &str, spec: &Value) {
    let metadata = json!({ "name": "db", "namespace": namespace });
    set(
        &mut cache.services,
        json!({ "metadata": metadata, "spec": spec }),
    );
}

/// Gives a Service one slice. `are_pods` tells whether the endpoints refer to pods.
fn set_slice(
    cache: &mut Cache,
    (namespace, name): (&str, &str),
    addresses: &[&str],
    are_pods: bool,
) {
    let target = are_pods.then(|| json!({ "kind": "Pod" }));
    let endpoints = addresses
        .iter()
        .map(|one| json!({ "addresses": [one], "targetRef": target }));
    let slice = json!({
        "metadata": { "name": name, "namespace": namespace, "labels": { "kubernetes.io/service-name": name } },
        "addressType": "IPv4", "ports": [{ "port": 6443 }], "endpoints": Vec::from_iter(endpoints),
    });
    set(&mut cache.endpoint_slices, slice);
}

fn rules_of_x(compiled: &Policies) -> Arc<Rules> {
    let identity = compiled.endpoints[&("x".to_owned(), "a".to_owned())].identity;
    Arc::clone(&compiled.of_node("n1")[&identity])
}

/// Each pair of a peer and a port that `x/a` allows, in both directions.
fn allowed(cache: &Cache, memory: &mut Memory) -> Vec<String> {
    let compiled = compiled(cache, memory);
    let (rules, mut pairs) = (rules_of_x(&compiled), Vec::new());
    for rule in rules.ingress.iter().chain(&rules.egress) {
        let pods = compiled
            .endpoints
            .iter()
            .filter(|(_, pod)| rule.identities.contains(&pod.identity));
        let pods = pods.map(|((namespace, name), _)| format!("{namespace}/{name}"));
        for peer in pods.chain(rule.blocks.iter().map(|block| block.cidr.clone())) {
            pairs.extend(
                rule.ports
                    .iter()
                    .map(|range| format!("{peer} {}", range.first)),
            );
            pairs.extend(rule.ports.is_empty().then(|| format!("{peer} all")));
        }
    }
    pairs
}

#[test]
fn service_matches_its_backends_at_the_ports_that_the_rule_leaves_to_it() {
    let (db, all_of_db) = (
        "{service: {namespace: 'y', name: db}}",
        "{service: {namespace: 'y', name: db, allPorts: true}}",
    );
    #[rustfmt::skip]
    let cases: [(String, &[&str]); 5] = [
        (format!("egress: [{{to: [{db}]}}]"), &["y/b 5432", "y/b 80", "198.18.0.102/32 6443"]),
        (format!("egress: [{{to: [{all_of_db}]}}]"), &["y/b all", "198.18.0.102/32 6443"]),
        (format!("egress: [{{to: [{db}], ports: [{{port: 22}}]}}]"), &["y/b 22"]),
        (format!("ingress: [{{from: [{db}]}}]"), &["y/b all", "198.18.0.102/32 all"]),
        ("egress: [{to: [{service: {name: db}}]}]".to_owned(), &[]),
    ];
    for (rules, expected) in cases {
        let mut cache = cluster(&[own(&rules)]);
        let ports = json!([{ "port": 1, "targetPort": "serve-80" }, { "port": 5432 }]);
        set_service(
            &mut cache,
            "y",
            &json!({ "selector": { "pod": "b" }, "ports": ports }),
        );
        // The second is a host-network pod.
        set_slice(
            &mut cache,
            ("y", "db"),
            &["10.244.1.2", "198.18.0.102"],
            true,
        );
        assert_eq!(allowed(&cache, &mut Memory::default()), expected, "{rules}");
    }
}

#[test]
fn long_texts_are_not_copied_into_rules() {
    let zeros = "0".repeat(1000);
    let (cidr, part) = (format!("10.0.0.0/{zeros}8"), format!("10.1.0.0/+{zeros}16"));
    let peer = json!({ "ipBlock": { "cidr": cidr, "except": [part] } });
    let ports = json!([{ "port": 80 }, ["TCP", "a".repeat(1000)]]);
    let mut policy = own(&json!({ "egress": [{ "to": [peer], "ports": ports }] }).to_string());
    policy["spec"]["ingress"] = json!([{ "from": [peer] }]);
    let mut memory = Memory::default();
    let rules = rules_of_x(&compiled(&cluster(&[policy]), &mut memory));
    for rule in [&rules.ingress[0], &rules.egress[0]] {
        assert_eq!(rule.blocks[0].cidr, "10.0.0.0/8");
        assert_eq!(rule.blocks[0].except, ["10.1.0.0/16"]);
    }
    let kept = &memory.policies.values().next().unwrap().resolved.policy;
    assert!(kept.rules(Direction::Egress)[0].named_ports.is_empty());
}

/// What the NetworkPolicies are told.
fn problems(memory: &Memory) -> String {
    let mut rejected = Rejected::default();
    memory.report(&mut rejected);
    let problems = rejected.of_kind::<NetworkPolicy>();
    String::from_iter(problems.values().map(|one| one.message.as_str()))
}

#[test]
fn policy_is_not_told_whether_another_namespace_has_a_service() {
    for (namespace, is_told) in [("x", true), ("y", false)] {
        let rules =
            format!("egress: [{{to: [{{service: {{namespace: '{namespace}', name: db}}}}]}}]");
        let mut memory = Memory::default();
        assert!(allowed(&cluster(&[own(&rules)]), &mut memory).is_empty());
        assert_eq!(problems(&memory).contains("does not exist"), is_told);
    }
}

#[test]
fn service_beyond_the_limit_allows_nothing_and_is_reported() {
    let mut cache = cluster(&[own(
        "egress: [{to: [{service: {namespace: 'y', name: db}}]}]",
    )]);
    set_service(&mut cache, "y", &json!({ "ports": [{ "port": 5432 }] }));
    set_slice(&mut cache, ("y", "db"), &vec!["192.0.2.1"; 50_000], false);
    let mut memory = Memory::default();
    assert!(allowed(&cache, &mut memory).is_empty());
    assert!(problems(&memory).contains("more than 50000"));
}

#[test]
fn rules_follow_the_members_and_a_service_and_report_an_unusable_one() {
    let rules = "egress: [{to: [{apiServer: {}}, {service: {name: db}}]}]";
    let (mut cache, mut memory) = (cluster(&[own(rules)]), Memory::default());
    let mut check = |cache: &Cache, expected: &[&str], problem: &str| {
        assert_eq!(allowed(cache, &mut memory), expected);
        let told = problems(&memory);
        assert!(
            told.contains(problem) && told.is_empty() == problem.is_empty(),
            "{told}"
        );
    };
    check(&cache, &[], "x/db, which does not exist");
    set_service(&mut cache, "x", &json!({ "type": "ExternalName" }));
    check(&cache, &[], "is an ExternalName");
    set_service(&mut cache, "x", &json!({ "ports": [{ "port": 1 }] }));
    check(&cache, &[], "");
    set_slice(&mut cache, ("x", "db"), &["192.0.2.1"], false);
    check(&cache, &["192.0.2.1/32 6443"], "");
    set_slice(&mut cache, ("x", "db"), &[], false);
    set_slice(
        &mut cache,
        ("default", "kubernetes"),
        &["198.18.0.11"],
        false,
    );
    check(&cache, &["198.18.0.11/32 6443"], "");
}

#[test]
fn types_of_icmp_reach_nodes_as_ports() {
    use node::RuleAction::{Accept, Deny, Pass};
    for action in [Accept, Deny, Pass] {
        let protocols = json!([{ "icmp": { "type": 8 } }, { "icmpv6": {} }]);
        let rule = json!({ "action": format!("{action:?}"), "to": [{ "networks": ["::/0"] }], "protocols": protocols });
        let spec = json!({ "tier": "Admin", "subject": { "namespaces": {} }, "egress": [rule] });
        let cache = cluster(&[json!({ "metadata": { "name": "c" }, "spec": spec })]);
        let rules = rules_of_x(&compiled(&cache, &mut Memory::default()));
        let told = |rule: &node::PolicyRule| {
            let ports = rule
                .ports
                .iter()
                .map(|one| (one.protocol, one.first, one.last));
            (rule.action(), rule.blocks.len(), Vec::from_iter(ports))
        };
        let ports = vec![(1, 0x0800, 0x08ff), (58, 0, 0)];
        let sent = Vec::from_iter(rules.admin_egress.iter().map(told));
        assert_eq!(sent, [(action, 1, ports)]);
    }
}

#[test]
fn outsiders_have_the_identity_that_the_programs_give_them() {
    let rule = json!({ "action": "Deny", "from": [{ "outsiders": {} }] });
    let spec = json!({ "tier": "Admin", "subject": { "namespaces": {} }, "ingress": [rule] });
    let cache = cluster(&[json!({ "metadata": { "name": "c" }, "spec": spec })]);
    let rules = rules_of_x(&compiled(&cache, &mut Memory::default()));
    let [rule] = &rules.admin_ingress[..] else {
        panic!("{rules:?}");
    };
    assert!(!rule.anyone);
    assert_eq!(
        rule.identities,
        [fairlead_dataplane_common::tiers::OUTSIDER]
    );
}
