//! Keeps the number of a device that a pod may open from passing to another volume.
//!
//! Whoever can open a loop device can detach it, without any capability. A container's permission is for the number,
//! so it would then open the next file that gets that number. But the kernel defers a detach while somebody else has
//! the device open. So a second loop device, the *holder*, has the first as its file. It needs no process, and
//! therefore outlives the agent and serves every runtime.
//!
//! A CSI driver frees its device if the claim is deleted by force, so such a device gets a holder too, as with kubelet.
//! That holder's file is an *alias*: a second node of the device, which stays even if the device is unplugged.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use fairlead_files::remove_file_if_any;
use nix::sys::stat::{Mode, SFlag, mknod};

use super::{blocking, tool};

/// A holder shows only this much, so that udev finds no second copy of a file system. It also marks holders as ours.
const SIZE_BYTES: &str = "512";

/// The loop device behind a device node or a mount of one. `None` for anything else.
pub(super) async fn loop_device(node: &Path) -> Result<Option<PathBuf>, String> {
    let node = node.to_owned();
    blocking(move || {
        let found = fs::metadata(node).ok();
        let Some(found) = found.filter(|found| found.file_type().is_block_device()) else {
            return Ok(None);
        };
        let (major, minor) = (libc::major(found.rdev()), libc::minor(found.rdev()));
        let link = fs::read_link(format!("/sys/dev/block/{major}:{minor}")).unwrap_or_default();
        let name = link.file_name().and_then(|name| name.to_str());
        let name = name.filter(|name| name.starts_with("loop"));
        Ok(name.map(|name| Path::new("/dev").join(name)))
    })
    .await
}

/// Gives the device a holder, unless it has one.
pub(super) async fn hold(device: &Path) -> Result<(), String> {
    if holders(device).await?.is_empty() {
        let options = ["--find", "--read-only", "--sizelimit", SIZE_BYTES];
        tool::run("losetup", &options, &[device.as_os_str()]).await?;
    }
    Ok(())
}

/// Detaches the device's holder. No container may still have the permission to open the device.
pub(super) async fn release(device: &Path) -> Result<(), String> {
    for holder in holders(device).await? {
        tool::run("losetup", &["--detach"], &[holder.as_os_str()]).await?;
    }
    Ok(())
}

/// The alias for a pod's volume. In `/dev`, it can be opened, and a reboot removes it.
pub(super) fn alias(pod: &str, volume: &str) -> PathBuf {
    PathBuf::from(format!("/dev/fairlead-held-{pod}_{volume}"))
}

/// Gives the device behind `node` a holder of its own. An earlier device of that alias loses its holder.
pub(super) async fn hold_by_alias(node: &Path, alias: &Path) -> Result<(), String> {
    let failed = |why: String| format!("cannot hold {}: {why}", node.display());
    let path = node.to_owned();
    let found = blocking(move || fs::metadata(path)).await.map_err(failed)?;
    if !found.file_type().is_block_device() {
        return Ok(());
    }
    if !fs::metadata(alias).is_ok_and(|own| own.rdev() == found.rdev()) {
        release_alias(alias).await?;
        let made = mknod(alias, SFlag::S_IFBLK, Mode::S_IRUSR, found.rdev());
        made.map_err(|error| failed(error.to_string()))?;
    }
    hold(alias).await
}

/// Removes an alias with its holder, if there is one. No container may still have the permission to open the device.
pub(super) async fn release_alias(alias: &Path) -> Result<(), String> {
    if !alias.exists() {
        return Ok(());
    }
    release(alias).await?;
    remove_file_if_any(alias).map_err(|error| format!("cannot remove {}: {error}", alias.display()))
}

/// Whether somebody has detached the device, which then goes with its holder.
pub(super) async fn is_detach_deferred(device: &Path) -> Result<bool, String> {
    let options = ["--list", "--noheadings", "--output", "AUTOCLEAR"];
    Ok(tool::run("losetup", &options, &[device.as_os_str()]).await? == "1")
}

/// Leaves out a holder whose own detach is deferred.
async fn holders(device: &Path) -> Result<Vec<PathBuf>, String> {
    let columns = "NAME,AUTOCLEAR,SIZELIMIT";
    let options = [
        "--list",
        "--noheadings",
        "--output",
        columns,
        "--associated",
    ];
    let listed = tool::run("losetup", &options, &[device.as_os_str()]).await?;
    let holders = listed.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let name = words.next()?;
        words.eq(["0", SIZE_BYTES]).then(|| PathBuf::from(name))
    });
    Ok(holders.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn driver_cannot_free_a_device_while_any_pod_holds_it() {
        if testbed::skip_without_root() {
            return;
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        let operands = [file.path().as_os_str()];
        let attached = tool::run("losetup", &["--find", "--show"], &operands).await;
        let device = PathBuf::from(attached.unwrap());
        let pod = format!("test-{}", std::process::id());
        let (first, second) = (alias(&pod, "a"), alias(&pod, "b"));
        for own in [&first, &first, &second] {
            hold_by_alias(&device, own).await.unwrap();
        }
        let count = holders(&first).await.unwrap().len();
        release_alias(&first).await.unwrap();
        let detached = tool::run("losetup", &["--detach"], &[device.as_os_str()]).await;
        let is_kept = is_detach_deferred(&device).await;
        release_alias(&second).await.unwrap();
        detached.unwrap();
        assert_eq!((count, is_kept), (1, Ok(true)));
        assert!(!first.exists() && !second.exists());
    }
}
