//! The mounts that give a pod's containers their `subPath`s. A runtime gets these, and never a path into a volume.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use fairlead_files::{bind_sub_path, unbind};
use nix::sched::{CloneFlags, setns, unshare};

use super::RESPONSE_WAIT_MAX;
use crate::locks::KeyedLocks;

/// The `subPath` mounts of one pod.
pub struct SubPaths {
    /// Holds only their mount points. It is outside the pod's other directories, whose removal is recursive.
    dir: PathBuf,
}

impl SubPaths {
    /// Those of the pod `uid`, below the node's `run_dir`.
    pub fn of_pod(run_dir: &Path, uid: &str) -> Self {
        let dir = Self::dir_of_node(run_dir).join(uid);
        Self { dir }
    }

    /// The directory that has an entry for each pod with such mounts, named by its uid.
    pub fn dir_of_node(run_dir: &Path) -> PathBuf {
        run_dir.join("sub-paths")
    }

    /// Mounts `sub_path` of the volume at `root` in place of an earlier mount called `name`, and returns the mount
    /// point. With a `namespace`, the volume is looked up and mounted there.
    pub(super) async fn bind(
        &self,
        name: &str,
        (root, sub_path): (&Path, &str),
        namespace: Option<&File>,
        lookups: &KeyedLocks<PathBuf>,
    ) -> io::Result<PathBuf> {
        // Only root may pass through it into the volumes.
        let mut private = fs::DirBuilder::new();
        private.recursive(true).mode(0o700).create(&self.dir)?;
        let (root, sub_path, target) = (root.to_owned(), sub_path.to_owned(), self.dir.join(name));
        let namespace = namespace.map(File::try_clone).transpose()?;
        let bound = lookups.attempt(root.clone(), RESPONSE_WAIT_MAX, move || {
            unbind(&target)?;
            if let Some(namespace) = namespace {
                // This changes only the present thread, which ends with the call.
                unshare(CloneFlags::CLONE_FS)?;
                setns(namespace, CloneFlags::CLONE_NEWNS)?;
            }
            bind_sub_path(&root, &sub_path, &target).map(|()| target)
        });
        bound.await.flatten()
    }

    /// Removes them all. They keep their volumes busy until then.
    ///
    /// # Errors
    /// A mount cannot be removed, or its file system hangs.
    pub async fn release(&self, lookups: &KeyedLocks<PathBuf>) -> Result<(), String> {
        if !self.dir.exists() {
            return Ok(());
        }
        let dir = self.dir.clone();
        let released = lookups.attempt(dir.clone(), RESPONSE_WAIT_MAX, move || {
            fs::read_dir(&dir)?.try_for_each(|entry| unbind(&entry?.path()))?;
            fs::remove_dir(&dir)
        });
        let released = released.await.flatten();
        released.map_err(|error| {
            format!(
                "cannot unmount a subPath in {}: {error}",
                self.dir.display()
            )
        })
    }
}
