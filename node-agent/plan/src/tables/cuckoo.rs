//! Builds and updates the exact-match table of frontends.
//!
//! `dataplane-common` defines a key's two buckets and the lookup; this module places the entries.
//! The table is a bucketised cuckoo hash (Pagh and Rodler, "Cuckoo hashing", 2004; Erlingsson,
//! Manasse, McSherry 2006 for the buckets). If both buckets of a key are full, a breadth-first
//! search finds the shortest chain of entries that can each move to their other bucket.
//!
//! A change is an ordered list of bucket writes, and every entry can be found after each write. A
//! chain moves from its far end, so an entry reaches its new bucket before its old slot is reused.
//! This order does not protect a concurrent reader that is between its two buckets, or half-way
//! through one. The programs therefore read one bank while the agent changes the other, and the
//! flip changes one byte (see `dataplane-common`).
//!
//! The size is fixed ([`FRONTEND_BUCKETS`]) and the hash has no seed. If an insert finds no chain,
//! it fails before anything is written. That happens only far above the planner's limit of
//! [`maps::FRONTENDS_MAX`] entries.
//!
//! [`maps::FRONTENDS_MAX`]: fairlead_dataplane_common::maps::FRONTENDS_MAX

use std::collections::VecDeque;
use std::sync::Arc;

use fairlead_dataplane_common::maps::FRONTEND_BUCKETS;
use fairlead_dataplane_common::{
    BUCKET_ENTRIES, FRONTEND_USED, FrontendBucket, FrontendEntry, FrontendKey,
};
use imbl::Vector;

/// The most buckets that a search visits. With two entries per bucket, this allows chains of about
/// 11 moves.
const SEARCH_MAX: usize = 4_096;

/// The buckets that are allocated together: 1 KiB.
const PAGE_BUCKETS: usize = 16;

/// A write of one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    /// Its index in its bank.
    pub bucket: u32,
    /// All its entries.
    pub content: FrontendBucket,
}

/// The error for an insert that finds no chain to a free slot.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("frontend table has no room beside its {entries} entries")]
pub struct Full {
    /// The number of entries in the table.
    pub entries: usize,
}

/// One bank of `frontends`. Cloning takes constant time, so a plan can try its changes on a copy.
#[derive(Clone, PartialEq, Eq)]
pub struct Table {
    /// Pages that were never written share one allocation. A whole bank would take 4 MiB.
    pages: Vector<Arc<[FrontendBucket; PAGE_BUCKETS]>>,
}

impl std::fmt::Debug for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl Default for Table {
    fn default() -> Self {
        let empty = Arc::new([FrontendBucket::default(); PAGE_BUCKETS]);
        Self {
            pages: std::iter::repeat_n(empty, FRONTEND_BUCKETS as usize / PAGE_BUCKETS).collect(),
        }
    }
}

impl Table {
    /// Builds a table from buckets that were read from the map.
    ///
    /// # Panics
    /// If the number of buckets is not [`FRONTEND_BUCKETS`].
    pub fn from_buckets(buckets: Vec<FrontendBucket>) -> Self {
        assert_eq!(
            buckets.len(),
            FRONTEND_BUCKETS as usize,
            "one bank is read whole"
        );
        let mut table = Self::default();
        for (index, bucket) in (0..).zip(buckets) {
            if bucket != FrontendBucket::default() {
                *table.bucket_mut(index) = bucket;
            }
        }
        table
    }

    /// All entries. An entry may appear twice if an agent died while moving it.
    pub fn iter(&self) -> impl Iterator<Item = &FrontendEntry> {
        self.buckets()
            .flat_map(|bucket| &bucket.entries)
            .filter(|entry| is_used(entry))
    }

    /// Looks `key` up the way the programs do.
    pub fn get(&self, key: &FrontendKey) -> Option<&FrontendEntry> {
        let [first, second] = key.buckets();
        self.bucket(first)
            .find(key)
            .or_else(|| self.bucket(second).find(key))
    }

    /// Adds an entry, or replaces the one with the same key. Returns the writes in execution order.
    pub fn insert(&mut self, entry: FrontendEntry) -> Result<Vec<Write>, Full> {
        if let Some(writes) = self.rewrite(&entry.key, entry) {
            return Ok(writes);
        }
        let chain = self.search(entry.key.buckets()).ok_or_else(|| Full {
            entries: self.iter().count(),
        })?;
        // Go backwards from the free slot, so that each entry is in its new bucket before its old
        // slot is overwritten.
        let mut writes = Vec::with_capacity(chain.len());
        for (step, slot) in chain.iter().enumerate().rev() {
            let moved = match step.checked_sub(1) {
                Some(before) => *self.entry(chain[before]),
                None => entry,
            };
            writes.push(self.put(*slot, moved));
        }
        Ok(writes)
    }

