//! Cancels the restores of claims that were under way when a backup was taken.
//!
//! Such a restore may have ended since, and pods may have written to its volume. If it went on, it would overwrite or
//! delete that volume.

use std::collections::BTreeSet;

use fairlead_api::{
    k8s_openapi::{
        api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod},
        apimachinery::pkg::apis::meta::v1::ObjectMeta,
    },
    storage::{self, local::CONFIRMED_BYTES},
    volume_backup::{BackupOperation, VolumeBackupRun},
};
use fairlead_store::Entry;
use serde_json::{Value, json};

use super::lost_site::{Changes, apply, edit, objects, remove_annotations};

/// Drops their runs, movers and temporary claims, and retains their volumes. Each claim then gets a new run.
pub(super) fn cancel(entries: &mut Vec<Entry>) {
    let (mut changes, mut runs, mut claims) = (Changes::new(), BTreeSet::new(), BTreeSet::new());
    for (entry, run) in objects::<VolumeBackupRun>(entries) {
        if run.spec.operation == BackupOperation::Restore && !run.has_ended() {
            changes.insert(entry.key.clone(), None);
            runs.extend(run.metadata.uid);
        }
    }
    if runs.is_empty() {
        return;
    }
    let is_part = |metadata: &ObjectMeta| {
        let mut owners = metadata.owner_references.iter().flatten();
        owners.any(|owner| runs.contains(&owner.uid))
    };
    let movers = objects::<Pod>(entries).filter(|(_, pod)| is_part(&pod.metadata));
    changes.extend(movers.map(|(entry, _)| (entry.key.clone(), None)));
    for (entry, claim) in objects::<PersistentVolumeClaim>(entries) {
        if is_part(&claim.metadata) {
            changes.insert(entry.key.clone(), None);
            claims.extend(claim.metadata.uid);
        }
    }
    for (entry, volume) in objects::<PersistentVolume>(entries) {
        if storage::claim_uid(&volume).is_some_and(|uid| claims.contains(uid)) {
            changes.extend(edit::<PersistentVolume>(entry, retain));
        }
    }
    apply(entries, changes);
}

fn retain(volume: &mut Value) {
    volume["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
    // A volume that is still pending is deleted whatever its policy.
    remove_annotations(volume, &[CONFIRMED_BYTES]);
}
