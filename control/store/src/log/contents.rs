use std::{collections::BTreeMap, ops::RangeBounds};

use openraft::EntryPayload;

use super::Record;
use crate::{
    Op,
    raft_types::{LogEntry, LogId, Vote},
};

/// The log in memory, after all its records are applied.
#[derive(Debug, Default)]
pub(super) struct LogContents {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    entries: BTreeMap<u64, LogEntry>,
}

impl LogContents {
    /// Applies the next record.
    pub(super) fn apply(&mut self, record: &Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(*vote),
            Record::Committed(committed) => self.committed = *committed,
            Record::Entry(entry) => {
                self.entries.insert(entry.log_id.index, entry.clone());
            }
            Record::TruncateAfter(last) => {
                let first_gone = last.map_or(0, |last| last.index + 1);
                self.entries.split_off(&first_gone);
            }
            Record::Purge(last) => {
                self.purged = self.purged.max(Some(*last));
                self.entries = self.entries.split_off(&(last.index + 1));
            }
        }
    }

    /// The last entry, or the last that was purged.
    pub(super) fn last(&self) -> Option<LogId> {
        let last = self.entries.last_key_value();
        last.map(|(_, entry)| entry.log_id).or(self.purged)
    }

    /// The entries in a range.
    pub(super) fn range(&self, range: impl RangeBounds<u64>) -> Vec<LogEntry> {
        self.entries.range(range).map(|(_, e)| e.clone()).collect()
    }

    /// The first entries of `start..end` that fit `bytes`, at least one.
    pub(super) fn range_up_to(&self, start: u64, end: u64, bytes: usize) -> Vec<LogEntry> {
        let mut budget = bytes;
        let mut taken = Vec::new();
        for (_, entry) in self.entries.range(start..end) {
            let size = size(entry);
            if size > budget && !taken.is_empty() {
                break;
            }
            budget = budget.saturating_sub(size);
            taken.push(entry.clone());
        }
        taken
    }

    /// The index of the newest entry of a range that does not fit `bytes` together with those behind it.
    pub(super) fn newest_beyond(&self, range: impl RangeBounds<u64>, bytes: u64) -> Option<u64> {
        let mut sum = 0;
        self.entries.range(range).rev().find_map(|(index, entry)| {
            sum += size(entry) as u64;
            (sum > bytes).then_some(*index)
        })
    }

    /// The first index that is missing between the purged and the last entry.
    pub(super) fn gap(&self) -> Option<u64> {
        let first = self.purged.map_or(0, |purged| purged.index + 1);
        let expected = first..;
        let found = self.entries.keys();
        expected
            .zip(found)
            .find(|(expected, found)| expected != *found)
            .map(|(expected, _)| expected)
    }
}

/// About how many bytes a record takes in a frame.
pub(super) fn record_size(record: &Record) -> usize {
    match record {
        Record::Entry(entry) => size(entry),
        Record::Vote(_) | Record::Committed(_) | Record::TruncateAfter(_) | Record::Purge(_) => 0,
    }
}

/// About how many bytes an entry takes in a message.
fn size(entry: &LogEntry) -> usize {
    const OVERHEAD_BYTES: usize = 128;
    let ops = match &entry.payload {
        EntryPayload::Normal(command) => &command.transaction.ops[..],
        EntryPayload::Blank | EntryPayload::Membership(_) => &[],
    };
    let op = |op: &Op| match op {
        Op::Put { key, value, .. } => {
            OVERHEAD_BYTES + key.as_str().len() + value.head.len() + value.tail.len()
        }
        Op::Delete { key, .. } => OVERHEAD_BYTES + key.as_str().len(),
    };
    OVERHEAD_BYTES + ops.iter().map(op).sum::<usize>()
}
