use std::{
    mem,
    path::{Path, PathBuf},
};

use tracing::info;

use super::{
    Record,
    disk::Step,
    frame,
    segment::{Segment, header},
};
use crate::{
    Keys, codec,
    encryption::Seal,
    raft_types::{LogId, Vote},
};

/// The filler behind a frame that makes its file longer.
const FILLER_BYTES: u64 = 256 << 10;

/// Plans the steps that make records durable. It models the log's files as the planned steps leave them.
#[derive(Debug)]
pub(super) struct Segments {
    dir: PathBuf,
    /// Full segments, oldest first.
    full: Vec<Segment>,
    current: Segment,
    /// Where the next frame of the current segment begins.
    end: u64,
    /// The length of its file, which has only filler behind `end`.
    length: u64,
    /// Size at which the current segment is full.
    segment_bytes: u64,
    preamble: SegmentPreamble,
    keys: Keys,
    /// The current segment's cipher, if the segment is encrypted.
    seal: Option<Seal>,
}

/// The records that each new segment repeats, so that earlier segments can be removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SegmentPreamble {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

/// The last segment as it was found.
#[derive(Debug)]
pub(super) struct Last {
    pub(super) segment: Segment,
    /// Where its good part ends.
    pub(super) end: u64,
    /// Whether filler or a torn frame follows.
    pub(super) has_tail: bool,
    /// The preamble according to this segment alone.
    pub(super) own: SegmentPreamble,
    pub(super) seal: Option<Seal>,
}

impl Segments {
    /// Resumes a log that was read from disk. `preamble` is the result of all its segments. The returned steps
    /// repair what a crash left, and must run before any other write.
    pub(super) fn resume(
        dir: &Path,
        full: Vec<Segment>,
        last: Option<Last>,
        preamble: SegmentPreamble,
        segment_bytes: u64,
        keys: &Keys,
    ) -> (Self, Vec<Step>) {
        let mut segments = Self {
            dir: dir.to_owned(),
            full,
            current: Segment::at(dir, 1),
            end: 0,
            length: 0,
            segment_bytes,
            preamble,
            keys: keys.clone(),
            seal: None,
        };
        let Some(last) = last else {
            let steps = segments.begin(&[]);
            return (segments, steps);
        };
        segments.current = last.segment;
        // Not even its first bytes are good.
        if last.end == 0 {
            let steps = segments.begin(&[]);
            return (segments, steps);
        }
        (segments.end, segments.length) = (last.end, last.end);
        segments.seal = last.seal;
        let mut steps = vec![Step::Open(segments.current.path.clone())];
        if last.has_tail {
            steps.extend([Step::Cut(last.end), Step::Sync]);
        }
        // Versions before this one made a segment first and repeated these in it afterwards.
        if last.own != segments.preamble {
            let frame = segments.frame(&segments.preamble.records());
            segments.length = segments.end;
            steps.extend([Step::Write(last.end, frame), Step::Sync]);
        }
        (segments, steps)
    }

    /// The file that receives the next record, for error messages.
    pub(super) fn current(&self) -> &Path {
        &self.current.path
    }

    /// Makes records durable, all or none of them.
    pub(super) fn write(&mut self, records: &[Record]) -> Vec<Step> {
        if records.is_empty() {
            return Vec::new();
        }
        let mut steps = if self.end >= self.segment_bytes {
            let next = Segment::at(&self.dir, self.current.number + 1);
            self.full.push(mem::replace(&mut self.current, next));
            self.begin(records)
        } else {
            vec![self.append(records), Step::Sync]
        };
        if records.iter().any(|r| matches!(r, Record::Purge(_))) {
            steps.extend(self.remove_purged());
        }
        steps
    }

    /// Writes the next frame. Filler never extends beyond `segment_bytes`, so a full segment has none.
    fn append(&mut self, records: &[Record]) -> Step {
        let offset = self.end;
        let mut bytes = self.frame(records);
        if self.end > self.length {
            let filler = FILLER_BYTES.min(self.segment_bytes.saturating_sub(self.end));
            bytes.resize(bytes.len() + filler as usize, frame::FILLER);
            self.length = self.end + filler;
        }
        Step::Write(offset, bytes)
    }

    /// Creates the current segment, with its preamble and its first records. It gets its name only when all of that
    /// is durable. Otherwise a crash could leave a segment without a preamble, and the vote would be removed with
    /// the earlier segments.
    fn begin(&mut self, records: &[Record]) -> Vec<Step> {
        let unfinished = self.current.unfinished();
        self.seal = self.keys.new_seal();
        let mut bytes = header(self.seal.as_ref()).to_vec();
        self.end = bytes.len() as u64;
        let carried = self.preamble.records();
        for records in [&carried[..], records] {
            if !records.is_empty() {
                bytes.append(&mut self.frame(records));
            }
        }
        self.length = self.end;
        vec![
            Step::Create(unfinished.clone()),
            Step::Write(0, bytes),
            Step::Sync,
            Step::Rename {
                from: unfinished,
                to: self.current.path.clone(),
            },
            Step::SyncNames,
        ]
    }

    /// The next frame of the current segment.
    fn frame(&mut self, records: &[Record]) -> Vec<u8> {
        let mut payload = Vec::new();
        for record in records {
            codec::encode_onto(record, &mut payload);
            self.preamble.take(record);
            if let Record::Entry(entry) = record {
                self.current.last_index = self.current.last_index.max(Some(entry.log_id.index));
            }
        }
        let mut bytes = Vec::with_capacity(frame::HEADER_BYTES + payload.len());
        frame::write_sealed(
            &mut bytes,
            self.seal.as_ref(),
            &payload,
            self.current.number,
            self.end,
        );
        self.end += bytes.len() as u64;
        bytes
    }

    /// Removes full segments whose entries are all purged. It goes oldest first and leaves no gap, because a later
    /// segment may hold the record that truncated an earlier one's entries.
    fn remove_purged(&mut self) -> Vec<Step> {
        let purged = self.preamble.purged.map(|purged| purged.index);
        let gone = self
            .full
            .iter()
            .take_while(|segment| segment.last_index <= purged)
            .count();
        let mut steps = Vec::new();
        for segment in self.full.drain(..gone) {
            info!(segment = %segment.path.display(), "removing a log segment that is in a snapshot");
            steps.push(Step::Remove(segment.path));
        }
        if gone > 0 {
            steps.push(Step::SyncNames);
        }
        steps
    }
}

impl SegmentPreamble {
    /// Applies the next record.
    pub(super) fn take(&mut self, record: &Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(*vote),
            Record::Committed(committed) => self.committed = *committed,
            Record::Purge(purged) => self.purged = self.purged.max(Some(*purged)),
            Record::Entry(_) | Record::TruncateAfter(_) => {}
        }
    }

    fn records(&self) -> Vec<Record> {
        let vote = self.vote.map(Record::Vote);
        let committed = self.committed.map(|id| Record::Committed(Some(id)));
        let purged = self.purged.map(Record::Purge);
        [vote, committed, purged].into_iter().flatten().collect()
    }
}
