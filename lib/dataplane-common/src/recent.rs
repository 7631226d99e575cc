//! The filter of recent flows, which tells whether a datagram begins a flow.
//!
//! A TCP segment shows that by its flags, so a connection needs no flow entry until its slot moves.
//! This filter gives datagrams the same. Time is divided into periods of [`PERIOD_SECONDS`], and
//! `recent` has one half for the even periods and one for the odd ones. A flow's
//! [`wide`](crate::hash::wide) hash selects one word of a half, and four bits in it: its *mark*.
//!
//! ```text
//! 63     56 55                                                    0
//! │ period │ the marks of that period                              │
//! ```
//!
//! The first writer in a new period clears the word, so the filter ages without the agent. A flow
//! writes once per period, and all its other datagrams read one word. A half takes one byte for each
//! cell of the flow table, so at the default capacity it stays in a core's own cache.
//!
//! The filter never forgets a flow within one period after its last datagram, and has forgotten it
//! after two. Like any Bloom filter, it may take a new flow for a recent one.

use crate::hash;

/// The length of a period. It equals the default idle timeout of datagram flows.
pub const PERIOD_SECONDS: u32 = 300;

/// The bits of a word that hold marks. The others hold the period's lowest bits.
const MARK_BITS: u32 = 56;
const PERIOD_MASK: u64 = u64::MAX << MARK_BITS;

/// The words of `recent` beside a flow table of `capacity` cells.
#[inline(always)]
pub const fn words(capacity: u32) -> u32 {
    capacity / 8 * 2
}

/// The periods that pass in one jiffy, times 2³². Rounding makes a period slightly longer.
pub const fn periods_per_jiffy(jiffies_per_second: u32) -> u32 {
    u32::MAX / (PERIOD_SECONDS * jiffies_per_second)
}

/// The number of the period that contains `jiffies`.
#[inline(always)]
pub const fn period(jiffies: u64, periods_per_jiffy: u32) -> u32 {
    (jiffies.wrapping_mul(periods_per_jiffy as u64) >> 32) as u32
}

/// A flow's mark in one period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The index of its word in `recent`.
    pub index: u32,
    /// The word as it is with only this mark.
    alone: u64,
}

impl Mark {
    /// The mark of the flow with this wide hash, beside a flow table of `capacity` cells.
    #[inline(always)]
    pub const fn of(key: u64, period: u32, capacity: u32) -> Self {
        let half = words(capacity) / 2;
        let bits = bit(key) | bit(key >> 8) | bit(key >> 16) | bit(key >> 24);
        Self {
            index: period % 2 * half + hash::reduce((key >> 32) as u32, half),
            alone: bits | (period as u64) << MARK_BITS,
        }
    }

    /// Whether `word` has this mark.
    #[inline(always)]
    pub const fn is_in(self, word: u64) -> bool {
        (word ^ self.alone) & (self.alone | PERIOD_MASK) == 0
    }

    /// `word` with this mark, and without those of an earlier period.
    #[inline(always)]
    pub const fn added_to(self, word: u64) -> u64 {
        if (word ^ self.alone) & PERIOD_MASK == 0 {
            word | self.alone
        } else {
            self.alone
        }
    }
}

/// The bit that the lowest byte of `random` selects.
#[inline(always)]
const fn bit(random: u64) -> u64 {
    1 << (((random & 0xff) * MARK_BITS as u64) >> 8)
}

/// Counts the marks of one period, so that a flood cannot fill the filter. Each count has the
/// [limit](crate::flow_limits::has_room) of flow entries. `recent_counts` is an array of these, indexed
/// like [`noted`](crate::FlowCount).
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct RecentCount {
    /// The [`period`] of the counts.
    pub period: u32,
    /// Marks of new flows.
    pub new: u32,
    /// Marks of flows from the period before. They count apart, so new flows cannot displace them.
    pub renewed: u32,
    /// Zero.
    pub padding: u32,
}
map_struct!(RecentCount, 16);

#[cfg(test)]
mod tests {
    use super::*;

    const fn key(number: u64) -> u64 {
        hash::mix(hash::mix(number))
    }

    const CAPACITY: u32 = 1 << 16;

    struct Filter(Vec<u64>);

    impl Filter {
        fn new() -> Self {
            Self(vec![0; words(CAPACITY) as usize])
        }

        fn mark(&mut self, key: u64, period: u32) {
            let mark = Mark::of(key, period, CAPACITY);
            let word = &mut self.0[mark.index as usize];
            *word = mark.added_to(*word);
        }

        fn contains(&self, key: u64, period: u32) -> bool {
            let marks = [period, period - 1].map(|period| Mark::of(key, period, CAPACITY));
            marks
                .iter()
                .any(|mark| mark.is_in(self.0[mark.index as usize]))
        }
    }

    #[test]
    fn flow_is_known_for_two_periods_whatever_others_write() {
        let (own, neighbour) = (key(1), key(1) ^ 0x5a5a_5a5a);
        // The last two cross the end of the eight bits that a word has for the period.
        for first in [1, 8, 254, 255] {
            let mut filter = Filter::new();
            filter.mark(own, first);
            for (period, is_known) in (first..).zip([true, true, false, false]) {
                assert_eq!(filter.contains(own, period), is_known, "{first}, {period}");
                filter.mark(neighbour, period);
                assert_eq!(filter.contains(own, period), is_known, "{first}, {period}");
            }
        }
    }

    #[test]
    fn period_lasts_at_least_its_seconds_at_every_hz() {
        for hz in [100, 250, 300, 1_000] {
            let jiffies = (1_u64 << 32) as f64 / f64::from(periods_per_jiffy(hz));
            let seconds = jiffies / f64::from(hz);
            assert!((300.0..300.1).contains(&seconds), "{hz} Hz: {seconds} s");
            let at = |seconds: u64| period(seconds * u64::from(hz), periods_per_jiffy(hz));
            assert_eq!([299, 301, 3_001].map(at), [0, 1, 10], "{hz} Hz");
        }
    }

    /// The manual quotes these shares.
    #[test]
    fn few_new_flows_are_taken_for_recent_ones() {
        const ASKED: usize = 100_000;
        // Flows in each period, in quarters of the capacity, and false answers per 10,000.
        for (quarters, expected) in [(1, 25..40), (3, 440..520), (6, 2_000..2_600)] {
            let (mut filter, mut keys) = (Filter::new(), (1..).map(key));
            for period in [1, 2] {
                let flows = keys.by_ref().take((CAPACITY / 4 * quarters) as usize);
                flows.for_each(|key| filter.mark(key, period));
            }
            let wrong = keys.take(ASKED).filter(|key| filter.contains(*key, 2));
            let share = wrong.count() * 10_000 / ASKED;
            assert!(expected.contains(&share), "{share} of 10,000");
        }
    }
}
