//! The size of file systems and of trees of files.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::Mode;
use nix::sys::statvfs::FsFlags;

/// The figures of a file system. One without a limit has 0 in all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filesystem {
    /// Its size.
    pub capacity_bytes: u64,
    /// What an unprivileged user can still write.
    pub available_bytes: u64,
    /// What its files take.
    pub used_bytes: u64,
    /// All inodes.
    pub inodes: u64,
    /// The free ones.
    pub inodes_free: u64,
    /// Whether it refuses writes.
    pub is_read_only: bool,
}

impl Filesystem {
    /// The file system that holds `path`. This blocks for as long as that file system does.
    pub fn at(path: &Path) -> Option<Self> {
        let system = nix::sys::statvfs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(system.fragment_size());
        Some(Self {
            capacity_bytes: bytes(system.blocks()),
            available_bytes: bytes(system.blocks_available()),
            used_bytes: bytes(system.blocks().saturating_sub(system.blocks_free())),
            inodes: system.files(),
            inodes_free: system.files_available(),
            is_read_only: system.flags().contains(FsFlags::ST_RDONLY),
        })
    }
}

/// How much of the disk a tree takes. What vanishes while it is being read takes none.
pub fn tree_bytes(path: &Path) -> u64 {
    tree_size(path).0
}

/// The bytes and the inodes of a tree.
///
/// A pod may replace a directory by a link during the walk, so each one is opened beneath `path` and without links.
pub(crate) fn tree_size(path: &Path) -> (u64, u64) {
    let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
    let Ok(root) = open(path, flags | OFlag::O_NOFOLLOW, Mode::empty()).map(File::from) else {
        return (0, 0);
    };
    let how = OpenHow::new()
        .flags(flags)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    let mut blocks = root.metadata().map_or(0, |metadata| metadata.blocks());
    let mut inodes = 1;
    let mut unread = vec![PathBuf::from(".")];
    while let Some(relative) = unread.pop() {
        let Ok(dir) = openat2(&root, &relative, how) else {
            continue;
        };
        let entries = fs::read_dir(format!("/proc/self/fd/{}", dir.as_raw_fd()));
        for entry in entries.into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else {
                continue;
            };
            blocks += metadata.blocks();
            inodes += 1;
            if metadata.is_dir() {
                unread.push(relative.join(entry.file_name()));
            }
        }
    }
    // Blocks have 512 bytes here, whatever the file system's (stat(2)).
    (blocks * 512, inodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_counts_nested_files_but_not_the_targets_of_links() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, outside) = (dir.path().join("tree"), dir.path().join("outside"));
        for folder in [&tree.join("a/b"), &outside] {
            fs::create_dir_all(folder).unwrap();
            fs::write(folder.join("file"), vec![1; 1 << 20]).unwrap();
        }
        std::os::unix::fs::symlink(&outside, tree.join("link")).unwrap();
        assert_eq!(tree_bytes(&tree) >> 20, 1);
        assert_eq!(tree_size(&tree).1, 5);
        assert_eq!(tree_bytes(&outside.join("file")) >> 20, 1);
        assert_eq!(tree_bytes(&dir.path().join("absent")), 0);
    }
}
