//! The means and the findings of one search for a source's files.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::POLL_PERIOD;
use crate::{
    log::{Log, Losses},
    watches::{Watch, Watches},
};

pub(super) struct Scan<'a> {
    watches: &'a mut Watches,
    pub(super) losses: &'a mut Losses,
    pub(super) is_ended: bool,
    pub(super) now: Instant,
    /// Of a volume, the newest files are followed.
    pub(super) files_max: usize,
    pub(super) watched: Vec<Watch>,
    pub(super) has_empty_files: bool,
    /// The patterns that were tried, each with whether a file matches it.
    pub(super) patterns: Vec<(String, bool)>,
    /// Whether a rotation came in between. The scan has then changed nothing, and is repeated.
    pub(super) is_overtaken: bool,
    /// Set if the kernel would not report the next change.
    pub(super) repeat_after: Option<Duration>,
    /// Why some files are not followed.
    pub(super) warning: Option<String>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        watches: &'a mut Watches,
        losses: &'a mut Losses,
        is_ended: bool,
        now: Instant,
        files_max: usize,
    ) -> Self {
        Self {
            watches,
            losses,
            is_ended,
            now,
            files_max,
            watched: Vec::new(),
            has_empty_files: false,
            patterns: Vec::new(),
            is_overtaken: false,
            repeat_after: None,
            warning: None,
        }
    }

    /// Call this before listing the folder, so that no change falls in between.
    pub(super) fn watch(&mut self, folder: &File) {
        match self.watches.add(&path_of(folder)) {
            Some(watch) => self.watched.push(watch),
            None => self.repeat_after = Some(POLL_PERIOD),
        }
    }

    /// The source's folder does not exist. It may still come, unless the source has ended.
    pub(super) fn miss_folder(&mut self, logs: &mut [Log]) {
        self.repeat_after = Some(POLL_PERIOD);
        if self.is_ended {
            for log in logs {
                log.retain(|segment| segment.file.is_some(), self.losses);
            }
        }
    }
}

/// A path that leads to this very file, wherever it has moved.
pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

pub(super) fn open_if_any(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
