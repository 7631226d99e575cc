//! The findings about tenants, and about the rules that keep namespaces apart.

use control_fixtures::{ago, patched, pod};
use fairlead_objects::Table;
use serde_json::{Value, json};

use super::{lasting, put, reading};
use crate::facts::Facts;

fn put_namespace(facts: &mut Facts, name: &str, labels: Value) {
    let namespace = json!({"metadata": {"name": name, "labels": labels}});
    put(&mut facts.objects.namespaces, patched(namespace, &[]));
}

#[test]
fn only_a_cluster_without_the_label_is_told_of_separation() {
    let told = "info SeparationOff Cluster: The rules that keep namespaces apart";
    for (labels, expected) in [
        (json!({"fairlead.io/separation": "strict"}), vec![]),
        (json!({"fairlead.io/separation": "tenants"}), vec![]),
        (json!({}), vec![told]),
    ] {
        let change = |facts: &mut Facts| put_namespace(facts, "kube-system", labels);
        lasting(change, &expected);
    }
}

#[test]
fn pods_that_separation_would_refuse_are_named() {
    let change = |facts: &mut Facts| {
        put_namespace(facts, "kube-system", json!({}));
        for (name, spec) in [
            ("a", json!({"priority": 5})),
            ("b", json!({"priority": 5, "priorityClassName": "high"})),
            ("c", json!({"securityContext": {"runAsUser": 65_521}})),
        ] {
            put(&mut facts.objects.pods, pod(name, &[json!({"spec": spec})]));
        }
    };
    let found = "info SeparationOff Cluster: The rules that keep namespaces apart, and that limit a user's \
                 selectors, streams and searches of logs, hold only for tenants, because \
                 kube-system lacks the label fairlead.io/separation. They would affect pod shop/a (a priority without \
                 a class), pod shop/c (a daemon's id).";
    lasting(change, &[found]);
}

/// A tenant with all its safeguards, in a cluster with all of its own.
fn put_tenant(facts: &mut Facts) {
    let system = json!({"metadata": {
        "name": "kube-system", "labels": {"fairlead.io/separation": "strict", "fairlead.io/static-pods": "false"},
        "annotations": {"fairlead.io/node-ranges": "198.18.0.0/24"},
    }});
    put(&mut facts.objects.namespaces, patched(system, &[]));
    put_namespace(facts, "bank", json!({"fairlead.io/tenant": "true"}));
    put_tenants_policy(facts, "Enforced");
    facts.ranged.insert("bank".to_owned());
    let objects = &mut facts.objects;
    let quota = json!({"metadata": {"namespace": "bank", "name": "fairlead-tenant"}});
    put(&mut objects.resource_quotas, patched(quota, &[]));
    let settings = json!({"metadata": {"name": "default"}, "spec": {"nodeSelector": {"node-restriction.kubernetes.io/a": "b"}}});
    put(&mut objects.proxy_settings, patched(settings, &[]));
    let vpc = json!({
        "metadata": {"name": "default"}, "spec": {"encryption": {"enabled": true}},
        "status": {"encryption": {"phase": "Enforcing"}},
    });
    put(&mut objects.vpcs, patched(vpc, &[]));
}

fn put_tenants_policy(facts: &mut Facts, reason: &str) {
    let policy = json!({
        "metadata": {"name": "fairlead-tenant-bank"}, "spec": {},
        "status": {"conditions": [{"type": "Accepted", "reason": reason}]},
    });
    let policies = &mut facts.objects.cluster_network_policies;
    put(policies, patched(policy, &[]));
}

#[track_caller]
fn with_tenant(change: impl FnOnce(&mut Facts), expected: &[&str]) {
    let both = |facts: &mut Facts| {
        put_tenant(facts);
        change(facts);
    };
    lasting(both, expected);
}

#[test]
fn tenant_that_lacks_a_safeguard_is_found() {
    with_tenant(|_| {}, &[]);
    let labels =
        json!({"fairlead.io/tenant": "true", "pod-security.kubernetes.io/enforce": "baseline"});
    with_tenant(
        |facts| put_namespace(facts, "bank", labels),
        &["warning TenantUnconfined Namespace bank: Its Pod Security level is baseline."],
    );
    with_tenant(
        |facts| put_tenants_policy(facts, "Audited"),
        &[
            "warning TenantUnconfined Namespace bank: Its cluster policy fairlead-tenant-bank is Audited.",
        ],
    );
    let on_host = json!({"metadata": {"namespace": "bank"}, "spec": {"hostNetwork": true}});
    with_tenant(
        |facts| put(&mut facts.objects.pods, pod("old", &[on_host])),
        &["warning TenantUnconfined Namespace bank: Its pod old has access to its node."],
    );
    with_tenant(
        |facts| put_namespace(facts, "new", json!({"fairlead.io/tenant": "true"})),
        &[
            "warning TenantUnconfined Namespace new: It has no cluster policy. It has no quota. It has no LimitRange.",
        ],
    );
}

