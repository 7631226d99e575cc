//! The record of a volume or a snapshot in the nodes' pools, and what the nodes and the control plane tell each other
//! about it.

use std::{collections::BTreeMap, fmt, net::IpAddr, ops::RangeInclusive};

use k8s_openapi::{
    ClusterResourceScope,
    api::core::v1::NodeSelectorTerm,
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

use super::pool::StoragePoolStatus;
use crate::network::{GROUP, VERSION, is_default, kind};

/// The TCP ports of replication. Each replicated volume has its own.
pub const PORTS: RangeInclusive<u32> = 28_000..=29_999;
/// The Secret in `kube-system` from whose `key` the volumes' shared secrets are derived.
pub const KEY_SECRET: &str = "fairlead-replication";

/// LVM rounds sizes up to this.
const EXTENT_BYTES: i64 = 4 << 20;
/// DRBD's bitmap has one bit for 4 KiB.
const BYTES_PER_BITMAP_BYTE: i64 = 32 << 10;

kind! {
    /// The record of a volume or a snapshot in the nodes' pools: where its copies are, and which of them have every
    /// write. The control plane writes it. [topic: docs/reference/storage/storage-pools.md]
    PoolVolume, "poolvolumes", PoolVolumeSpec, PoolVolumeStatus
}

/// The volume's size and settings, and the nodes that must store it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PoolVolumeSpec {
    /// Required. The one or two nodes that have a copy. To move a copy of a replicated volume, replace that copy's node
    /// in this list.
    pub nodes: Vec<String>,
    /// Required. The requested size of the volume.
    pub size_bytes: i64,
    /// The namespace of its claim or its VolumeSnapshot.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// Whether it is a device without a file system.
    #[serde(skip_serializing_if = "is_default")]
    pub is_block: bool,
    /// Whether it is a snapshot, which nobody writes to.
    #[serde(skip_serializing_if = "is_default")]
    pub is_snapshot: bool,
    /// The PoolVolume from which this volume gets its initial content. The source is on the first node in `nodes`.
    /// Without a source, the volume starts empty.
    #[serde(skip_serializing_if = "is_default")]
    pub source: String,
    /// The TCP port at which the copies of a replicated volume connect to each other.
    #[serde(skip_serializing_if = "is_default")]
    pub port: Option<u32>,
    /// Restricts which nodes may get a new copy: a node must match one of these terms. An empty list allows all nodes.
    /// The terms are copied from the node selection rules of the volume's last pods, but only for labels with the
    /// prefix `node-restriction.kubernetes.io`. Otherwise the volume inherits the terms of its source.
    #[serde(skip_serializing_if = "is_default")]
    pub trusted_nodes: Vec<NodeSelectorTerm>,
    /// How long a copy may be unavailable before another node gets a new copy. With 0, an unavailable copy is not
    /// replaced automatically.
    #[serde(skip_serializing_if = "is_default")]
    pub rebuild_after_seconds: u64,
    /// The time between two comparisons of the copies. With 0, none is scheduled.
    #[serde(skip_serializing_if = "is_default")]
    pub verify_every_seconds: u64,
    /// Requests a comparison of the copies. The request is met once a comparison has ended after this time.
    #[serde(skip_serializing_if = "is_default")]
    pub verify_after: Option<Time>,
    /// A user's order to continue with one copy as the primary, although that copy may lack some writes.
    /// `netctl volume promote` sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub force: Option<ForcedPrimary>,
    /// Whether the nodes are to delete the data. Nothing else makes them delete the last copy.
    #[serde(skip_serializing_if = "is_default")]
    pub is_deleted: bool,
}

/// See [`PoolVolumeSpec::force`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ForcedPrimary {
    /// The node whose copy becomes the primary.
    pub node: String,
    /// The order counts only while `status.epoch` has this value.
    pub epoch: u64,
}

