//! What a container may ask of the kernel.

use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::{LinuxCapabilities, Process};
use serde::{Deserialize, Serialize};

use super::protocol::CONFINEMENT_FILE;
use crate::json_file::read;
use crate::seccomp::Instruction;

/// A filter of system calls, and the capabilities that are left. They are applied together, because a process
/// without capabilities may be unable to install the filter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Confinement {
    /// Empty if all system calls are allowed.
    pub filter: Vec<Instruction>,
    /// The sets that the process keeps.
    pub capabilities: LinuxCapabilities,
    /// The user namespace to join first. The process has its ids already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<PathBuf>,
}

impl Confinement {
    /// That of the container in `container_dir`. If it has neither a filter nor a user namespace, its capabilities
    /// are in its `process`, and it has no file.
    pub(super) fn load(container_dir: &Path, process: &Process) -> Result<Self, String> {
        match process.capabilities().clone() {
            Some(capabilities) => Ok(Self {
                filter: Vec::new(),
                capabilities,
                users: None,
            }),
            None => read(&container_dir.join(CONFINEMENT_FILE)),
        }
    }
}
