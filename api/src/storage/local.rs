//! The volumes that agents provision. For a file, the PersistentVolume is the only record of what a node should keep.
//! A volume in a [pool](super::pool) has the same life, but its PoolVolume names the nodes.

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, PersistentVolume};

/// The provisioner in a StorageClass, and the driver in its volumes.
pub const DRIVER: &str = "local.fairlead.io";
/// The volume attribute that names the node with the data.
pub const NODE: &str = "node";
/// The annotation of a volume with the size in bytes that its node has confirmed. It is 0 until the data exist.
pub const CONFIRMED_BYTES: &str = "local.fairlead.io/confirmed-bytes";
/// The annotation of a claim with the nodes that could not provision it, separated by commas.
pub const FAILED_NODES: &str = "local.fairlead.io/failed-nodes";
/// The finalizer that keeps a volume until its node has deleted the data.
pub const FINALIZER: &str = "local.fairlead.io/reclaim";

/// Whether agents serve a driver themselves.
pub fn is_own(driver: &str) -> bool {
    [DRIVER, super::pool::DRIVER].contains(&driver)
}

/// The source of a local volume, in a file or in a pool; `None` for other volumes.
pub fn source(volume: &PersistentVolume) -> Option<&CSIPersistentVolumeSource> {
    let source = volume.spec.as_ref()?.csi.as_ref();
    source.filter(|source| is_own(&source.driver))
}

/// The node that holds a local volume in a file.
pub fn node(volume: &PersistentVolume) -> Option<&str> {
    let source = source(volume).filter(|source| source.driver == DRIVER)?;
    let attributes = source.volume_attributes.as_ref()?;
    attributes.get(NODE).map(String::as_str)
}

/// See [`CONFIRMED_BYTES`]. An object that somebody wrote for retained data has none.
pub fn confirmed_bytes(volume: &PersistentVolume) -> Option<i64> {
    volume
        .metadata
        .annotations
        .as_ref()?
        .get(CONFIRMED_BYTES)?
        .parse()
        .ok()
}

/// Whether the node has still to create the data.
pub fn is_pending(volume: &PersistentVolume) -> bool {
    source(volume).is_some() && confirmed_bytes(volume) == Some(0)
}

/// Whether the node is to delete the data. Nothing else makes it do so, least of all a missing object.
pub fn is_condemned(volume: &PersistentVolume) -> bool {
    source(volume).is_some()
        && super::phase(volume) == "Released"
        && super::reclaim_policy(volume) == "Delete"
        && super::claim_uid(volume).is_some()
}
