//! The kinds of `snapshot.storage.k8s.io/v1`, typed.
//!
//! Source of the names of annotations and finalizers: `pkg/utils` of kubernetes-csi/external-snapshotter.

#![expect(
    missing_docs,
    reason = "kinds/preinstalled/snapshot.txt describes the fields"
)]

use std::collections::BTreeMap;

use k8s_openapi::{
    ClusterResourceScope, NamespaceResourceScope,
    api::core::v1::ObjectReference,
    apimachinery::pkg::{
        api::resource::Quantity,
        apis::meta::v1::{ObjectMeta, Time},
    },
};
use serde::{Deserialize, Serialize};

use crate::{kind::kind, network::is_default};

/// The kinds' group.
pub const GROUP: &str = "snapshot.storage.k8s.io";
/// The annotation of the class for a driver's snapshots that name none.
pub const IS_DEFAULT_CLASS: &str = "snapshot.storage.kubernetes.io/is-default-class";

/// Writes an object's `apiVersion`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub enum ApiVersion {
    #[default]
    #[serde(rename = "snapshot.storage.k8s.io/v1")]
    V1,
}

/// A user's request for a snapshot of a claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, tag = "kind", rename_all = "camelCase")]
pub struct VolumeSnapshot {
    #[serde(skip_deserializing)]
    pub api_version: ApiVersion,
    pub metadata: ObjectMeta,
    pub spec: SnapshotSpec,
    #[serde(skip_serializing_if = "is_default")]
    pub status: SnapshotStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SnapshotSpec {
    pub source: SnapshotSource,
    #[serde(skip_serializing_if = "is_default")]
    pub volume_snapshot_class_name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SnapshotSource {
    #[serde(skip_serializing_if = "is_default")]
    pub persistent_volume_claim_name: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub volume_snapshot_content_name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SnapshotStatus {
    #[serde(skip_serializing_if = "is_default")]
    pub bound_volume_snapshot_content_name: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub creation_time: Option<Time>,
    #[serde(skip_serializing_if = "is_default")]
    pub ready_to_use: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub restore_size: Option<Quantity>,
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<SnapshotError>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotError {
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    #[serde(skip_serializing_if = "is_default")]
    pub time: Option<Time>,
}

/// A snapshot that a driver has, or is to take.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, tag = "kind", rename_all = "camelCase")]
pub struct VolumeSnapshotContent {
    #[serde(skip_deserializing)]
    pub api_version: ApiVersion,
    pub metadata: ObjectMeta,
    pub spec: ContentSpec,
    #[serde(skip_serializing_if = "is_default")]
    pub status: ContentStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContentSpec {
    pub deletion_policy: String,
    pub driver: String,
    pub source: ContentSource,
    #[serde(skip_serializing_if = "is_default")]
    pub source_volume_mode: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub volume_snapshot_class_name: Option<String>,
    pub volume_snapshot_ref: ObjectReference,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContentSource {
    #[serde(skip_serializing_if = "is_default")]
    pub volume_handle: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub snapshot_handle: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContentStatus {
    #[serde(skip_serializing_if = "is_default")]
    pub snapshot_handle: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub creation_time: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub ready_to_use: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub restore_size: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<SnapshotError>,
}

/// The driver and the parameters for a class of snapshots.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, tag = "kind", rename_all = "camelCase")]
pub struct VolumeSnapshotClass {
    #[serde(skip_deserializing)]
    pub api_version: ApiVersion,
    pub metadata: ObjectMeta,
    pub driver: String,
    pub deletion_policy: String,
    #[serde(skip_serializing_if = "is_default")]
    pub parameters: BTreeMap<String, String>,
}

kind! { @resource VolumeSnapshot, "volumesnapshots", NamespaceResourceScope, "snapshot.storage.k8s.io/v1", "v1" }
kind! { @resource VolumeSnapshotContent, "volumesnapshotcontents", ClusterResourceScope, "snapshot.storage.k8s.io/v1", "v1" }
kind! { @resource VolumeSnapshotClass, "volumesnapshotclasses", ClusterResourceScope, "snapshot.storage.k8s.io/v1", "v1" }

/// Whether both name each other. A snapshot alone proves nothing, because its author may name any content.
pub fn are_bound(snapshot: &VolumeSnapshot, content: &VolumeSnapshotContent) -> bool {
    let (own, named) = (&snapshot.metadata, &content.spec.volume_snapshot_ref);
    snapshot.status.bound_volume_snapshot_content_name == content.metadata.name
        && named.uid.is_some()
        && (&named.namespace, &named.name, &named.uid) == (&own.namespace, &own.name, &own.uid)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn snapshot_cannot_take_the_content_of_another() {
        let own = json!({"namespace": "shop", "name": "a", "uid": "1"});
        let snapshot = json!({
            "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": own,
            "spec": {"source": {"volumeSnapshotContentName": "c"}}, "status": {"boundVolumeSnapshotContentName": "c"},
        });
        let typed: VolumeSnapshot = serde_json::from_value(snapshot.clone()).unwrap();
        assert_eq!(json!(typed), snapshot);
        let other = json!({"namespace": "bank", "name": "a", "uid": "2"});
        for (named, expected) in [(own, true), (other, false)] {
            let content = json!({"metadata": {"name": "c"}, "spec": {"volumeSnapshotRef": named}});
            let content = serde_json::from_value(content).unwrap();
            assert_eq!(are_bound(&typed, &content), expected);
        }
    }
}
