//! Lets another process of the node read a pod's volumes.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use fairlead_files::{is_mount_point, unbind};
use fairlead_shim::{attach_mounts, clone_mounts};
use fairlead_volumes::{PodDisk, SubPaths, volume_path};
use futures::future::BoxFuture;
use nix::sched::{CloneFlags, setns, unshare};

use super::Pods;

impl Pods {
    /// Calls `finish` with a pod's uid, and waits for it, after the pod's last container has ended and before its
    /// volumes go. It is called more than once for a pod. Only the first `finish` is kept.
    pub fn before_volumes_go(
        &self,
        finish: impl Fn(&str) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) {
        let _has_one = self.shared.volume_reader.set(Box::new(finish));
    }

    /// The folder of a pod's emptyDir or mounted volume. It is absent or empty while the pod lacks the volume.
    ///
    /// # Errors
    /// A volume in memory cannot be mounted in the node's namespace.
    pub fn volume_folder(&self, uid: &str, name: &str, is_in_memory: bool) -> io::Result<PathBuf> {
        let shared = &self.shared;
        if let Some(record) = shared.storage.of_pod(uid).remove(name) {
            return Ok(record.path);
        }
        let files_dir = PodDisk::of_pod(&shared.config.pod_data_dir(uid)).files_dir();
        let path = volume_path(&files_dir, name);
        if !is_in_memory {
            return Ok(path);
        }
        // Only a shim has the volume in a namespace of its own.
        let Ok(Some(namespace)) = shared.runtimes.embedded().mount_namespace(uid) else {
            return Ok(path);
        };
        let Some((device, tree)) = copy_mount(&namespace, &path)? else {
            return Ok(path);
        };
        // The mounts there are released with the pod's volumes.
        let dir = SubPaths::dir_of_node(&shared.config.run_dir).join(uid);
        // A new sandbox has a new file system. The new path tells the reader so.
        let prefix = format!("{name}@");
        let target = dir.join(format!("{prefix}{device}"));
        if !is_mount_point(&target) {
            let mut private = fs::DirBuilder::new();
            private.recursive(true).mode(0o700).create(&dir)?;
            for entry in fs::read_dir(&dir)? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(&prefix) {
                    unbind(&entry.path())?;
                }
            }
            fs::create_dir(&target)?;
            attach_mounts(tree.as_fd(), &target)?;
        }
        Ok(target)
    }
}

/// The device and a detached copy of the mount at `path` in `namespace`, if there is one.
fn copy_mount(namespace: &File, path: &Path) -> io::Result<Option<(u64, OwnedFd)>> {
    let copy = || -> io::Result<Option<(u64, OwnedFd)>> {
        // This changes only the present thread, which ends with the call.
        unshare(CloneFlags::CLONE_FS)?;
        setns(namespace, CloneFlags::CLONE_NEWNS)?;
        if !is_mount_point(path) {
            return Ok(None);
        }
        Ok(Some((fs::metadata(path)?.dev(), clone_mounts(path)?)))
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, copy)?;
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
