//! Unpacking a layer's tar into a directory that it must not be able to leave.
//!
//! Every path is resolved by `openat2(RESOLVE_IN_ROOT)`: symlinks of earlier layers (`/var/run`)
//! are followed as the container would follow them, and never out of the root. The root is the
//! merged view of the layers below, so whiteouts are plain removals: overlayfs writes them down.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};

use fairlead_files::remove_tree_if_any;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, openat, openat2, readlinkat};
use nix::sys::stat::{
    FchmodatFlags, Mode, SFlag, UtimensatFlags, fchmodat, fstatat, makedev, mkdirat, mknodat,
    utimensat,
};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, fchownat, linkat, symlinkat};
use rustix::fs::{XattrFlags, lsetxattr};
use tar::EntryType;

use super::entries::{Entries, Entry, invalid};
use super::tally::Files;

const WHITEOUT_PREFIX: &[u8] = b".wh.";
const OPAQUE_WHITEOUT: &[u8] = b".wh..wh..opq";
/// Attributes of overlayfs itself: a layer that could set them could redirect directories.
const RESERVED_ATTRIBUTE: &[u8] = b"trusted.overlay.";
/// The memory for directories whose times are not set yet. Each counts with its path and this overhead.
const PENDING_BYTES_MAX: usize = 16 << 20;
const PENDING_OVERHEAD_BYTES: usize = 64;

/// Unpacks the tar `layer` into `root`, and counts its files.
pub(super) fn unpack(layer: impl Read, root: &Path, files: &mut Files) -> io::Result<()> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let root = nix::fcntl::open(root, flags, Mode::empty())?;
    let mut unpacking = Unpacking {
        root,
        touched: Paths::default(),
        directory_times: HashMap::new(),
        pending_bytes: 0,
    };
    let mut entries = Entries::new(layer);
    while let Some(entry) = entries.read()? {
        unpacking
            .apply(&entry, &mut entries, files)
            .map_err(|error| {
                let path = entry.path.display();
                io::Error::new(error.kind(), format!("entry {path}: {error}"))
            })?;
    }
    unpacking.set_directory_times()?;
    entries.finish()
}

struct Unpacking {
    root: OwnedFd,
    /// What this layer itself made: an opaque whiteout removes all but that.
    touched: Paths,
    /// Set last, because making an entry in a directory changes them.
    directory_times: HashMap<PathBuf, TimeSpec>,
    pending_bytes: usize,
}

/// A set that holds 16 bytes for a path of any length. The hashes have random keys, so a layer cannot aim at a collision.
#[derive(Default)]
struct Paths {
    keys: [RandomState; 2],
    hashes: HashSet<[u64; 2]>,
}

impl Paths {
    fn insert(&mut self, path: &Path) -> bool {
        let hash = self.hash(path);
        self.hashes.insert(hash)
    }

    fn contains(&self, path: &Path) -> bool {
        self.hashes.contains(&self.hash(path))
    }

    fn hash(&self, path: &Path) -> [u64; 2] {
        // `Path`'s own hash leaves out the separators, and mixes their positions without a key.
        self.keys
            .each_ref()
            .map(|key| key.hash_one(path.as_os_str()))
    }
}

