use std::{
    io::{self, Write},
    path::{self, Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use fairlead_privileges::file_broker;
use fairlead_store::{BulkFile, discard};

/// The end of the name of a file that is not finished.
pub(crate) const UNFINISHED: &str = ".partial";

/// The longest pause after a write.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A file that only its owner may read. It gets its name when it is complete and durable, and is removed if it is
/// dropped before.
///
/// Each write is followed by a pause of its own length, so that the store's log has the disk for half of the time.
#[derive(Debug)]
pub struct NewFile {
    file: BulkFile,
    destination: PathBuf,
    unfinished: PathBuf,
}

impl NewFile {
    /// Begins the file that will be at `path`.
    ///
    /// # Errors
    /// Something is at `path` already, or its directory cannot be written.
    pub fn create(path: &Path) -> io::Result<Self> {
        let destination = path::absolute(path)?;
        if destination.is_symlink() || file_broker::exists(&destination) {
            let why = "it exists already: choose another name, or remove it";
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
        }
        let mut unfinished = destination.clone().into_os_string();
        unfinished.push(format!(".{}{UNFINISHED}", std::process::id()));
        Ok(Self {
            file: BulkFile::new(file_broker::create_new(Path::new(&unfinished))?),
            destination,
            unfinished: unfinished.into(),
        })
    }

    /// The bytes that are free on the file's disk.
    ///
    /// # Errors
    /// The file system does not answer.
    pub fn free_bytes(&self) -> io::Result<u64> {
        let disk = rustix::fs::fstatvfs(self.file.file())?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Makes the file durable under its name, and returns its length in bytes.
    ///
    /// # Errors
    /// The disk fails.
    pub fn finish(self) -> io::Result<u64> {
        self.file.file().sync_all()?;
        file_broker::rename(
            &self.unfinished,
            self.destination.file_name().unwrap_or_default(),
        )?;
        let directory = self.destination.parent().expect("the root is no new file");
        file_broker::sync_folder(directory)?;
        Ok(self.file.file().metadata()?.len())
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let began = Instant::now();
        let written = self.file.write(bytes)?;
        thread::sleep(began.elapsed().min(PAUSE_MAX));
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // A finished file is gone from there.
        let _ = file_broker::remove_or(&self.unfinished, discard);
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn file_appears_whole_or_not_at_all_and_replaces_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let begin = || {
            let mut file = NewFile::create(&path).unwrap();
            file.write_all(b"content").unwrap();
            assert!(!path.exists());
            file
        };
        drop(begin());
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
        assert_eq!(begin().finish().unwrap(), 7);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let refused = NewFile::create(&path).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"content");
    }
}
