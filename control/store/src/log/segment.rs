use std::{
    io,
    path::{Path, PathBuf},
};

use crate::encryption::Seal;

/// First bytes of every plain segment; the digit is the version of the format of frames and records.
pub(super) const MAGIC: &[u8; 8] = b"FLWAL\0\x001";

/// The bytes before a segment's first frame.
pub(super) fn header(seal: Option<&Seal>) -> &[u8] {
    seal.map_or(&MAGIC[..], Seal::header)
}

/// A file of the log. Segments are numbered without a gap.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    /// The highest index of any entry in it.
    pub(super) last_index: Option<u64>,
}

impl Segment {
    /// The segment of that number, which need not exist.
    pub(super) fn at(dir: &Path, number: u64) -> Self {
        Self {
            number,
            path: dir.join(format!("{number:016}.wal")),
            last_index: None,
        }
    }

    /// The segments in a directory, in order; other files are not touched.
    pub(super) fn list(dir: &Path) -> io::Result<Vec<Self>> {
        let mut segments = Vec::new();
        for file in dir.read_dir()? {
            let name = file?.file_name();
            let name = name.to_str().and_then(|name| name.strip_suffix(".wal"));
            if let Some(number) = name.and_then(|name| name.parse().ok()) {
                segments.push(Self::at(dir, number));
            }
        }
        segments.sort_by_key(|segment| segment.number);
        Ok(segments)
    }

    /// The temporary path at which it is written.
    pub(super) fn unfinished(&self) -> PathBuf {
        self.path.with_extension("new")
    }
}
