//! The layout of the flow table, which maps a flow's [`wide`](crate::hash::wide) hash, its *key*,
//! to a [`TrackEntry`].
//!
//! The table is an array of cells, in *buckets* of eight. A key selects a *home* cell. An entry takes
//! that cell or, if it is in use, a free one nearby in the bucket. A lookup can therefore fetch the
//! likely cache line at once.
//!
//! The key's *tag* of one byte tells the exact cell. A word of `flow_tags` holds the tags of one
//! bucket's cells, and 0 for a free cell. No tag occurs twice in a word, so a lookup needs no loop.
//! A writer claims a cell by exchanging that word, so it needs no lock.
//!
//! ```text
//! flow_tags[bucket]         │ 00 │ 5c │ e1 │ 00 │ 00 │ 9a │ 00 │ 00 │   key: home 1, tag e1
//! flow_cells[8 · bucket..]  │    │ ▒▒ │ ██ │    │    │ ▒▒ │    │    │
//! ```
//!
//! If a bucket is full or already has the tag, the entry [spills](spill) into the hash map `flows`.
//!
//! Most packets read no cell at all, but its much smaller [`FlowHead`].
//!
//! # Growth
//!
//! The programs of a table that has just grown also know the smaller, *former* table. They look
//! there first, and add nothing to it. The agent copies each of its entries before it clears the key,
//! so a lookup always finds one of the two. Both tables share `flows`.

mod head;
pub mod spill;

pub use self::head::FlowHead;
use crate::{TrackEntry, hash};

/// The cells of a bucket.
pub const WAYS: u32 = 8;
const HALF: u32 = WAYS / 2;

/// Whether a table of `capacity` cells is *compact*: its home cells are all in the first halves of
/// their buckets, and the heads of those halves [lie together](FlowHead::index). More of them then
/// stay in a core's cache. A larger table's would not, so it prefers to have more entries at home.
#[inline(always)]
pub const fn is_compact(capacity: u32) -> bool {
    capacity <= 1 << 18
}

/// An element of `flow_cells`: two cache lines.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct FlowCell {
    /// The flow entry.
    pub entry: TrackEntry,
    /// The entry's key, or 0 in a free cell. It is written after the entry, and cleared before the tag.
    pub key: u64,
    /// Zero.
    pub padding: [u64; 2],
}
map_struct!(FlowCell, 128);

/// The home cell and the tag of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home {
    /// The index in `flow_cells`.
    pub cell: u32,
    tag: u64,
}

/// The lowest bit of each byte.
const ONES: u64 = 0x0101_0101_0101_0101;

impl Home {
    /// The home of `key` in a table of `capacity` cells.
    #[inline(always)]
    pub const fn of(key: u64, capacity: u32) -> Self {
        let second_half = if is_compact(capacity) { HALF } else { 0 };
        Self {
            cell: hash::reduce((key >> 32) as u32, capacity) & !second_half,
            tag: (((key & 0xffff) * 255) >> 16) + 1,
        }
    }

    /// The index in `flow_tags`.
    #[inline(always)]
    pub const fn bucket(self) -> u32 {
        self.cell / WAYS
    }

    /// The only cell that may hold the key, given the bucket's `tags`.
    #[inline(always)]
    pub const fn find(self, tags: u64) -> Option<u32> {
        match first_zero(tags ^ self.tag.wrapping_mul(ONES)) {
            Some(way) => Some(self.bucket() * WAYS + way),
            None => None,
        }
    }

    /// The cell that a new entry may take, and the bucket's tags once it has. `None` if the entry
    /// must go to `flows`.
    #[inline(always)]
    pub const fn claim(self, tags: u64) -> Option<(u32, u64)> {
        // The home cell's half of the bucket comes first, because its heads share a cache line.
        let halves = tags.rotate_right(tag_shift(self.cell & HALF));
        let own = (halves as u32).rotate_right(tag_shift(self.cell % HALF));
        let in_order = halves >> 32 << 32 | own as u64;
        match (self.find(tags), first_zero(in_order)) {
            (None, Some(step)) => {
                let half = (self.cell ^ step & HALF) / HALF * HALF;
                let turn = if step < HALF { self.cell } else { 0 };
                let cell = half + turn.wrapping_add(step) % HALF;
                Some((cell, tags | self.tag << tag_shift(cell)))
            }
            _ => None,
        }
    }
}

