//! The format `FLBACK 1`.
//!
//! ```text
//! "FLBACK 1" | 0, or 1 and the header of a seal | head | objects … | end
//! block: length u32 | content | checksum u32          (little endian)
//! ```
//!
//! The head is one block of JSON. The objects follow in the order of their keys, encoded by postcard, in blocks that
//! are not empty. An empty block is the end. A checksum is the CRC32 of all bytes before it except the earlier
//! checksums, so it also finds a block that is missing or misplaced. In an encrypted backup, each content is sealed
//! for the offset of its block.

mod reader;
#[cfg(test)]
mod tests;
mod writer;

use fairlead_types::Revision;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use reader::{ReadError, Reader};
pub use writer::Writer;

const NAME: &[u8; 7] = b"FLBACK ";
const VERSION: u8 = b'1';
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;

/// The least distance between a backup's revision and that of the store which is restored from it.
const REVISION_GAP_MIN: u64 = 1_000_000_000;

/// What a backup says about itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Head {
    /// When the objects were read.
    pub created: Timestamp,
    /// The version of the program that wrote it.
    pub version: String,
    /// The store's revision then.
    pub revision: Revision,
    /// The number of objects.
    pub objects: u64,
    /// What a member needs beside the objects.
    pub member: Value,
}

impl Head {
    /// The revision at which a store that is restored `now` begins. It must exceed every revision that a client has
    /// seen, even one from an earlier restore of the same backup. So it follows the clock, in microseconds: no store
    /// counts that fast, and JSON keeps the number exact.
    pub fn restored_revision(&self, now: Timestamp) -> Revision {
        let clock = u64::try_from(now.as_microsecond()).unwrap_or(0);
        Revision(clock.max(self.revision.0.saturating_add(REVISION_GAP_MIN)))
    }
}
