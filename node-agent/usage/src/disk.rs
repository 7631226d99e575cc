//! The size of file systems and of trees of files.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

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
        })
    }
}

/// How much of the disk a tree takes. What vanishes while it is being read takes none.
pub fn tree_bytes(path: &Path) -> u64 {
    let (mut bytes, mut unread) = (0, vec![path.to_owned()]);
    while let Some(path) = unread.pop() {
        let Ok(metadata) = fs::symlink_metadata(&path) else {
            continue;
        };
        // Blocks have 512 bytes here, whatever the file system's (stat(2)).
        bytes += metadata.blocks() * 512;
        if metadata.is_dir() {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            unread.extend(entries.map(|entry| entry.path()));
        }
    }
    bytes
}
