//! The `VOLUME`s of an image. Each becomes a directory of the node that starts as a copy of the image's files there.
//! It lies beside the container's writable layer, and is removed with it.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, utimensat};
use nix::sys::time::TimeSpec;
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lsetxattr};
use serde_json::{Value, json};

use super::root::Root;
use crate::failure::Cannot;

/// The annotation of an OCI spec with the paths, as a JSON list.
pub const ANNOTATION: &str = "net.fairlead.io/image-volumes";
/// The kernel's limit for one extended attribute, and for a file's list of them.
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;
/// The paths that a copy remembers of files with several names. Each name of a further file becomes a file of its own.
const LINKED_BYTES_MAX: usize = 32 << 20;

/// Fills the volumes below `dir`, and adds their mounts to `spec`, before all others.
///
/// A path at or below another mount gets no volume, which would hide that mount's data.
pub(super) fn add(spec: &mut Value, root: &Root, dir: &Path) -> Result<(), String> {
    let Some(paths) = spec["annotations"][ANNOTATION].as_str() else {
        return Ok(());
    };
    let paths: Vec<PathBuf> = serde_json::from_str(paths).cannot("read the image's volumes")?;
    let resolve = |path: &Path| {
        root.resolve(path)
            .cannot(format_args!("resolve {}", path.display()))
    };
    let mounts = spec["mounts"].as_array_mut();
    let mounts = mounts.ok_or("the spec has no mounts")?;
    let targets = mounts.iter().filter_map(|one| one["destination"].as_str());
    let targets = targets.map(|target| resolve(Path::new(target)));
    let mut taken = targets.collect::<Result<Vec<_>, _>>()?;
    let paths = paths.iter().map(|path| resolve(path));
    let mut paths = paths.collect::<Result<Vec<_>, _>>()?;
    paths.sort();
    for (index, path) in paths.into_iter().enumerate() {
        let original = root.path().join(&path);
        if path.as_os_str().is_empty()
            || taken.iter().any(|target| path.starts_with(target))
            || fs::symlink_metadata(&original).is_ok_and(|found| !found.is_dir())
        {
            continue;
        }
        let (source, target) = (dir.join(index.to_string()), Path::new("/").join(&path));
        fs::create_dir_all(dir)
            .and_then(|()| root.make(&path, true))
            .and_then(|_| copy_tree(&original, &source))
            .cannot(format_args!("copy the image's volume {}", target.display()))?;
        let mount = json!({
            "destination": target, "type": "bind", "source": source, "options": ["rbind", "rprivate", "rw"],
        });
        mounts.insert(0, mount);
        taken.push(path);
    }
    Ok(())
}

/// A remaining step in the directory that is being copied.
enum Task {
    /// Copy this entry.
    Copy(OsString),
    /// Give the directory these attributes, and go on in its parent. Each new entry has changed its time.
    Leave(Box<Metadata>),
}

/// Copies with owners, modes, times, extended attributes, holes and hard links. No process can change either tree yet.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    let (mut from_dir, mut to_dir) = (from.to_owned(), to.to_owned());
    let (mut pending, mut linked) = (Vec::new(), HashMap::<_, PathBuf>::new());
    let mut linked_bytes = 0;
    let mut buffer = vec![0; 2 * ATTRIBUTE_BYTES_MAX];
    enter(from, to, fs::symlink_metadata(from)?, &mut pending)?;
    while let Some(task) = pending.pop() {
        let (from, to) = match task {
            Task::Copy(name) => (from_dir.join(&name), to_dir.join(&name)),
            Task::Leave(found) => {
                copy_attributes(&from_dir, &to_dir, &found, &mut buffer)?;
                from_dir.pop();
                to_dir.pop();
                continue;
            }
        };
        let found = fs::symlink_metadata(&from)?;
        if found.is_dir() {
            enter(&from, &to, found, &mut pending)?;
            (from_dir, to_dir) = (from, to);
            continue;
        }
        let inode = (found.dev(), found.ino());
        if let Some(first) = linked.get(&inode) {
            fs::hard_link(first, &to)?;
            continue;
        }
        if found.nlink() > 1 && linked_bytes < LINKED_BYTES_MAX {
            linked_bytes += to.as_os_str().len();
            linked.insert(inode, to.clone());
        }
        if found.is_file() {
            fairlead_images::copy_sparse(&from, &to)?;
        } else if found.is_symlink() {
            symlink(fs::read_link(&from)?, &to)?;
        } else {
            let kind = SFlag::from_bits_truncate(found.mode() & libc::S_IFMT);
            mknod(&to, kind, Mode::empty(), found.rdev())?;
        }
        copy_attributes(&from, &to, &found, &mut buffer)?;
    }
    Ok(())
}

/// Makes a directory's copy, and adds the tasks that fill and finish it.
fn enter(from: &Path, to: &Path, found: Metadata, pending: &mut Vec<Task>) -> io::Result<()> {
    fs::create_dir(to)?;
    pending.push(Task::Leave(Box::new(found)));
    for entry in fs::read_dir(from)? {
        pending.push(Task::Copy(entry?.file_name()));
    }
    Ok(())
}

fn copy_attributes(from: &Path, to: &Path, found: &Metadata, buffer: &mut [u8]) -> io::Result<()> {
    // First, because a change of owner clears set-id bits and file capabilities.
    lchown(to, Some(found.uid()), Some(found.gid()))?;
    if !found.is_symlink() {
        fs::set_permissions(to, fs::Permissions::from_mode(found.mode()))?;
    }
    let (names, value) = buffer.split_at_mut(ATTRIBUTE_BYTES_MAX);
    let length = llistxattr(from, &mut *names).unwrap_or(0);
    for name in names[..length].split(|byte| *byte == 0) {
        let name = OsStr::from_bytes(name);
        if let Ok(length) = lgetxattr(from, name, &mut *value) {
            let _unsupported_here = lsetxattr(to, name, &value[..length], XattrFlags::empty());
        }
    }
    let time = TimeSpec::new(found.mtime(), found.mtime_nsec());
    let flags = UtimensatFlags::NoFollowSymlink;
    Ok(utimensat(AT_FDCWD, to, &time, &time, flags)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_file_takes_no_space_in_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir(&from).unwrap();
        let file = fs::File::create(from.join("file")).unwrap();
        file.set_len(64 << 20).unwrap();
        copy_tree(&from, &to).unwrap();
        let copy = to.join("file").metadata().unwrap();
        assert_eq!((copy.len(), copy.blocks()), (64 << 20, 0));
    }

    #[test]
    fn directories_keep_their_times_and_files_their_links() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        for name in ["a/b", "c"] {
            fs::create_dir_all(from.join(name)).unwrap();
        }
        fs::write(from.join("a/b/file"), "").unwrap();
        fs::hard_link(from.join("a/b/file"), from.join("c/link")).unwrap();
        let directories = ["", "a", "a/b", "c"];
        for name in directories {
            let opened = fs::File::open(from.join(name)).unwrap();
            opened.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        copy_tree(&from, &to).unwrap();
        let found = |name| to.join(name).metadata().unwrap();
        assert_eq!(found("a/b/file").ino(), found("c/link").ino());
        assert_eq!(directories.map(|name| found(name).mtime()), [0; 4]);
    }
}