    /// Removes `key` from both of its buckets, and returns the writes.
    pub fn remove(&mut self, key: &FrontendKey) -> Vec<Write> {
        self.rewrite(key, FrontendEntry::default())
            .unwrap_or_default()
    }

    /// Records an executed write.
    pub fn record(&mut self, write: &Write) {
        *self.bucket_mut(write.bucket) = write.content;
    }

    /// A bucket by its index in its bank.
    pub fn bucket(&self, bucket: u32) -> &FrontendBucket {
        &self.pages[bucket as usize / PAGE_BUCKETS][bucket as usize % PAGE_BUCKETS]
    }

    fn bucket_mut(&mut self, bucket: u32) -> &mut FrontendBucket {
        let page = Arc::make_mut(&mut self.pages[bucket as usize / PAGE_BUCKETS]);
        &mut page[bucket as usize % PAGE_BUCKETS]
    }

    fn buckets(&self) -> impl Iterator<Item = &FrontendBucket> {
        self.pages.iter().flat_map(|page| page.iter())
    }

    fn entry(&self, slot: Slot) -> &FrontendEntry {
        &self.bucket(slot.bucket).entries[slot.index]
    }

    fn put(&mut self, slot: Slot, entry: FrontendEntry) -> Write {
        let content = self.bucket_mut(slot.bucket);
        content.entries[slot.index] = entry;
        Write {
            bucket: slot.bucket,
            content: *content,
        }
    }

    /// Puts `entry` in every slot that holds `key`. Returns the writes, or `None` if the key is
    /// absent.
    fn rewrite(&mut self, key: &FrontendKey, entry: FrontendEntry) -> Option<Vec<Write>> {
        let mut writes = None;
        for bucket in key.buckets() {
            for index in 0..BUCKET_ENTRIES {
                let slot = Slot { bucket, index };
                let found = self.entry(slot);
                if !is_used(found) || found.key != *key {
                    continue;
                }
                let changes = *found != entry;
                let writes = writes.get_or_insert_with(Vec::new);
                if changes {
                    writes.push(self.put(slot, entry));
                }
            }
        }
        writes
    }

    /// Finds the shortest chain of slots. The first is for the new entry, each later one receives
    /// its predecessor's entry, and the last is free.
    fn search(&self, starts: [u32; 2]) -> Option<Vec<Slot>> {
        /// A visited bucket, and the visited slot whose entry would move into it.
        struct Visit {
            bucket: u32,
            from: Option<(usize, usize)>,
        }
        let mut visits: Vec<Visit> = starts
            .into_iter()
            .map(|bucket| Visit { bucket, from: None })
            .collect();
        let mut queue: VecDeque<usize> = (0..visits.len()).collect();
        while let Some(visit) = queue.pop_front() {
            let bucket = visits[visit].bucket;
            let entries = &self.bucket(bucket).entries;
            if let Some(free) = entries.iter().position(|entry| !is_used(entry)) {
                let mut chain = vec![Slot {
                    bucket,
                    index: free,
                }];
                let mut step = visits[visit].from;
                while let Some((visit, index)) = step {
                    chain.push(Slot {
                        bucket: visits[visit].bucket,
                        index,
                    });
                    step = visits[visit].from;
                }
                chain.reverse();
                return Some(chain);
            }
            for (index, entry) in entries.iter().enumerate() {
                let [first, second] = entry.key.buckets();
                let other = if first == bucket { second } else { first };
                // Skip visited buckets. They already have a chain at least as short, and a cycle
                // would move an entry twice.
                if visits.len() < SEARCH_MAX && visits.iter().all(|visit| visit.bucket != other) {
                    visits.push(Visit {
                        bucket: other,
                        from: Some((visit, index)),
                    });
                    queue.push_back(visits.len() - 1);
                }
            }
        }
        None
    }
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    bucket: u32,
    index: usize,
}

