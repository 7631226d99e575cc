//! `net.fairlead.io/v1alpha1` VolumeBackupRun, typed.

use jiff::Timestamp;
use k8s_openapi::{
    NamespaceResourceScope,
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

use crate::names;
use crate::network::{GROUP, VERSION, is_default, kind};

kind! {
    /// Runs one operation for one PersistentVolumeClaim: a backup, a check, a restore, or a listing of backups or
    /// files. A run is created by the schedules of a VolumeBackup, for a new claim that restores a backup, or by
    /// `netctl volume`. [topic: docs/reference/storage/volume-backups.md]
    VolumeBackupRun, "volumebackupruns", VolumeBackupRunSpec, VolumeBackupRunStatus, NamespaceResourceScope
}

/// The operation and its claim. They cannot be changed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeBackupRunSpec {
    /// Required. The VolumeBackup whose destination the run uses.
    #[serde(skip_serializing_if = "is_default")]
    pub volume_backup_name: String,
    /// Required. The claim's name. The claim must exist only for the operations Backup and Restore.
    #[serde(skip_serializing_if = "is_default")]
    pub claim_name: String,
    /// `Backup`, `Check`, `Restore`, `List` or `Browse`. Defaults to `Backup`. Restore fills only a new claim whose
    /// dataSourceRef names the VolumeBackup. List and Browse write their response to the log of the run's pod.
    pub operation: BackupOperation,
    /// For Restore, List and Browse: the claim that was saved, as CLAIM or NAMESPACE/CLAIM. Defaults to claimName.
    #[serde(skip_serializing_if = "is_default")]
    pub source: String,
    /// For Restore and Browse: a backup's id, or a time such as 2030-01-31T12:00:00Z. A time selects the last backup up
    /// to that time. Defaults to the newest.
    #[serde(skip_serializing_if = "is_default")]
    pub backup: String,
    /// For Browse: a directory, such as /uploads. Defaults to the volume's root.
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
}

/// What a run does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupOperation {
    /// Saves the claim, and removes the backups that no rule keeps.
    #[default]
    Backup,
    /// Reads the repository back.
    Check,
    /// Fills a new claim.
    Restore,
    /// Lists the backups.
    List,
    /// Lists one directory of a backup.
    Browse,
}

/// The progress and the result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeBackupRunStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Pending`, `Running`, `Succeeded` or `Failed`.
    #[serde(skip_serializing_if = "is_default")]
    pub phase: Option<BackupPhase>,
    /// What it waits for, why it has failed, or a warning.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    /// The pod that runs restic. Its log shows the progress.
    #[serde(skip_serializing_if = "is_default")]
    pub pod_name: String,
    /// When the run stopped waiting in the queue and began.
    #[serde(skip_serializing_if = "is_default")]
    pub start_time: Option<Time>,
    /// When it ended.
    #[serde(skip_serializing_if = "is_default")]
    pub end_time: Option<Time>,
    /// What a backup reads: `Files`, `Snapshot` or `Command`.
    #[serde(skip_serializing_if = "is_default")]
    pub method: String,
    /// restic's id of the backup that it wrote or restored.
    #[serde(skip_serializing_if = "is_default")]
    pub backup: String,
    /// The start of that backup.
    #[serde(skip_serializing_if = "is_default")]
    pub backup_time: Option<Time>,
    /// The size of the data in that backup.
    #[serde(skip_serializing_if = "is_default")]
    pub bytes: u64,
    /// The bytes that a backup added to the repository.
    #[serde(skip_serializing_if = "is_default")]
    pub added_bytes: u64,
    /// Ready: True once it has succeeded. Stalled: True once it has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// The state of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupPhase {
    /// It waits for its turn.
    #[default]
    Pending,
    /// It holds the claim's repository.
    Running,
    /// It has ended well.
    Succeeded,
    /// It has ended badly.
    Failed,
}

impl VolumeBackupRun {
    /// Whether it has a result.
    pub fn has_ended(&self) -> bool {
        matches!(
            self.status.phase,
            Some(BackupPhase::Succeeded | BackupPhase::Failed)
        )
    }

    /// The folder of its repository within the destination: `NAMESPACE/CLAIM`.
    pub fn repository(&self) -> String {
        let namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        match self.spec.source.as_str() {
            "" => format!("{namespace}/{}", self.spec.claim_name),
            source if source.contains('/') => source.to_owned(),
            source => format!("{namespace}/{source}"),
        }
    }
}

/// Whether a run controls this object: a mover, a temporary claim or a snapshot.
pub fn is_owned_by_run(metadata: &ObjectMeta) -> bool {
    metadata.owner_references.iter().flatten().any(|owner| {
        owner.controller == Some(true)
            && owner.kind == "VolumeBackupRun"
            && owner.api_version.split('/').next() == Some(GROUP)
    })
}

/// The rule for [`VolumeBackupRunSpec::source`].
pub fn source_rule(source: &str) -> Option<String> {
    let broken = match source.split_once('/') {
        Some((namespace, claim)) => {
            names::dns_1123_label(namespace).or_else(|| names::dns_1123_subdomain(claim))
        }
        None => names::dns_1123_subdomain(source),
    };
    broken.map(|_| "must be CLAIM or NAMESPACE/CLAIM".to_owned())
}

/// The rule for [`VolumeBackupRunSpec::backup`].
pub fn backup_rule(backup: &str) -> Option<String> {
    let is_digit = |it: u8| matches!(it, b'0'..=b'9' | b'a'..=b'f');
    let is_id = (8..=64).contains(&backup.len()) && backup.bytes().all(is_digit);
    (!is_id && backup.parse::<Timestamp>().is_err()).then(|| {
        "must be an id of `netctl volume backups`, or a time such as 2030-01-31T12:00:00Z"
            .to_owned()
    })
}
