//! File systems in memory.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::PathBuf;

use nix::mount::{MsFlags, mount};
use serde::{Deserialize, Serialize};

/// A tmpfs of a pod: a memory volume, its `/dev/shm`, or the location of its Secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tmpfs {
    /// The mount point.
    pub path: PathBuf,
    /// The kernel's default if `None`.
    pub size_bytes: Option<u64>,
    /// How many files, directories and links it can hold; the kernel's default if `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files_max: Option<u64>,
    /// If set, it is a hugetlbfs with pages of this size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_bytes: Option<u64>,
    /// The mode of its root directory; 1777 if `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// The group of its root directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
    /// Whether its files stay out of swap. That needs Linux 6.4.
    #[serde(default)]
    pub avoids_swap: bool,
    /// Whether no program in it can run.
    #[serde(default)]
    pub is_noexec: bool,
}

/// Mounts a tmpfs in the caller's mount namespace.
pub fn mount_tmpfs(tmpfs: &Tmpfs) -> Result<(), String> {
    try_mount(tmpfs)
        .map_err(|error| format!("cannot mount a tmpfs on {}: {error}", tmpfs.path.display()))
}

/// Whether the kernel can make an idmapped mount of a tmpfs.
pub fn can_map_tmpfs_owners() -> bool {
    kernel_version() >= (6, 3)
}

fn try_mount(tmpfs: &Tmpfs) -> io::Result<()> {
    fs::create_dir_all(&tmpfs.path)?;
    let mode = tmpfs.mode.unwrap_or(0o1777);
    let mut options = format!("mode={mode:o}");
    if let Some(size) = tmpfs.size_bytes {
        options.push_str(&format!(",size={size}"));
    }
    if let Some(count) = tmpfs.files_max {
        options.push_str(&format!(",nr_inodes={count}"));
    }
    let mut kind = "tmpfs";
    if let Some(bytes) = tmpfs.page_bytes {
        kind = "hugetlbfs";
        options.push_str(&format!(",pagesize={bytes}"));
    }
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    flags.set(MsFlags::MS_NOEXEC, tmpfs.is_noexec);
    let with = |options: &str| mount(Some(kind), &tmpfs.path, Some(kind), flags, Some(options));
    // An older kernel would log each refusal. A newer one refuses `noswap` inside a user namespace.
    let tries_noswap = tmpfs.avoids_swap && kernel_version() >= (6, 4);
    if !tries_noswap || with(&format!("{options},noswap")).is_err() {
        with(&options)?;
    }
    if tmpfs.group.is_some() {
        chown(&tmpfs.path, None, tmpfs.group)?;
        // hugetlbfs drops the set-group-id bit from its option `mode`.
        fs::set_permissions(&tmpfs.path, fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// The major and the minor number; zeros if they cannot be read.
fn kernel_version() -> (u32, u32) {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let mut next = || numbers.next().and_then(|text| text.parse().ok());
    next().zip(next()).unwrap_or_default()
}
