//! The write-ahead log: votes, commit marks and entries in one ordered stream of records, in
//! segment files under `<data-dir>/log/`.
//!
//! Records are written in *frames*: whatever was queued when the disk became free is one frame,
//! one write and one fsync. A frame is not begun before the one in front of it is on the disk, so
//! a crash can tear only the last one. On opening, a bad frame with nothing good behind it is that
//! torn tail and is cut; any other damage refuses to open. An error from write or fsync is final:
//! what the kernel still holds is unknown, so nothing is written after it.
//!
//! A frame that makes its file longer is followed by *filler*, which the next frames overwrite. Syncing those frames
//! changes neither the file's length nor its blocks, and takes half as long. Opening cuts the filler off. Earlier
//! versions do so too, because they take it for a torn tail.
//!
//! A segment appears under its name whole: with the vote, the commit mark and the purge mark of those
//! before it, so that they can be removed.
//!
//! In an encrypted segment, each frame's payload is sealed. The checksums cover the sealed bytes, so a torn tail is
//! found in the same way.
//!
//! Entries since the last snapshot also stay in memory; reading never touches the disk.
//!
//! `raft-log` 0.4.6, the obvious library, takes any record that runs beyond the end of the last
//! file for a torn tail. A flipped bit in a length field does the same, and would silently drop
//! every acknowledged entry behind it, in files of up to 1 GiB; hence this one.

mod contents;
mod disk;
mod frame;
mod recovery;
mod reseal;
mod segment;
mod segments;
mod storage;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

pub(crate) use storage::Log;

use serde::{Deserialize, Serialize};

use crate::raft_types::{LogEntry, LogId, Vote};

/// One record of the log. Later records override earlier ones.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Record {
    /// The vote of this member.
    Vote(Vote),
    /// Entries up to here are committed. This record usually waits for another write.
    Committed(Option<LogId>),
    /// An entry that is appended.
    Entry(LogEntry),
    /// Removes the entries after this one.
    TruncateAfter(Option<LogId>),
    /// The entries up to this one are in a snapshot and may be forgotten.
    Purge(LogId),
}