fn is_used(entry: &FrontendEntry) -> bool {
    entry.flags & FRONTEND_USED != 0
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::net::Ipv4Addr;

    use fairlead_dataplane_common::maps::FRONTENDS_MAX;

    use super::*;

    fn entry(number: u32, service: u32) -> FrontendEntry {
        let address = Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 96, 0, 0)) + number);
        FrontendEntry {
            key: FrontendKey::new(0, address.into(), 6, 80_u16.to_be()),
            service,
            flags: FRONTEND_USED,
        }
    }

    /// A reader's view of the buckets, changed only by the returned writes.
    struct Reader(Vec<FrontendBucket>);

    impl Reader {
        fn find(&self, key: &FrontendKey) -> Option<FrontendEntry> {
            key.buckets()
                .iter()
                .find_map(|b| self.0[*b as usize].find(key))
                .copied()
        }
    }

    #[test]
    fn reader_finds_every_entry_after_each_single_write() {
        let mut table = Table::default();
        let mut reader = Reader(table.buckets().copied().collect());
        let mut model: HashMap<FrontendKey, FrontendEntry> = HashMap::new();
        let mut longest = 0;
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let mut random = move || {
            // Xorshift64: a fixed sequence, so that a failure replays.
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state
        };
        // First fill the table well beyond the limit to get long chains, then churn it.
        for step in 0..160_000_u32 {
            let number = if step < 110_000 {
                step
            } else {
                random() as u32 % 110_000
            };
            let changed = entry(number, random() as u32);
            let removes = step >= 110_000 && random() % 3 == 0;
            let writes = if removes {
                model.remove(&changed.key);
                table.remove(&changed.key)
            } else {
                table
                    .insert(changed)
                    .expect("84 % of the places are used at most")
            };
            longest = longest.max(writes.len());
            for write in &writes {
                // Every entry that this write takes from its bucket is still found afterwards.
                let before = reader.0[write.bucket as usize];
                reader.0[write.bucket as usize] = write.content;
                for moved in before.entries.iter().filter(|e| is_used(e)) {
                    if moved.key != changed.key {
                        assert_eq!(reader.find(&moved.key), Some(*moved), "step {step}");
                    }
                }
            }
            if !removes {
                model.insert(changed.key, changed);
            }
            assert_eq!(
                reader.find(&changed.key),
                model.get(&changed.key).copied(),
                "step {step}"
            );
        }
        assert!(
            longest >= 3,
            "the longest chain had {longest} writes: chains were not exercised"
        );
        for (key, entry) in &model {
            assert_eq!(table.get(key), Some(entry));
            assert_eq!(reader.find(key), Some(*entry));
        }
        assert_eq!(table.iter().count(), model.len());
        assert!(table.buckets().eq(&reader.0));
    }

    #[test]
    fn limit_of_frontends_fits_with_capacity_to_spare() {
        let mut table = Table::default();
        for number in 0..FRONTENDS_MAX {
            table.insert(entry(number, 1)).unwrap();
        }
        assert_eq!(table.iter().count(), FRONTENDS_MAX as usize);
    }

    #[test]
    fn full_table_refuses_and_is_unchanged() {
        let mut table = Table::default();
        let mut number = 0;
        let refused = loop {
            let before = table.clone();
            match table.insert(entry(number, 1)) {
                Ok(_) => number += 1,
                Err(full) => {
                    assert!(table == before, "a refused insertion changed the table");
                    break full;
                }
            }
            // Cloning for every insert would take minutes, so skip to a nearly full table.
            while number < 112_000 {
                table.insert(entry(number, 1)).unwrap();
                number += 1;
            }
        };
        assert!(refused.entries > FRONTENDS_MAX as usize);
    }

    #[test]
    fn entry_left_in_both_buckets_is_changed_and_removed_in_both() {
        let mut table = Table::default();
        let twice = (0..).map(|n| entry(n, 7)).find(|e| {
            let [first, second] = e.key.buckets();
            first != second
        });
        let twice = twice.unwrap();
        for bucket in twice.key.buckets() {
            table.put(Slot { bucket, index: 1 }, twice);
        }
        let changed = FrontendEntry {
            service: 8,
            ..twice
        };
        assert_eq!(table.insert(changed).unwrap().len(), 2);
        assert_eq!(table.iter().map(|e| e.service).collect::<Vec<_>>(), [8, 8]);
        assert_eq!(table.remove(&twice.key).len(), 2);
        assert_eq!(table.iter().count(), 0);
    }
}
