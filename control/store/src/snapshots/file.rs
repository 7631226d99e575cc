//! A snapshot's bytes on the disk. Callers see them plain. An encrypted file holds them as sealed chunks of one
//! size, so it can be read from any offset.

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    BulkFile, Keys, OpenError,
    encryption::{HEADER_BYTES, OVERHEAD_BYTES, Seal},
};

/// The content of each chunk but the last.
const CHUNK_BYTES: usize = 64 << 10;
const SEALED_CHUNK_BYTES: usize = CHUNK_BYTES + OVERHEAD_BYTES;

/// A finished snapshot. Clones share the open file, which can be read to its end even after it was
/// replaced by newer ones.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    path: PathBuf,
    file: Arc<File>,
    seal: Option<Arc<Seal>>,
    is_current: bool,
}

/// A snapshot that is being written.
pub(crate) struct NewFile {
    file: BufWriter<BulkFile>,
    seal: Option<Seal>,
    /// The chunk that is not full yet, and its number.
    chunk: (Vec<u8>, u64),
}

impl SnapshotFile {
    /// Opens what is at a path.
    pub(super) fn open(path: &Path, keys: &Keys) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Io {
            path: path.to_owned(),
            source,
        };
        let file = File::open(path).map_err(failed)?;
        // `discard` waits for this lock.
        file.lock_shared().map_err(failed)?;
        let head = read_at(&file, 0, HEADER_BYTES).map_err(failed)?;
        Ok(Self {
            path: path.to_owned(),
            file: Arc::new(file),
            seal: keys.seal_of(path, &head)?.map(Arc::new),
            is_current: keys.is_current(&head),
        })
    }

    /// Where it was when it was opened.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether it is encrypted as a new file would be.
    pub(super) fn is_current(&self) -> bool {
        self.is_current
    }

    /// Its length in bytes.
    pub(crate) fn length(&self) -> io::Result<u64> {
        let stored = self.file.metadata()?.len();
        if self.seal.is_none() {
            return Ok(stored);
        }
        let sealed = stored.saturating_sub(HEADER_BYTES as u64);
        let chunks = sealed.div_ceil(SEALED_CHUNK_BYTES as u64);
        Ok(sealed.saturating_sub(chunks * OVERHEAD_BYTES as u64))
    }

    /// Up to `length` bytes from `offset` on; fewer only at the end.
    pub(crate) fn read_at(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let Some(seal) = &self.seal else {
            return read_at(&self.file, offset, length);
        };
        let mut bytes = Vec::with_capacity(length);
        let mut skipped = (offset % CHUNK_BYTES as u64) as usize;
        let mut number = offset / CHUNK_BYTES as u64;
        while bytes.len() < length {
            let sealed = read_at(&self.file, chunk_offset(number), SEALED_CHUNK_BYTES)?;
            if sealed.is_empty() {
                break;
            }
            let chunk = seal.open(chunk_offset(number), &sealed)?;
            let rest = chunk.get(skipped..).unwrap_or_default();
            bytes.extend_from_slice(&rest[..rest.len().min(length - bytes.len())]);
            (skipped, number) = (0, number + 1);
        }
        Ok(bytes)
    }
}

impl NewFile {
    /// Makes a file that does not exist yet.
    pub(super) fn create(path: &Path, keys: &Keys) -> io::Result<Self> {
        let mut file = BufWriter::new(BulkFile::new(File::create_new(path)?));
        let seal = keys.new_seal();
        if let Some(seal) = &seal {
            file.write_all(seal.header())?;
        }
        let chunk = (Vec::new(), 0);
        Ok(Self { file, seal, chunk })
    }

    pub(crate) fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        if self.seal.is_none() {
            return self.file.write_all(bytes);
        }
        while !bytes.is_empty() {
            let chunk = &mut self.chunk.0;
            let (now, later) = bytes.split_at(bytes.len().min(CHUNK_BYTES - chunk.len()));
            chunk.extend_from_slice(now);
            bytes = later;
            if chunk.len() == CHUNK_BYTES {
                self.write_chunk()?;
            }
        }
        Ok(())
    }

    /// Syncs the file's content. The caller must rename it and sync the directory.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.write_chunk()?;
        self.file.into_inner()?.file().sync_all()
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        let (chunk, number) = &mut self.chunk;
        if let Some(seal) = self.seal.as_ref().filter(|_| !chunk.is_empty()) {
            self.file
                .write_all(&seal.seal(chunk_offset(*number), chunk))?;
            chunk.clear();
            *number += 1;
        }
        Ok(())
    }
}

/// Where a sealed chunk begins.
fn chunk_offset(number: u64) -> u64 {
    HEADER_BYTES as u64 + number * SEALED_CHUNK_BYTES as u64
}

fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let mut filled = 0;
    while filled < length {
        match file.read_at(&mut bytes[filled..], offset + filled as u64)? {
            0 => break,
            n => filled += n,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}
