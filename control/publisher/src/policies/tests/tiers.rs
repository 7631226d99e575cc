//! ClusterNetworkPolicies, names and audit mode.

use fairlead_api::NodeName;
use fairlead_api::tenant::{MACHINES_RULE, policy_name};
use fairlead_dataplane_common::protocol::TCP;
use fairlead_plan::desired::{Changes, Connection, Desired};

use super::*;

fn namespace(name: &str) -> Value {
    json!({ "namespaces": { "matchLabels": { "ns": name } } })
}

/// A policy for the namespace x, whose ingress rules each have an action and a namespace.
fn for_x(name: &str, tier: &str, priority: i32, rules: &[(&str, &str)]) -> Value {
    let rules = rules.iter();
    let rules = rules.map(|(action, peer)| json!({ "action": action, "from": [namespace(peer)] }));
    let spec = json!({ "tier": tier, "priority": priority, "subject": namespace("x"), "ingress": Vec::from_iter(rules) });
    json!({ "metadata": { "name": name }, "spec": spec })
}

fn egress(rule: Value) -> Value {
    let spec = json!({ "tier": "Admin", "subject": namespace("x"), "egress": [rule] });
    json!({ "metadata": { "name": "out" }, "spec": spec })
}

fn audited(mut policy: Value) -> Value {
    policy["metadata"]["annotations"] = json!({ MODE: "audit" });
    policy
}

/// The message for x/a.
fn message(compiled: &Policies) -> Option<node::SubjectPolicy> {
    let identity = compiled.endpoints[&("x".to_owned(), "a".to_owned())].identity;
    Some(compiled.of_node("n1").get(&identity)?.of(identity))
}

fn message_for(policies: &[Value]) -> Option<node::SubjectPolicy> {
    message(&compiled(&cluster(policies), &mut Memory::default()))
}

#[test]
fn agent_closes_its_unlisted_address_by_a_tenants_policy() {
    let connection = Connection {
        is_egress: true,
        identity: None,
        address: IpAddr::from([203, 0, 113, 7]),
        patterns: &[],
        protocol: TCP,
        port: 22,
    };
    for (name, is_allowed) in [(policy_name("x"), false), ("guard".to_owned(), true)] {
        let rule = json!({ "name": MACHINES_RULE, "action": "Deny", "to": [{ "nodes": {} }] });
        let mut policy = egress(rule);
        policy["metadata"]["name"] = json!(name);
        let sent = message_for(&[policy]).unwrap();
        let identity = sent.identity;
        let changes = Changes::default().with_policies(vec![sent]);
        let advanced = Desired::default().advance(&changes, &NodeName::new("n1"));
        let (mut desired, _) = advanced.unwrap();
        desired.deny_unlisted(&BTreeSet::from([connection.address]));
        let decision = desired.subjects[&identity].decide(&connection);
        assert_eq!(decision.is_allowed, is_allowed, "{name}");
    }
}

#[test]
fn tiers_priorities_and_positions_order_the_rules() {
    let admin = |name, priority, action| for_x(name, "Admin", priority, &[(action, "y")]);
    let baseline = |action| for_x("base", "Baseline", 0, &[(action, "y")]);
    let (closed, open) = (spec(json!({})), spec(json!({ "ingress": [{}] })));
    let cases = [
        (vec![admin("a", 2, "Accept"), admin("b", 1, "Deny")], false),
        (vec![admin("a", 1, "Accept"), admin("b", 1, "Deny")], true),
        (
            vec![for_x("a", "Admin", 1, &[("Deny", "y"), ("Accept", "y")])],
            false,
        ),
        (vec![admin("a", 9, "Accept"), baseline("Deny")], true),
        (vec![admin("a", 1, "Pass"), admin("b", 2, "Deny")], true),
        (vec![admin("a", 1, "Pass"), baseline("Deny")], false),
        (vec![admin("a", 1, "Deny"), open.clone()], false),
        (vec![open, baseline("Deny")], true),
        (vec![audited(admin("a", 1, "Deny"))], true),
    ];
    for (policies, is_open) in cases {
        check(&json!(policies).to_string(), &policies, WEB, |from, to| {
            is_open || (from.0, to.0) != ("y", "x")
        });
    }
    for (policy, is_open) in [(admin("a", 1, "Accept"), true), (baseline("Accept"), false)] {
        check("isolated", &[policy, closed.clone()], WEB, |from, to| {
            to.0 != "x" || (is_open && from.0 == "y")
        });
    }
}

#[test]
fn named_port_has_the_number_and_protocol_of_its_pod() {
    let named = |name: &str| json!([{ "destinationNamedPort": name }]);
    let to_y = |name| {
        [egress(
            json!({ "action": "Deny", "to": [namespace("y")], "protocols": named(name) }),
        )]
    };
    check("egress", &to_y("serve-80"), WEB, |from, to| {
        (from.0, to.0) != ("x", "y") || to.1 == "a"
    });
    check(
        "UDP",
        &to_y("dns"),
        (node::Protocol::Udp, 53),
        |from, to| (from.0, to.0) != ("x", "y"),
    );
    let mut from_y = for_x("in", "Admin", 0, &[("Deny", "y")]);
    from_y["spec"]["ingress"][0]["protocols"] = named("serve-80");
    check("ingress", &[from_y], WEB, |from, to| {
        (from.0, to.0) != ("y", "x") || to.1 == "a"
    });
}