impl Unpacking {
    fn apply(
        &mut self,
        entry: &Entry,
        entries: &mut Entries<impl Read>,
        files: &mut Files,
    ) -> io::Result<()> {
        let path = inside(&entry.path)?;
        files.add()?;
        let Some(name) = path.file_name() else {
            return self.apply_root(entry);
        };
        let parent_path = path.parent().unwrap_or(Path::new(""));
        let parent = self.directory(parent_path)?;
        self.touched.insert(&path);
        for implied in parent_path.ancestors() {
            if !self.touched.insert(implied) {
                break;
            }
            files.add()?;
        }
        if name.as_bytes() == OPAQUE_WHITEOUT {
            return self.clear(parent_path);
        }
        if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT_PREFIX) {
            if matches!(hidden, b"" | b"." | b"..") {
                return Err(invalid("a whiteout that climbs out"));
            }
            return remove(&parent, OsStr::from_bytes(hidden));
        }
        self.remove_existing(&parent, name, entry.kind.is_dir())?;
        match entry.kind {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
                let file = openat(&parent, name, flags, Mode::S_IRUSR | Mode::S_IWUSR)?;
                entries.copy_to(entry, &mut File::from(file))?;
            }
            EntryType::Directory => match mkdirat(&parent, name, Mode::S_IRWXU) {
                Ok(()) | Err(Errno::EEXIST) => {}
                Err(error) => return Err(error.into()),
            },
            EntryType::Symlink => symlinkat(&entry.link, &parent, name)?,
            EntryType::Link => {
                let target = inside(&entry.link)?;
                let target_name = target
                    .file_name()
                    .ok_or_else(|| invalid("link to the root"))?;
                let target_parent = self.directory(target.parent().unwrap_or(Path::new("")))?;
                linkat(&target_parent, target_name, &parent, name, AtFlags::empty())?;
                // It shares the attributes of what it links to.
                return Ok(());
            }
            // This is overlayfs' own form of a whiteout, which it refuses to make.
            EntryType::Char if entry.device == (0, 0) => return Ok(()),
            EntryType::Char | EntryType::Block | EntryType::Fifo => {
                let file_type = match entry.kind {
                    EntryType::Char => SFlag::S_IFCHR,
                    EntryType::Block => SFlag::S_IFBLK,
                    _ => SFlag::S_IFIFO,
                };
                let device = makedev(entry.device.0, entry.device.1);
                mknodat(&parent, name, file_type, Mode::empty(), device)?;
            }
            // Linux has no such kind of file.
            _ => return Ok(()),
        }
        set_attributes(entry, &parent, name)?;
        if entry.kind.is_dir() {
            self.set_time_later(&path, entry.modified)?;
        } else {
            let flag = UtimensatFlags::NoFollowSymlink;
            utimensat(&parent, name, &entry.modified, &entry.modified, flag)?;
        }
        Ok(())
    }

    /// If too many directories wait, their times are set now. A tar lists a directory's content right after it, so
    /// only those above `path` will change again.
    fn set_time_later(&mut self, path: &Path, modified: TimeSpec) -> io::Result<()> {
        let cost = |path: &Path| path.as_os_str().len() + PENDING_OVERHEAD_BYTES;
        if self
            .directory_times
            .insert(path.to_owned(), modified)
            .is_none()
        {
            self.pending_bytes += cost(path);
        }
        if self.pending_bytes > PENDING_BYTES_MAX {
            self.set_directory_times()?;
            self.directory_times
                .retain(|above, _| path.starts_with(above));
            self.pending_bytes = self.directory_times.keys().map(|kept| cost(kept)).sum();
        }
        Ok(())
    }

    /// The entry of the root directory itself.
    fn apply_root(&self, entry: &Entry) -> io::Result<()> {
        // Through /proc, since an O_PATH descriptor itself takes no changes.
        let path = descriptor_path(&self.root);
        chown(&path, Some(entry.user), Some(entry.group))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(entry.mode))
    }

    /// Removes what stands where a new entry goes; a directory stays for a directory.
    fn remove_existing(
        &self,
        parent: &OwnedFd,
        name: &OsStr,
        for_directory: bool,
    ) -> io::Result<()> {
        match fstatat(parent, name, AtFlags::AT_SYMLINK_NOFOLLOW) {
            Err(Errno::ENOENT) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(found) => {
                let is_directory = found.st_mode & libc::S_IFMT == libc::S_IFDIR;
                if is_directory && for_directory {
                    Ok(())
                } else {
                    remove(parent, name)
                }
            }
        }
    }

    /// Removes what lower layers have put below a directory. This layer's own entries may precede the whiteout.
    fn clear(&self, path: &Path) -> io::Result<()> {
        let mut pending = vec![path.to_owned()];
        while let Some(path) = pending.pop() {
            let directory = self.open(&path, OFlag::O_PATH)?;
            for entry in fs::read_dir(descriptor_path(&directory))? {
                let entry = entry?;
                let child = path.join(entry.file_name());
                if !self.touched.contains(&child) {
                    remove(&directory, &entry.file_name())?;
                } else if entry.file_type()?.is_dir() {
                    pending.push(child);
                }
            }
        }
        Ok(())
    }

    /// Opens a directory inside the root, making those that are missing, also as the target of a symlink.
    fn directory(&self, path: &Path) -> io::Result<OwnedFd> {
        match self.open(path, OFlag::O_PATH) {
            Err(Errno::ENOENT) => {}
            other => return Ok(other?),
        }
        let mut walked = PathBuf::new();
        let mut directory = self.open(&walked, OFlag::O_PATH)?;
        for component in path.components() {
            walked.push(component);
            directory = match self.open(&walked, OFlag::O_PATH) {
                Err(Errno::ENOENT) => {
                    let name = component.as_os_str();
                    match readlinkat(&directory, name) {
                        Ok(target) => drop(self.directory(&walked.with_file_name(target))?),
                        Err(_) => mkdirat(&directory, name, Mode::from_bits_truncate(0o755))?,
                    }
                    self.open(&walked, OFlag::O_PATH)?
                }
                other => other?,
            };
        }
        Ok(directory)
    }

    fn open(&self, path: &Path, flags: OFlag) -> nix::Result<OwnedFd> {
        let path = if path.as_os_str().is_empty() {
            Path::new(".")
        } else {
            path
        };
        let how = OpenHow::new()
            .flags(flags | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        openat2(&self.root, path, how)
    }

    fn set_directory_times(&self) -> io::Result<()> {
        for (path, modified) in &self.directory_times {
            // A later entry may have replaced the directory by something else.
            if let Ok(directory) = self.open(path, OFlag::O_RDONLY) {
                nix::sys::stat::futimens(directory.as_fd(), modified, modified)?;
            }
        }
        Ok(())
    }
}

