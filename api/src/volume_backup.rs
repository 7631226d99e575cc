//! `net.fairlead.io/v1alpha1` VolumeBackup, typed, and the annotations that concern backups of claims.

pub mod mover;
mod run;

use std::collections::BTreeMap;

use k8s_openapi::{
    NamespaceResourceScope,
    api::core::v1::{PersistentVolumeClaim, TypedObjectReference},
    apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

pub use self::run::{
    BackupOperation, BackupPhase, VolumeBackupRun, VolumeBackupRunSpec, VolumeBackupRunStatus,
    backup_rule, is_owned_by_run, source_rule,
};
use crate::network::{GROUP, VERSION, is_default, kind};
use crate::selector;

/// With the value `false`, this annotation says that a claim needs no backup.
pub const BACKUP: &str = "net.fairlead.io/backup";

/// The annotation of a pod with a command whose output is saved instead of a claim's files.
pub const COMMAND: &str = "net.fairlead.io/backup-command";
/// The annotation of a pod with the path at which a restore puts that output, within the volume.
pub const COMMAND_FILE: &str = "net.fairlead.io/backup-file";
/// The default of [`COMMAND_FILE`].
pub const DEFAULT_COMMAND_FILE: &str = "backup.dump";
/// The annotation of a pod with a command that runs before a claim is read, or before its snapshot is taken.
pub const BEFORE: &str = "net.fairlead.io/backup-before";
/// The annotation of a pod with a command that undoes [`BEFORE`]. It also runs after a failure.
pub const AFTER: &str = "net.fairlead.io/backup-after";
/// The annotation of a pod with the container in which its commands run. Defaults to the first.
pub const CONTAINER: &str = "net.fairlead.io/backup-container";
/// The annotation of a pod with the one volume that its commands are for. Defaults to all that have a claim. If those
/// are several, the output of [`COMMAND`] replaces the files of none.
pub const VOLUME: &str = "net.fairlead.io/backup-volume";

/// The annotation of a new claim with its [`VolumeBackupRunSpec::source`].
pub const RESTORE_FROM: &str = "net.fairlead.io/restore-from";
/// The annotation of a new claim with its [`VolumeBackupRunSpec::backup`].
pub const RESTORE_BACKUP: &str = "net.fairlead.io/restore-backup";
/// With the value `true`, this annotation restores a new claim without a wait for its first pod.
pub const RESTORE_AT_ONCE: &str = "net.fairlead.io/restore-at-once";
/// With the value `true`, this annotation lets a new claim start empty if its repository has no backup at all.
pub const RESTORE_OR_EMPTY: &str = "net.fairlead.io/restore-or-empty";

/// The default of [`VolumeBackupSpec::check_schedule`].
pub const DEFAULT_CHECK_SCHEDULE: &str = "0 5 * * 0";
/// The default of [`VolumeBackupSpec::check_percent`].
pub const DEFAULT_CHECK_PERCENT: i32 = 10;
/// The default of [`VolumeBackupSpec::timeout_seconds`].
pub const DEFAULT_TIMEOUT_SECONDS: i32 = 86_400;
/// The default of [`VolumeBackupSpec::memory_limit`].
pub const DEFAULT_MEMORY_LIMIT: &str = "1Gi";

kind! {
    /// Backs up the PersistentVolumeClaims of its namespace with restic, on a schedule. To restore a backup, create a
    /// new claim that names the VolumeBackup as its data source. [topic: docs/reference/storage/volume-backups.md]
    VolumeBackup, "volumebackups", VolumeBackupSpec, VolumeBackupStatus, NamespaceResourceScope
}

/// Which claims are saved, when, where, and for how long.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeBackupSpec {
    /// The claims to save. Defaults to all, except those of `ephemeral` volumes and those with the annotation
    /// `net.fairlead.io/backup: "false"`.
    #[serde(skip_serializing_if = "is_default")]
    pub claim_selector: Option<LabelSelector>,
    /// When to save them, as in a CronJob. Without it, only a VolumeBackupRun starts a backup.
    #[serde(skip_serializing_if = "is_default")]
    pub schedule: String,
    /// The time zone of `schedule` and `checkSchedule`. Defaults to UTC.
    #[serde(skip_serializing_if = "is_default")]
    pub time_zone: String,
    /// Stops the backups of `schedule` and the checks of `checkSchedule`. Restores and manual runs go on.
    #[serde(skip_serializing_if = "is_default")]
    pub suspend: bool,
    /// Required. Where the backups go. Each claim has a restic repository there, in the folder NAMESPACE/CLAIM.
    #[serde(skip_serializing_if = "is_default")]
    pub destination: Option<BackupDestination>,
    /// Required. The Secret with the key `RESTIC_PASSWORD`, and with the keys that the destination needs. Keep a copy
    /// of the password outside the cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub secret_name: String,
    /// The rules for which backups of each claim are kept. A backup is kept if any rule keeps it. By default, all
    /// backups are kept.
    #[serde(skip_serializing_if = "is_default")]
    pub keep: Option<BackupRetention>,
    /// Files that are left out, as patterns of restic. A leading / stands for the volume's root.
    #[serde(skip_serializing_if = "is_default")]
    pub exclude: Vec<String>,
    /// Whether a backup reads a VolumeSnapshot instead of the live files: `IfPossible`, `Required` or `Never`.
    /// Defaults to `IfPossible`.
    #[serde(skip_serializing_if = "is_default")]
    pub snapshot: Option<SnapshotUse>,
    /// When to check the stored backups for damage, as a cron schedule. Defaults to `0 5 * * 0`, which is once a week.
    #[serde(skip_serializing_if = "is_default")]
    pub check_schedule: String,
    /// The percentage of the stored data that each check reads, chosen at random. With 0, a check verifies only the
    /// repository's structure. Defaults to 10.
    #[serde(skip_serializing_if = "is_default")]
    pub check_percent: Option<i32>,
    /// The time after which a backup or a check fails. A restore has no such limit. Defaults to 86400.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_seconds: Option<i32>,
    /// The memory limit of the pods that run restic. Defaults to 1Gi.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_limit: String,
    /// The CPU limit of the pods that run restic. Defaults to that of the namespace's LimitRange.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_limit: String,
    /// The labels of the nodes on which the restic pods may run. These nodes see the data and the Secret. To select
    /// trusted nodes, use a label with the prefix `node-restriction.kubernetes.io`, because no node can give itself
    /// such a label. Defaults to all nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub node_selector: BTreeMap<String, String>,
}

