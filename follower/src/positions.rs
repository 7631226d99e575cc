//! A pipeline's positions and counts on disk.
//!
//! Each change is appended as one entry with the sources that it touches, so saving after every response is cheap. A
//! source's last entry counts. A file that has grown is replaced by a single entry.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use prost::Message;

use crate::{log::Seal, store};

/// The file is written anew once so much has been appended.
const APPENDED_BYTES_MAX: usize = 512 << 10;

/// The file of one pipeline, which only one process uses at a time.
pub(crate) struct Positions {
    _locked_folder: File,
    path: PathBuf,
    /// None if the next save must replace the file.
    appending: Option<File>,
    appended_bytes: usize,
    counts: Counts,
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(message, required, tag = "1")]
    counts: Counts,
    #[prost(message, repeated, tag = "2")]
    sources: Vec<SavedSource>,
}

/// As in `PipelineStatus`.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Counts {
    #[prost(uint64, tag = "1")]
    pub(crate) sent_records: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) refused_records: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) missed_lines: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) failed_sends: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) dropped_records: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedSource {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) logs: Vec<SavedLog>,
}

/// The fields are those of `Log`. The position is in the first segment.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedLog {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) segments: Vec<SavedSegment>,
    #[prost(uint64, tag = "3")]
    pub(crate) offset: u64,
    #[prost(uint32, repeated, tag = "4")]
    pub(crate) taken: Vec<u32>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) cuts: Vec<SavedCut>,
    #[prost(sfixed64, tag = "6")]
    pub(crate) newest_began_ns: i64,
    #[prost(uint64, tag = "7")]
    pub(crate) line_bytes: u64,
}

/// The fields are those of `Segment`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedSegment {
    #[prost(fixed64, tag = "1")]
    pub(crate) id_high: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) id_low: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) length: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) inode: u64,
    #[prost(uint32, tag = "5")]
    pub(crate) head_bytes: u32,
    #[prost(fixed32, tag = "6")]
    pub(crate) head_checksum: u32,
    #[prost(message, optional, tag = "7")]
    pub(crate) seal: Option<Seal>,
}

/// The end of a record that the clock has ended, and not the next line.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct SavedCut {
    /// The lower half of the record's id.
    #[prost(fixed64, tag = "1")]
    pub(crate) record: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) bytes: u32,
}

impl Positions {
    /// Blocks while another log shipper uses the folder, as the old one does during an upgrade.
    pub(crate) fn lock(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let locked = File::open(folder)?;
        locked.lock()?;
        Ok(Self {
            _locked_folder: locked,
            path: folder.join("places"),
            appending: None,
            appended_bytes: 0,
            counts: Counts::default(),
        })
    }

    /// The counts, and each source's logs by its key.
    pub(crate) fn load(&self) -> io::Result<(Counts, HashMap<String, Vec<SavedLog>>)> {
        let (mut counts, mut sources) = (Counts::default(), HashMap::new());
        for entry in store::read::<Entry>(&self.path)? {
            counts = entry.counts;
            sources.extend(entry.sources.into_iter().map(|one| (one.key, one.logs)));
        }
        Ok((counts, sources))
    }

    /// Does nothing if nothing has changed. `all` is called if the file is replaced.
    pub(crate) fn save(
        &mut self,
        counts: Counts,
        changed: Vec<SavedSource>,
        all: impl FnOnce() -> Vec<SavedSource>,
    ) -> io::Result<()> {
        if changed.is_empty() && counts == self.counts {
            return Ok(());
        }
        self.counts = counts;
        let has_capacity = self.appended_bytes < APPENDED_BYTES_MAX;
        // After an error the file may end with half an entry, so it is not used again.
        let file = if let Some(mut file) = self.appending.take().filter(|_| has_capacity) {
            let sources = changed;
            let entry = store::entry(&Entry { counts, sources });
            file.write_all(&entry)?;
            self.appended_bytes += entry.len();
            file
        } else {
            let sources = all();
            store::write(&self.path, &Entry { counts, sources })?;
            self.appended_bytes = 0;
            File::options().append(true).open(&self.path)?
        };
        self.appending = Some(file);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    use super::*;

    #[test]
    fn positions_without_seals_are_read() {
        // An older shipper's file, after two lines of four bytes.
        const OLD: &str = "\
            RkxGT0xMT1cAAAABAAAAPw5bRbcKABI7CgVmaWxlcxIyCgdhcHAubG9nEiAJQ0vihU6jDr8RAAAAAAAAZ5cYCCDGz/kEKAg15gu6\
            EiIDAAAAOAQAAABD19A/xQoCCAESPQoFZmlsZXMSNAoHYXBwLmxvZxIgCUNL4oVOow6/EQAAAAAAAGeXGAggxs/5BCgINeYLuhIY\
            BCIDAAAAOAQAAABQzM6OEgoCCAESSgoFZmlsZXMSQQoHYXBwLmxvZxIgCUNL4oVOow6/EQAAAAAAAGeXGAggxs/5BCgINeYLuhIY\
            BCIDAAAAKgsJBAAAAAAAZ5cQBDgEAAAAQ8pRWnQKAggCEj0KBWZpbGVzEjQKB2FwcC5sb2cSIAlDS+KFTqMOvxEAAAAAAABnlxgI\
            IMbP+QQoCDXmC7oSGAgiAwAAADgE";
        let folder = tempfile::tempdir().unwrap();
        let positions = Positions::lock(folder.path()).unwrap();
        fs::write(&positions.path, STANDARD.decode(OLD).unwrap()).unwrap();
        let (counts, sources) = positions.load().unwrap();
        let log = &sources["files"][0];
        assert_eq!(
            (counts.sent_records, &*log.name, log.offset),
            (2, "app.log", 8)
        );
        assert_eq!(counts.dropped_records, 0);
        assert_eq!((log.segments[0].length, log.segments[0].seal), (8, None));
    }

    #[test]
    fn last_position_of_each_source_survives_in_a_small_file() {
        let folder = tempfile::tempdir().unwrap();
        let source = |key: &str, offset| SavedSource {
            key: key.into(),
            logs: vec![SavedLog {
                name: "n".repeat(1000),
                offset,
                ..SavedLog::default()
            }],
        };
        let mut positions = Positions::lock(folder.path()).unwrap();
        for offset in 1..=2000 {
            let counts = Counts {
                sent_records: offset,
                ..Counts::default()
            };
            let all = || vec![source("quiet", 5), source("busy", offset)];
            (positions.save(counts, vec![source("busy", offset)], all)).unwrap();
        }
        let (counts, sources) = positions.load().unwrap();
        let offsets = ["quiet", "busy"].map(|key| sources[key][0].offset);
        assert_eq!((counts.sent_records, offsets), (2000, [5, 2000]));
        assert!(fs::metadata(&positions.path).unwrap().len() < 1 << 20);
    }
}
