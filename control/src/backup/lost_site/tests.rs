use fairlead_api::Revision;

use super::*;

const MANAGED_FIELDS: &str = r#"[{"manager":"helm"}]"#;

/// `path` is NAME, or NAMESPACE/NAME. The uid is the name.
fn entry<K: Resource>(path: &str, mut value: Value) -> Entry {
    let name = path.rsplit('/').next().unwrap();
    value["metadata"]["name"] = json!(name);
    value["metadata"]["uid"] = json!(name);
    if let Some((namespace, _)) = path.split_once('/') {
        value["metadata"]["namespace"] = json!(namespace);
    }
    let encoded = object::encode(kinds::of::<K>(), &value, MANAGED_FIELDS);
    Entry {
        key: key::<K>(path),
        revision: Revision(7),
        value: encoded.bytes.stamp(Revision(7)),
        index: encoded.index,
    }
}

fn find<K: Resource>(entries: &[Entry], path: &str) -> Option<Value> {
    let entry = entries.iter().find(|it| it.key == key::<K>(path))?;
    Some(serde_json::from_slice(&entry.value).unwrap())
}

fn owned_by(kind: &str) -> Value {
    let owner = json!({"apiVersion": "net.fairlead.io/v1alpha1", "kind": kind, "name": "a", "uid": "a", "controller": true});
    json!({"ownerReferences": [owner]})
}

/// A claim of `shop`, and its volume of the same name.
fn bound(name: &str, driver: &str, metadata: Value) -> [Entry; 2] {
    let claim =
        json!({"metadata": metadata, "spec": {"volumeName": name}, "status": {"phase": "Bound"}});
    let spec = json!({
        "csi": {"driver": driver, "volumeHandle": name},
        "claimRef": {"namespace": "shop", "name": name, "uid": name},
    });
    [
        entry::<PersistentVolumeClaim>(&format!("shop/{name}"), claim),
        entry::<PersistentVolume>(name, json!({"spec": spec, "status": {"phase": "Bound"}})),
    ]
}

fn backup(path: &str, spec: Value, hour: u32) -> Entry {
    let result = json!({"uid": "data", "lastBackupTime": format!("2030-01-31T{hour:02}:00:00Z")});
    entry::<VolumeBackup>(path, json!({"spec": spec, "status": {"claims": [result]}}))
}

fn pod(name: &str, metadata: Value, phase: &str) -> Entry {
    let volume = json!({"name": "a", "persistentVolumeClaim": {"claimName": "data"}});
    let spec = json!({"containers": [], "nodeName": "a", "volumes": [volume]});
    let status = json!({"phase": phase, "podIP": "10.244.0.2", "qosClass": "BestEffort"});
    let pod = json!({"metadata": metadata, "spec": spec, "status": status});
    entry::<Pod>(&format!("shop/{name}"), pod)
}

#[test]
fn claim_is_restored_only_if_its_data_lay_on_the_nodes() {
    let opted_out = json!({"annotations": {"net.fairlead.io/backup": "false"}});
    for (driver, metadata, phase, expected) in [
        (
            local::DRIVER,
            json!({}),
            Some("Pending"),
            "will be restored",
        ),
        (pool::DRIVER, json!({}), Some("Pending"), "will be restored"),
        ("san.example", json!({}), Some("Bound"), ""),
        (local::DRIVER, opted_out, Some("Bound"), "is LOST"),
        (local::DRIVER, owned_by("Pod"), None, ""),
        (pool::DRIVER, owned_by("VolumeBackupRun"), None, ""),
    ] {
        let case = format!("{driver} {metadata}");
        let mut entries = Vec::from(bound("data", driver, metadata));
        entries.push(backup("shop/nightly", json!({}), 3));
        entries.push(entry::<PoolVolume>("data", json!({})));
        let told = String::from_iter(rewrite(&mut entries).iter().map(Loss::to_string));
        assert!(told.contains(expected), "{case}: {told}");
        assert_eq!(told.is_empty(), expected.is_empty(), "{case}");
        let claim = find::<PersistentVolumeClaim>(&entries, "shop/data");
        let found = claim.as_ref().and_then(|it| it["status"]["phase"].as_str());
        assert_eq!(found, phase, "{case}");
        let has_volume = find::<PersistentVolume>(&entries, "data").is_some();
        assert_eq!(has_volume, phase == Some("Bound"), "{case}");
        let has_record = find::<PoolVolume>(&entries, "data").is_some();
        assert_eq!(has_record, driver != pool::DRIVER, "{case}");
    }
}

