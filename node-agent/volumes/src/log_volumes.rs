//! The mounts that give the log shipper the volumes that pipelines name. It can open no other volume.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use fairlead_files::unbind;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::Mode;

/// Begins the name of a mount of a claim, or of another volume whose disk or server the node must let go.
const STORAGE: &str = "storage_";
/// Begins the name of a mount from a pod's own disk. That disk is deleted even if the shipper has its files open.
const OWN_DISK: &str = "disk_";

/// Those of one node. None of their functions asks a volume's file system, which may hang.
pub struct LogVolumes {
    dir: PathBuf,
}

impl LogVolumes {
    /// Those below the node's `run_dir`.
    pub fn of_node(run_dir: &Path) -> Self {
        let dir = run_dir.join("log-volumes");
        Self { dir }
    }

    /// The folder that holds the mounts.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A path at which nothing is, for a volume that the pod lacks at present.
    pub fn absent(&self) -> PathBuf {
        self.dir.join("absent")
    }

    /// Shows a pod's volume that is the folder `path`. If it lies on the pod's own disk, the pod must
    /// [release](Self::release) it.
    ///
    /// # Errors
    /// It cannot be mounted.
    pub fn show_folder(
        &self,
        uid: &str,
        name: &str,
        path: &Path,
        has_own_disk: bool,
    ) -> io::Result<PathBuf> {
        let kind = if has_own_disk { OWN_DISK } else { "" };
        self.bind(&format!("{kind}{uid}_{name}"), path, false)
    }

    /// Shows a pod's volume in memory, once it is mounted at `path`.
    ///
    /// # Errors
    /// It cannot be mounted again.
    pub fn show_memory(&self, uid: &str, name: &str, path: &Path) -> io::Result<PathBuf> {
        self.bind(&format!("{uid}_{name}"), path, true)
    }

    /// As [`show_memory`](Self::show_memory), for a volume that the pod must [release](Self::release).
    ///
    /// # Errors
    /// It cannot be mounted again.
    pub fn show_storage(&self, uid: &str, name: &str, path: &Path) -> io::Result<PathBuf> {
        self.bind(&format!("{STORAGE}{uid}_{name}"), path, true)
    }

    /// The mount point `name`. If it is new, `attach` must mount something on it.
    ///
    /// # Errors
    /// It cannot be made, or `attach` fails.
    pub fn show(
        &self,
        name: &str,
        attach: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let target = self.dir.join(name);
        if mounted_at(&target)?.is_some() {
            return Ok(target);
        }
        // Only root and the shipper may pass through it into the volumes.
        fs::create_dir_all(&target)?;
        fs::set_permissions(&self.dir, Permissions::from_mode(0o700))?;
        attach(&target)?;
        // Otherwise mounts and unmounts would propagate between this one and its original.
        let (none, flags) = (None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC);
        mount(none, &target, none, flags, none)?;
        Ok(target)
    }

    /// If the volume is made anew, it gets another path, which tells the shipper so.
    fn bind(&self, name: &str, path: &Path, is_mount: bool) -> io::Result<PathBuf> {
        let found = if is_mount {
            mounted_at(path)?
        } else {
            Location::of(path)?
        };
        let Some(Location { mount_id, inode }) = found else {
            return Ok(self.absent());
        };
        self.show(&format!("{name}@{mount_id}.{inode}"), |target| {
            let none = None::<&str>;
            Ok(mount(Some(path), target, none, MsFlags::MS_BIND, none)?)
        })
    }

    /// Removes all but the `kept` mounts.
    ///
    /// # Errors
    /// One of them stays, as while the shipper has a claim's file open.
    pub fn retain(&self, kept: &BTreeSet<PathBuf>) -> io::Result<()> {
        self.remove(|path| !kept.contains(path))
    }

    /// Removes the mounts of a pod's claims and the like, and those from its own disk.
    ///
    /// # Errors
    /// One of them stays, as while the shipper has a claim's file open.
    pub fn release(&self, uid: &str) -> Result<(), String> {
        let prefixes = [STORAGE, OWN_DISK].map(|kind| format!("{kind}{uid}_"));
        let removed = self.remove(|path| prefixes.iter().any(|one| name_starts_with(path, one)));
        removed.map_err(|error| format!("cannot take a volume from the log shipper: {error}"))
    }

    fn remove(&self, is_doomed: impl Fn(&Path) -> bool) -> io::Result<()> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut outcome = Ok(());
        for path in entries.map(|entry| entry.path()) {
            match is_doomed(&path).then(|| take_away(&path)) {
                // The pod and the pipelines may both be at it.
                Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => outcome = Err(error),
                _ => {}
            }
        }
        outcome
    }
}

/// The shipper may read an emptyDir's open files to their end. It must not keep a disk in use that the node detaches.
fn take_away(target: &Path) -> io::Result<()> {
    if name_starts_with(target, STORAGE) {
        match umount2(target, MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) | Err(Errno::EINVAL) => {}
            Err(error) => return Err(error.into()),
        }
    }
    unbind(target)
}

fn name_starts_with(path: &Path, prefix: &str) -> bool {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().starts_with(prefix)
}

/// The location of `path`, if it is a mount point.
fn mounted_at(path: &Path) -> io::Result<Option<Location>> {
    let above = Location::of(path.parent().unwrap_or(path))?.map(|above| above.mount_id);
    Ok(Location::of(path)?.filter(|own| Some(own.mount_id) != above))
}

/// Where a path leads.
struct Location {
    mount_id: u64,
    inode: u64,
}

impl Location {
    /// `None` if nothing is there. It reads `proc_pid_fdinfo(5)`, because `stat` would ask the file system.
    fn of(path: &Path) -> io::Result<Option<Self>> {
        let held = match open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()) {
            Err(Errno::ENOENT) => return Ok(None),
            other => other?,
        };
        let text = fs::read_to_string(format!("/proc/self/fdinfo/{}", held.as_raw_fd()))?;
        let number = |key: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(key));
            let number = value.and_then(|value| value.trim().parse::<u64>().ok());
            number.ok_or_else(|| io::Error::other(format!("the kernel does not tell {key}")))
        };
        let (mount_id, inode) = (number("mnt_id:")?, number("ino:")?);
        Ok(Some(Self { mount_id, inode }))
    }
}
