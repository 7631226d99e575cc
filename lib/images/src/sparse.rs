//! Copies a file of an image without filling its holes. A tiny layer can hold a sparse file of any length.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use fairlead_files::nonblocking;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// Creates `to` with the content of `from`, and with no more data on the disk. The caller sets its owner and mode.
///
/// # Errors
/// `from` cannot be read now (a pod may hold a lease on it), or `to` exists or cannot be written.
pub fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let from = nonblocking::open(from)?;
    let mut to = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(to)?;
    let mut end = 0;
    loop {
        let start = match seek(&from, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return to.set_len(from.metadata()?.len()),
            found => found?,
        };
        end = seek(&from, SeekFrom::Hole(start))?;
        seek(&from, SeekFrom::Start(start))?;
        seek(&to, SeekFrom::Start(start))?;
        io::copy(&mut (&from).take(end - start), &mut to)?;
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{FileExt, MetadataExt};

    use super::*;

    #[test]
    fn copy_has_the_same_content_and_keeps_the_holes() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        let file = File::create(&from).unwrap();
        for offset in [0, 8 << 20] {
            file.write_all_at(b"data", offset).unwrap();
        }
        file.set_len(16 << 20).unwrap();
        copy_sparse(&from, &to).unwrap();
        assert!(to.metadata().unwrap().blocks() * 512 < 1 << 20);
        let is_same = fs::read(from).unwrap() == fs::read(to).unwrap();
        assert!(is_same);
    }
}
