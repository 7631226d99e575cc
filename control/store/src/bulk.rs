//! Writes and removes large files beside the log.
//!
//! Each write to the store waits for a sync of the log, and a sync waits for whatever the disk was given before. To
//! write a gigabyte at once, or to free it, takes hundreds of milliseconds. Both therefore go in small steps.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    thread,
};

use rustix::fs::{Advice, fadvise};

/// 20 ms of a disk that writes 100 MB/s.
const WRITE_STEP_BYTES: usize = 2 << 20;
const FREE_STEP_BYTES: u64 = 4 << 20;

/// A file that syncs itself while it is written, and does not stay in the page cache. The caller must still sync its
/// end.
#[derive(Debug)]
pub struct BulkFile {
    file: File,
    unsynced_bytes: usize,
}

impl BulkFile {
    /// Writes to `file`.
    pub fn new(file: File) -> Self {
        Self {
            file,
            unsynced_bytes: 0,
        }
    }

    /// The file itself.
    pub fn file(&self) -> &File {
        &self.file
    }
}

impl Write for BulkFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes == WRITE_STEP_BYTES {
            self.flush()?;
        }
        let budget = WRITE_STEP_BYTES - self.unsynced_bytes;
        let written = self.file.write(&bytes[..bytes.len().min(budget)])?;
        self.unsynced_bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.file.sync_data()?;
        // The next step then reuses these pages. A gigabyte of others would have to be reclaimed, or fetched from a
        // virtual machine's host. If the advice fails, the file is only cached.
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        Ok(())
    }
}

/// Removes a file's name at once, and frees its space in the background. Whoever still reads the file must hold a
/// [shared lock](File::lock_shared), or sees it shrink.
///
/// # Errors
/// As [`fs::remove_file`].
pub fn discard(path: &Path) -> io::Result<()> {
    let is_large = path.metadata().is_ok_and(|it| it.len() > FREE_STEP_BYTES);
    let file = is_large.then(|| File::options().write(true).open(path));
    fs::remove_file(path)?;
    // After any failure from here on, closing the file frees the rest at once.
    if let (Some(Ok(file)), Some(directory)) = (file, path.parent().map(File::open)) {
        let free = move || {
            // A crash must not bring the name back for a part of the file.
            directory?.sync_all()?;
            shrink(&file)
        };
        drop(thread::Builder::new().name("discard".into()).spawn(free));
    }
    Ok(())
}

/// Waits for a file's readers, and empties it unless it has another name.
fn shrink(file: &File) -> io::Result<()> {
    let found = file.metadata()?;
    if found.nlink() > 0 {
        return Ok(());
    }
    file.lock()?;
    for step in (0..found.len().div_ceil(FREE_STEP_BYTES)).rev() {
        file.set_len(step * FREE_STEP_BYTES)?;
        file.sync_data()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use testkit::Deadline;

    use super::*;

    const LARGE: u64 = 2 * FREE_STEP_BYTES + 1;

    fn large(path: &Path) -> File {
        let file = File::create_new(path).unwrap();
        file.set_len(LARGE).unwrap();
        file
    }

    fn length(file: &File) -> u64 {
        file.metadata().unwrap().len()
    }

    #[test]
    fn no_more_than_a_step_is_ever_unsynced() {
        let mut file = BulkFile::new(tempfile::tempfile().unwrap());
        file.write_all(&vec![7; 2 * WRITE_STEP_BYTES + 5]).unwrap();
        assert_eq!(file.unsynced_bytes, 5);
        assert_eq!(length(file.file()), 2 * WRITE_STEP_BYTES as u64 + 5);
    }

    #[test]
    fn discarded_file_stays_whole_for_its_reader_and_is_freed_then() {
        let directory = tempfile::tempdir().unwrap();
        let [read, other] = ["read", "other"].map(|name| directory.path().join(name));
        let (reader, witness) = (large(&read), large(&other));
        reader.lock_shared().unwrap();
        let deadline = Deadline::seconds(60).every_ms(5);
        let wait_until_freed = |file| deadline.until("it is freed", || length(file) == 0).unwrap();
        for path in [&read, &other] {
            discard(path).unwrap();
            assert!(!path.exists());
        }
        wait_until_freed(&witness);
        assert_eq!(length(&reader), LARGE);
        reader.unlock().unwrap();
        wait_until_freed(&reader);
    }

    #[test]
    fn file_with_another_name_keeps_its_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let file = large(&path);
        fs::hard_link(&path, directory.path().join("b")).unwrap();
        fs::remove_file(&path).unwrap();
        shrink(&file).unwrap();
        assert_eq!(length(&file), LARGE);
    }
}