/// Which copy may be written, and the state of each.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PoolVolumeStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// A counter that rises each time the control plane makes a decision about the copies, such as choosing the
    /// primary. It is 0 before the first decision.
    pub epoch: u64,
    /// The primary, which is the node that may write to the volume.
    #[serde(skip_serializing_if = "is_default")]
    pub primary: String,
    /// The former primary, while the primary is changing. The field is cleared once the new primary reports that it has
    /// taken over. Until then, no pod mounts the volume, and no copy is overwritten.
    #[serde(skip_serializing_if = "is_default")]
    pub previous: String,
    /// The nodes whose copies have every acknowledged write.
    #[serde(skip_serializing_if = "is_default")]
    pub current: Vec<String>,
    /// Identifies the last granted request of the primary to continue writing without the second copy.
    #[serde(skip_serializing_if = "is_default")]
    pub call: String,
    /// Whether a user has chosen the primary with `spec.force`, and that node has not taken over yet.
    #[serde(skip_serializing_if = "is_default")]
    pub is_forced: bool,
    /// The nodes that have still to delete a copy that was replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub retired: Vec<String>,
    /// Since when only one copy of a replicated volume is current.
    #[serde(skip_serializing_if = "is_default")]
    pub degraded_since: Option<Time>,
    /// What each node has last reported. [key: node]
    #[serde(skip_serializing_if = "is_default")]
    pub copies: Vec<CopyStatus>,
    /// Creating, Healthy, Syncing, Degraded, Unavailable or Deleting.
    pub state: VolumeState,
    /// Why it is not healthy, and what to do.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    /// Ready: whether a copy can be used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// See [`PoolVolumeStatus::state`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum VolumeState {
    /// Its nodes have not made it yet.
    #[default]
    Creating,
    /// All its copies are current.
    Healthy,
    /// One copy catches up.
    Syncing,
    /// One copy is away or broken.
    Degraded,
    /// No copy can be used.
    Unavailable,
    /// Its nodes delete it.
    Deleting,
}

/// One node's report about its copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CopyStatus {
    /// Required. The node's name.
    pub node: String,
    /// The highest epoch that the node has seen.
    pub epoch: u64,
    /// Missing, Diskless, Inconsistent, Outdated, Consistent, UpToDate or Deleted. A copy that has lost its connection
    /// to the other copy still reports UpToDate. Only `status.current` tells whether a copy has every write.
    pub disk: Disk,
    /// The size that a pod can use. It is 0 until the copy is made.
    pub size_bytes: i64,
    /// The size of the LVM thin volume that holds the copy. When the volume is expanded, this size grows before
    /// `sizeBytes` does.
    pub backing_bytes: i64,
    /// Whether it is open for writing.
    #[serde(skip_serializing_if = "is_default")]
    pub is_primary: bool,
    /// Whether it has a connection to the other copy.
    #[serde(skip_serializing_if = "is_default")]
    pub is_connected: bool,
    /// The progress while a copy catches up.
    #[serde(skip_serializing_if = "is_default")]
    pub synced_percent: Option<u32>,
    /// The progress while the copies are compared.
    #[serde(skip_serializing_if = "is_default")]
    pub verified_percent: Option<u32>,
    /// When the last comparison ended.
    #[serde(skip_serializing_if = "is_default")]
    pub verified_time: Option<Time>,
    /// The number of bytes that differed in the last comparison.
    #[serde(skip_serializing_if = "is_default")]
    pub out_of_sync_bytes: i64,
    /// What fails on the node, and what to do.
    #[serde(skip_serializing_if = "is_default")]
    pub problem: String,
}

/// The state of a copy's data. A volume without a second copy is `Missing`, `UpToDate` or `Deleted`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Disk {
    /// The pool lacks it.
    #[default]
    Missing,
    /// DRBD has not attached it, or has given it up after an error.
    Diskless,
    /// It is a mixture of old and new blocks.
    Inconsistent,
    /// It is whole, and known to be old.
    Outdated,
    /// It is whole, and has not met its peer since it was attached.
    Consistent,
    /// The kernel knows of nothing newer.
    UpToDate,
    /// The node has deleted it, as the record asks.
    Deleted,
}

impl PoolVolume {
    /// Whether it is replicated.
    pub fn is_replicated(&self) -> bool {
        self.spec.port.is_some()
    }

    /// Whether a node has a copy, or has still to delete one.
    pub fn concerns(&self, node: &str) -> bool {
        let mut nodes = self.spec.nodes.iter().chain(&self.status.retired);
        nodes.any(|own| own == node)
    }

    /// Whether a node's copy has every acknowledged write.
    pub fn is_current(&self, node: &str) -> bool {
        self.status.current.iter().any(|own| own == node)
    }

    /// Whether it has a primary, and no change of that is under way.
    pub fn is_settled(&self) -> bool {
        !self.status.primary.is_empty() && self.status.previous.is_empty()
    }

