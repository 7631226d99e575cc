//! Marks on the buckets that may have entries in `flows`. A lookup in any other bucket skips that map.
//!
//! A word of `flow_spills` has two bits for each of 32 buckets:
//!
//! ```text
//! 63              32 31               0
//! │ marked lately  │ marked           │
//! ```
//!
//! A writer sets both bits after it adds an entry to `flows`. A sweep sets them for each entry that it
//! finds there, and then [ages](aged) all words. An entry that the sweep missed was marked lately, so
//! its mark lasts until the next sweep has seen it.

use super::{Home, WAYS};

const BUCKETS: u32 = u32::BITS;

/// The words of `flow_spills` beside a table of `capacity` cells.
#[inline(always)]
pub const fn words(capacity: u32) -> u32 {
    (capacity / WAYS).div_ceil(BUCKETS)
}

/// `word` with only those marks that were set since it was last aged.
pub const fn aged(word: u64) -> u64 {
    word >> BUCKETS
}

/// The mark of one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spill {
    /// The index of its word in `flow_spills`.
    pub index: u32,
    /// Its two bits.
    pub bits: u64,
}

impl Spill {
    /// The mark of the bucket of `home`.
    #[inline(always)]
    pub const fn of(home: Home) -> Self {
        Self {
            index: home.bucket() / BUCKETS,
            bits: (1 << BUCKETS | 1) << (home.bucket() % BUCKETS),
        }
    }

    /// Whether `word` has this mark.
    #[inline(always)]
    pub const fn is_in(self, word: u64) -> bool {
        word & self.bits != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_bucket(bucket: u32) -> Spill {
        let cell = bucket * WAYS;
        Spill::of(Home { cell, tag: 1 })
    }

    #[test]
    fn mark_is_of_one_bucket_and_outlasts_one_sweep() {
        for bucket in 0..BUCKETS {
            let marked = |word| Vec::from_iter((0..BUCKETS).filter(|&b| of_bucket(b).is_in(word)));
            let word = of_bucket(bucket).bits;
            assert_eq!(marked(word), [bucket]);
            assert_eq!(marked(aged(word)), [bucket]);
            assert_eq!(aged(aged(word)), 0);
        }
    }

    #[test]
    fn last_bucket_is_in_the_last_word() {
        for buckets in [1, 32, 33, 1 << 15] {
            assert_eq!(of_bucket(buckets - 1).index + 1, words(buckets * WAYS));
        }
    }
}
