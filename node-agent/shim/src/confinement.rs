//! What a container may ask of the kernel, put in force by the process that is about to become it: libcontainer
//! leaves system calls to a C library, and those of later commands to nobody.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use libcontainer::capabilities::drop_privileges;
use libcontainer::oci_spec::runtime::{LinuxCapabilities, Spec};
use libcontainer::syscall::syscall::create_syscall;
use libcontainer::workload::default::get_executor;
use libcontainer::workload::{
    Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError,
};
use nix::sched::{CloneFlags, setns};
use serde::{Deserialize, Serialize};

use super::protocol::CONFINEMENT_FILE;
use crate::seccomp::Instruction;
use crate::sys;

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
    /// The same, opened while its path can still be reached.
    #[serde(skip)]
    pub opened_users: Option<Arc<File>>,
}

impl Confinement {
    /// That of the container in `container_dir`; `None` if it has neither a filter nor a user namespace.
    pub(super) fn load(container_dir: &Path) -> Result<Option<Self>, String> {
        let path = container_dir.join(CONFINEMENT_FILE);
        let fail =
            |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", path.display());
        let mut own: Self = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| fail(&error))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(fail(&error)),
        };
        let users = own.users.as_ref().map(File::open).transpose();
        own.opened_users = users.map_err(|error| fail(&error))?.map(Arc::new);
        Ok(Some(own))
    }
}

impl Executor for Confinement {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        let other = |what: &str, error: &dyn std::fmt::Display| {
            ExecutorError::Other(format!("cannot {what}: {error}"))
        };
        if let Some(users) = &self.opened_users {
            setns(users, CloneFlags::CLONE_NEWUSER)
                .map_err(|error| other("join the pod's users", &error))?;
        }
        let filter = || {
            if self.filter.is_empty() {
                return Ok(());
            }
            sys::install_filter(&self.filter).map_err(|error| other("filter system calls", &error))
        };
        let drop = || {
            drop_privileges(&self.capabilities, &*create_syscall())
                .map_err(|error| other("drop capabilities", &error))
        };
        let process = spec.process().as_ref();
        if process.and_then(|process| process.no_new_privileges()) == Some(true) {
            // As late as possible: the filter need not allow what comes before it.
            drop()?;
            filter()?;
        } else {
            filter()?;
            drop()?;
        }
        get_executor().exec(spec)
    }

    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        get_executor().validate(spec)
    }

    fn setup_envs(&self, envs: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        get_executor().setup_envs(envs)
    }
}
