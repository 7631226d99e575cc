use control_fixtures::{now, patched, storage::*, terminating};
use fairlead_api::storage::{
    pool,
    snapshot::{GROUP, IS_DEFAULT_CLASS, VolumeSnapshot, VolumeSnapshotContent, are_bound},
};
use fairlead_objects::{Cache, Object, ObjectName, annotation};
use serde_json::{Value, json};

use super::{Drivers, binding, content};

const GIB: i64 = 1 << 30;
const FOREIGN: &str = "disk.example.com";

/// The claim `shop/data` of a driver, the snapshot `shop/s` of it, and space for that on `n1`.
fn cluster(driver: &str, class: Value) -> Cache {
    let mut cache = world();
    let source = spec(json!({"csi": {"driver": driver, "volumeHandle": "v"}}));
    put(
        &mut cache.persistent_volumes,
        volume("v", &[taken(), source]),
    );
    put(&mut cache.persistent_volume_claims, claim(&[bound()]));
    let metadata = json!({"name": "usual", "annotations": {IS_DEFAULT_CLASS: "true"}});
    let base = json!({"metadata": metadata, "driver": driver, "deletionPolicy": "Delete"});
    put(&mut cache.volume_snapshot_classes, patched(base, &[class]));
    put(&mut cache.volume_snapshots, snapshot(json!({})));
    let record = json!({"metadata": {"name": "v"}, "spec": {"nodes": ["n1"], "sizeBytes": GIB}});
    put(&mut cache.pool_volumes, patched(record, &[made()]));
    let capacity = json!({"metadata": {"name": "n1"}, "status": {"sizeBytes": 2 * GIB}});
    put(&mut cache.storage_pools, patched(capacity, &[]));
    cache
}

fn snapshot(patch: Value) -> VolumeSnapshot {
    let metadata = json!({"namespace": "shop", "name": "s", "uid": "u"});
    let source = json!({"persistentVolumeClaimName": "data"});
    let base = json!({"metadata": metadata, "spec": {"source": source}});
    patched(base, &[patch])
}

/// The status of a record that `n1` has made.
fn made() -> Value {
    let copy = json!({"node": "n1", "disk": "UpToDate", "sizeBytes": GIB});
    json!({"status": {"epoch": 1, "primary": "n1", "current": ["n1"], "copies": [copy]}})
}

fn the_snapshot(cache: &Cache) -> VolumeSnapshot {
    VolumeSnapshot::clone(cache.volume_snapshots.iter().next().unwrap())
}

fn the_content(cache: &Cache) -> Option<VolumeSnapshotContent> {
    let found = cache.volume_snapshot_contents.iter().next()?;
    Some(VolumeSnapshotContent::clone(found))
}

fn error(cache: &Cache) -> String {
    let found = the_snapshot(cache).status.error;
    found.unwrap_or_default().message
}

/// Carries out the plans until nothing changes. An object that would disappear stays without finalizers.
fn settle(cache: &mut Cache, drivers: Drivers) {
    for _ in 0..5 {
        let plan = binding::plan(&the_snapshot(cache), cache, drivers, now());
        put(&mut cache.volume_snapshots, plan.snapshot);
        if let Some(content) = plan.content {
            let deletion = Vec::from_iter(plan.deletes_content.then(terminating));
            let content = patched(json!(content), &deletion);
            put(&mut cache.volume_snapshot_contents, content);
        }
        if let Some(seen) = the_content(cache) {
            let plan = content::plan(&seen, cache, drivers, now());
            put(&mut cache.volume_snapshot_contents, plan.content);
            if let Some(record) = plan.record {
                put(&mut cache.pool_volumes, record);
            }
        }
    }
}

fn record_name() -> ObjectName {
    ObjectName::cluster("snapshot-u")
}

/// Lets the node take the snapshot.
fn take(cache: &mut Cache) {
    settle(cache, Drivers::All);
    let record = json!(**cache.pool_volumes.get(&record_name()).unwrap());
    put(&mut cache.pool_volumes, patched(record, &[made()]));
    settle(cache, Drivers::All);
}

fn delete_snapshot(cache: &mut Cache) {
    let deleted = patched(json!(the_snapshot(cache)), &[terminating()]);
    put(&mut cache.volume_snapshots, deleted);
    settle(cache, Drivers::All);
}

#[test]
fn snapshot_is_ready_once_its_node_has_it() {
    let mut cache = cluster(pool::DRIVER, json!({}));
    settle(&mut cache, Drivers::OnlyPools);
    assert_eq!(the_snapshot(&cache).status.ready_to_use, Some(false));
    let held = binding::protect_claims("shop", &cache, Drivers::All);
    let held = held[0].1.clone();
    assert!(binding::is_held(&held));
    put(&mut cache.persistent_volume_claims, held);

    take(&mut cache);
    let ready = the_snapshot(&cache);
    assert!(are_bound(&ready, &the_content(&cache).unwrap()));
    assert_eq!(ready.status.ready_to_use, Some(true));
    assert_eq!(ready.status.restore_size.unwrap().0, "1Gi");
    let released = binding::protect_claims("shop", &cache, Drivers::All);
    assert!(!binding::is_held(&released[0].1));
}

#[test]
fn lost_snapshot_is_not_taken_again() {
    let mut cache = cluster(pool::DRIVER, json!({}));
    take(&mut cache);
    cache.pool_volumes.set(record_name(), None);
    settle(&mut cache, Drivers::All);
    assert!(cache.pool_volumes.get(&record_name()).is_none());
    assert_eq!(the_snapshot(&cache).status.ready_to_use, Some(false));
}

