//! Replacing a file, so that a reader finds all of the old content or all of the new.
//!
//! The new content is written to `NAME.tmp-PID` beside the file, and then renamed. Several processes may therefore
//! replace one file at the same time, but the threads of one process may not.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, openat, renameat};
use nix::sys::signal::kill;
use nix::sys::stat::Mode;
use nix::unistd::{Pid, UnlinkatFlags, unlinkat};

/// Stands between a file's name and its writer's process id.
const UNFINISHED: &str = ".tmp-";

/// The worst event that a finished write must survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survives {
    /// A crash of the process. Nothing waits for the disk, so a loss of power can leave the file empty or torn.
    ProcessCrash,
    /// A loss of power leaves a whole file, but that may be the old one. Costs one fsync.
    PowerLossOldOrNew,
    /// A loss of power leaves the new file, if its folder was on disk before. Costs two fsyncs.
    PowerLoss,
}

/// Replaces `path` by a file that holds `bytes`. For another mode or a stream, see [`AtomicFile`].
pub fn write_atomically(path: &Path, bytes: &[u8], survives: Survives) -> io::Result<()> {
    AtomicFile::new(path, survives).write_with(|file| file.write_all(bytes))
}

/// A file to replace. The new file belongs to the process's user, and inherits nothing from the old one.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct AtomicFile<'a> {
    base: BorrowedFd<'a>,
    path: &'a Path,
    mode: Mode,
    survives: Survives,
}

impl<'a> AtomicFile<'a> {
    /// The file at `path`, with the mode 0666 less the umask.
    pub fn new(path: &'a Path, survives: Survives) -> Self {
        Self {
            base: AT_FDCWD,
            path,
            mode: Mode::from_bits_truncate(0o666),
            survives,
        }
    }

    /// Only the owner may read and write the file, from its first byte on.
    pub fn private(self) -> Self {
        let mode = Mode::S_IRUSR | Mode::S_IWUSR;
        Self { mode, ..self }
    }

    /// A relative path begins at the open `folder`, whose parents the process need not be able to enter.
    pub fn within(self, folder: &'a File) -> Self {
        let base = folder.as_fd();
        Self { base, ..self }
    }

    /// Lets `fill` write the new content, and puts it in the file's place.
    ///
    /// # Errors
    /// `fill` or the file system fails. The old file stays, unless only the folder's fsync has failed.
    pub fn write_with(self, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        // A write that waits for the disk is long enough to be interrupted, and slow enough to afford a listing.
        if self.survives != Survives::ProcessCrash {
            let _only_space_is_lost = self.remove_abandoned();
        }
        let mut unfinished = OsString::from(self.path);
        unfinished.push(format!("{UNFINISHED}{}", std::process::id()));
        let unfinished = Path::new(&unfinished);
        if let Err(error) = self.fill_and_rename(unfinished, fill) {
            let _may_not_exist = unlinkat(self.base, unfinished, UnlinkatFlags::NoRemoveDir);
            return Err(error);
        }
        if self.survives == Survives::PowerLoss {
            // The name is on disk only when its folder is.
            self.open_folder()?.sync_all()?;
        }
        Ok(())
    }

    fn fill_and_rename(
        self,
        unfinished: &Path,
        fill: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_TRUNC | OFlag::O_CLOEXEC;
        let mut file = File::from(openat(self.base, unfinished, flags, self.mode)?);
        fill(&mut file)?;
        if self.survives != Survives::ProcessCrash {
            file.sync_all()?;
        }
        drop(file);
        Ok(renameat(self.base, unfinished, self.base, self.path)?)
    }

    fn open_folder(self) -> io::Result<File> {
        let folder = self.path.with_file_name(".");
        Ok(openat(self.base, &folder, OFlag::O_CLOEXEC, Mode::empty())?.into())
    }

    /// Removes this file's unfinished copies whose writers no longer run.
    fn remove_abandoned(self) -> io::Result<()> {
        let own = self.path.file_name().unwrap_or_default();
        let prefix = [own.as_bytes(), UNFINISHED.as_bytes()].concat();
        let folder = self.open_folder()?;
        for entry in Dir::openat(&folder, ".", OFlag::O_CLOEXEC, Mode::empty())?.iter() {
            let entry = entry?;
            let name = entry.file_name();
            let writer = name.to_bytes().strip_prefix(prefix.as_slice());
            let writer = writer.and_then(|id| str::from_utf8(id).ok()?.parse::<i32>().ok());
            if writer.is_some_and(|id| id > 0 && kill(Pid::from_raw(id), None) == Err(Errno::ESRCH))
            {
                unlinkat(&folder, name, UnlinkatFlags::NoRemoveDir)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const ALL: [Survives; 3] = [
        Survives::ProcessCrash,
        Survives::PowerLossOldOrNew,
        Survives::PowerLoss,
    ];

    #[test]
    fn reader_finds_the_old_file_until_a_write_succeeds() {
        for survives in ALL {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("state");
            write_atomically(&path, b"old", survives).unwrap();
            let failed = AtomicFile::new(&path, survives).write_with(|file| {
                file.write_all(b"half")?;
                assert_eq!(fs::read(&path).unwrap(), b"old");
                Err(io::ErrorKind::StorageFull.into())
            });
            assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
            assert_eq!(fs::read(&path).unwrap(), b"old");
            assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "{survives:?}");
            write_atomically(&path, b"new", survives).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
        }
    }

    #[test]
    fn private_file_in_an_open_folder_is_never_readable() {
        let mode = |file: &File| file.metadata().unwrap().permissions().mode() & 0o777;
        for survives in ALL {
            let folder = tempfile::tempdir().unwrap();
            let (open, path) = (File::open(&folder).unwrap(), folder.path().join("key"));
            fs::write(&path, "public").unwrap();
            let key = AtomicFile::new(Path::new("key"), survives).within(&open);
            let written = key.private().write_with(|file| {
                assert_eq!(mode(file), 0o600);
                file.write_all(b"secret")
            });
            written.unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"secret");
            assert_eq!(mode(&File::open(&path).unwrap()), 0o600);
        }
    }

    #[test]
    fn durable_write_removes_only_what_dead_writers_left() {
        // Process 1 always runs, and no process has an id above 2^22.
        for (name, stays) in [
            ("state.tmp-99999999", false),
            ("state.tmp-1", true),
            ("state.tmp-notes", true),
            ("other.tmp-99999999", true),
        ] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join(name), "half").unwrap();
            write_atomically(&folder.path().join("state"), b"new", Survives::PowerLoss).unwrap();
            assert_eq!(folder.path().join(name).exists(), stays, "{name}");
        }
    }
}
