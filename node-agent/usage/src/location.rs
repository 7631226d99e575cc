//! Where the counters of a pod are.

use std::path::PathBuf;

use jiff::Timestamp;

use crate::{Filesystem, Group};

/// A pod with a running container.
#[derive(Clone, Debug, Default)]
pub struct PodLocation {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's uid.
    pub uid: String,
    /// When the node accepted it.
    pub started: Timestamp,
    /// The parent of its containers' groups.
    pub group: Group,
    /// Whether it has a network namespace of its own.
    pub has_network: bool,
    /// Those that run.
    pub containers: Vec<ContainerLocation>,
    /// Those on a disk.
    pub volumes: Vec<VolumeLocation>,
}

/// A running container.
#[derive(Clone, Debug, Default)]
pub struct ContainerLocation {
    /// Its name in the pod.
    pub name: String,
    /// Differs from one run to the next.
    pub id: String,
    /// As the pod names it.
    pub image: String,
    /// Its first process.
    pub pid: i32,
    /// When this run began.
    pub started: Timestamp,
    /// Its cgroup.
    pub group: Group,
    /// The directory of its writable layer.
    pub writable: PathBuf,
    /// The directory of its logs.
    pub logs: PathBuf,
}

/// A volume of a pod.
#[derive(Clone, Debug, Default)]
pub struct VolumeLocation {
    /// Its name in the pod.
    pub name: String,
    /// Its directory on the node.
    pub path: PathBuf,
    /// The claim behind it. Without one, it is a directory on the node's own disk.
    pub claim: Option<String>,
    /// The figures of a claim's file system. The caller reads them, because that may hang.
    pub filesystem: Option<Filesystem>,
}