#[test]
fn pool_that_outlives_its_tenant_is_found() {
    let found = "warning TenantUnconfined AddressPool fairlead-tenant-old: Its namespace old does not exist.";
    for (namespace, expected) in [("other", vec![found]), ("old", vec![])] {
        let leave = |facts: &mut Facts| {
            put_namespace(facts, namespace, json!({}));
            let spec = json!({"addresses": ["192.0.2.200"], "namespaces": ["old"]});
            let pool = json!({"metadata": {"name": "fairlead-tenant-old"}, "spec": spec});
            put(&mut facts.objects.address_pools, patched(pool, &[]));
        };
        lasting(leave, &expected);
    }
}

#[test]
fn cluster_that_lacks_a_safeguard_is_found_if_it_has_tenants() {
    let plain = |facts: &mut Facts| {
        facts.members[0].reading = Some(reading(json!({"encryptsStore": false})));
        facts.objects.vpcs = Table::default();
        facts.objects.proxy_settings = Table::default();
        put_namespace(
            facts,
            "kube-system",
            json!({"fairlead.io/separation": "tenants"}),
        );
    };
    lasting(plain, &[]);
    let found = "warning ClusterUnhardened Cluster: It has tenants. Its other namespaces are not separated. Its nodes \
                 do not encrypt their traffic. Any node can get all TLS keys. A node can claim any address. A node \
                 can add pods to the Services of kube-system. A member stores Secrets unencrypted.";
    with_tenant(plain, &[found]);
}

#[test]
fn node_with_peers_for_images_is_found_if_there_are_tenants() {
    let share = |facts: &mut Facts| {
        let vitals = reading(json!({"hasImagePeers": true}));
        facts.nodes.readings.insert("n1".to_owned(), vitals.into());
    };
    lasting(share, &[]);
    let found = "warning ClusterUnhardened Cluster: It has tenants. Another node can choose the images that node n1 runs.";
    with_tenant(share, &[found]);
}

#[test]
fn member_that_shares_its_disk_with_a_tenants_pod_is_found() {
    let found = "warning ClusterUnhardened Cluster: It has tenants. A tenant has a pod on the machine of member n1,";
    for (namespace, size_gib, expected) in [
        ("bank", 100_u64, vec![found]),
        ("bank", 80, vec![]),
        ("shop", 100, vec![]),
    ] {
        let share = |facts: &mut Facts| {
            let disk = json!({"disk": {"capacityBytes": size_gib << 30}});
            "n1".clone_into(&mut facts.members[0].name);
            facts.members[0].reading = Some(reading(disk));
            let location = json!({"metadata": {"namespace": namespace}});
            put(&mut facts.objects.pods, pod("writer", &[location]));
        };
        with_tenant(share, &expected);
    }
}

#[test]
fn encryption_is_no_safeguard_while_nodes_accept_plain_packets() {
    let found = "warning ClusterUnhardened Cluster: It has tenants. Its nodes do not encrypt their traffic.";
    for (rotating, expected) in [(false, vec![found]), (true, vec![])] {
        let stall = |facts: &mut Facts| {
            let status = json!({"phase": "Switching", "rotating": rotating, "since": ago(0)});
            let vpc = json!({
                "metadata": {"name": "default"}, "spec": {"encryption": {"enabled": true}},
                "status": {"encryption": status},
            });
            put(&mut facts.objects.vpcs, patched(vpc, &[]));
        };
        with_tenant(stall, &expected);
    }
}

#[test]
fn selector_that_a_node_can_satisfy_by_itself_is_no_safeguard() {
    let found = "warning ClusterUnhardened Cluster: It has tenants. Any node can get all TLS keys. Any node can take \
                 the VIPs of AddressPool dmz.";
    for (key, expected) in [
        ("edge", vec![found]),
        ("node-restriction.kubernetes.io/edge", vec![]),
    ] {
        let select = |facts: &mut Facts| {
            let settings =
                json!({"metadata": {"name": "default"}, "spec": {"nodeSelector": {key: "yes"}}});
            put(&mut facts.objects.proxy_settings, patched(settings, &[]));
            let announcers = json!([{"nodeSelector": {"matchLabels": {key: "yes"}}}]);
            let spec = json!({"addresses": ["192.0.2.200"], "announcers": announcers});
            let pool = json!({"metadata": {"name": "dmz"}, "spec": spec});
            put(&mut facts.objects.address_pools, patched(pool, &[]));
        };
        with_tenant(select, &expected);
    }
}

#[test]
fn class_that_pairs_untrusted_nodes_is_found() {
    const TRUSTED: &str = "node-restriction.kubernetes.io/storage";
    let found = "warning ClusterUnhardened Cluster: It has tenants. Any node can become another's peer in DRBD by \
                 StorageClass fast.";
    for (replicas, keys, expected) in [
        ("2", vec![], vec![found]),
        ("2", vec![TRUSTED, "zone"], vec![found]),
        ("2", vec![TRUSTED], vec![]),
        ("1", vec![], vec![]),
    ] {
        let offer = |facts: &mut Facts| {
            let term =
                |key: &&str| json!({"matchLabelExpressions": [{"key": key, "values": ["yes"]}]});
            let class = json!({
                "metadata": {"name": "fast"}, "provisioner": fairlead_api::storage::pool::DRIVER,
                "parameters": {"replicas": replicas}, "allowedTopologies": Vec::from_iter(keys.iter().map(term)),
            });
            put(&mut facts.objects.storage_classes, patched(class, &[]));
        };
        with_tenant(offer, &expected);
    }
}
