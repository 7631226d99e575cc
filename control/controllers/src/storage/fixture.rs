//! Claims and volumes for the tests of plans.

use std::sync::Arc;

use fairlead_objects::{Cache, Object, Table};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

use crate::workload::fixture::{self, patched};

pub(crate) fn put<K: Object>(table: &mut Table<K>, object: K) {
    table.set(object.object_name(), Some(Arc::new(object)));
}

/// The nodes `n1` and `n2`, and the classes `local`, `manual`, `disk` (all delayed) and `now`.
pub(crate) fn world() -> Cache {
    let mut cache = Cache::default();
    for name in ["n1", "n2"] {
        let node = json!({"metadata": {"name": name, "labels": {"zone": name}}, "status": {"allocatable": {"pods": "9"}}});
        put(&mut cache.nodes, patched(node, &[]));
    }
    for (name, provisioner, mode) in [
        ("local", "local.fairlead.io", "WaitForFirstConsumer"),
        (
            "manual",
            "kubernetes.io/no-provisioner",
            "WaitForFirstConsumer",
        ),
        ("disk", "disk.example.com", "WaitForFirstConsumer"),
        ("now", "disk.example.com", "Immediate"),
    ] {
        let class = json!({"metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": mode});
        put(&mut cache.storage_classes, patched(class, &[]));
    }
    cache
}

/// `shop/data`, for 1Gi.
pub(crate) fn claim(patches: &[Value]) -> PersistentVolumeClaim {
    let base = json!({
        "metadata": {"name": "data", "namespace": "shop", "uid": "c1"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        "status": {"phase": "Pending"},
    });
    patched(base, patches)
}

/// A free volume of 1Gi.
pub(crate) fn volume(name: &str, patches: &[Value]) -> PersistentVolume {
    let base = json!({
        "metadata": {"name": name, "uid": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}},
        "status": {"phase": "Available"},
    });
    patched(base, patches)
}

/// A pod on `n1` that uses [`claim`].
pub(crate) fn user(name: &str, patch: Value) -> Pod {
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    fixture::pod(name, &[json!({"spec": {"volumes": volumes}}), patch])
}

pub(crate) fn spec(members: Value) -> Value {
    json!({"spec": members})
}

pub(crate) fn of_class(name: &str) -> Value {
    spec(json!({"storageClassName": name}))
}

/// Makes [`claim`] one that is bound to the volume `v`.
pub(crate) fn bound() -> Value {
    json!({
        "metadata": {"annotations": {super::BIND_COMPLETED: "yes"}},
        "spec": {"volumeName": "v"},
        "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}},
    })
}

/// Makes a [`volume`] one that is bound to [`claim`].
pub(crate) fn taken() -> Value {
    json!({"spec": {"claimRef": {"namespace": "shop", "name": "data", "uid": "c1"}}, "status": {"phase": "Bound"}})
}

pub(crate) fn csi() -> Value {
    spec(json!({"csi": {"driver": "disk.example.com", "volumeHandle": "h"}}))
}
