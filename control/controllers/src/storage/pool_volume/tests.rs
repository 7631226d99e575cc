use control_fixtures::{now, patched, storage::*};
use fairlead_api::storage::{self, SELECTED_NODE, copies::PoolVolume, local};
use fairlead_api::tenancy::TENANT;
use fairlead_objects::{Cache, ObjectName, annotation, pools, volume_matching};
use serde_json::{Value, json};

use super::plan::{Seen, plan};
use crate::storage::claim as binder;

const GIB: i64 = 1 << 30;
const NAME: &str = "pvc-c1";
const TRUSTED: &str = "node-restriction.kubernetes.io/trusted";

/// `shop/data` has selected `n1`, and has its pending PersistentVolume.
fn begun(mut cache: Cache, class: &str, patch: Value) -> Cache {
    let selected = json!({"metadata": {"annotations": {SELECTED_NODE: "n1"}}});
    let own = claim(&[of_class(class), selected, patch]);
    let made = binder::plan(&own, &cache, now()).volume.unwrap();
    put(&mut cache.persistent_volumes, made);
    put(&mut cache.persistent_volume_claims, own);
    cache
}

/// Applies one plan, and returns its events.
fn step(cache: &mut Cache) -> String {
    let (name, before) = (ObjectName::cluster(NAME), cache.clone());
    let seen = Seen::of(&name, &before);
    let planned = plan(seen, &before);
    if let Some(claim) = planned.claim {
        put(&mut cache.persistent_volume_claims, claim);
    }
    if let Some(volume) = planned.volume {
        put(&mut cache.persistent_volumes, volume);
    }
    if let Some(record) = planned.record {
        put(&mut cache.pool_volumes, record);
    }
    if planned.removal.is_some() && cache.pool_volumes.set(name.clone(), None).is_none() {
        cache.persistent_volumes.set(name, None);
    }
    Vec::from_iter(planned.events.into_iter().map(|event| event.2)).join("; ")
}

fn record(cache: &Cache) -> Option<&PoolVolume> {
    let found = cache.pool_volumes.get(&ObjectName::cluster(NAME));
    found.map(AsRef::as_ref)
}

/// Both nodes report the same.
fn report(cache: &mut Cache, copy: Value) {
    let copies = ["n1", "n2"].map(|node| patched::<Value>(copy.clone(), &[json!({"node": node})]));
    let status = json!({"epoch": 1, "primary": "n1", "current": ["n1", "n2"], "copies": copies});
    let changed = patched(json!(record(cache)), &[json!({"status": status})]);
    put(&mut cache.pool_volumes, changed);
}

fn change_volume(cache: &mut Cache, patch: Value) {
    let seen = Seen::of(&ObjectName::cluster(NAME), cache).volume;
    let changed = patched(json!(seen), &[patch]);
    put(&mut cache.persistent_volumes, changed);
}

fn confirmed(cache: &Cache) -> Option<i64> {
    local::confirmed_bytes(Seen::of(&ObjectName::cluster(NAME), cache).volume?)
}

#[test]
fn volume_is_made_grown_and_deleted_as_its_nodes_confirm() {
    let mut cache = begun(with_pools(&[4, 4]), "replicated", json!({}));
    step(&mut cache);
    let made = &record(&cache).unwrap().spec;
    assert_eq!(made.nodes, ["n1", "n2"]);
    assert_eq!((made.port, confirmed(&cache)), (Some(28_000), Some(0)));
    report(&mut cache, json!({"sizeBytes": GIB}));
    assert_eq!(step(&mut cache), "Successfully provisioned volume pvc-c1");
    assert_eq!(confirmed(&cache), Some(GIB));

    change_volume(&mut cache, spec(json!({"capacity": {"storage": "5Gi"}})));
    assert!(step(&mut cache).starts_with("the pool of node n1 lacks 1032 MiB"));
    change_volume(&mut cache, spec(json!({"capacity": {"storage": "2Gi"}})));
    step(&mut cache);
    assert_eq!(record(&cache).unwrap().spec.size_bytes, 2 * GIB);
    assert_eq!(confirmed(&cache), Some(GIB));
    report(&mut cache, json!({"sizeBytes": 9 * GIB}));
    step(&mut cache);
    assert_eq!(confirmed(&cache), Some(2 * GIB));

    change_volume(&mut cache, json!({"status": {"phase": "Released"}}));
    step(&mut cache);
    step(&mut cache);
    assert!(record(&cache).unwrap().spec.is_deleted);
    report(&mut cache, json!({"disk": "Deleted"}));
    step(&mut cache);
    assert!(record(&cache).is_none() && confirmed(&cache).is_some());
    step(&mut cache);
    assert_eq!(cache.persistent_volumes.count(), 0);
}