#[test]
fn deletion_follows_the_policy() {
    for (policy, expected) in [("Delete", true), ("Retain", false)] {
        let mut cache = cluster(pool::DRIVER, json!({"deletionPolicy": policy}));
        take(&mut cache);
        delete_snapshot(&mut cache);
        let record = cache.pool_volumes.get(&record_name()).unwrap();
        assert_eq!(record.spec.is_deleted, expected, "{policy}");
        // It stays until the data are gone.
        assert_eq!(the_snapshot(&cache).metadata.finalizers.is_some(), expected);
        cache.pool_volumes.set(record_name(), None);
        settle(&mut cache, Drivers::All);
        let content = the_content(&cache).unwrap();
        assert_eq!(content.metadata.finalizers.is_none(), expected);
    }
}

#[test]
fn snapshot_without_finalizers_leaves_no_data() {
    let mut cache = cluster(pool::DRIVER, json!({}));
    take(&mut cache);
    let (name, left) = (ObjectName::new("shop", "s"), the_content(&cache).unwrap());
    assert!(!content::plan(&left, &cache, Drivers::All, now()).is_orphan);
    cache.volume_snapshots.set(name, None);
    assert!(content::plan(&left, &cache, Drivers::All, now()).is_orphan);
}

#[test]
fn refusal_says_what_is_in_the_way() {
    let no_default = json!({"metadata": {"annotations": null}});
    let half = json!({"parameters": {"csi.storage.k8s.io/snapshotter-secret-name": "a"}});
    for (driver, class, expected) in [
        ("local.fairlead.io", json!({}), "without snapshots"),
        (FOREIGN, no_default, "0 default classes"),
        (FOREIGN, half.clone(), "snapshotter-secret-namespace"),
        (pool::DRIVER, half, "takes none"),
    ] {
        let mut cache = cluster(driver, class);
        settle(&mut cache, Drivers::All);
        assert!(error(&cache).contains(expected), "{}", error(&cache));
        assert!(the_content(&cache).is_none());
    }
}

#[test]
fn snapshot_needs_capacity_in_the_pool_and_the_quota() {
    for (pool_bytes, quota, expected) in [(GIB, "1Gi", "no capacity"), (2 * GIB, "1Mi", "quota")] {
        let mut cache = cluster(pool::DRIVER, json!({}));
        let capacity = json!({"metadata": {"name": "n1"}, "status": {"sizeBytes": pool_bytes}});
        put(&mut cache.storage_pools, patched(capacity, &[]));
        let metadata = json!({"namespace": "shop", "name": "fairlead-tenant"});
        let quota = json!({"metadata": metadata, "spec": {"hard": {"requests.storage": quota}}});
        put(&mut cache.resource_quotas, patched(quota, &[]));
        settle(&mut cache, Drivers::All);
        assert!(error(&cache).contains(expected), "{}", error(&cache));
        assert!(cache.pool_volumes.get(&record_name()).is_none());
    }
}

#[test]
fn existing_content_goes_only_to_the_snapshot_that_it_names() {
    for (named, expected) in [
        (json!({"namespace": "shop", "name": "s"}), true),
        (json!({"namespace": "bank", "name": "s"}), false),
        (
            json!({"namespace": "shop", "name": "s", "uid": "earlier"}),
            false,
        ),
    ] {
        let mut cache = cluster(FOREIGN, json!({}));
        let source = json!({"persistentVolumeClaimName": null, "volumeSnapshotContentName": "c"});
        put(
            &mut cache.volume_snapshots,
            snapshot(spec(json!({"source": source}))),
        );
        let own =
            json!({"driver": FOREIGN, "deletionPolicy": "Delete", "volumeSnapshotRef": named});
        let content =
            json!({"metadata": {"name": "c"}, "spec": own, "status": {"readyToUse": true}});
        put(&mut cache.volume_snapshot_contents, patched(content, &[]));
        settle(&mut cache, Drivers::All);
        assert_eq!(the_snapshot(&cache).status.ready_to_use, Some(expected));
        delete_snapshot(&mut cache);
        assert_eq!(the_content(&cache).unwrap().is_terminating(), expected);
    }
}

#[test]
fn other_drivers_sidecar_gets_its_secret_and_time_to_restore() {
    let parameters = json!({
        "csi.storage.k8s.io/snapshotter-secret-name": "key-${volumesnapshot.name}",
        "csi.storage.k8s.io/snapshotter-secret-namespace": "${volumesnapshot.namespace}",
    });
    let mut cache = cluster(FOREIGN, json!({"parameters": parameters}));
    settle(&mut cache, Drivers::OnlyPools);
    assert_eq!(the_snapshot(&cache), snapshot(json!({})));

    settle(&mut cache, Drivers::All);
    let content = the_content(&cache).unwrap();
    let key = "snapshot.storage.kubernetes.io/deletion-secret-name";
    assert_eq!(annotation(&content, key), Some("key-s"));

    let source = json!({"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": "s"});
    let restored = json!({"metadata": {"name": "restored"}, "spec": {"dataSource": source}});
    put(&mut cache.persistent_volume_claims, claim(&[restored]));
    delete_snapshot(&mut cache);
    assert!(!the_content(&cache).unwrap().is_terminating());
}
