//! Mounts that go straight from the agent's mount namespace into a container that is created but not started.
//!
//! The shim's namespace only follows the node's, so a mount that passed through it could not propagate back.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::sys;

/// The annotation of an OCI spec with the agent's process id and the mounts, as JSON.
const ANNOTATION: &str = "net.fairlead.io/grafts";

/// A directory of the node, and its place in the container.
#[derive(Debug, Serialize, Deserialize)]
pub struct DirectMount {
    /// In the agent's mount namespace.
    pub source: PathBuf,
    /// In the container.
    pub target: PathBuf,
    /// Whether the node sees what the container mounts below it.
    pub is_shared: bool,
    /// Whether the container cannot write to it.
    pub read_only: bool,
}

/// The agent's part.
pub fn annotate(spec: &mut Value, direct_mounts: Vec<DirectMount>) {
    if !direct_mounts.is_empty() {
        spec["annotations"][ANNOTATION] = json!([std::process::id(), direct_mounts])
            .to_string()
            .into();
    }
}

/// The part of the step that creates the container. It must have one thread.
pub(super) fn apply(spec: &Value, container_pid: i32) -> io::Result<()> {
    let Some(annotation) = spec["annotations"][ANNOTATION].as_str() else {
        return Ok(());
    };
    let (agent_pid, direct_mounts): (i32, Vec<DirectMount>) = serde_json::from_str(annotation)?;
    let open = |process: String| File::open(format!("/proc/{process}/ns/mnt"));
    let (own, node, container) = (
        open("self".to_owned())?,
        open(agent_pid.to_string())?,
        open(container_pid.to_string())?,
    );
    let none = None::<&str>;
    let mounted = direct_mounts
        .iter()
        .try_for_each(|direct| -> io::Result<()> {
            setns(&node, CloneFlags::CLONE_NEWNS)?;
            let tree = sys::clone_mounts(&direct.source)?;
            setns(&container, CloneFlags::CLONE_NEWNS)?;
            sys::attach_mounts(tree.as_fd(), &direct.target)?;
            if !direct.is_shared {
                mount(
                    none,
                    &direct.target,
                    none,
                    MsFlags::MS_SLAVE | MsFlags::MS_REC,
                    none,
                )?;
            }
            if direct.read_only {
                mount(
                    none,
                    &direct.target,
                    none,
                    MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY,
                    none,
                )?;
            }
            Ok(())
        });
    setns(&own, CloneFlags::CLONE_NEWNS)?;
    mounted
}
