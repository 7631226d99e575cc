//! Mounts of a pod, made in the shim's own mount namespace: they end with it, whatever happens.

use std::fs;
use std::path::{Path, PathBuf};

use fairlead_images::mount_layers;
use nix::mount::{MntFlags, umount2};
use nix::unistd::chdir;

use super::owners;
use super::protocol::{ContainerRecord, Sandbox};

/// Mounts the container's root: the image's layers under a writable one.
pub(super) fn mount_overlay(
    record: &ContainerRecord,
    container_dir: &Path,
    sandbox: &Sandbox,
) -> Result<PathBuf, String> {
    let target = container_dir.join("rootfs");
    let fail = |what: &str, error: &dyn std::fmt::Display| {
        format!("cannot {what} for container {}: {error}", record.name)
    };
    let upper = record.upper_dir();
    let work = record.writable_dir.join("work");
    for dir in [&target, &upper, &work] {
        fs::create_dir_all(dir).map_err(|error| fail("make the root's directories", &error))?;
    }
    let options = format!("upperdir={},workdir={}", upper.display(), work.display());
    let _mapped_layers = match &sandbox.users {
        Some(users) => {
            let layers = owners::enter_layers(users, &sandbox.layers_dir, &upper);
            Some(layers.map_err(|error| fail("map the owners of the image", &error))?)
        }
        None => {
            chdir(&sandbox.layers_dir).map_err(|error| fail("enter the layer store", &error))?;
            None
        }
    };
    let mounted = mount_layers(&record.layers, &options, &target);
    chdir("/").map_err(|error| fail("leave the layer store", &error))?;
    mounted.map_err(|error| fail("mount the image's layers", &error))?;
    Ok(target)
}

/// Unmounts a container's root; what still uses it keeps it until it ends.
pub(super) fn unmount(container_dir: &Path) {
    // Not mounted is as good: a create that failed early leaves nothing to undo.
    let _ = umount2(&container_dir.join("rootfs"), MntFlags::MNT_DETACH);
}
