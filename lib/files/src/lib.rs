//! Files and mounts: atomic writes with a stated durability, removals that may be repeated, file systems in memory,
//! mounts of a part of a volume, and opens that a pod cannot hold up.
//!
//! It knows nothing of pods' specs, or of which file means what.

#![forbid(unsafe_code)]

mod atomic_file;
mod glob;
pub mod nonblocking;
mod removal;
mod sub_path;
mod tmpfs;

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::mount::{MntFlags, umount2};

pub use atomic_file::{AtomicFile, Survives, write_atomically};
pub use glob::glob;
pub use removal::remove_tree_if_any;
pub use sub_path::{bind_sub_path, open_beneath, open_without_links, unbind};
pub use tmpfs::{Tmpfs, can_map_tmpfs_owners, mount_tmpfs};

/// Where the node's tools are, whatever environment the agent was started in.
pub const TOOLS_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Removes a file that may not exist.
pub fn remove_file_if_any(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Whether another file system than its directory's is mounted at `path`.
pub fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    device(path).is_some_and(|own| Some(own) != path.parent().and_then(device))
}

/// Detaches whatever is mounted at `path`.
pub fn unmount_all(path: &Path) -> io::Result<()> {
    while is_mount_point(path) {
        umount2(path, MntFlags::MNT_DETACH)?;
    }
    Ok(())
}

/// Removes a file on which a namespace may be mounted.
pub fn remove_pin(path: &Path) -> io::Result<()> {
    unmount_all(path).and_then(|()| remove_file_if_any(path))
}
