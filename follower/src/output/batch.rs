//! Encoded records that wait for a response, and the share of them that one request carries.

use std::{mem, ops::Range, time::Duration};

use super::Receipt;
use crate::record::{Origin, Record};

/// After this long, an attempt that is still searching for refused records ends, so that the status shows the reason.
pub(super) const ATTEMPT_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Batch {
    bytes: Vec<u8>,
    /// In order.
    pub(super) items: Vec<Item>,
    /// The items' origins, without labels.
    sources: Vec<Origin>,
    pub(super) portion: Portion,
    /// Whether a part of the items is sent to learn if the receiver takes it.
    pub(super) is_searched: bool,
    receipt: Receipt,
}

/// An encoded record.
pub(super) struct Item {
    /// The bytes that it shares with its neighbours of the same origin: a stream's labels, or a key.
    head: Range<u32>,
    own: Range<u32>,
    /// An index of the batch's sources. It lies beyond them if the source is unknown.
    source: u32,
    pub(super) time_ns: i64,
    /// The size of the record's message, if that is a JSON object. Otherwise 0.
    pub(super) object_size: u32,
}

/// The limits of a request. They shrink when the receiver refuses one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Portion {
    /// Halved until a refused record is alone, and doubled after each success.
    records_max: usize,
    /// It never grows, because the receiver's limit stays.
    bytes_max: usize,
}

impl Batch {
    /// Adds a record, whose own bytes `encode` appends.
    pub(super) fn push(
        &mut self,
        record: &Record<'_>,
        head: &[u8],
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let head = self.append_head(head);
        let own = self.append(encode);
        let object = if record.is_object { record.message } else { "" };
        let is_same = |last: &Origin| last.has_source_of(record.origin);
        if !self.sources.last().is_some_and(is_same) {
            self.sources.push(record.origin.source());
        }
        self.items.push(Item {
            head,
            own,
            source: self.sources.len() as u32 - 1,
            time_ns: record.time_ns,
            object_size: object.len() as u32,
        });
    }

    /// Puts encoded records of earlier batches in front.
    pub(super) fn prepend<'a>(&mut self, records: impl Iterator<Item = &'a [u8]>) {
        let time_ns = self.items.first().map_or(0, |first| first.time_ns);
        let mut items = Vec::from_iter(records.map(|own| Item {
            head: 0..0,
            own: self.append(|bytes| bytes.extend_from_slice(own)),
            source: u32::MAX,
            time_ns,
            object_size: 0,
        }));
        items.append(&mut self.items);
        self.items = items;
    }

    /// Gives the item at `index` other bytes.
    pub(super) fn replace(&mut self, index: usize, own: &[u8]) {
        self.items[index].own = self.append(|bytes| bytes.extend_from_slice(own));
    }

    /// Moves the items into one batch for each source. Pods of one name share a batch, which keeps their order.
    pub(super) fn split(&mut self) -> Vec<Self> {
        let mut parts = Vec::<Self>::new();
        for item in mem::take(&mut self.items) {
            let origin = self.origin(&item);
            let known = (parts.iter()).position(|part| part.sources[0].has_names_of(&origin));
            let index = known.unwrap_or_else(|| {
                parts.push(Self {
                    sources: vec![origin],
                    portion: self.portion,
                    ..Self::default()
                });
                parts.len() - 1
            });
            let part = &mut parts[index];
            let head = part.append_head(self.head(&item));
            let own = part.append(|bytes| bytes.extend_from_slice(self.own(&item)));
            part.items.push(Item {
                head,
                own,
                source: 0,
                ..item
            });
        }
        parts
    }

    fn append_head(&mut self, head: &[u8]) -> Range<u32> {
        match self.items.last() {
            Some(last) if self.head(last) == head => last.head.clone(),
            _ => self.append(|bytes| bytes.extend_from_slice(head)),
        }
    }

    fn append(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Range<u32> {
        let start = self.bytes.len() as u32;
        write(&mut self.bytes);
        start..self.bytes.len() as u32
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn head(&self, item: &Item) -> &[u8] {
        &self.bytes[item.head.start as usize..item.head.end as usize]
    }

    pub(super) fn own(&self, item: &Item) -> &[u8] {
        &self.bytes[item.own.start as usize..item.own.end as usize]
    }

    /// The item's origin, without labels.
    pub(super) fn origin(&self, item: &Item) -> Origin {
        let source = self.sources.get(item.source as usize);
        source.map(Origin::source).unwrap_or_default()
    }

    /// The number of items that the next request carries, and their size.
    pub(super) fn next_request(&self) -> (usize, usize) {
        let (mut count, mut size) = (0, 0);
        for item in &self.items {
            if !self.portion.admits(count + 1, size + item.size()) {
                break;
            }
            (count, size) = (count + 1, size + item.size());
        }
        (count, size)
    }

    /// The first `count` items, in runs that share a head.
    pub(super) fn runs(&self, count: usize) -> impl Iterator<Item = &[Item]> {
        self.items[..count].chunk_by(Item::shares_head_with)
    }

    /// Removes the items whose mark is set. Those beyond the last mark stay.
    pub(super) fn remove(&mut self, marks: &[bool]) {
        let mut marks = marks.iter();
        self.items.retain(|_| marks.next() != Some(&true));
    }

    /// Counts records that the receiver has refused for good.
    pub(super) fn refuse(&mut self, count: usize, reason: String) {
        self.receipt.refused += count as u64;
        self.receipt.reason = reason;
    }

    /// The items, and the refusals that no receipt has had yet.
    pub(super) fn uncounted(&self) -> u64 {
        self.items.len() as u64 + self.receipt.refused
    }

    /// Notes why a record has lost a part, unless one was lost whole.
    pub(super) fn note_shortened(&mut self, reason: String) {
        if self.receipt.refused == 0 {
            self.receipt.reason = reason;
        }
    }

    /// Begins the next batch, after the last item has been removed.
    pub(super) fn finish(&mut self) -> Receipt {
        self.bytes.clear();
        self.sources.clear();
        mem::take(&mut self.receipt)
    }
}

impl Item {
    /// The size with its head.
    pub(super) fn size(&self) -> usize {
        self.head.len() + self.own.len()
    }

    pub(super) fn shares_head_with(&self, other: &Self) -> bool {
        self.head == other.head
    }
}

impl Default for Portion {
    fn default() -> Self {
        Self {
            records_max: usize::MAX,
            bytes_max: usize::MAX,
        }
    }
}

impl Portion {
    /// Whether a request may have these totals. One record always may.
    pub(super) fn admits(&self, records: usize, bytes: usize) -> bool {
        records == 1 || (records <= self.records_max && bytes <= self.bytes_max)
    }

    pub(super) fn was_accepted(&mut self) {
        self.records_max = self.records_max.saturating_mul(2);
    }

    /// A request of several records was too large.
    pub(super) fn was_too_large(&mut self, bytes: usize) {
        self.bytes_max = self.bytes_max.min(bytes / 2);
    }

    /// A request has failed, perhaps for one of its records or for their number.
    pub(super) fn was_refused(&mut self, records: usize) {
        self.records_max = (records / 2).max(1);
    }
}
