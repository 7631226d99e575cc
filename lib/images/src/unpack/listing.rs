//! Reads a layer without writing it, for the fuzzer.

use std::io::{self, Read};
use std::path::PathBuf;

use super::{compression, entries::Entries, layer::inside};

/// The path that each entry of a layer would get below the root, with its mode.
///
/// # Errors
/// The layer is malformed, or a path climbs out.
pub fn list_layer(blob: impl Read) -> io::Result<Vec<(PathBuf, u32)>> {
    let (mut entries, mut listed) = (Entries::new(compression::decompress(blob)?), Vec::new());
    while let Some(entry) = entries.read()? {
        listed.push((inside(&entry.path)?, entry.mode));
    }
    entries.finish()?;
    Ok(listed)
}
