//! The contract of a mover: the pod that runs restic for a run.
//!
//! The controller writes the pod, with a [`Task`]. The node supplies its programs. The mover writes [`Line`]s to its
//! log, and an [`Outcome`] as its termination message. It runs as root in any namespace, so no client may create,
//! change or enter it.

use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::apis::meta::v1::Time};
use serde::{Deserialize, Serialize};

use super::{BackupDestination, BackupRetention};

/// The image of a mover's only container. No registry has it.
pub const IMAGE: &str = "fairlead.invalid/mover";
/// That container's name.
pub const CONTAINER: &str = "mover";
/// The label of all movers, with the value `true`, by which policies select them. It proves nothing.
pub const LABEL: &str = "net.fairlead.io/mover";
/// The variable with the [`Task`] as JSON.
pub const TASK_VARIABLE: &str = "FAIRLEAD_TASK";
/// The annotation of a mover with the name of the claim's pod, if that was not ready at some time of the backup. The
/// controller may add it while the mover runs, and never removes it.
pub const UNREADY_POD: &str = "net.fairlead.io/unready-pod";
/// Ends the series of a command's output that is saved beside a claim's files.
pub const EXTRA_SERIES_SUFFIX: &str = ".extra";

/// Where the claim is mounted.
pub const DATA_DIR: &str = "/data";
/// The device of a claim with `volumeMode: Block`.
pub const DATA_DEVICE: &str = "/dev/data";
/// Where the VolumeBackup's Secret is mounted.
pub const SECRET_DIR: &str = "/secret";
/// Where the claim of a directory destination is mounted.
pub const DESTINATION_DIR: &str = "/destination";
/// Where a `downwardAPI` volume has [`UNREADY_POD_FILE`].
pub const ANNOTATIONS_DIR: &str = "/annotations";
/// The file with the value of [`UNREADY_POD`].
pub const UNREADY_POD_FILE: &str = "unready-pod";
/// An `emptyDir`, for restic's cache and temporary files.
pub const SCRATCH_DIR: &str = "/tmp";

/// How long [`Work::Hold`] keeps an application quiesced at most.
pub const HOLD_SECONDS: u64 = 120;
/// The most [`Line`]s in the response of [`Work::List`] or [`Work::Browse`].
pub const RESPONSE_LINES_MAX: usize = 10_000;
/// The [`Outcome::backup`] of a restore that has left its claim empty, because there is no backup.
pub const NO_BACKUP: &str = "none";

/// All that a mover needs to know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// The location of all repositories.
    pub destination: BackupDestination,
    /// The repository's folder in it: `NAMESPACE/CLAIM`.
    pub repository: String,
    /// Whether the claim is at [`DATA_DEVICE`] instead of [`DATA_DIR`].
    pub is_block: bool,
    /// The commands that the mover's node runs for it.
    pub hooks: Option<Hooks>,
    /// What to do.
    pub work: Work,
}

/// What a mover does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Work {
    /// Saves the claim, or the output of [`Hooks::dump`].
    Backup {
        /// Tags the backup. `keep` removes only backups with the same tag, so a new and empty claim of the same name
        /// displaces none of its predecessor.
        series: String,
        /// Patterns of restic. A leading `/` stands for the volume's root.
        exclude: Vec<String>,
        /// `None` keeps all.
        keep: Option<BackupRetention>,
    },
    /// Waits between the two hooks while the controller takes a snapshot. It ends at SIGTERM, and fails after
    /// [`HOLD_SECONDS`].
    Hold,
    /// Reads the repository back.
    Check {
        /// The part of the data to read, from 0 to 100.
        percent: i32,
    },
    /// Fills the claim.
    Restore {
        /// An id, a time, or empty for the newest.
        backup: String,
        /// Whether the claim may stay empty if `backup` is empty and the repository has no backup.
        #[serde(default, rename = "orEmpty")]
        or_empty: bool,
    },
    /// Writes a [`Line::Backup`] for each backup, the oldest first.
    List,
    /// Writes a [`Line::Entry`] for each entry of a directory.
    Browse {
        /// An id, a time, or empty for the newest.
        backup: String,
        /// Empty or `/` for the volume's root.
        path: String,
    },
}

/// Commands for a container of another pod, which has the mover's namespace and node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Hooks {
    /// That pod's name.
    pub pod: String,
    /// Its uid.
    pub pod_uid: String,
    /// Its container.
    pub container: String,
    /// The arguments of the command that precedes the work; empty for none.
    pub before: Vec<String>,
    /// Those of the command that follows it, whatever has happened.
    pub after: Vec<String>,
    /// Those of the command whose output is saved.
    pub dump: Vec<String>,
    /// The path at which a restore puts that output, within the volume.
    pub dump_file: String,
}

/// A mover's termination message, as JSON of at most 4,096 bytes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Outcome {
    /// Why the work has failed, and what to do. It is empty if the exit code is 0.
    pub error: String,
    /// What the user should know about work that has succeeded.
    pub warning: String,
    /// The id of the backup that was written, restored or browsed.
    pub backup: String,
    /// The start of that backup.
    pub backup_time: Option<Time>,
    /// The size of its data.
    pub bytes: u64,
    /// The bytes that it added to the repository.
    pub added_bytes: u64,
}

/// A line of a mover's log, as JSON. Any other line is text for people.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Line {
    /// How far the work is.
    Progress {
        /// The bytes that are done.
        done: u64,
        /// All bytes; 0 if unknown.
        total: u64,
    },
    /// One backup of the repository.
    Backup {
        /// restic's short id.
        id: String,
        /// Its start.
        time: Time,
        /// `Files`, `Block`, or the path of a command's output. `(unready)` or `(extra)` may follow.
        content: String,
    },
    /// One entry of a directory.
    Entry {
        /// Its path, with `/` as the volume's root.
        path: String,
        /// restic's word, such as `file`, `dir` or `symlink`.
        kind: String,
        /// Its size.
        bytes: u64,
        /// Its last change.
        modified: Option<Time>,
    },
}

/// Whether one of the pod's `containers` has the mover's image. In any other list that image is nothing special.
pub fn is_mover(pod: &Pod) -> bool {
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.any(|container| container.image.as_deref() == Some(IMAGE))
}
