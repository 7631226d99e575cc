//! The tmpfs that keeps a pod's Secrets and tokens off the node's disk.
//!
//! It is mounted before the pod's sandbox starts, because a shim may not see later mounts. A pod with a user namespace
//! has none if the kernel cannot map a tmpfs' owners, and keeps these files in its data directory. Both locations have
//! the same layout.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use fairlead_api::storage::volumes;
use fairlead_files::{
    Tmpfs, can_map_tmpfs_owners, is_mount_point, mount_tmpfs, remove_tree_if_any, unmount_all,
};
use k8s_openapi::api::core::v1::{Pod, Volume};

use crate::{tenants, tokens, volume_path};

/// The tmpfs of one pod.
pub struct SecretDir {
    dir: PathBuf,
}

impl SecretDir {
    /// The directory of the pod `uid`, below the node's `run_dir`.
    pub fn of_pod(run_dir: &Path, uid: &str) -> Self {
        let dir = Self::dir_of_node(run_dir).join(uid);
        Self { dir }
    }

    /// The directory that has an entry for each pod with such a tmpfs, named by its uid.
    pub fn dir_of_node(run_dir: &Path) -> PathBuf {
        run_dir.join("secrets")
    }

    /// The tmpfs if it is mounted, or else the pod's `data_dir`.
    pub fn path_or(self, data_dir: PathBuf) -> PathBuf {
        if is_mount_point(&self.dir) {
            self.dir
        } else {
            data_dir
        }
    }

    /// Mounts the tmpfs if the pod needs one, and removes the files that it replaces from the pod's `data_dir`. No
    /// container of the pod may be running.
    ///
    /// # Errors
    /// The mount or a removal fails.
    pub fn mount(&self, pod: &Pod, data_dir: &Path, is_of_tenant: bool) -> Result<(), String> {
        let held = volumes(pod).filter(|volume| is_secret(volume));
        let mut on_disk = Vec::from_iter(held.map(|volume| volume_path(data_dir, &volume.name)));
        let has_own_users = pod.spec.as_ref().and_then(|spec| spec.host_users) == Some(false);
        if on_disk.is_empty() || (has_own_users && !can_map_tmpfs_owners()) {
            return Ok(());
        }
        if !is_mount_point(&self.dir) {
            let mut private = fs::DirBuilder::new();
            let made = private.recursive(true).mode(0o700).create(&self.dir);
            made.map_err(|error| format!("cannot make {}: {error}", self.dir.display()))?;
            mount_tmpfs(&Tmpfs {
                path: self.dir.clone(),
                mode: Some(0o700),
                avoids_swap: true,
                size_bytes: is_of_tenant.then_some(tenants::TMPFS_BYTES),
                files_max: is_of_tenant.then_some(tenants::TMPFS_FILES),
                ..Tmpfs::default()
            })?;
        }
        on_disk.push(data_dir.join(tokens::RECORD_FILE));
        on_disk.iter().try_for_each(|path| {
            remove_tree_if_any(path)
                .map_err(|error| format!("cannot remove {}: {error}", path.display()))
        })
    }

    /// Removes the tmpfs, if there is one, and with it the copies in the mount namespaces of other pods' shims.
    ///
    /// # Errors
    /// It cannot be unmounted.
    pub fn release(&self) -> Result<(), String> {
        unmount_all(&self.dir)
            .and_then(|()| remove_tree_if_any(&self.dir))
            .map_err(|error| format!("cannot unmount {}: {error}", self.dir.display()))
    }
}

/// Whether kubelet keeps this kind of volume in memory. A ConfigMap's volume is on disk.
pub(crate) fn is_secret(volume: &Volume) -> bool {
    volume.secret.is_some() || volume.projected.is_some() || volume.downward_api.is_some()
}