#[test]
fn rule_for_nodes_follows_their_labels_and_addresses() {
    let nodes = json!({ "nodes": { "matchLabels": { "role": "db" } } });
    let mut cache = cluster(&[egress(
        json!({ "name": "db", "action": "Deny", "to": [nodes] }),
    )]);
    let mut memory = Memory::default();
    assert_eq!(message(&compiled(&cache, &mut memory)), None);
    for (address, cidr) in [("198.18.0.7", "198.18.0.7/32"), ("fd00::7", "fd00::7/128")] {
        let addresses = json!([{ "type": "Hostname", "address": "n2" }, { "type": "ExternalIP", "address": address }]);
        let metadata = json!({ "name": "n2", "labels": { "role": "db" } });
        set(
            &mut cache.nodes,
            json!({ "metadata": metadata, "status": { "addresses": addresses } }),
        );
        let rules = message(&compiled(&cache, &mut memory))
            .unwrap()
            .admin_egress;
        let blocks = Vec::from_iter(rules[0].blocks.iter().map(|block| &*block.cidr));
        assert_eq!((&*rules[0].policy, blocks), ("out[db]", vec![cidr]));
    }
}

#[test]
fn names_reach_the_tier_of_their_policy() {
    let own = json!({
        "metadata": { "name": "own", "namespace": "x", "annotations": { EGRESS_NAMES: "b.test:443" } },
        "spec": { "policyTypes": ["Egress"] },
    });
    let admin = egress(json!({ "action": "Accept", "to": [{ "domainNames": ["*.A.test."] }] }));
    let message = message_for(&[own, admin]).unwrap();
    let (admin, own) = (&message.admin_egress[0], &message.egress[0]);
    assert_eq!((&*admin.names[0], admin.anyone), ("*.a.test", false));
    assert_eq!((&*own.names[0], own.ports[0].first), ("b.test", 443));
}

#[test]
fn audited_rules_are_those_that_enforcing_would_give() {
    let kept = for_x("kept", "Baseline", 0, &[("Deny", "z")]);
    let own = json!({ "metadata": { "name": "own", "namespace": "x" }, "spec": {} });
    for tried in [for_x("tried", "Admin", 0, &[("Deny", "y")]), own] {
        let mut message = message_for(&[kept.clone(), audited(tried.clone())]).unwrap();
        let would_be = message.audited.take().map(|audited| *audited);
        assert_eq!(would_be, message_for(&[kept.clone(), tried]));
        assert_eq!(Some(message), message_for(std::slice::from_ref(&kept)));
    }
}

#[test]
fn audited_node_keeps_its_way_to_the_control_plane() {
    let policy = json!({ "kind": "NodePolicy", "metadata": { "name": "closed" }, "spec": {} });
    let mut cache = cluster(&[audited(policy)]);
    let members = json!({
        "metadata": { "name": "kubernetes", "namespace": "default" }, "addressType": "IPv4",
        "ports": [{ "port": 6443 }], "endpoints": [{ "addresses": ["198.18.0.11"] }],
    });
    set(&mut cache.endpoint_slices, members);
    let message = compiled(&cache, &mut Memory::default()).of_node("n2")[&NODE].of(NODE);
    let audited = message.audited.unwrap();
    assert!(!message.isolates_ingress && audited.isolates_ingress);
    assert_eq!(audited.ingress[1].blocks[0].cidr, "198.18.0.11/32");
}

#[test]
fn thousand_rules_are_built_once_for_thousand_groups() {
    let policy = |number: usize| {
        let rules = (0..25).map(|rule| {
            let pods = json!({ "podSelector": { "matchLabels": { "pod": format!("p{}", number * 25 + rule) } } });
            json!({ "action": "Deny", "from": [{ "pods": pods }] })
        });
        let spec = json!({ "tier": "Admin", "subject": { "namespaces": {} }, "ingress": Vec::from_iter(rules) });
        json!({ "metadata": { "name": format!("c{number}") }, "spec": spec })
    };
    let mut cache = cluster(&Vec::from_iter((0..40).map(policy)));
    let add = |cache: &mut Cache, name: &str| {
        let pod = pod("x", name, json!({}));
        cache.pods.set(pod.object_name(), Some(Arc::new(pod)));
    };
    (0..999).for_each(|number| add(&mut cache, &format!("p{number}")));
    let mut memory = Memory::default();
    let mut step = |what: &str, cache: &Cache| {
        let began = std::time::Instant::now();
        let of_node = compiled(cache, &mut memory).of_node("n1");
        println!("{what}: {:?}", began.elapsed());
        let first = Arc::clone(of_node.values().next().unwrap());
        assert!(of_node.values().all(|rules| Arc::ptr_eq(rules, &first)));
        first
    };
    let first = step("all", &cache);
    add(&mut cache, "bystander");
    assert!(Arc::ptr_eq(&first, &step("a subject", &cache)));
    let mut reported = policy(0);
    reported["status"] = json!({ "conditions": [{ "type": "Accepted" }] });
    set(&mut cache.cluster_network_policies, reported);
    assert!(Arc::ptr_eq(&first, &step("a status", &cache)));
    add(&mut cache, "p999");
    assert_eq!(step("a peer", &cache).admin_ingress.len(), 1_000);
}
