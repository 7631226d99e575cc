//! Finds the files of a log while its writer rotates them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use fairlead_shim::log_file::rotated;

/// Opens the present file of a log. In the middle of a rotation, that is the one that was just moved away.
pub(super) fn open(path: &Path) -> io::Result<File> {
    match if_found(File::open(path))? {
        Some(file) => Ok(file),
        None => File::open(rotated(path)?.last().map_or(path, |newest| newest)),
    }
}

/// The oldest file of the log at `path` that is newer than `open`, once the writer has moved on to it.
pub(super) fn successor(path: &Path, open: &File) -> io::Result<Option<File>> {
    let own = open.metadata()?.ino();
    // Opened before the listing. If a rotation happens in between, no file is skipped.
    let present = if_found(File::open(path))?;
    let metadata = present.as_ref().map(File::metadata).transpose()?;
    if metadata
        .as_ref()
        .is_some_and(|present| present.ino() == own)
    {
        return Ok(None);
    }
    let files = if_found(rotated(path))?.unwrap_or_default();
    let is_own = |file: &Path| fs::metadata(file).is_ok_and(|found| found.ino() == own);
    // If `open` has been removed, so have all older files.
    let position = files.iter().rposition(|file| is_own(file));
    for newer in &files[position.map_or(0, |own| own + 1)..] {
        if let Some(file) = if_found(File::open(newer))? {
            return Ok(Some(file));
        }
    }
    // A CRI runtime still writes to the old file just after it has created the new one.
    Ok(present.filter(|_| metadata.is_some_and(|present| present.len() > 0)))
}

pub(super) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