/// Whether a backup reads a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotUse {
    /// It does if the volume's driver has a VolumeSnapshotClass.
    #[default]
    IfPossible,
    /// It fails otherwise.
    Required,
    /// It reads the live files.
    Never,
}

/// A location for repositories. Exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "VolumeBackupDestination", rename_all = "camelCase")]
pub struct BackupDestination {
    /// A bucket. The Secret needs `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, and `ca.crt` for a private authority.
    #[serde(skip_serializing_if = "is_default")]
    pub s3: Option<S3Destination>,
    /// An SFTP server. The Secret needs `ssh-privatekey` and `known_hosts`.
    #[serde(skip_serializing_if = "is_default")]
    pub sftp: Option<SftpDestination>,
    /// A directory in another claim of the namespace, such as an NFS export.
    #[serde(skip_serializing_if = "is_default")]
    pub directory: Option<DirectoryDestination>,
}

/// A bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "VolumeBackupS3", rename_all = "camelCase")]
pub struct S3Destination {
    /// Required. The server, the bucket and perhaps a folder, as in `https://s3.example.com/BUCKET/FOLDER`.
    #[serde(skip_serializing_if = "is_default")]
    pub url: String,
    /// The bucket's region. By default the server is asked.
    #[serde(skip_serializing_if = "is_default")]
    pub region: String,
    /// Whether requests name the bucket in the host name. In `url`, always write the bucket in the path.
    #[serde(skip_serializing_if = "is_default")]
    pub virtual_hosted: bool,
}

/// An SFTP server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "VolumeBackupSftp", rename_all = "camelCase")]
pub struct SftpDestination {
    /// Required. Its `host:port`.
    #[serde(skip_serializing_if = "is_default")]
    pub server: String,
    /// Required. The account on the server.
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    /// Required. A directory: absolute, or within the account's home.
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
}

/// A directory in a claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "VolumeBackupDirectory", rename_all = "camelCase")]
pub struct DirectoryDestination {
    /// Required. The claim. Every node with a selected claim must be able to mount it. It is not saved itself.
    #[serde(skip_serializing_if = "is_default")]
    pub claim_name: String,
    /// A directory within the claim. Defaults to its root.
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
}

/// The rules of `restic forget`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "VolumeBackupKeep", rename_all = "camelCase")]
pub struct BackupRetention {
    /// Keeps this many of the newest backups.
    #[serde(skip_serializing_if = "is_default")]
    pub last: Option<i32>,
    /// Keeps the newest backup of each hour, for this many of the latest hours. Hours without a backup do not count.
    #[serde(skip_serializing_if = "is_default")]
    pub hourly: Option<i32>,
    /// Keeps the newest backup of each day, for this many of the latest days that have a backup.
    #[serde(skip_serializing_if = "is_default")]
    pub daily: Option<i32>,
    /// Keeps the newest backup of each week, for this many of the latest weeks that have a backup.
    #[serde(skip_serializing_if = "is_default")]
    pub weekly: Option<i32>,
    /// Keeps the newest backup of each month, for this many of the latest months that have a backup.
    #[serde(skip_serializing_if = "is_default")]
    pub monthly: Option<i32>,
    /// Keeps the newest backup of each year, for this many of the latest years that have a backup.
    #[serde(skip_serializing_if = "is_default")]
    pub yearly: Option<i32>,
}