/// The bits of a bucket's word that hold the tag of `cell`.
#[inline(always)]
pub const fn tag_mask(cell: u32) -> u64 {
    0xff << tag_shift(cell)
}

#[inline(always)]
const fn tag_shift(cell: u32) -> u32 {
    cell % WAYS * u8::BITS
}

/// The position of the lowest byte that is zero. BPF has no instruction that counts bits.
#[inline(always)]
const fn first_zero(word: u64) -> Option<u32> {
    // A borrow can flag further bytes, but only above the first zero.
    let zeros = word.wrapping_sub(ONES) & !word & ONES << 7;
    if zeros == 0 {
        return None;
    }
    let lowest = (zeros & zeros.wrapping_neg()) >> 7;
    Some((lowest.wrapping_mul(0x0001_0203_0405_0607) >> 56) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> impl Iterator<Item = u64> {
        (1..).map(|number| hash::mix(hash::mix(number)))
    }

    #[test]
    fn first_zero_agrees_with_a_scan_of_the_bytes() {
        // The second mask leaves the bytes that a borrow passes through.
        for mask in [u64::MAX, ONES, 0x81 * ONES] {
            for word in keys().take(10_000).map(|key| key & mask) {
                let scanned = word.to_le_bytes().iter().position(|byte| *byte == 0);
                assert_eq!(first_zero(word), scanned.map(|way| way as u32), "{word:#x}");
            }
        }
    }

    #[test]
    fn tags_fill_a_byte_and_are_never_zero() {
        assert_eq!(Home::of(0, 64), Home { cell: 0, tag: 1 });
        assert_eq!(Home::of(u64::MAX, 64), Home { cell: 59, tag: 255 });
    }

    #[test]
    fn claims_fill_the_home_cells_half_of_the_bucket_first() {
        for (cell, order) in [
            (10, [10, 11, 8, 9, 12, 13, 14, 15]),
            (15, [15, 12, 13, 14, 8, 9, 10, 11]),
        ] {
            let mut tags = 0;
            for (tag, expected) in (1..).zip(order) {
                let claimed;
                (claimed, tags) = Home { cell, tag }.claim(tags).unwrap();
                assert_eq!(claimed, expected);
            }
            assert_eq!(Home { cell, tag: 9 }.claim(tags), None);
        }
    }

    #[test]
    fn claimed_cells_are_found_and_most_are_home_cells() {
        // Quarters of the cells in use; then, per mille, the keys at home and those without a cell.
        for (capacity, quarters, at_home, overflowing) in [
            (1 << 18, 1, 740..770, 3..6),
            (1 << 18, 3, 390..450, 50..65),
            (1 << 19, 1, 860..890, 3..6),
            (1 << 19, 3, 620..660, 50..65),
        ] {
            let mut tags = vec![0; (capacity / WAYS) as usize];
            let mut cells = vec![0; capacity as usize];
            let count = (capacity / 4 * quarters) as usize;
            let homes = || keys().take(count).map(|key| (key, Home::of(key, capacity)));
            let mut claimed = 0;
            for (key, home) in homes() {
                if let Some((cell, with_key)) = home.claim(tags[home.bucket() as usize]) {
                    tags[home.bucket() as usize] = with_key;
                    cells[cell as usize] = key;
                    claimed += 1;
                }
            }
            let found = homes().filter(|&(key, home)| {
                let cell = home.find(tags[home.bucket() as usize]);
                cell.is_some_and(|cell| cells[cell as usize] == key)
            });
            assert_eq!(found.count(), claimed);
            let home = homes().filter(|&(key, home)| cells[home.cell as usize] == key);
            let shares = [home.count(), count - claimed].map(|keys| keys * 1_000 / count);
            assert!(
                at_home.contains(&shares[0]) && overflowing.contains(&shares[1]),
                "{shares:?}"
            );
        }
    }
}
