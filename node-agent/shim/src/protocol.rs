//! What agent and shim say to each other, and what both keep on disk: JSON, one value a line.
//!
//! A new field needs a default. The agent must be able to follow and stop the pod of any shim, however old.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use fairlead_files::{Tmpfs, remove_file_if_any, remove_tree_if_any};
use fairlead_stream::pod::StdioOptions;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cgroup::PodCgroups;
use crate::users::Users;

/// The shim's control socket, in the pod's directory.
pub const SOCKET: &str = "shim.sock";
/// What the shim holds together: a [`Sandbox`].
pub const SANDBOX_FILE: &str = "sandbox.json";
/// The shim's process id and start time, so that a reused number is not taken for it.
pub const IDENTITY_FILE: &str = "shim.pid";
/// The namespace of the pod's processes, if its containers share one; a link, in the pod's directory.
pub const PROCESSES: &str = "processes";
/// Directory of container directories.
pub const CONTAINERS_DIR: &str = "containers";
/// A [`ContainerRecord`], in the container's directory.
pub const RECORD_FILE: &str = "record.json";
/// An OCI runtime spec, in the container's directory.
pub const SPEC_FILE: &str = "config.json";
/// A [`Confinement`](super::confinement::Confinement), in the container's directory, if its system calls are filtered.
pub const CONFINEMENT_FILE: &str = "confinement.json";
/// An [`Exit`], in the container's directory, from the moment the container has ended.
pub const EXIT_FILE: &str = "exit.json";
/// What the shim prints once its socket accepts.
pub const READY: &str = "ready";

/// The version of the shim and its steps. A shim keeps its version when the agent is upgraded.
pub const STEPS: u32 = 5;
/// The oldest version in which the agent starts containers. The packages' `preinst.sh` has the same number.
pub const STEPS_MIN: u32 = 5;

/// What the containers of a pod share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sandbox {
    /// The pod's uid.
    pub uid: String,
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The name in the pod's UTS namespace.
    pub hostname: String,
    /// The pod's network namespace; `None` for a pod in the node's own.
    pub netns: Option<PathBuf>,
    /// Share the machine's IPC namespace instead of a pod's own.
    pub host_ipc: bool,
    /// Whether the containers see each other's processes.
    #[serde(default)]
    pub shares_processes: bool,
    /// Whether the pod is a tenant's. The shim then paces its output, and its steps count towards its limits.
    #[serde(default)]
    pub is_of_tenant: bool,
    /// What the shim's steps understand: [`STEPS`] of the agent that started it, 0 of one that did not say.
    #[serde(default)]
    pub steps: u32,
    /// The pod's user namespace, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<Users>,
    /// Set before the first container.
    #[serde(default)]
    pub sysctls: BTreeMap<String, String>,
    /// Mounted before the first container: memory volumes and /dev/shm.
    pub tmpfs: Vec<Tmpfs>,
    /// The parents of the containers' cgroups.
    pub cgroups: PodCgroups,
    /// Unpacked image layers, by name.
    pub layers_dir: PathBuf,
    /// Arguments that make this binary a shim, before the step's own: `["pod-shim"]`.
    pub step_args: Vec<String>,
}

/// One run of one container: what it was started as.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ContainerRecord {
    /// Unique on the node; 64 hexadecimal digits.
    pub id: String,
    /// The container's name in the pod.
    pub name: String,
    /// Counts from 0; the restart count.
    pub attempt: u32,
    /// Seconds of crash-loop back-off that were due before this attempt.
    pub backoff_s: u32,
    /// The image as the pod names it.
    pub image: String,
    /// The status' `imageID`: `REPOSITORY@DIGEST` of a pulled image, or the digest of an imported one's config.
    pub image_id: String,
    /// Layer directories, lowest first. Empty in a [`ContainerState`]: each change sends all states of a pod, and the
    /// layers would make them megabytes. [`RECORD_FILE`] keeps them.
    pub layers: Vec<String>,
    /// The writable layer: holds `upper` and `work`.
    pub writable_dir: PathBuf,
    /// The present log file. Rotated ones lie beside it.
    pub log_path: PathBuf,
    /// Where on the node the container's termination message is.
    pub termination_message: PathBuf,
    /// What asks the container to stop: SIGTERM, unless the pod or the image says otherwise.
    pub stop_signal: i32,
    /// Whether attached clients can send it input.
    #[serde(default)]
    pub stdin: bool,
    /// The container's `stdinOnce`.
    #[serde(default)]
    pub stdin_once: bool,
    /// Whether it has a terminal.
    #[serde(default)]
    pub tty: bool,
    /// The user and groups with which its first process started, if the runtime tells them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<ContainerUser>,
    /// When the agent asked for the run.
    pub created_at: Timestamp,
    /// What a runtime of the CRI calls it.
    #[serde(skip)]
    pub cri_names: Option<CriNames>,
    /// Whether it ran before the pod's present sandbox, such as before a reboot.
    #[serde(skip)]
    pub is_of_earlier_sandbox: bool,
}

/// The ids of a process as its pod sees them, in the form of an OCI spec's `process.user`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerUser {
    /// The user.
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    /// The supplementary groups.
    pub additional_gids: Vec<u32>,
}

/// A container's names in a runtime of the CRI.
#[derive(Clone, Debug, PartialEq)]
pub struct CriNames {
    /// `containerd://ID`.
    pub url: String,
    /// Its cgroup below the pod's.
    pub group: String,
}

impl ContainerRecord {
    /// The status' `containerID`.
    pub fn url(&self) -> String {
        let cri_names = self.cri_names.as_ref();
        cri_names.map_or_else(|| format!("fairlead://{}", self.id), |it| it.url.clone())
    }

