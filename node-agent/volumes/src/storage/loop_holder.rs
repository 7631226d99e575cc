//! Keeps the number of a loop device that a pod may open from passing to another volume.
//!
//! Whoever can open a loop device can detach it, without any capability. A container's permission is for the number,
//! so it would then open the next file that gets that number. But the kernel defers a detach while somebody else has
//! the device open. So a second loop device, the *holder*, has the first as its file. It needs no process, and
//! therefore outlives the agent and serves every runtime.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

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
