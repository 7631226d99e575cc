//! The mounts that a privileged pod needs in the node's own namespace: memory volumes that allow device files, and
//! volumes in which containers mount for each other.

use std::path::{Path, PathBuf};
use std::{fs, io};

use fairlead_files::{Tmpfs, is_mount_point, mount_tmpfs};
use fairlead_podspec::roles;
use k8s_openapi::api::core::v1::{Pod, Volume};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::host_path::is_on_shared_mount;
use crate::{KeyedLocks, VolumeError, Volumes, empty_dir_path, is_in_memory, is_managed, look_up};

const NONE: Option<&str> = None;

/// Whether one of the containers that the pod was created with is privileged.
pub fn is_privileged(pod: &Pod) -> bool {
    let mut contexts = roles(pod).filter_map(|(_, one)| one.security_context.as_ref());
    contexts.any(|context| context.privileged == Some(true))
}

impl Volumes<'_> {
    /// Mounts the memory volumes of a privileged pod, and makes each volume with a `Bidirectional` mount a shared mount.
    /// Call it after [`prepare`](Self::prepare) and before the sandbox starts, because a shim may not see later mounts.
    ///
    /// # Errors
    /// A mount fails or hangs.
    pub async fn mount_privileged(
        &self,
        in_memory: &[Tmpfs],
        lookups: &KeyedLocks<PathBuf>,
    ) -> Result<(), VolumeError> {
        for volume in self.volumes() {
            let path = self.path(volume);
            if let Some(tmpfs) = in_memory.iter().find(|tmpfs| tmpfs.path == path) {
                mount_with_devices(tmpfs).map_err(|error| failure(&volume.name, error))?;
            }
            // The node's paths are the administrator's, and an image is laid out later.
            if volume.host_path.is_some() || volume.image.is_some() || !self.is_shared(volume) {
                continue;
            }
            let (path, is_mounted) = if is_managed(volume) {
                (self.record(&volume.name)?.path.clone(), true)
            } else {
                (path, is_in_memory(volume))
            };
            look_up(lookups, &volume.name, path, move |name, path| {
                share(path, is_mounted).map_err(|error| failure(name, error))
            })
            .await?;
        }
        Ok(())
    }

    fn is_shared(&self, volume: &Volume) -> bool {
        let mut mounts = roles(self.pod).flat_map(|(_, one)| one.volume_mounts.iter().flatten());
        mounts.any(|one| {
            one.name == volume.name && one.mount_propagation.as_deref() == Some("Bidirectional")
        })
    }
}

/// Refuses a `Bidirectional` mount of the volume at `root` if the node would not see what the container mounts.
pub(crate) async fn check_shared(
    volume: &Volume,
    root: &Path,
    lookups: &KeyedLocks<PathBuf>,
) -> Result<(), VolumeError> {
    let propagates = |_: &str, path: &Path| Ok(is_on_shared_mount(path));
    let why = if is_in_memory(volume) && !is_mount_point(root) {
        "a Bidirectional mount of a volume in memory needs a pod that was created with a privileged container"
            .to_owned()
    } else if look_up(lookups, &volume.name, root.to_owned(), propagates).await? {
        return Ok(());
    } else {
        format!(
            "path {} is not on a shared mount: run `mount --make-rshared /` on the node",
            root.display()
        )
    };
    let volume = volume.name.clone();
    Err(VolumeError::Unusable { volume, why })
}

/// Undoes [`Volumes::mount_privileged`] in the pod's `files_dir`, with all that containers have left mounted there.
///
/// # Errors
/// A volume cannot be unmounted.
pub fn unmount_privileged(files_dir: &Path) -> Result<(), String> {
    let entries = fs::read_dir(files_dir.join("volumes"));
    for entry in entries.into_iter().flatten().flatten() {
        // This is the entry itself, unless that is the link to an `emptyDir`.
        let path = empty_dir_path(files_dir, &entry.file_name().to_string_lossy());
        let failed = |error: io::Error| format!("cannot unmount {}: {error}", path.display());
        if detach(&path).map_err(failed)? {
            // This frees the copies of a tmpfs in other pods' shims. A volume on disk goes with the pod.
            let _has_files = fs::remove_dir(&path);
        }
    }
    Ok(())
}

fn mount_with_devices(tmpfs: &Tmpfs) -> io::Result<()> {
    if !is_mount_point(&tmpfs.path) {
        mount_tmpfs(tmpfs).map_err(io::Error::other)?;
    }
    let without_nodev = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_NOSUID;
    Ok(mount(NONE, &tmpfs.path, NONE, without_nodev, NONE)?)
}

fn share(path: &Path, is_mounted: bool) -> io::Result<()> {
    if !is_mounted {
        detach(path)?;
        mount(Some(path), path, NONE, MsFlags::MS_BIND, NONE)?;
        // As a peer of the mount around it, it would leave a copy of each mount in the directory that it covers.
        mount(NONE, path, NONE, MsFlags::MS_PRIVATE, NONE)?;
    }
    match mount(NONE, path, NONE, MsFlags::MS_SHARED, NONE) {
        // A CSI driver may have made a plain directory, which `check_shared` judges.
        Ok(()) | Err(Errno::EINVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether anything was mounted at `path`.
fn detach(path: &Path) -> io::Result<bool> {
    let mut was_mounted = false;
    // Otherwise the unmount would propagate to the originals of the mounts below `path`. It fails if nothing is mounted.
    let private = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
    while mount(NONE, path, NONE, private, NONE).is_ok() {
        umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
        was_mounted = true;
    }
    Ok(was_mounted)
}

fn failure(volume: &str, source: io::Error) -> VolumeError {
    let volume = volume.to_owned();
    VolumeError::Io { volume, source }
}