    /// The name of its cgroup below the pod's.
    pub fn group(&self) -> &str {
        self.cri_names.as_ref().map_or(&self.id, |it| &it.group)
    }

    /// Whether its input ends with the first client's. A terminal stays open for later clients.
    pub fn closes_stdin(&self) -> bool {
        self.stdin_once && !self.tty
    }

    /// The container's directory below the pod's.
    pub fn dir(&self, pod_dir: &Path) -> PathBuf {
        pod_dir
            .join(CONTAINERS_DIR)
            .join(format!("{}-{}", self.name, self.attempt))
    }

    /// The changes to the image's files. The image's volumes are not among them.
    pub fn upper_dir(&self) -> PathBuf {
        self.writable_dir.join("upper")
    }

    /// Removes what the run wrote outside that directory: its layer and termination message. The agent keeps its log.
    pub fn remove_files(&self) -> io::Result<()> {
        remove_tree_if_any(&self.writable_dir)?;
        remove_file_if_any(&self.termination_message)
    }
}

/// A container and where it is in its life.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContainerState {
    /// What it was started as.
    pub record: ContainerRecord,
    /// How far it is.
    pub phase: Phase,
}

/// Where a container is in its life.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Phase {
    /// Its program does not run yet.
    Creating,
    /// Its program runs.
    Running {
        /// Its first process, in the node's pid namespace.
        pid: i32,
        /// When the program began.
        started_at: Timestamp,
    },
    /// It has ended, or could not start.
    Exited(Exit),
}

/// How a container ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Exit {
    /// `None` if it never ran.
    pub started_at: Option<Timestamp>,
    /// When the end was noticed.
    pub finished_at: Timestamp,
    /// As a shell counts: 128 + n for signal n.
    pub code: i32,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Whether the OOM killer ended one of its processes.
    pub oom_killed: bool,
    /// Why it could not start, or what else is known.
    pub message: Option<String>,
    /// A reason that differs from what the code says: `StartError`, `ContainerStatusUnknown`.
    pub reason: Option<String>,
}

/// A request of the agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Starts the container whose directory holds a record and an OCI `config.json`.
    Start {
        /// The same as in that directory.
        record: Box<ContainerRecord>,
    },
    /// Asks the container to end, and kills it when the grace is over.
    Stop {
        /// The run.
        id: String,
        /// The time between the stop signal and SIGKILL.
        grace_ms: u64,
    },
    /// Forgets an ended container.
    Remove {
        /// The run.
        id: String,
    },
    /// Runs a command in a running container.
    Exec {
        /// The run.
        id: String,
        /// The program and its arguments.
        argv: Vec<String>,
        /// The command is killed after this long.
        timeout_ms: u64,
    },
    /// Runs a command until it exits or this connection closes. The responses are
    /// [`Response::Opened`], then [`Response::Exited`].
    Spawn {
        /// The run.
        id: String,
        /// The program and its arguments.
        argv: Vec<String>,
        /// The streams that the client wants.
        stdio: StdioOptions,
    },
    /// Joins a container's main process. The responses are those of [`Request::Spawn`].
    Attach {
        /// The run.
        id: String,
        /// The streams that the client wants.
        stdio: StdioOptions,
    },
    /// Opens the log file of a container anew, after something moved it away.
    ReopenLog {
        /// The run.
        id: String,
    },
    /// Every state from now on: the present one at once, then one for each change.
    Watch,
    /// Kills what runs, undoes the mounts and ends the shim.
    Shutdown,
}

/// A response of the shim.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// The request has succeeded.
    Done,
    /// The request has failed, for this reason.
    Failed(String),
    /// The outcome of [`Request::Exec`].
    Executed(Executed),
    /// Names the descriptors that are passed with this message, in order.
    Opened(Vec<Descriptor>),
    /// The exit code of a spawned command; 0 after an attached container has ended.
    Exited(u8),
    /// Answers [`Request::Watch`], again and again.
    State(Vec<ContainerState>),
}

/// The purpose of a descriptor that the agent receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Descriptor {
    /// For writing to the process.
    Stdin,
    /// For reading its output.
    Stdout,
    /// For reading its errors.
    Stderr,
    /// The master side of a terminal, for resizing.
    Terminal,
}

/// How an exec ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Executed {
    /// As a shell counts: 126 if the command could not be run, 128 + n after signal n.
    pub code: i32,
    /// Whether it was killed because its time was over.
    pub timed_out: bool,
    /// Both streams, cut to [`EXEC_OUTPUT_BYTES_MAX`].
    pub output: String,
}

/// More output of an exec is read and forgotten.
pub const EXEC_OUTPUT_BYTES_MAX: usize = 10 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_the_oldest_shim_are_understood() {
        let sandbox = r#"{"uid":"u","namespace":"n","name":"p","hostname":"p","netns":"/run/netns","host_ipc":false,
            "tmpfs":[{"path":"/shm","size_bytes":1}],"cgroups":{"legacy_mounts":[],"legacy":"a","unified":"/b",
            "unified_mount":"/"},"layers_dir":"/layers","step_args":["pod-shim"]}"#;
        let sandbox: Sandbox = serde_json::from_str(sandbox).unwrap();
        assert_eq!((sandbox.shares_processes, sandbox.steps), (false, 0));
        assert!(sandbox.sysctls.is_empty());
        let record = r#"{"id":"i","name":"a","attempt":0,"backoff_s":0,"image":"x","image_id":"sha256:1",
            "layers":["l"],"writable_dir":"/w","log_path":"/l","termination_message":"/t","stop_signal":15,
            "created_at":"2026-01-01T00:00:00Z"}"#;
        assert!(
            !serde_json::from_str::<ContainerRecord>(record)
                .unwrap()
                .stdin
        );
    }
}