/// The last results.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeBackupStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The selected claims.
    #[serde(skip_serializing_if = "is_default")]
    pub claims: Vec<ClaimBackups>,
    /// Ready: False if its Secret is missing, or if the last backup or the last check of a claim has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}

/// The last results for one claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "VolumeBackupClaim", rename_all = "camelCase")]
pub struct ClaimBackups {
    /// The claim's name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Its uid. A new claim of the same name starts without results.
    #[serde(skip_serializing_if = "is_default")]
    pub uid: String,
    /// When it was first selected. The schedules count from then.
    #[serde(skip_serializing_if = "is_default")]
    pub since: Option<Time>,
    /// When the claim's last backup was requested, whatever the result.
    #[serde(skip_serializing_if = "is_default")]
    pub last_attempt_time: Option<Time>,
    /// The start of its last good backup.
    #[serde(skip_serializing_if = "is_default")]
    pub last_backup_time: Option<Time>,
    /// restic's id of that backup.
    #[serde(skip_serializing_if = "is_default")]
    pub last_backup: String,
    /// The size of the data in that backup.
    #[serde(skip_serializing_if = "is_default")]
    pub bytes: u64,
    /// Why the last backup failed, or why old backups were not removed. The next backup without any error clears this
    /// field.
    #[serde(skip_serializing_if = "is_default")]
    pub backup_error: String,
    /// When the claim's last check was requested, whatever the result.
    #[serde(skip_serializing_if = "is_default")]
    pub last_check_time: Option<Time>,
    /// Why that check failed. A good check clears it.
    #[serde(skip_serializing_if = "is_default")]
    pub check_error: String,
}

impl VolumeBackup {
    /// Whether it saves this claim, which must be of its namespace. The claim need not be bound.
    pub fn selects(&self, claim: &PersistentVolumeClaim) -> bool {
        let destination = self.spec.destination.as_ref();
        let directory = destination.and_then(|it| it.directory.as_ref());
        let is_destination =
            directory.is_some_and(|it| claim.metadata.name.as_ref() == Some(&it.claim_name));
        let is_matched = self.spec.claim_selector.as_ref().is_none_or(|written| {
            let labels = claim.metadata.labels.clone().unwrap_or_default();
            selector::LabelSelector::from_object(written).is_ok_and(|it| it.matches(&labels))
        });
        needs_backup(claim) && is_matched && !is_destination
    }
}

/// Whether a claim is meant to last: it has not opted out, and belongs neither to a pod nor to a run.
pub fn needs_backup(claim: &PersistentVolumeClaim) -> bool {
    let metadata = &claim.metadata;
    let choice = metadata.annotations.as_ref().and_then(|it| it.get(BACKUP));
    let mut owners = metadata.owner_references.iter().flatten();
    choice.is_none_or(|choice| choice != "false")
        && !owners.any(|owner| owner.kind == "Pod" && owner.controller == Some(true))
        && !is_owned_by_run(metadata)
}

/// A claim's `dataSourceRef`, if it names a VolumeBackup.
pub fn restore_source(claim: &PersistentVolumeClaim) -> Option<&TypedObjectReference> {
    let source = claim.spec.as_ref()?.data_source_ref.as_ref();
    source.filter(|it| it.api_group.as_deref() == Some(GROUP) && it.kind == "VolumeBackup")
}

/// The rule for a path within a volume, such as the value of [`COMMAND_FILE`].
pub fn inner_path_rule(path: &str) -> Option<String> {
    let is_valid = path.len() <= 1024
        && !path.contains(|it: char| it.is_control() || it == ',')
        && path.split('/').all(|part| !matches!(part, "" | "." | ".."));
    (!is_valid)
        .then(|| "must be a relative path such as backups/shop, without .. or a comma".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_lasting_claims_are_selected() {
        let spec = json!({
            "claimSelector": {"matchExpressions": [{"key": "cache", "operator": "DoesNotExist"}]},
            "destination": {"directory": {"claimName": "nas"}},
        });
        let backup: VolumeBackup = from_value(json!({"spec": spec})).unwrap();
        let owned = |version: &str, kind: &str| {
            let owner = json!({"apiVersion": version, "kind": kind, "name": "a", "uid": "u", "controller": true});
            json!({"name": "data", "ownerReferences": [owner]})
        };
        for (metadata, expected) in [
            (json!({"name": "data"}), true),
            (json!({"name": "nas"}), false),
            (json!({"name": "data", "labels": {"cache": ""}}), false),
            (
                json!({"name": "data", "annotations": {BACKUP: "false"}}),
                false,
            ),
            (owned("apps/v1", "StatefulSet"), true),
            (owned("v1", "Pod"), false),
            (owned("net.fairlead.io/v1alpha1", "VolumeBackupRun"), false),
        ] {
            let claim = from_value(json!({"metadata": metadata})).unwrap();
            assert_eq!(backup.selects(&claim), expected, "{metadata}");
        }
    }
}
