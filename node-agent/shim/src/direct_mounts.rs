//! Mounts that go straight from the agent's mount namespace into a new container.
//!
//! The shim's namespace only follows the node's, so a mount that passed through it could not propagate back.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sched::{CloneFlags, setns};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::failure::Cannot;
use crate::identity::Identity;
use crate::mounts::apply_options;
use crate::sys;

/// The annotation of an OCI spec with the agent's process id and the mounts, as JSON.
const ANNOTATION: &str = "net.fairlead.io/grafts";
/// The annotation with the agent's [`Identity`].
const AGENT_ANNOTATION: &str = "net.fairlead.io/grafts-agent";

/// A directory of the node, and its path in the container.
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
    /// Further restrictions, as options of a bind mount.
    pub options: Vec<String>,
}

/// The agent's part.
pub fn annotate(spec: &mut Value, direct_mounts: Vec<DirectMount>) {
    if !direct_mounts.is_empty() {
        spec["annotations"][ANNOTATION] = json!([std::process::id(), direct_mounts])
            .to_string()
            .into();
        let agent = Identity::of(std::process::id() as i32);
        spec["annotations"][AGENT_ANNOTATION] = agent.map(|it| it.0).unwrap_or_default().into();
    }
}

/// The mounts that [`annotate`] has put into a spec.
pub fn of_spec(spec: &Value) -> Vec<DirectMount> {
    let annotation = spec["annotations"][ANNOTATION].as_str().unwrap_or_default();
    let read = serde_json::from_str::<(i32, Vec<DirectMount>)>(annotation);
    read.map(|(_, mounts)| mounts).unwrap_or_default()
}

/// Detached copies of a container's direct mounts.
#[derive(Default)]
pub(super) struct Trees {
    by_target: Vec<(PathBuf, OwnedFd)>,
    /// Whether a mount in one of them would appear on the node.
    pub(super) has_shared: bool,
}

impl Trees {
    /// Copies the mounts that `spec` names. The calling process must have one thread.
    pub(super) fn open(spec: &Value) -> Result<Self, String> {
        let Some(annotation) = spec["annotations"][ANNOTATION].as_str() else {
            return Ok(Self::default());
        };
        let (agent_pid, direct_mounts): (i32, Vec<DirectMount>) =
            serde_json::from_str(annotation).cannot("read the direct mounts")?;
        let own = File::open("/proc/self/ns/mnt").cannot("open the pod's mount namespace")?;
        let node = File::open(format!("/proc/{agent_pid}/ns/mnt"));
        // If the agent still lives, no other process can have had its pid in between.
        let agent = spec["annotations"][AGENT_ANNOTATION].as_str();
        if agent.and_then(Identity::living).is_none() {
            return Err("the agent ended while the container was starting".to_owned());
        }
        node.and_then(|node| Ok(setns(node, CloneFlags::CLONE_NEWNS)?))
            .cannot("enter the agent's mount namespace")?;
        let has_shared = direct_mounts.iter().any(|direct| direct.is_shared);
        let trees = direct_mounts.into_iter().map(|direct| {
            let (source, target) = (direct.source.display(), direct.target.display());
            let tree = copy(&direct).cannot(format_args!("mount {source} at {target}"))?;
            Ok((direct.target, tree))
        });
        let by_target = trees.collect::<Result<_, String>>()?;
        setns(own, CloneFlags::CLONE_NEWNS).cannot("leave the agent's mount namespace")?;
        Ok(Self {
            by_target,
            has_shared,
        })
    }

    /// The tree for a mount at `target`, if that mount is direct.
    pub(super) fn take(&mut self, target: &Path) -> Option<OwnedFd> {
        let target = Path::new("/").join(target);
        let index = self.by_target.iter().position(|(own, _)| *own == target)?;
        Some(self.by_target.remove(index).1)
    }
}

fn copy(direct: &DirectMount) -> io::Result<OwnedFd> {
    let tree = sys::clone_mounts(&direct.source)?;
    if direct.options.iter().any(|option| option == "rprivate") {
        sys::set_propagation(tree.as_fd(), MsFlags::MS_PRIVATE)?;
    } else if !direct.is_shared {
        sys::set_propagation(tree.as_fd(), MsFlags::MS_SLAVE)?;
    }
    if direct.read_only {
        sys::restrict_mount(tree.as_fd(), libc::MOUNT_ATTR_RDONLY, false)?;
    }
    apply_options(tree.as_fd(), &direct.options)?;
    Ok(tree)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_process_with_the_agents_number_gives_no_mounts() {
        let pid = std::process::id();
        let spec = json!({"annotations": {ANNOTATION: format!("[{pid}, []]"), AGENT_ANNOTATION: format!("{pid} 0")}});
        let refusal = Trees::open(&spec).err().unwrap();
        assert!(refusal.contains("the agent ended"), "{refusal}");
    }
}
