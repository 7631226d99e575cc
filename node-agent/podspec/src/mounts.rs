//! What a container gets of the node's files and devices.

use std::path::{Path, PathBuf};

/// A directory or file of the node that appears in the container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BindMount {
    /// On the node.
    pub source: PathBuf,
    /// In the container.
    pub target: String,
    /// Whether the container cannot write to it.
    pub read_only: bool,
    /// Whether what the node mounts below it later appears as well.
    pub follows_node: bool,
    /// Whether the node also sees what the container mounts below it.
    pub is_shared: bool,
    /// Whether what is mounted below it is read-only too, if it is.
    pub read_only_below: bool,
    /// `noexec`, `nodev`, `nosuid`.
    pub restrictions: Vec<String>,
}

impl BindMount {
    /// Whether the embedded runtime takes its source from the agent's mount namespace instead of the shim's.
    pub fn is_direct(&self) -> bool {
        self.is_shared || Path::new("/").join(&self.target) == Path::new("/dev")
    }
}

/// A device that a container was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// On the node.
    pub source: PathBuf,
    /// In the container.
    pub target: PathBuf,
    /// Letters of `rwm`.
    pub access: String,
}
