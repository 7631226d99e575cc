//! Snapshot files under `<data-dir>/snapshots/`, named by the last log entry they contain.
//!
//! A file is written beside its final path, made durable, renamed, and then its directory is made
//! durable: a crash leaves the old file or the new one, never half of either. The two newest are
//! kept.

mod file;
mod format;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use tracing::{info, warn};

pub(crate) use file::{NewFile, SnapshotFile};
pub(crate) use format::{Contents, read, write};

use crate::{Keys, OpenError, discard, raft_types::LogId};

/// The number of snapshots to keep. The older one is used if the newer cannot be read.
const KEPT: usize = 2;
/// A file is rewritten in pieces of this size.
const COPIED_BYTES: usize = 1 << 20;

/// The directory of snapshots.
#[derive(Debug)]
pub(crate) struct Snapshots {
    dir: PathBuf,
    unfinished: AtomicU64,
    keys: Keys,
}

impl Snapshots {
    /// Opens a directory, which is made if absent; clears out what a crash left unfinished, and
    /// rewrites the files that are not encrypted as new ones would be.
    pub(crate) fn open(dir: &Path, keys: &Keys) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Io {
            path: dir.to_owned(),
            source,
        };
        fs::create_dir_all(dir).map_err(failed)?;
        for entry in dir.read_dir().map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if path.extension().is_some_and(|extension| extension == "tmp") {
                fs::remove_file(&path).map_err(failed)?;
            }
        }
        let snapshots = Self {
            dir: dir.to_owned(),
            unfinished: AtomicU64::new(0),
            keys: keys.clone(),
        };
        for path in snapshots.list()? {
            match SnapshotFile::open(&path, keys) {
                Ok(file) if !file.is_current() => snapshots.reseal(&file).map_err(failed)?,
                Err(missing @ OpenError::MissingKey { .. }) => return Err(missing),
                // `latest` reports a file that cannot be read, and tries the other.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(snapshots)
    }

    /// Replaces a file by a copy. A file that cannot be decrypted is cut there, so it stays damaged but needs its
    /// key no longer.
    fn reseal(&self, file: &SnapshotFile) -> io::Result<()> {
        let path = self.unfinished();
        let mut copy = self.create(&path)?;
        for offset in (0..file.length()?).step_by(COPIED_BYTES) {
            match file.read_at(offset, COPIED_BYTES) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => break,
                bytes => copy.append(&bytes?)?,
            }
        }
        copy.finish()?;
        fs::rename(&path, file.path())?;
        info!(snapshot = %file.path().display(), "rewritten for the present encryption key");
        File::open(&self.dir)?.sync_all()
    }

    /// Begins a file at a path from [`unfinished`](Self::unfinished).
    pub(crate) fn create(&self, path: &Path) -> io::Result<NewFile> {
        NewFile::create(path, &self.keys)
    }

    /// Opens a finished file.
    pub(crate) fn file(&self, path: &Path) -> io::Result<SnapshotFile> {
        SnapshotFile::open(path, &self.keys).map_err(|error| match error {
            OpenError::Io { source, .. } => source,
            other => io::Error::other(other),
        })
    }

    /// Reads the newest readable snapshot from which the log, purged up to `purged`, continues. Returns `None` if
    /// there is no snapshot and the log is complete.
    pub(crate) fn latest(
        &self,
        purged: Option<LogId>,
    ) -> Result<Option<(SnapshotFile, Contents)>, OpenError> {
        let mut damage = None;
        for path in self.list()?.into_iter().rev() {
            let read = self.file(&path).and_then(|file| Ok((read(&file)?, file)));
            match read {
                Ok((contents, file)) if contents.meta.last_log_id >= purged => {
                    return Ok(Some((file, contents)));
                }
                Ok(_) => {}
                Err(source) => {
                    warn!(snapshot = %path.display(), error = %source, "a snapshot cannot be read");
                    damage.get_or_insert((path, source));
                }
            }
        }
        match (damage, purged) {
            (Some((path, source)), Some(_)) => Err(OpenError::DamagedSnapshot { path, source }),
            (None, Some(purged)) => Err(OpenError::DamagedSnapshot {
                path: self.dir.clone(),
                source: io::Error::new(
                    io::ErrorKind::NotFound,
                    format!("the log begins behind {purged} and no snapshot reaches that far"),
                ),
            }),
            // The log has everything from the first entry on.
            (_, None) => Ok(None),
        }
    }

    /// A path to write a snapshot to before it is finished.
    pub(crate) fn unfinished(&self) -> PathBuf {
        let n = self.unfinished.fetch_add(1, Ordering::Relaxed);
        self.dir.join(format!("{n}.tmp"))
    }

    /// Moves a finished and durable file to its final path and forgets the oldest ones.
    pub(crate) fn keep(&self, path: &Path, last: Option<LogId>) -> io::Result<SnapshotFile> {
        let index = last.map_or(0, |last| last.index);
        let destination = self.dir.join(format!("{index:020}.snap"));
        fs::rename(path, &destination)?;
        File::open(&self.dir)?.sync_all()?;
        info!(snapshot = %destination.display(), "snapshot kept");
        let kept = self.file(&destination)?;
        let mut all = self.list().map_err(io::Error::other)?;
        all.truncate(all.len().saturating_sub(KEPT));
        for old in all {
            discard(&old)?;
        }
        Ok(kept)
    }

    /// The snapshots there are, oldest first.
    fn list(&self) -> Result<Vec<PathBuf>, OpenError> {
        let failed = |source| OpenError::Io {
            path: self.dir.clone(),
            source,
        };
        let mut paths = Vec::new();
        for entry in self.dir.read_dir().map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "snap")
            {
                paths.push(path);
            }
        }
        paths.sort();
        Ok(paths)
    }
}