#[test]
fn data_stays_while_it_is_retained_or_a_clone_needs_it() {
    for (policy, is_cloned, is_deleted) in [
        ("Retain", false, false),
        ("Delete", true, false),
        ("Delete", false, true),
    ] {
        let mut cache = begun(with_pools(&[4, 4]), "replicated", json!({}));
        step(&mut cache);
        report(&mut cache, json!({"sizeBytes": GIB}));
        step(&mut cache);
        if is_cloned {
            let clone = json!({"metadata": {"name": "clone"}, "spec": {"source": NAME}});
            put(&mut cache.pool_volumes, patched(clone, &[]));
        }
        let released = json!({"spec": {"persistentVolumeReclaimPolicy": policy}, "status": {"phase": "Released"}});
        change_volume(&mut cache, released);
        step(&mut cache);
        assert_eq!(record(&cache).unwrap().spec.is_deleted, is_deleted);
    }
}

#[test]
fn claim_that_its_node_cannot_serve_returns_to_the_scheduler() {
    let node_of = |cache: &Cache, key: &str| {
        let own = cache.persistent_volume_claims.iter().next().unwrap();
        annotation(own.as_ref(), key).map(str::to_owned)
    };
    for (sizes, class, expected) in [
        (&[][..], "pool", "node n1 has no pool"),
        (&[0, 4][..], "pool", "lacks 1024 MiB"),
        (&[4, 1][..], "replicated", "capacity for the second copy"),
        (&[4, 4][..], "replicated", "the disk fails"),
    ] {
        let mut cache = begun(with_pools(sizes), class, json!({}));
        let mut told = step(&mut cache);
        if told.is_empty() {
            report(&mut cache, json!({"problem": "the disk fails"}));
            told = step(&mut cache);
        }
        assert!(told.contains(expected), "{told}");
        assert!(record(&cache).is_none_or(|record| record.spec.is_deleted));
        assert_eq!(node_of(&cache, SELECTED_NODE), None);
        assert_eq!(node_of(&cache, local::FAILED_NODES).unwrap(), "n1");
    }
}

#[test]
fn user_cannot_select_a_node_that_the_class_of_two_copies_excludes() {
    let mut cache = with_pools(&[4, 4]);
    let node = json!({"metadata": {"name": "n2", "labels": {TRUSTED: "yes"}}});
    put(&mut cache.nodes, patched(node, &[]));
    let class = json!(
        **cache
            .storage_classes
            .get(&ObjectName::cluster("replicated"))
            .unwrap()
    );
    let terms = json!([{"matchLabelExpressions": [{"key": TRUSTED, "values": ["yes"]}]}]);
    let class = patched(class, &[json!({"allowedTopologies": terms})]);
    put(&mut cache.storage_classes, class);
    let mut cache = begun(cache, "replicated", json!({}));
    let told = step(&mut cache);
    assert!(
        told.contains("n1 is outside the allowedTopologies"),
        "{told}"
    );
    assert!(record(&cache).is_none());
}

#[test]
fn tenant_gets_no_volume_where_its_deleted_ones_would_pile_up() {
    let silent = json!({fairlead_api::network::SILENT_SINCE: "2026-01-01T00:00:00Z"});
    for (is_tenant, deleted_count, annotations, expected) in [
        (true, 31, json!({}), ""),
        (true, 32, json!({}), "are still being deleted"),
        (true, 0, silent.clone(), "does not answer"),
        (false, 32, silent, ""),
    ] {
        let mut cache = with_pools(&[4, 4]);
        let labels = json!({TENANT: is_tenant.to_string()});
        let home = json!({"metadata": {"name": "shop", "labels": labels}});
        put(&mut cache.namespaces, patched(home, &[]));
        let node = json!({"metadata": {"name": "n1", "annotations": annotations}});
        put(&mut cache.nodes, patched(node, &[]));
        for number in 0..deleted_count {
            let request = json!({"nodes": ["n1"], "namespace": "shop", "isDeleted": true});
            let old = json!({"metadata": {"name": format!("old-{number}")}, "spec": request});
            put(&mut cache.pool_volumes, patched(old, &[]));
        }
        let mut cache = begun(cache, "pool", json!({}));
        let told = step(&mut cache);
        assert!(told.contains(expected), "{told}");
        assert_eq!(record(&cache).is_some(), expected.is_empty(), "{told}");
    }
}

