//! The machine's own file systems.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use fairlead_metrics::{Page, Type};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::Filesystem;
use crate::kernel_file::text_of;

/// Each needs a thread for every scrape.
const MOUNTS_MAX: usize = 100;
/// Types that hold no data of their own, or are always full.
#[rustfmt::skip]
const VIRTUAL: [&str; 23] = [
    "autofs", "binfmt_misc", "bpf", "cgroup", "cgroup2", "configfs", "debugfs", "devpts", "devtmpfs", "erofs",
    "fusectl", "hugetlbfs", "iso9660", "mqueue", "nsfs", "overlay", "proc", "pstore", "rpc_pipefs", "securityfs",
    "squashfs", "sysfs", "tracefs",
];
/// The mounts below these belong to the kernel, to containers or to sessions.
#[rustfmt::skip]
const FOREIGN: [&str; 10] = [
    "/dev", "/proc", "/sys", "/run/containerd", "/run/credentials", "/run/netns", "/run/user",
    "/var/lib/containers", "/var/lib/docker", "/var/lib/kubelet",
];

/// A gauge's name and help, and how to read it.
type Metric = (&'static str, &'static str, fn(&Filesystem) -> u64);

#[rustfmt::skip]
const SIZES: [Metric; 5] = [
    ("node_filesystem_size_bytes", "The size.", |it| it.capacity_bytes),
    ("node_filesystem_free_bytes", "Free bytes.", |it| it.capacity_bytes.saturating_sub(it.used_bytes)),
    ("node_filesystem_avail_bytes", "Free bytes for users other than root.", |it| it.available_bytes),
    ("node_filesystem_files", "All inodes.", |it| it.inodes),
    ("node_filesystem_files_free", "Free inodes.", |it| it.inodes_free),
];

/// A mounted file system.
#[derive(Clone, Debug)]
pub struct Mount {
    /// The mount point.
    pub path: String,
    /// Its figures. The caller reads them, because that may hang.
    pub filesystem: Option<Filesystem>,
    device: String,
    kind: String,
    is_read_only: bool,
}

/// The last reading of the kernel's table. It has lines for every pod, so it is read again only after a change.
#[derive(Debug, Default)]
pub struct MountTable(Mutex<Option<(File, Vec<Mount>)>>);

impl MountTable {
    /// The machine's mounts, without those below the directories of pods. This asks no file system.
    pub fn list(&self, of_pods: &[&Path]) -> Vec<Mount> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = (last.take().filter(|(file, _)| !has_changed(file))).or_else(|| {
            let (mut file, mut table) = (File::open("/proc/thread-self/mounts").ok()?, Vec::new());
            // An overlay's line can be too long for `kernel_file`.
            file.read_to_end(&mut table).ok()?;
            Some((file, Mount::parse(&text_of(&table), of_pods)))
        });
        last.iter().flat_map(|(_, mounts)| mounts.clone()).collect()
    }
}

/// A change since the opening is a priority event (proc_pid_mounts(5)).
fn has_changed(table: &File) -> bool {
    let watched = PollFd::new(table.as_fd(), PollFlags::POLLPRI);
    poll(&mut [watched], PollTimeout::ZERO) != Ok(0)
}

impl Mount {
    /// Reads the table of fstab(5).
    pub(super) fn parse(table: &str, of_pods: &[&Path]) -> Vec<Self> {
        let foreign = of_pods.iter().copied().chain(FOREIGN.map(Path::new));
        let foreign = Vec::from_iter(foreign);
        let mounts = table.lines().filter_map(|line| {
            let mut words = line.split(' ');
            let (device, path, kind) = (words.next()?, words.next()?, words.next()?);
            if VIRTUAL.contains(&kind) && path != "/" {
                return None;
            }
            let path = unescape(path);
            let parent = Path::new(&path).parent();
            if parent.is_some_and(|parent| foreign.iter().any(|dir| parent.starts_with(dir))) {
                return None;
            }
            let mount = Self {
                path: path.clone(),
                filesystem: None,
                device: unescape(device),
                kind: kind.to_owned(),
                is_read_only: words.next()?.split(',').any(|option| option == "ro"),
            };
            Some((path, mount))
        });
        // A later mount hides an earlier one at the same point.
        let by_path = BTreeMap::from_iter(mounts);
        by_path.into_values().take(MOUNTS_MAX).collect()
    }

    fn labels(&self) -> [(&'static str, &str); 3] {
        [
            ("device", self.device.as_str()),
            ("fstype", self.kind.as_str()),
            ("mountpoint", self.path.as_str()),
        ]
    }
}

pub(super) fn write(page: &mut Page, mounts: &[Mount]) {
    for (name, help, read) in SIZES {
        let mut family = page.family(name, Type::Gauge, help);
        for mount in mounts {
            if let Some(filesystem) = &mount.filesystem {
                family.sample(&mount.labels(), read(filesystem));
            }
        }
    }
    let help = "Whether it is mounted read-only.";
    let mut family = page.family("node_filesystem_readonly", Type::Gauge, help);
    for mount in mounts {
        // A file system that turns read-only after an error causes no event.
        let now = mount.filesystem.map(|response| response.is_read_only);
        family.sample(&mount.labels(), now.unwrap_or(mount.is_read_only));
    }
    let help = "Whether it failed to tell its size in time.";
    let mut family = page.family("node_filesystem_device_error", Type::Gauge, help);
    for mount in mounts {
        family.sample(&mount.labels(), mount.filesystem.is_none());
    }
}

/// Undoes the four escapes of getmntent(3).
fn unescape(word: &str) -> String {
    word.replace(r"\040", " ")
        .replace(r"\011", "\t")
        .replace(r"\012", "\n")
        .replace(r"\134", "\\")
}