#[test]
fn claim_gets_the_newest_backup_that_has_survived() {
    let old = json!({
        "own": "a", SELECTED_NODE: "a", BIND_COMPLETED: "yes", RESTORE_BACKUP: "0123abcd", RESTORE_OR_EMPTY: "true",
    });
    let on_node = json!({"destination": {"directory": {"claimName": "disk"}}});
    for (phase, annotations) in [
        ("Running", json!({"own": "a"})),
        ("Succeeded", json!({"own": "a", RESTORE_AT_ONCE: "true"})),
    ] {
        let mut entries = Vec::from(bound("data", local::DRIVER, json!({"annotations": old})));
        entries.extend(bound("disk", local::DRIVER, json!({})));
        entries.extend([
            pod("db", owned_by("StatefulSet"), phase),
            backup("shop/nightly", json!({}), 3),
            backup("shop/weekly", json!({}), 1),
            backup("shop/near", on_node.clone(), 5),
            backup("blog/hourly", json!({}), 9),
        ]);
        assert_eq!(
            rewrite(&mut entries)[0].to_string(),
            "shop/data will be restored by the VolumeBackup nightly. Its last known backup is of 2030-01-31T03:00:00Z."
        );
        let claim = find::<PersistentVolumeClaim>(&entries, "shop/data").unwrap();
        let source = json!({"apiGroup": GROUP, "kind": "VolumeBackup", "name": "nightly"});
        let spec = json!({"dataSource": source, "dataSourceRef": source});
        assert_eq!(claim["spec"], spec);
        assert_eq!(claim["metadata"]["uid"], "data");
        assert_eq!(claim["metadata"]["annotations"], annotations);
        assert_eq!(object::managed_fields(&entries[0].value), MANAGED_FIELDS);
    }
}

#[test]
fn unfinished_restore_begins_again_with_its_own_source() {
    let [_, reserved] = bound("data", local::DRIVER, json!({}));
    let source = json!({"apiGroup": GROUP, "kind": "VolumeBackup", "name": "weekly"});
    let metadata = json!({"annotations": {SELECTED_NODE: "a", RESTORE_FROM: "old"}});
    let claim = json!({"metadata": metadata, "spec": {"dataSourceRef": source}});
    let claim = entry::<PersistentVolumeClaim>("shop/data", claim);
    let mut entries = vec![claim, reserved, backup("shop/nightly", json!({}), 3)];
    rewrite(&mut entries);
    let claim = find::<PersistentVolumeClaim>(&entries, "shop/data").unwrap();
    assert_eq!(claim["spec"]["dataSourceRef"], source);
    let annotations = &claim["metadata"]["annotations"];
    assert_eq!(*annotations, json!({RESTORE_FROM: "old"}));
    assert_eq!(find::<PersistentVolume>(&entries, "data"), None);
}

#[test]
fn nodes_go_and_pods_without_a_controller_find_new_ones() {
    let mirror = json!({"annotations": {MIRROR_ANNOTATION: "a"}});
    let mut entries = vec![
        pod("alone", json!({}), "Running"),
        pod("done", json!({}), "Succeeded"),
        pod("web", owned_by("ReplicaSet"), "Running"),
        pod("static", mirror, "Running"),
        entry::<Node>("a", json!({})),
        entry::<CSINode>("a", json!({})),
        entry::<StoragePool>("a", json!({})),
        entry::<PoolVolume>("snapshot-a", json!({"spec": {"isSnapshot": true}})),
        entry::<VolumeAttachment>("a", json!({})),
        entry::<VolumeBackupRun>("shop/a", json!({})),
        entry::<Lease>("kube-node-lease/a", json!({})),
        entry::<Lease>("shop/leader", json!({})),
    ];
    let done = entries[1].clone();
    rewrite(&mut entries);
    let names = Vec::from_iter(entries.iter().map(|entry| entry.key.name()));
    assert_eq!(names, ["alone", "done", "leader"]);
    assert_eq!(entries[1], done);
    assert_eq!(entries[0].index.fields.get("spec.nodeName"), Some(""));
    let status = json!({"phase": "Pending", "qosClass": "BestEffort"});
    assert_eq!(
        find::<Pod>(&entries, "shop/alone").unwrap()["status"],
        status
    );
}

#[test]
fn restore_that_was_under_way_neither_fills_nor_deletes_its_volume_again() {
    for (operation, kept, policy) in [("Restore", 1, json!("Retain")), ("Backup", 4, Value::Null)] {
        let mut entries = Vec::from(bound("data", pool::DRIVER, owned_by("VolumeBackupRun")));
        entries.extend([
            entry::<VolumeBackupRun>("shop/a", json!({"spec": {"operation": operation}})),
            pod("mover", owned_by("VolumeBackupRun"), "Running"),
        ]);
        crate::backup::open_restores::cancel(&mut entries);
        assert_eq!(entries.len(), kept, "{operation}");
        let volume = find::<PersistentVolume>(&entries, "data").unwrap();
        assert_eq!(volume["spec"]["persistentVolumeReclaimPolicy"], policy);
    }
}