#[test]
fn claim_does_not_wait_for_a_node_that_dies_before_its_volume_is_made() {
    for (node, size_bytes) in [("n1", 0), ("n2", 0), ("n1", GIB)] {
        let mut cache = begun(with_pools(&[4, 4]), "replicated", json!({}));
        step(&mut cache);
        report(&mut cache, json!({"sizeBytes": size_bytes}));
        let conditions = json!([{"type": "Ready", "status": "Unknown"}]);
        let dead = json!({"metadata": {"name": node}, "status": {"conditions": conditions}});
        put(&mut cache.nodes, patched(dead, &[]));
        let told = step(&mut cache);
        if size_bytes > 0 {
            assert_eq!(told, "Successfully provisioned volume pvc-c1");
            continue;
        }
        let expected = format!("node {node} failed to provision the volume: it does not answer");
        assert_eq!(told, expected);
        step(&mut cache);
        let other = record(&cache).unwrap().peer_of(node).unwrap();
        let status = json!({"status": {"copies": [{"node": other, "disk": "Deleted"}]}});
        let changed = patched(json!(record(&cache)), &[status]);
        put(&mut cache.pool_volumes, changed);
        step(&mut cache);
        assert!(record(&cache).is_none());
    }
}

#[test]
fn restored_record_of_a_new_volume_is_not_given_up() {
    let mut cache = begun(with_pools(&[4, 4]), "replicated", json!({}));
    step(&mut cache);
    report(&mut cache, json!({"epoch": 4, "problem": "restored"}));
    assert_eq!(step(&mut cache), "");
    assert!(!record(&cache).unwrap().spec.is_deleted);
}

#[test]
fn claim_starts_only_from_a_source_that_is_its_own_and_fits() {
    let from = |name: &str| json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": name});
    let of_bank = patched::<Value>(from("own"), &[json!({"namespace": "bank"})]);
    let small = json!({"requests": {"storage": "1Mi"}});
    for (request, expected) in [
        (json!({"dataSource": from("own")}), ""),
        (json!({"dataSource": from("forged")}), "is not ready yet"),
        (json!({"dataSource": from("none")}), "does not exist"),
        (json!({"dataSourceRef": of_bank}), "the claim's namespace"),
        (
            json!({"dataSource": from("own"), "volumeMode": "Block"}),
            "has another volumeMode",
        ),
        (
            json!({"dataSource": from("own"), "resources": small}),
            "request at least that",
        ),
    ] {
        let mut cache = with_pools(&[4]);
        add_snapshot(&mut cache, "n1");
        let forged = json!({"metadata": {"namespace": "shop", "name": "forged", "uid": "s2"}, "status": {"boundVolumeSnapshotContentName": "content"}});
        put(&mut cache.volume_snapshots, patched(forged, &[]));
        let mut cache = begun(cache, "pool", spec(request));
        let told = step(&mut cache);
        assert!(told.ends_with(expected), "{told}");
        let source = record(&cache).map(|record| record.spec.source.as_str());
        assert_eq!(source, expected.is_empty().then_some("snapshot-s1"));
    }
}

#[test]
fn claim_from_a_snapshot_takes_no_free_volume_with_other_data() {
    let mut cache = with_pools(&[4]);
    let retained = volume("v", &[in_pool(), of_class("pool")]);
    put(&mut cache.persistent_volumes, retained);
    for (request, expected) in [(json!({}), 1), (from_snapshot(), 0)] {
        let own = claim(&[of_class("pool"), request]);
        assert_eq!(volume_matching::available(&own, &cache).len(), expected);
    }
}

#[test]
fn restore_without_capacity_says_so_before_a_pod_finds_a_node() {
    let mut cache = with_pools(&[1, 4]);
    add_snapshot(&mut cache, "n1");
    let own = claim(&[of_class("pool"), from_snapshot()]);
    let told = &binder::plan(&own, &cache, now()).events[0];
    assert!(told.2.contains("node n1 lacks 1024 MiB"), "{told:?}");
}

#[test]
fn second_copy_goes_to_another_zone_then_to_most_capacity() {
    let first = ["n1".to_owned()];
    let mut cache = with_pools(&[9, 4, 8]);
    let best = |cache: &Cache, port| pools::second_node(cache, None, GIB, port, &first);
    assert_eq!(best(&cache, None).unwrap(), "n3");
    let far = json!({"metadata": {"name": "n2", "labels": {"topology.kubernetes.io/zone": "b"}}});
    put(&mut cache.nodes, patched(far, &[]));
    assert_eq!(best(&cache, None).unwrap(), "n2");
    put(&mut cache.pool_volumes, two_copies(&[]));
    assert_eq!(best(&cache, Some(28_000)).unwrap(), "n3");
    assert_eq!(pools::free_port(&cache, &first), Some(28_001));
}

