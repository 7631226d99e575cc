//! Mounts and unmounts, formats blank devices, and grows ext4.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use fairlead_files::remove_file_if_any;
use k8s_openapi::api::core::v1::HostPathVolumeSource;
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};

use super::{blocking, image, tool};
use crate::host_path::check_host_path;

/// `blkid`'s exit code for a device without any signature.
const BLANK: i32 = 2;

/// Mounts a directory, a file or a device of the node. `host` is given for a `hostPath`, which is never formatted.
pub(super) async fn mount_path(
    volume: &str,
    source: &Path,
    host: Option<HostPathVolumeSource>,
    filesystem: Option<&str>,
    target: &Path,
    options: &[String],
) -> Result<(), String> {
    let (volume, path, is_host_path) = (volume.to_owned(), source.to_owned(), host.is_some());
    let found = blocking(move || {
        if let Some(host) = host {
            check_host_path(&volume, &host).map_err(io::Error::other)?;
            if !path.try_exists()? {
                fs::create_dir_all(&path)?;
            }
        }
        Ok(fs::metadata(&path)?.file_type())
    });
    let kind = found
        .await
        .map_err(|why| format!("{}: {why}", source.display()))?;
    if kind.is_block_device() && !is_host_path {
        if !options.iter().any(|option| option == "ro") {
            format_if_blank(source, filesystem.unwrap_or(image::FILESYSTEM)).await?;
        }
        mount(source, target, filesystem, None, options).await
    } else if kind.is_dir() {
        mount(source, target, None, Some("bind,private"), options).await
    } else {
        Err(format!(
            "{} is neither a directory nor the device of a local volume",
            source.display()
        ))
    }
}

async fn format_if_blank(device: &Path, filesystem: &str) -> Result<(), String> {
    if !["ext2", "ext3", "ext4", "xfs", "btrfs"].contains(&filesystem) {
        return Err(format!(
            "fsType {filesystem:?} is none of ext2, ext3, ext4, xfs and btrfs"
        ));
    }
    // `blkid` also calls a device blank that it cannot read.
    let path = device.to_owned();
    let read = blocking(move || File::open(path)?.read_exact(&mut [0; 4096])).await;
    read.map_err(|why| format!("cannot read {}: {why}", device.display()))?;
    let probed = tool::output("blkid", &["-p"], &[device.as_os_str()]).await?;
    match probed.status.code() {
        Some(0) => Ok(()),
        Some(BLANK) if probed.stderr.is_empty() => tool::run(
            &format!("mkfs.{filesystem}"),
            &["-q"],
            &[device.as_os_str()],
        )
        .await
        .map(drop),
        _ => Err(tool::failure("blkid", &probed)),
    }
}

/// Grows a mounted ext4 to the end of its device.
pub(super) async fn grow_mounted(device: &Path) -> Result<(), String> {
    let grown = tool::run("resize2fs", &[], &[device.as_os_str()]).await;
    grown
        .map(drop)
        .map_err(|why| format!("{why}; restart the pod to grow the volume while it is not mounted"))
}

/// Checks an ext4 that is not mounted, and grows it to the end of its device or file.
pub(super) async fn grow_unmounted(device: &Path) -> Result<(), String> {
    let checked = tool::output("e2fsck", &["-f", "-p"], &[device.as_os_str()]).await?;
    // 1 means that errors were corrected.
    if !matches!(checked.status.code(), Some(0 | 1)) {
        return Err(tool::failure("e2fsck", &checked));
    }
    let grown = tool::run("resize2fs", &[], &[device.as_os_str()]).await;
    grown.map(drop)
}

/// Mounts `source` in place of whatever an earlier attempt left at `target`.
pub(super) async fn mount(
    source: &Path,
    target: &Path,
    filesystem: Option<&str>,
    how: Option<&str>,
    options: &[String],
) -> Result<(), String> {
    remove(target).await?;
    fs::create_dir(target).map_err(|error| format!("cannot make {}: {error}", target.display()))?;
    let options: Vec<&str> = ["defaults"]
        .into_iter()
        .chain(how)
        .chain(options.iter().map(String::as_str))
        .collect();
    let arguments = [
        "-t",
        filesystem.unwrap_or("auto"),
        "-o",
        &options.join(","),
        "--",
    ];
    tool::run(
        "mount",
        &arguments,
        &[source.as_os_str(), target.as_os_str()],
    )
    .await
    .map(drop)
}

/// Unmounts and removes a mount point, but never any content.
///
/// Shims that started while it was mounted have copies of the mount. The removal detaches those too.
pub(super) async fn remove(target: &Path) -> Result<(), String> {
    let path = target.to_owned();
    let removed = blocking(move || {
        loop {
            match umount2(&path, MntFlags::UMOUNT_NOFOLLOW) {
                Ok(()) => {}
                Err(Errno::EINVAL | Errno::ENOENT) => break,
                Err(error) => return Err(error.into()),
            }
        }
        match fs::remove_dir(&path) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                remove_file_if_any(&path)
            }
            other => other,
        }
    });
    removed
        .await
        .map_err(|why| format!("cannot unmount {}: {why}", target.display()))
}