    /// The node of the other copy.
    pub fn peer_of(&self, node: &str) -> Option<&str> {
        let mut nodes = self.spec.nodes.iter().map(String::as_str);
        nodes.find(|own| *own != node)
    }

    /// A node's last report.
    pub fn copy(&self, node: &str) -> Option<&CopyStatus> {
        self.status.copies.iter().find(|copy| copy.node == node)
    }

    /// The size that the primary has reported; 0 until every current copy exists.
    pub fn confirmed_bytes(&self) -> i64 {
        let size = |node: &str| self.copy(node).map_or(0, |copy| copy.size_bytes);
        if self.status.current.iter().all(|node| size(node) > 0) {
            size(&self.status.primary)
        } else {
            0
        }
    }

    /// What one copy can take of its pool.
    pub fn footprint_bytes(&self) -> i64 {
        footprint_bytes(self.spec.size_bytes, self.is_replicated())
    }
}

/// The size of the thin volume for that many bytes: whole extents, and at least 16 MiB.
pub fn backing_bytes(size_bytes: i64) -> i64 {
    let extents = size_bytes.saturating_add(EXTENT_BYTES - 1) / EXTENT_BYTES;
    extents.max(4) * EXTENT_BYTES
}

/// The size of the thin volume for DRBD's metadata.
pub fn metadata_bytes(size_bytes: i64) -> i64 {
    (size_bytes / BYTES_PER_BITMAP_BYTE / EXTENT_BYTES + 2) * EXTENT_BYTES
}

/// What one copy of a volume of that size can take of its pool.
pub fn footprint_bytes(size_bytes: i64, is_replicated: bool) -> i64 {
    let metadata = i64::from(is_replicated) * metadata_bytes(size_bytes);
    backing_bytes(size_bytes).saturating_add(metadata)
}

/// What a node is told about a volume.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Assignment {
    /// The record.
    pub volume: PoolVolume,
    /// The addresses of the nodes in `spec.nodes`, of one family.
    pub addresses: BTreeMap<String, IpAddr>,
    /// What two copies prove to each other. They do not connect while it is empty.
    pub secret: String,
    /// Whether a pod on this node needs the volume.
    pub is_wanted: bool,
    /// That of this node's pool.
    pub overcommit_percent: u32,
}

/// Leaves out the secret.
impl fmt::Debug for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Assignment")
            .field("volume", &self.volume)
            .field("is_wanted", &self.is_wanted)
            .finish_non_exhaustive()
    }
}

/// What a node tells the control plane.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Report {
    /// The state of its pool, without `promised_bytes`.
    Pool(StoragePoolStatus),
    /// The state of one of its copies.
    Copy {
        /// The PoolVolume's name.
        name: String,
        /// Its uid.
        uid: String,
        /// The copy.
        copy: CopyStatus,
        /// Repeated until the record makes it needless.
        request: Option<Request>,
    },
}

/// A change of the record that the primary asks for. It may arrive late, and more than once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request {
    /// To go on without its peer.
    Alone {
        /// Drawn at random after the loss. The record repeats it, so that no earlier grant passes for this one.
        call: String,
    },
    /// To count its peer as current again.
    Rejoin {
        /// The epoch that it knew before it saw both copies equal.
        epoch: u64,
    },
    /// To settle the change of the primary, because its kernel has accepted its copy.
    Promoted {
        /// The epoch that it knows.
        epoch: u64,
    },
    /// To choose the other copy, because its own cannot be used.
    Decline {
        /// The epoch that it knows.
        epoch: u64,
    },
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn size_is_confirmed_when_every_current_copy_exists() {
        for (current, second, expected) in [
            (json!(["a", "b"]), 0, 0),
            (json!(["a", "b"]), 5, 7),
            (json!(["a"]), 0, 7),
        ] {
            let copies = json!([{"node": "a", "sizeBytes": 7}, {"node": "b", "sizeBytes": second}]);
            let volume = json!({"status": {"primary": "a", "current": current, "copies": copies}});
            let volume: PoolVolume = serde_json::from_value(volume).unwrap();
            assert_eq!(volume.confirmed_bytes(), expected, "{current} {second}");
        }
    }

    #[test]
    fn footprint_counts_whole_extents_and_metadata() {
        assert_eq!(footprint_bytes(1, false), 16 << 20);
        assert_eq!(footprint_bytes((64 << 20) + 1, true), (68 + 8) << 20);
        assert_eq!(metadata_bytes(1 << 40), 40 << 20);
    }
}
