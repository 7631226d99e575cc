//! Removes a tree that a pod has filled.
//!
//! `std::fs::remove_dir_all` does not suit such a tree. It recurses, so a deep tree overflows the stack, and it
//! empties any file system that is mounted in the tree.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat, openat2};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

use super::remove_file_if_any;

const DIRECTORY: OFlag = OFlag::O_DIRECTORY
    .union(OFlag::O_NOFOLLOW)
    .union(OFlag::O_CLOEXEC);

/// A directory above the present one. The walk holds no descriptor of it.
struct Parent {
    inode: u64,
    /// The subdirectory that the walk has entered.
    entered: CString,
    /// Its other subdirectories.
    pending: Vec<CString>,
}

/// Removes a tree or a file that may not exist. It follows no link.
///
/// # Errors
/// A file system is mounted in the tree, or a file cannot be removed.
pub fn remove_tree_if_any(path: &Path) -> io::Result<()> {
    let mut dir = match open(path, DIRECTORY, Mode::empty()) {
        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => return remove_file_if_any(path),
        opened => File::from(opened?),
    };
    let (mut pending, mut parents) = (remove_files(&dir)?, Vec::new());
    loop {
        if let Some(entered) = pending.pop() {
            let Some(child) = enter(&dir, &entered)? else {
                continue;
            };
            parents.push(Parent {
                inode: dir.metadata()?.ino(),
                entered,
                pending,
            });
            (pending, dir) = (remove_files(&child)?, child);
        } else if let Some(parent) = parents.pop() {
            dir = openat(&dir, "..", DIRECTORY, Mode::empty())?.into();
            if dir.metadata()?.ino() != parent.inode {
                return Err(io::Error::other("a directory was moved during its removal"));
            }
            match unlinkat(&dir, parent.entered.as_c_str(), UnlinkatFlags::RemoveDir) {
                Ok(()) | Err(Errno::ENOENT) => pending = parent.pending,
                Err(error) => return Err(error.into()),
            }
        } else {
            return match fs::remove_dir(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            };
        }
    }
}

/// Opens a subdirectory, unless it has vanished.
fn enter(dir: &File, name: &CString) -> io::Result<Option<File>> {
    let how = OpenHow::new()
        .flags(DIRECTORY)
        .resolve(ResolveFlag::RESOLVE_NO_XDEV);
    match openat2(dir, name.as_c_str(), how) {
        Err(Errno::ENOENT) => Ok(None),
        Err(Errno::EXDEV) => {
            let parent = fs::read_link(format!("/proc/self/fd/{}", dir.as_raw_fd()))?;
            let point = parent.join(&*name.to_string_lossy());
            let why = format!("{} is a mount point: unmount it", point.display());
            Err(io::Error::new(io::ErrorKind::ResourceBusy, why))
        }
        opened => Ok(Some(opened?.into())),
    }
}

/// Removes all entries but the subdirectories, and returns their names.
fn remove_files(dir: &File) -> io::Result<Vec<CString>> {
    let mut directories = Vec::new();
    for entry in Dir::openat(dir, ".", DIRECTORY, Mode::empty())? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        match unlinkat(dir, name, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => {}
            Err(Errno::EISDIR) => directories.push(name.to_owned()),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(directories)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::sys::stat::mkdirat;

    use super::*;

    #[test]
    fn deep_tree_is_removed_and_the_targets_of_links_stay() {
        let dir = tempfile::tempdir().unwrap();
        let [tree, outside, link] = ["tree", "outside", "link"].map(|name| dir.path().join(name));
        for folder in [&tree.join("a/b"), &tree.join("c"), &outside] {
            fs::create_dir_all(folder).unwrap();
            fs::write(folder.join("file"), "").unwrap();
        }
        symlink(&outside, tree.join("a/link")).unwrap();
        symlink(&outside, &link).unwrap();
        let mut deepest = open(&tree, DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..3000 {
            mkdirat(&deepest, "d", Mode::S_IRWXU).unwrap();
            deepest = openat(&deepest, "d", DIRECTORY, Mode::empty()).unwrap();
        }
        drop(deepest);
        let small_stack = std::thread::Builder::new().stack_size(128 << 10);
        let removal = small_stack.spawn(move || {
            for path in [&tree, &tree, &link] {
                remove_tree_if_any(path).unwrap();
            }
        });
        removal.unwrap().join().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert!(outside.join("file").exists());
    }
}
