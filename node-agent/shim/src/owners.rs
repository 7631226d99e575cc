//! Idmapped mounts: they show a pod with a user namespace its files under their usual owners.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};
use nix::unistd::chdir;
use serde_json::Value;

use crate::mounts::leave_namespace;
use crate::sys;
use crate::users::Users;

/// An idmapped mount that lies over its own source until it is dropped.
pub(super) struct Covered(PathBuf);

impl Drop for Covered {
    fn drop(&mut self) {
        // It ends with the shim's namespace at the latest.
        let _ = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

/// Makes the mapped layer store the working directory, and gives the writable layer to the pod's root.
pub(super) fn enter_layers(users: &Users, layers: &Path, upper: &Path) -> io::Result<Covered> {
    chown(upper, Some(users.first_id), Some(users.first_id))?;
    mount_mapped(users, layers, layers)?;
    let covered = Covered(layers.to_owned());
    chdir(layers)?;
    Ok(covered)
}

/// Replaces the sources of a spec's volumes by mapped mounts.
pub(super) fn map_volumes(
    users: &Users,
    spec: &mut Value,
    container_dir: &Path,
) -> Result<(), String> {
    leave_namespace()?;
    let mounts = spec["mounts"].as_array_mut().into_iter().flatten();
    for (index, one) in mounts.filter(|one| one["type"] == "bind").enumerate() {
        let destination = one["destination"].as_str().unwrap_or_default();
        // Everybody may use these.
        if destination == "/dev/shm" || destination.starts_with("/sys/fs/cgroup") {
            continue;
        }
        let source = Path::new(one["source"].as_str().unwrap_or_default());
        let target = container_dir.join(format!("mapped-{index}"));
        let made = if source.is_dir() {
            fs::create_dir(&target)
        } else {
            File::create(&target).map(drop)
        };
        made.and_then(|()| mount_mapped(users, source, &target)).map_err(|error| {
            format!("cannot map the owners of {destination}: {error}; its file system must support idmapped mounts")
        })?;
        one["source"] = target.to_string_lossy().into();
    }
    Ok(())
}

fn mount_mapped(users: &Users, source: &Path, target: &Path) -> io::Result<()> {
    let tree = sys::clone_mounts(source)?;
    sys::map_owners(tree.as_fd(), File::open(users.of_mounts())?.as_fd())?;
    sys::attach_mounts(tree.as_fd(), target)
}
