//! Keeps the files of cgroups open from one scrape to the next.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sys::resource::{Resource, getrlimit};

use crate::kernel_file::read_whole;

/// A pod with one container has about 10 files. Each takes 5 kB of the kernel's memory.
const FILES_MAX: u64 = 4_096;
/// This many descriptors, and half of the rest, are left for the agent's other work.
const DESCRIPTORS_RESERVED: u64 = 1_024;
/// Two minutes, which is longer than the usual intervals of scrapers.
const IDLE_PERIODS_MAX: u8 = 8;

/// Open files of cgroups. Opening and closing one costs more than reading it, and the kernel writes its text anew for
/// each read. The default keeps none.
#[derive(Debug, Default)]
pub struct KeptFiles {
    files: Mutex<HashMap<OsString, Kept>>,
    count_max: usize,
}

#[derive(Debug)]
struct Kept {
    file: File,
    idle_periods: u8,
}

impl KeptFiles {
    /// Keeps as many files as the process's limit on descriptors allows.
    pub fn within_limit() -> Self {
        let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft);
        let spare = limit.saturating_sub(DESCRIPTORS_RESERVED) / 2;
        Self {
            count_max: spare.min(FILES_MAX) as usize,
            ..Self::default()
        }
    }

    /// Closes the files that nobody reads any more. Call it once in each [`PERIOD`](crate::PERIOD).
    pub fn close_idle(&self) {
        self.files().retain(|_, kept| {
            kept.idle_periods += 1;
            kept.idle_periods <= IDLE_PERIODS_MAX
        });
    }

    /// A file's present text.
    pub(crate) fn try_read(&self, dir: &Path, name: &str) -> io::Result<String> {
        // `join` would allocate twice.
        let mut path = PathBuf::with_capacity(dir.as_os_str().len() + 1 + name.len());
        path.extend([dir, name.as_ref()]);
        let path = path.into_os_string();
        let mut files = self.files();
        if let Some(kept) = files.get_mut(&path) {
            if let Ok(text) = read_whole(&kept.file) {
                kept.idle_periods = 0;
                return Ok(text);
            }
            // The group was removed. A restarted container has a new one at the same path.
            files.remove(&path);
        }
        let file = File::open(&path)?;
        let text = read_whole(&file)?;
        if files.len() < self.count_max {
            let idle_periods = 0;
            files.insert(path, Kept { file, idle_periods });
        }
        Ok(text)
    }

    /// As [`try_read`](Self::try_read), but a file that cannot be read is empty.
    pub(crate) fn read(&self, dir: &Path, name: &str) -> String {
        self.try_read(dir, name).unwrap_or_default()
    }

    fn files(&self) -> MutexGuard<'_, HashMap<OsString, Kept>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    fn keeping(count_max: usize) -> KeptFiles {
        KeptFiles {
            count_max,
            ..KeptFiles::default()
        }
    }

    #[test]
    fn text_is_fresh_and_descriptors_are_bounded() {
        let (dir, kept) = (tempfile::tempdir().unwrap(), keeping(1));
        for text in ["100\n", "7\n"] {
            for name in ["a", "b"] {
                fs::write(dir.path().join(name), text).unwrap();
                assert_eq!(kept.read(dir.path(), name), text);
            }
        }
        for _ in 0..=IDLE_PERIODS_MAX {
            assert_eq!(kept.files().len(), 1);
            kept.close_idle();
        }
        assert!(kept.files().is_empty());
    }

    /// An ended process stands in for a removed cgroup: its files fail in the same way, and the test needs no root.
    #[test]
    fn dead_file_gives_way_to_its_successor() {
        let (dir, kept) = (tempfile::tempdir().unwrap(), keeping(1));
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let path = dir.path().join("file");
        std::os::unix::fs::symlink(format!("/proc/{}/stat", child.id()), &path).unwrap();
        let first = kept.try_read(dir.path(), "file");
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(first.is_ok());
        fs::remove_file(&path).unwrap();
        fs::write(&path, "new").unwrap();
        assert_eq!(kept.read(dir.path(), "file"), "new");
    }
}
