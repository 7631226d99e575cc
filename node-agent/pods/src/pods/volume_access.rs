//! Lets another process of the node read a pod's volumes.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fairlead_files::is_mount_point;
use fairlead_shim::{attach_mounts, clone_mounts};
use fairlead_volumes::{LogVolumes, PodDisk, empty_dir_path, volume_path};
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

    /// The two copies of a volume connect only if `check` allows that for the peer's address. `release` gets the port of
    /// each removed copy.
    pub fn guard_replication(
        &self,
        check: impl Fn(SocketAddr) -> Result<(), String> + Send + Sync + 'static,
        release: impl Fn(u16) + Send + Sync + 'static,
    ) {
        self.shared.storage.guard_replication(check, release);
    }

    /// Shows a pod's emptyDir or mounted volume among the [`LogVolumes`], and returns its folder there. That is absent
    /// while the pod lacks the volume. The caller must remove the mounts that it no longer needs.
    ///
    /// # Errors
    /// The volume cannot be mounted there.
    pub fn volume_folder(&self, uid: &str, name: &str, is_in_memory: bool) -> io::Result<PathBuf> {
        let shared = &self.shared;
        let shown = LogVolumes::of_node(&shared.config.run_dir);
        if let Some(record) = shared.storage.of_pod(uid).remove(name) {
            return shown.show_storage(uid, name, &record.path);
        }
        let disk = PodDisk::of_pod(&shared.config.pod_data_dir(uid));
        let has_own_disk = disk.file().is_some();
        if !is_in_memory {
            let path = empty_dir_path(&disk.files_dir(), name);
            return shown.show_folder(uid, name, &path, has_own_disk);
        }
        let path = volume_path(&disk.files_dir(), name);
        // Only a shim has the volume in a namespace of its own.
        let Ok(Some(namespace)) = shared.runtimes.embedded().mount_namespace(uid) else {
            return shown.show_memory(uid, name, &path);
        };
        let Some((device, tree)) = copy_mount(&namespace, &path)? else {
            return shown.show_memory(uid, name, &path);
        };
        // A new sandbox has a new file system. The new path tells the reader so.
        shown.show(&format!("{uid}_{name}@{device}"), |target| {
            attach_mounts(tree.as_fd(), target)
        })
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
