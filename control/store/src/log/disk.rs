use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// One change to the log's directory. The machine can crash after any step, so the log must open after each.
/// `tests/crashes.rs` checks that.
#[derive(Debug)]
pub(super) enum Step {
    /// Creates an empty file. The following steps apply to it.
    Create(PathBuf),
    /// Opens a file. The following steps apply to it.
    Open(PathBuf),
    /// Truncates the file to this many bytes.
    Cut(u64),
    /// Writes bytes at this offset of the file.
    Write(u64, Vec<u8>),
    /// Makes the file's bytes durable.
    Sync,
    /// Renames a file, and replaces any file that has the new name.
    Rename { from: PathBuf, to: PathBuf },
    /// Removes a file.
    Remove(PathBuf),
    /// Makes all names durable.
    SyncNames,
}

/// Carries steps out.
#[derive(Debug)]
pub(super) struct Disk {
    dir: PathBuf,
    /// What was created or opened last.
    file: Option<File>,
}

impl Disk {
    pub(super) fn of(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            file: None,
        }
    }

    /// Performs the steps in order, and stops at the first failure.
    pub(super) fn perform(&mut self, steps: &[Step]) -> io::Result<()> {
        steps.iter().try_for_each(|step| self.step(step))
    }

    fn step(&mut self, step: &Step) -> io::Result<()> {
        match step {
            Step::Create(path) => {
                let mut options = OpenOptions::new();
                options.create(true).truncate(true).write(true);
                self.file = Some(options.open(path)?);
            }
            Step::Open(path) => self.file = Some(OpenOptions::new().write(true).open(path)?),
            Step::Cut(length) => self.file().set_len(*length)?,
            Step::Write(offset, bytes) => self.file().write_all_at(bytes, *offset)?,
            Step::Sync => self.file().sync_data()?,
            Step::Rename { from, to } => fs::rename(from, to)?,
            Step::Remove(path) => crate::discard(path)?,
            Step::SyncNames => File::open(&self.dir)?.sync_all()?,
        }
        Ok(())
    }

    fn file(&mut self) -> &mut File {
        let file = self.file.as_mut();
        file.expect("a file is created or opened before anything is done to it")
    }
}
