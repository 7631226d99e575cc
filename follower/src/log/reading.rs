//! Reads a log's next records.

use std::{
    io,
    os::unix::fs::FileExt as _,
    time::{Duration, Instant},
};

use super::{Cut, Log, segment::OFFSET_MASK};
use crate::{
    framing::{Format, Frame, Framer, Step},
    positions::SavedCut,
    record::{Id, SPAN_BYTES_MAX},
};

/// The size of a usual read. It stays in the CPU's cache, and it is a source's share of a round.
const WINDOW_BYTES: usize = 64 << 10;
/// A record that keeps growing is sent after this time.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// The buffers that all logs of a pipeline share.
#[derive(Default)]
pub(crate) struct Reader {
    pub(crate) framer: Framer,
    window: Vec<u8>,
    /// The offsets in the window at which later segments begin.
    borders: Vec<usize>,
}

/// The circumstances of a read.
#[derive(Clone, Copy)]
pub(crate) struct Turn {
    pub(crate) format: Format,
    /// Whether nothing writes to the source any more.
    pub(crate) is_ended: bool,
    pub(crate) now: Instant,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Progress {
    /// Another read may find more.
    More,
    /// Nothing can be read until the file grows, or until this time.
    Waiting(Option<Instant>),
    /// The file was truncated, so the source needs a scan.
    Truncated,
}

/// A record at the end of the log, which waits for lines that may continue it.
pub(super) struct Hold {
    record: Id,
    end: usize,
    began: Instant,
    grew: Instant,
}

impl Log {
    /// Passes the records of one window to `emit`, until that returns false.
    pub(crate) fn read(
        &mut self,
        reader: &mut Reader,
        turn: Turn,
        mut emit: impl FnMut(Id, &Frame<'_>) -> bool,
    ) -> io::Result<Progress> {
        let is_open = self.segments.iter().all(|segment| segment.file.is_some());
        if !is_open || self.bytes_after(self.read).all(|bytes| bytes == 0) {
            return Ok(Progress::Waiting(None));
        }
        let mut size = WINDOW_BYTES;
        loop {
            let filled = self.fill(reader, size)?;
            // Checked after the read, which may have met the file's new content.
            if turn.format != Format::Cri && !self.segments[0].check_head()? {
                return Ok(Progress::Truncated);
            }
            let before = self.read;
            let progress = self.frame(reader, filled, filled < size, turn, &mut emit);
            let is_hole = filled == size && reader.window[..size].iter().all(|byte| *byte == 0);
            if is_hole && turn.format != Format::Cri {
                self.read.offset = self.segments[0].after_hole(self.read.offset);
            }
            if progress != Progress::More || self.read != before || size == SPAN_BYTES_MAX {
                return Ok(progress);
            }
            size = SPAN_BYTES_MAX;
        }
    }

    /// Reads up to `size` bytes from the position on, and returns their number.
    fn fill(&mut self, reader: &mut Reader, size: usize) -> io::Result<usize> {
        if reader.window.len() < size {
            reader.window.resize(size, 0);
        }
        reader.borders.clear();
        let (window, mut filled) = (&mut reader.window[..size], 0);
        let (mut index, mut offset) = (self.read.segment, self.read.offset);
        while filled < size {
            let segment = &mut self.segments[index];
            let file = segment.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
            let count = file.read_at(&mut window[filled..], offset)?;
            (filled, offset) = (filled + count, offset + count as u64);
            if count > 0 {
                segment.length = segment.length.max(offset);
                continue;
            }
            if index + 1 == self.segments.len() {
                break;
            }
            // A full disk can leave half a line at the end of a file.
            if window[..filled].last().is_some_and(|last| *last != b'\n') {
                window[filled] = b'\n';
                filled += 1;
            }
            reader.borders.push(filled);
            (index, offset) = (index + 1, 0);
        }
        Ok(filled)
    }

    fn frame(
        &mut self,
        reader: &mut Reader,
        filled: usize,
        is_at_end: bool,
        turn: Turn,
        emit: &mut impl FnMut(Id, &Frame<'_>) -> bool,
    ) -> Progress {
        let mut borders = reader.borders.iter().peekable();
        let (mut at, mut lines, mut has_capacity) = (0_usize, 0, true);
        let progress = loop {
            while let Some(border) = borders.next_if(|border| **border <= at) {
                self.read.segment += 1;
                self.read.offset = (at - border) as u64;
            }
            if !has_capacity || at == filled {
                let is_done = has_capacity && is_at_end;
                break if is_done {
                    Progress::Waiting(None)
                } else {
                    Progress::More
                };
            }
            let file = self.segments[self.read.segment].id;
            let id = Id(file | (u128::from(self.read.offset) & OFFSET_MASK));
            let cut = (self.cuts.iter_mut()).find(|cut| cut.saved.record == id.0 as u64);
            let limit = (cut.as_ref()).map_or(SPAN_BYTES_MAX, |cut| cut.saved.bytes as usize);
            let data = &reader.window[at..filled.min(at + limit)];
            let is_final = data.len() == limit;
            let bytes = match (reader.framer).next(turn.format, data, self.read.taken, is_final) {
                Step::Record(frame) => {
                    if let Some(cut) = cut {
                        cut.is_used = true;
                    }
                    has_capacity = emit(id, &frame);
                    lines += 1;
                    self.unanswered_lines += frame.lines;
                    self.read.taken[frame.stream as usize] = frame.end;
                    frame.first_end
                }
                Step::Skip(bytes) => {
                    lines += 1;
                    bytes
                }
                Step::Open { .. } | Step::Unfinished if !is_at_end => break Progress::More,
                Step::Open { end, wait } => {
                    let due = self.due(id, end, wait, turn.now);
                    if due > turn.now && !turn.is_ended && !self.is_superseded {
                        break Progress::Waiting(Some(due));
                    }
                    self.cut(id, end);
                    continue;
                }
                // A buffered writer may keep the rest of a line for any time.
                Step::Unfinished => {
                    let is_removed = self.segments.last().is_some_and(|last| last.is_removed);
                    if !turn.is_ended && !is_removed {
                        break Progress::Waiting(None);
                    }
                    self.cut(id, data.len());
                    continue;
                }
            };
            at += bytes;
            self.read.offset += bytes as u64;
            self.read.taken = self.read.taken.map(|end| end.saturating_sub(bytes));
        };
        if let Some(mean) = at.checked_div(lines) {
            self.line_bytes = mean as u64;
        }
        progress
    }

    /// The time at which an open record is sent as it is.
    fn due(&mut self, record: Id, end: usize, wait: Duration, now: Instant) -> Instant {
        self.hold.take_if(|hold| hold.record != record);
        let hold = self.hold.get_or_insert(Hold {
            record,
            end,
            began: now,
            grew: now,
        });
        if hold.end != end {
            (hold.end, hold.grew) = (end, now);
        }
        (hold.grew + wait).min(hold.began + HOLD_MAX)
    }

    fn cut(&mut self, record: Id, bytes: usize) {
        let saved = SavedCut {
            record: record.0 as u64,
            bytes: bytes as u32,
        };
        self.cuts.retain(|cut| cut.saved.record != saved.record);
        let is_used = false;
        self.cuts.push(Cut { saved, is_used });
        self.is_unsaved = true;
    }
}
