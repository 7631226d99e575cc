//! Tells whether a file was only appended to while nobody followed it.
//!
//! Between two pods, an inode and the first bytes are too little. A Job may overwrite its file with a like text, and a
//! new file system gives out the same inodes.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    time::{SystemTime, UNIX_EPOCH},
};

use prost::Message;

const TAIL_BYTES_MAX: u64 = 1024;

/// A file's state at one moment. A time is 0 if the file system lacks it.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Seal {
    #[prost(uint64, tag = "1")]
    length: u64,
    #[prost(fixed32, tag = "2")]
    tail_checksum: u32,
    #[prost(fixed64, tag = "3")]
    created_ns: u64,
    #[prost(fixed64, tag = "4")]
    modified_ns: u64,
}

impl Seal {
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self {
            length: metadata.len(),
            tail_checksum: tail_checksum(file, metadata.len())?,
            created_ns: unix_ns(metadata.created()),
            modified_ns: unix_ns(metadata.modified()),
        })
    }

    /// Whether `file` is the sealed one, perhaps with further lines. `is_final` tells that its writer has ended.
    pub(crate) fn holds_for(&self, file: &File, is_final: bool) -> bool {
        let Ok(now) = Self::of(file) else {
            return false;
        };
        // Before the end, a new time means nothing: an append sets it before the length.
        let is_repeated =
            is_final && now.length == self.length && now.modified_ns != self.modified_ns;
        now.created_ns == self.created_ns
            && !is_repeated
            && tail_checksum(file, self.length).ok() == Some(self.tail_checksum)
    }
}

fn tail_checksum(file: &File, end: u64) -> io::Result<u32> {
    let start = end.saturating_sub(TAIL_BYTES_MAX);
    let mut tail = vec![0; (end - start) as usize];
    file.read_exact_at(&mut tail, start)?;
    Ok(crc32fast::hash(&tail))
}

fn unix_ns(time: io::Result<SystemTime>) -> u64 {
    let since = time.ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    since.unwrap_or_default().as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_appending_keeps_a_seal() {
        let long = "line\n".repeat(500);
        for (before, after, is_final, holds) in [
            ("ok\n", "ok\nmore\n", true, true),
            ("ok\n", "ok\n", false, true),
            ("ok\n", "ok\n", true, false),
            ("ok\nmore\n", "ok\n", false, false),
            (
                &format!("{long}1\n"),
                &format!("{long}2\n3\n"),
                false,
                false,
            ),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, before).unwrap();
            file.as_file().set_modified(UNIX_EPOCH).unwrap();
            let seal = Seal::of(file.as_file()).unwrap();
            assert!(seal.holds_for(file.as_file(), true));
            std::fs::write(&file, after).unwrap();
            assert_eq!(seal.holds_for(file.as_file(), is_final), holds, "{after}");
        }
    }
}