/// `path` without its leading slash or dots; refused if it climbs out of the root.
pub(super) fn inside(path: &Path) -> io::Result<PathBuf> {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir if clean.pop() => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(invalid("a path that climbs out"));
            }
        }
    }
    Ok(clean)
}

/// The owner comes first, because its change clears set-user-id and capabilities.
fn set_attributes(entry: &Entry, parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
    let (user, group) = (Uid::from_raw(entry.user), Gid::from_raw(entry.group));
    fchownat(
        parent,
        name,
        Some(user),
        Some(group),
        AtFlags::AT_SYMLINK_NOFOLLOW,
    )?;
    if entry.kind != EntryType::Symlink {
        let mode = Mode::from_bits_truncate(entry.mode);
        fchmodat(parent, name, mode, FchmodatFlags::FollowSymlink)?;
    }
    let path = descriptor_path(parent).join(name);
    // Only files and directories can have attributes of the namespace `user`: xattr(7).
    let is_special = matches!(
        entry.kind,
        EntryType::Symlink | EntryType::Char | EntryType::Block | EntryType::Fifo
    );
    for (key, value) in &entry.attributes {
        if key.starts_with(RESERVED_ATTRIBUTE) || (is_special && key.starts_with(b"user.")) {
            continue;
        }
        let key = OsStr::from_bytes(key);
        match lsetxattr(&path, key, value, XattrFlags::empty()).map_err(io::Error::from) {
            // The file system or the kernel has no such attribute. containerd goes on too.
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {}
            Err(error) if error.raw_os_error() == Some(libc::EPERM) && is_the_hosts(key) => {}
            Err(error) => {
                return Err(io::Error::new(
                    error.kind(),
                    format!("attribute {key:?}: {error}"),
                ));
            }
            Ok(()) => {}
        }
    }
    Ok(())
}

/// Whether an attribute takes `CAP_SYS_ADMIN`, as a label of the machine that built the image does.
fn is_the_hosts(key: &OsStr) -> bool {
    let key = key.as_bytes();
    key.starts_with(b"trusted.") || (key.starts_with(b"security.") && key != b"security.capability")
}

fn remove(parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
    remove_tree_if_any(&descriptor_path(parent).join(name))
}

fn descriptor_path(fd: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", fd.as_raw_fd()))
}

#[cfg(test)]
mod tests;
