//! Finds an address in a table of prefixes, with two or three cache misses. The kernel's trie takes one for nearly
//! every bit.
//!
//! A table has one *level* for the first 32 bits of an address. If a prefix is longer, an entry leads to a level for the
//! next 32 bits. A level is a header, an index, and entries that are sorted by their first value. The index cuts the
//! level's span into equal buckets, so a binary search has only one bucket's entries left. Deeper levels may lie
//! between two buckets' entries. An empty bucket names one entry that cannot match.
//!
//! | word | high half | low half |
//! |---|---|---|
//! | header | the first entry's value | log₂ of a bucket's width (8 bits), the number of buckets (24 bits) |
//! | header without an index | as above | [`NO_INDEX`], the number of entries |
//! | bucket | the offset of the first entry that may match | the number of entries that may match |
//! | entry | its first value | its last value minus its first; or [`DEEPER`], a count (7 bits) and the next level's offset (24 bits) |
//!
//! If that count is not 0, the next level has so many entries and no header. Offsets count from the level's first word,
//! so a table works at any offset.

use core::ops::ControlFlow::{self, Break, Continue};

/// In place of a bucket's width: the entries follow the header.
pub const NO_INDEX: u32 = 0xff;
/// Marks an entry that matches one value, and leaves the decision to another level.
pub const DEEPER: u32 = 1 << 31;
/// The halvings that any bucket needs, because no image has more than 2²² words.
///
/// A counter of 32 bits could share its stack slot with a key. Linux 6.1 would then forget it, and see no end of the loop.
const HALVINGS_MAX: u64 = 22;

const _: () = assert!(crate::maps::GUARD_IMAGE_MAX <= 1 << HALVINGS_MAX);

#[derive(Clone, Copy, PartialEq)]
struct Level {
    at: u32,
    /// Its entries, or 0 if it has a header.
    count: u32,
}

/// Whether the table whose first level begins `at` an index contains an address. `read` gives the word at an index.
///
/// `high` and `low` are the address's halves in host order. An IPv4 address fills the top 32 bits.
#[inline(always)]
pub fn contains(read: impl Fn(u32) -> Option<u64>, at: u32, high: u64, low: u64) -> bool {
    // A loop would keep its counter and the address on the stack.
    let descent = || {
        let level = descend(&read, Level { at, count: 0 }, (high >> 32) as u32)?;
        let level = descend(&read, level, high as u32)?;
        let level = descend(&read, level, (low >> 32) as u32)?;
        descend(&read, level, low as u32)
    };
    descent() == Break(true)
}

/// Continues with the next level, or breaks with whether the table contains the address.
#[inline(always)]
fn descend(
    read: &impl Fn(u32) -> Option<u64>,
    level: Level,
    value: u32,
) -> ControlFlow<bool, Level> {
    let Some(entry) = candidate(read, level, value) else {
        return Break(false);
    };
    let (distance, rest) = (value.wrapping_sub((entry >> 32) as u32), entry as u32);
    if rest & DEEPER == 0 {
        Break(distance <= rest)
    } else if distance != 0 {
        Break(false)
    } else {
        Continue(Level {
            at: level.at.wrapping_add(rest & 0x00ff_ffff),
            count: (rest & !DEEPER) >> 24,
        })
    }
}

/// The last entry that begins at or before `value`. If none does, it is any entry.
#[inline(always)]
fn candidate(read: &impl Fn(u32) -> Option<u64>, level: Level, value: u32) -> Option<u64> {
    let (mut first, mut count) = match level.count {
        0 => bucket(read, level.at, value)?,
        count => (level.at, count),
    };
    // Arithmetic instead of a branch, which a flood of random sources would mispredict.
    let is_beyond = |entry: u64| (u64::from(value).wrapping_sub(entry >> 32) as i64 >> 32) as u64;
    for _ in 0..HALVINGS_MAX {
        if count <= 2 {
            break;
        }
        let half = count / 2;
        let middle = read(first.wrapping_add(half))?;
        first = first.wrapping_add(half & !(is_beyond(middle) as u32));
        count -= half;
    }
    // Reading a single entry twice saves a branch that would wait for the cache.
    let (lower, upper) = (read(first)?, read(first.wrapping_add(count / 2))?);
    Some(upper ^ (upper ^ lower) & is_beyond(upper))
}

/// The index and the number of the entries that may match `value`, by the header at `level`.
#[inline(always)]
fn bucket(read: &impl Fn(u32) -> Option<u64>, level: u32, value: u32) -> Option<(u32, u32)> {
    let header = read(level)?;
    let (shift, size) = (header as u32 >> 24, header as u32 & 0x00ff_ffff);
    if shift == NO_INDEX {
        return Some((level.wrapping_add(1), size));
    }
    let bucket = value.wrapping_sub((header >> 32) as u32) >> (shift & 31);
    let bucket = bucket.min(size.wrapping_sub(1));
    let bucket = read(level.wrapping_add(1).wrapping_add(bucket))?;
    Some((level.wrapping_add((bucket >> 32) as u32), bucket as u32))
}
