//! One file of a log, and the marks by which it is recognised.

use std::{
    fs::File,
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
};

use nix::unistd::{Whence, lseek};

use super::Seal;
use crate::positions::SavedSegment;

/// A file is recognised by so many of its first bytes.
pub(crate) const HEAD_BYTES_MAX: usize = 1024;
/// The bits of a record's id that hold its offset.
pub(super) const OFFSET_MASK: u128 = (1 << 48) - 1;
/// Lines beyond this are estimated, so that a huge file cannot stall its pipeline.
const COUNTED_BYTES_MAX: u64 = 16 << 20;

#[derive(Default)]
pub(crate) struct Segment {
    /// The id of a record at offset 0.
    pub(crate) id: u128,
    /// None until a scan has found the file.
    pub(crate) file: Option<File>,
    /// The greatest that was seen.
    pub(crate) length: u64,
    pub(crate) inode: u64,
    pub(crate) modified: (i64, i64),
    /// Whether only our descriptor keeps the file.
    pub(crate) is_removed: bool,
    /// A claim's file as the last pod has left it.
    pub(crate) seal: Option<Seal>,
    head_bytes: usize,
    head_checksum: u32,
}

impl Segment {
    /// Uses the upper 80 bits of `id`.
    pub(crate) fn new(id: u128, file: File) -> Self {
        Self {
            id: id & !OFFSET_MASK,
            file: Some(file),
            ..Self::default()
        }
    }

    pub(super) fn restore(saved: &SavedSegment) -> Self {
        Self {
            id: (u128::from(saved.id_high) << 64) | u128::from(saved.id_low),
            length: saved.length,
            inode: saved.inode,
            head_bytes: saved.head_bytes as usize,
            head_checksum: saved.head_checksum,
            seal: saved.seal,
            ..Self::default()
        }
    }

    pub(super) fn saved(&self) -> SavedSegment {
        SavedSegment {
            id_high: (self.id >> 64) as u64,
            id_low: self.id as u64,
            length: self.length,
            inode: self.inode,
            head_bytes: self.head_bytes as u32,
            head_checksum: self.head_checksum,
            seal: self.seal,
        }
    }

    /// Whether `file` fits its seal, if it has one. See [`Seal::holds_for`].
    pub(crate) fn is_intact(&self, file: &File, is_final: bool) -> bool {
        self.seal.is_none_or(|seal| seal.holds_for(file, is_final))
    }

    /// The seal of the file as it is now, or as it was when it was last open.
    pub(crate) fn newest_seal(&self) -> Option<Seal> {
        let present = self.file.as_ref().and_then(|file| Seal::of(file).ok());
        present.or(self.seal)
    }

    /// Looks at the file's size and links. Returns false if it has shrunk.
    pub(crate) fn measure(&mut self) -> io::Result<bool> {
        let Some(file) = &self.file else {
            return Ok(true);
        };
        let now = file.metadata()?;
        (self.inode, self.modified) = (now.ino(), (now.mtime(), now.mtime_nsec()));
        self.is_removed = now.nlink() == 0;
        // The growth of an overwritten file is no part of this log, and must not count as missed.
        if now.len() > self.length && self.head_bytes > 0 && !self.begins_like(&head(file)?) {
            return Ok(false);
        }
        self.length = self.length.max(now.len());
        Ok(self.length == now.len())
    }

    /// Whether the file still begins as it did. If so, its whole head is remembered.
    pub(crate) fn check_head(&mut self) -> io::Result<bool> {
        let Some(file) = &self.file else {
            return Ok(true);
        };
        let head = head(file)?;
        let is_same = self.begins_like(&head);
        if is_same {
            self.set_head(&head);
        }
        Ok(is_same)
    }

    pub(crate) fn set_head(&mut self, head: &[u8]) {
        (self.head_bytes, self.head_checksum) = (head.len(), crc32fast::hash(head));
    }

    pub(crate) fn begins_like(&self, head: &[u8]) -> bool {
        head.get(..self.head_bytes).map(crc32fast::hash) == Some(self.head_checksum)
    }

    /// The first offset from `offset` on that is not in a hole.
    pub(super) fn after_hole(&self, offset: u64) -> u64 {
        let seek = |file: &File| lseek(file, offset.try_into().ok()?, Whence::SeekData).ok();
        let data = self.file.as_ref().and_then(seek);
        data.map_or(self.length.max(offset), |data| data as u64)
    }

    /// The lines from `offset` on. Bytes that cannot be read are taken for lines of `line_bytes`.
    pub(super) fn count_lines(&self, mut offset: u64, line_bytes: u64) -> u64 {
        let (mut lines, end) = (0, self.length.min(offset + COUNTED_BYTES_MAX));
        let mut buffer = [0; 16 << 10];
        while offset < end
            && let Some(file) = &self.file
            && let Ok(count @ 1..) = file.read_at(&mut buffer, offset)
        {
            lines += memchr::memchr_iter(b'\n', &buffer[..count]).count() as u64;
            offset += count as u64;
        }
        lines + self.length.saturating_sub(offset).div_ceil(line_bytes)
    }
}

/// A file's first bytes.
pub(crate) fn head(file: &File) -> io::Result<Vec<u8>> {
    let mut head = vec![0; HEAD_BYTES_MAX];
    let count = file.read_at(&mut head, 0)?;
    head.truncate(count);
    Ok(head)
}
