//! File systems in memory.

use std::fs;
use std::path::PathBuf;

use nix::mount::{MsFlags, mount};
use serde::{Deserialize, Serialize};

/// A tmpfs of a pod: a memory volume or its `/dev/shm`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Tmpfs {
    /// The mount point.
    pub path: PathBuf,
    /// The kernel's default if `None`.
    pub size_bytes: Option<u64>,
    /// If set, it is a hugetlbfs with pages of this size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_bytes: Option<u64>,
}

/// Mounts a tmpfs in the caller's mount namespace.
pub fn mount_tmpfs(tmpfs: &Tmpfs) -> Result<(), String> {
    let fail = |error: &dyn std::fmt::Display| {
        format!("cannot mount a tmpfs on {}: {error}", tmpfs.path.display())
    };
    fs::create_dir_all(&tmpfs.path).map_err(|error| fail(&error))?;
    let mut options = "mode=1777".to_owned();
    if let Some(size) = tmpfs.size_bytes {
        options.push_str(&format!(",size={size}"));
    }
    let mut kind = "tmpfs";
    if let Some(bytes) = tmpfs.page_bytes {
        kind = "hugetlbfs";
        options.push_str(&format!(",pagesize={bytes}"));
    }
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(
        Some(kind),
        &tmpfs.path,
        Some(kind),
        flags,
        Some(options.as_str()),
    )
    .map_err(|error| fail(&error))
}