#[test]
fn second_copy_stays_on_the_nodes_that_its_pod_trusts() {
    let affinity = |keys: &[&str]| {
        let terms = keys
            .iter()
            .map(|key| json!({"matchExpressions": [{"key": key, "operator": "Exists"}]}));
        let required = json!({"nodeSelectorTerms": Value::from_iter(terms)});
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}})
    };
    for (request, expected) in [
        (json!({"nodeSelector": {TRUSTED: "yes"}}), "n2"),
        (json!({"nodeSelector": {"zone": "n1"}}), "n3"),
        (affinity(&[TRUSTED]), "n2"),
        (affinity(&[TRUSTED, "zone"]), "n3"),
    ] {
        let mut cache = with_pools(&[4, 4, 8]);
        let trusted = json!({"metadata": {"name": "n2", "labels": {TRUSTED: "yes"}}});
        put(&mut cache.nodes, patched(trusted, &[]));
        put(&mut cache.pods, user("a", spec(request)));
        let mut cache = begun(cache, "replicated", json!({}));
        step(&mut cache);
        assert_eq!(record(&cache).unwrap().spec.nodes, ["n1", expected]);
    }
}

#[test]
fn replaced_copy_goes_to_a_trusted_node_while_no_pod_exists() {
    let mut cache = with_pools(&[4, 4, 8, 4]);
    let terms = json!([{"matchExpressions": [{"key": TRUSTED, "operator": "Exists"}]}]);
    let record = two_copies(&[spec(json!({"trustedNodes": terms}))]);
    let (port, nodes) = (record.spec.port, record.spec.nodes.clone());
    put(&mut cache.pool_volumes, record);
    let best = |cache: &Cache| pools::second_node(cache, None, GIB, port, &nodes);
    assert_eq!(best(&cache), None);
    let trusted = json!({"metadata": {"name": "n4", "labels": {TRUSTED: "yes"}}});
    put(&mut cache.nodes, patched(trusted, &[]));
    assert_eq!(best(&cache).unwrap(), "n4");

    let far = json!([{"matchLabelExpressions": [{"key": "zone", "values": ["far"]}]}]);
    let class = json!({"metadata": {"name": "far"}, "provisioner": "p", "allowedTopologies": far});
    put(&mut cache.storage_classes, patched(class, &[]));
    let retained = volume("v", &[in_pool(), of_class("far")]);
    put(&mut cache.persistent_volumes, retained);
    assert_eq!(best(&cache), None);
}

#[test]
fn clone_trusts_as_its_source_until_its_own_pod_has_rules() {
    let terms = |value: &str| json!([{"matchExpressions": [{"key": TRUSTED, "operator": "In", "values": [value]}]}]);
    let mut cache = with_pools(&[4, 4, 8]);
    let trusted = json!({"metadata": {"name": "n2", "labels": {TRUSTED: "yes"}}});
    put(&mut cache.nodes, patched(trusted, &[]));
    add_snapshot(&mut cache, "n1");
    let source = json!(**cache.pool_volumes.iter().next().unwrap());
    let source = patched(source, &[spec(json!({"trustedNodes": terms("yes")}))]);
    put(&mut cache.pool_volumes, source);
    let mut cache = begun(cache, "replicated", from_snapshot());
    step(&mut cache);
    assert_eq!(record(&cache).unwrap().spec.nodes, ["n1", "n2"]);
    report(&mut cache, json!({"sizeBytes": GIB}));
    step(&mut cache);
    for (selector, expected) in [
        (json!({}), "yes"),
        (json!({TRUSTED: "more"}), "more"),
        (json!({}), "more"),
    ] {
        let pod = user("a", spec(json!({"nodeSelector": selector})));
        put(&mut cache.pods, pod);
        step(&mut cache);
        let kept = &record(&cache).unwrap().spec.trusted_nodes;
        assert_eq!(json!(kept), terms(expected));
    }
}

#[test]
fn claims_of_one_pod_get_the_same_two_nodes() {
    let mut cache = with_pools(&[4, 4, 8]);
    let logs = claim(&[json!({"metadata": {"name": "logs", "uid": "c2"}})]);
    put(&mut cache.persistent_volume_claims, logs);
    let named = json!({"metadata": {"name": "pvc-c2"}});
    put(&mut cache.pool_volumes, two_copies(&[named]));
    let volumes =
        ["data", "logs"].map(|it| json!({"name": it, "persistentVolumeClaim": {"claimName": it}}));
    put(
        &mut cache.pods,
        user("a", spec(json!({"volumes": volumes}))),
    );
    let mut cache = begun(cache, "replicated", json!({}));
    step(&mut cache);
    assert_eq!(record(&cache).unwrap().spec.nodes, ["n1", "n2"]);
    let made = cache.persistent_volumes.iter().next().unwrap();
    let mut nodes = cache.nodes.iter();
    assert!(nodes.all(|node| storage::reaches(made, node)));
}
