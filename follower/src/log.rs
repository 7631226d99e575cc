//! The files of one log, and the two positions in it: up to where it is read, and up to where it is answered for.
//!
//! A log is one run of a container, whose rotated files are read as one stream of bytes, or it is a single text file.

mod reading;
mod seal;
mod segment;

use std::{cmp::Ordering, mem, rc::Rc, time::Instant};

pub(crate) use self::{
    reading::{Progress, Reader, Turn},
    seal::Seal,
    segment::{HEAD_BYTES_MAX, Segment, head},
};
use crate::{
    framing::Taken,
    positions::{SavedCut, SavedLog},
    record::Origin,
};

#[derive(Default)]
pub(crate) struct Log {
    /// A run's number, or a file's path before any rotation.
    pub(crate) name: String,
    /// Oldest first, from the one with the answered position on.
    pub(crate) segments: Vec<Segment>,
    /// The time of the first line in a run's newest file.
    pub(crate) newest_began_ns: i64,
    /// Whether the writer has moved on to another log, so that a record at the end need not wait.
    pub(crate) is_superseded: bool,
    /// Since when scans have not found its file.
    pub(crate) unlisted_since: Option<Instant>,
    /// Made for the first record.
    pub(crate) origin: Option<Rc<Origin>>,
    pub(crate) is_unsaved: bool,
    read: Position,
    answered: Position,
    /// Saved before their records are sent, so that a second reading ends those records at the same lines.
    cuts: Vec<Cut>,
    hold: Option<reading::Hold>,
    unanswered_lines: u64,
    /// The mean length of recent lines.
    line_bytes: u64,
}

/// Lines whose files are gone.
#[derive(Default)]
pub(crate) struct Losses {
    pub(crate) missed_lines: u64,
    /// These are in the batch. They are missed only if the batch is dropped.
    pub(crate) batched_lines: u64,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Position {
    segment: usize,
    offset: u64,
    taken: Taken,
}

struct Cut {
    saved: SavedCut,
    /// Whether its record is in the batch.
    is_used: bool,
}

impl Log {
    pub(crate) fn new(name: String) -> Self {
        Self {
            name,
            is_unsaved: true,
            ..Self::default()
        }
    }

    /// Its segments have no files yet.
    pub(crate) fn restore(saved: SavedLog) -> Self {
        let position = Position {
            segment: 0,
            offset: saved.offset,
            taken: [0, 1, 2].map(|stream| saved.taken.get(stream).map_or(0, |end| *end as usize)),
        };
        let cut = |saved| Cut {
            saved,
            is_used: false,
        };
        Self {
            name: saved.name,
            segments: saved.segments.iter().map(Segment::restore).collect(),
            newest_began_ns: saved.newest_began_ns,
            read: position,
            answered: position,
            cuts: saved.cuts.into_iter().map(cut).collect(),
            line_bytes: saved.line_bytes,
            ..Self::default()
        }
    }

    pub(crate) fn saved(&self) -> SavedLog {
        SavedLog {
            name: self.name.clone(),
            segments: self.segments.iter().map(Segment::saved).collect(),
            offset: self.answered.offset,
            taken: self.answered.taken.map(|end| end as u32).to_vec(),
            cuts: self.cuts.iter().map(|cut| cut.saved).collect(),
            newest_began_ns: self.newest_began_ns,
            line_bytes: self.line_bytes,
        }
    }

    /// The receiver has answered for all that was read.
    pub(crate) fn commit(&mut self) {
        self.unanswered_lines = 0;
        if self.answered == self.read {
            return;
        }
        self.segments.drain(..mem::take(&mut self.read.segment));
        self.answered = self.read;
        let has_more = self.unanswered_bytes() > 0;
        self.cuts.retain(|cut| has_more && !cut.is_used);
        self.is_unsaved = true;
    }

    /// The batch was dropped, so its records must be read again.
    pub(crate) fn rewind(&mut self) {
        (self.read, self.unanswered_lines) = (self.answered, 0);
        for cut in &mut self.cuts {
            cut.is_used = false;
        }
    }

    pub(crate) fn unanswered_bytes(&self) -> u64 {
        self.bytes_after(self.answered).sum()
    }

    /// The segments that only our descriptors can reach: their indexes, and their unanswered bytes.
    pub(crate) fn held(&self) -> impl Iterator<Item = (usize, u64)> {
        self.bytes_after(self.answered)
            .enumerate()
            .filter(|(index, _)| {
                let segment = &self.segments[*index];
                segment.file.is_some() && (segment.is_removed || self.unlisted_since.is_some())
            })
    }

    /// Gives a segment up, and counts its unread lines.
    pub(crate) fn lose(&mut self, index: usize, losses: &mut Losses) {
        /// For a log of which nothing was read.
        const LINE_BYTES_GUESS: u64 = 200;
        let segment = self.segments.remove(index);
        let line_bytes = match self.line_bytes {
            0 => LINE_BYTES_GUESS,
            known => known,
        };
        losses.missed_lines += match index.cmp(&self.read.segment) {
            Ordering::Less => 0,
            Ordering::Equal => segment.count_lines(self.read.offset, line_bytes),
            Ordering::Greater => segment.count_lines(0, line_bytes),
        };
        if index <= self.read.segment {
            losses.batched_lines += mem::take(&mut self.unanswered_lines);
        }
        for position in [&mut self.read, &mut self.answered] {
            match index.cmp(&position.segment) {
                Ordering::Less => position.segment -= 1,
                Ordering::Equal => (position.offset, position.taken) = (0, Taken::default()),
                Ordering::Greater => {}
            }
        }
        self.is_unsaved = true;
    }

    /// Gives up the segments that fail the test.
    pub(crate) fn retain(&mut self, keeps: impl Fn(&Segment) -> bool, losses: &mut Losses) {
        while let Some(index) = self.segments.iter().position(|segment| !keeps(segment)) {
            self.lose(index, losses);
        }
    }

    /// A text file was truncated, and its copy has `length` bytes.
    pub(crate) fn shorten(&mut self, length: u64) {
        (self.segments[0].length, self.segments[0].seal) = (length, None);
        for position in [&mut self.read, &mut self.answered] {
            position.offset = position.offset.min(length);
        }
        self.is_unsaved = true;
    }

    /// For each segment from that of `position` on.
    fn bytes_after(&self, position: Position) -> impl Iterator<Item = u64> {
        let mut offset = position.offset;
        let segments = self.segments[position.segment..].iter();
        segments.map(move |segment| segment.length.saturating_sub(mem::take(&mut offset)))
    }
}

#[cfg(test)]
mod tests;
