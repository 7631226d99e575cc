//! The rate limit for each source: a leaky bucket in one word of `rates`.
//!
//! A *cell* holds a tag of its source, and the time at which the source's debt is paid off. Each packet adds its cost to
//! the debt, and is dropped if that would exceed one second. A source may be in either cell of one pair. A new source
//! replaces the one with less debt. So a flood of forged sources displaces no heavy sender, and costs no other client a packet.

use crate::maps::RATE_CELLS;
use crate::{hash, recent};

/// A tick is 2⁻³⁸ of a [period](recent::PERIOD_SECONDS), about a nanosecond.
const TICK_BITS: u32 = 6;
/// The ticks of one second, which is also the most debt.
const SECOND: u64 = (1 << (32 + TICK_BITS)) / recent::PERIOD_SECONDS as u64;
/// The bits of a cell that hold the tag. The time in the others wraps after 85 hours.
const TAG_BITS: u32 = 16;
const TAG_MASK: u64 = (1 << TAG_BITS) - 1;

/// The ticks that one packet costs at `per_second` packets. 0, for no limit, gives 0.
pub const fn cost(per_second: u32) -> u32 {
    match SECOND.checked_div(per_second as u64) {
        Some(ticks) => ticks as u32,
        None => 0,
    }
}

/// The time in ticks.
#[inline(always)]
pub const fn ticks(jiffies: u64, periods_per_jiffy: u32) -> u64 {
    jiffies.wrapping_mul(periods_per_jiffy as u64) << TICK_BITS
}

/// The hash of a source under one limit.
#[derive(Clone, Copy, Debug)]
pub struct Key(u64);

impl Key {
    /// `limit` tells the limits of one source apart.
    #[inline(always)]
    pub const fn new(seed: &[u64; 2], source: u64, limit: u32) -> Self {
        Self(hash::mix(
            hash::mix(source ^ seed[1]) ^ seed[0] ^ limit as u64,
        ))
    }

    /// The index in `rates` of its first cell. The second follows.
    #[inline(always)]
    pub const fn index(self) -> u32 {
        (self.0 >> 32) as u32 & (RATE_CELLS - 2)
    }

    /// Charges a packet to a pair of `cells`. Returns whether the second cell changes, and the new content. `None`
    /// means that the packet exceeds the limit.
    #[inline(always)]
    pub const fn charge(self, cells: [u64; 2], now: u64, cost: u32) -> Option<(bool, u64)> {
        let (is_second, debt) = self.find(cells, now);
        let debt = debt + cost as u64;
        if debt > SECOND {
            return None;
        }
        Some((is_second, self.cell(now, debt)))
    }

    /// Like [`Self::charge`] for a threshold, and also returns whether it is exceeded. Excess packets add up to half a
    /// second of further debt. So all packets of a flood exceed it, and CPUs seldom write the cell.
    #[inline(always)]
    pub const fn meter(self, cells: [u64; 2], now: u64, cost: u32) -> (bool, Option<(bool, u64)>) {
        let (is_second, before) = self.find(cells, now);
        let debt = before + cost as u64;
        if before > SECOND + SECOND / 2 || debt > 2 * SECOND {
            return (true, None);
        }
        (debt > SECOND, Some((is_second, self.cell(now, debt))))
    }

    /// Whether this key has or gets the second cell, and its debt.
    #[inline(always)]
    const fn find(self, cells: [u64; 2], now: u64) -> (bool, u64) {
        let tag = self.0 & TAG_MASK;
        let [first, second] = [debt(cells[0], now), debt(cells[1], now)];
        if cells[0] & TAG_MASK == tag {
            (false, first)
        } else if cells[1] & TAG_MASK == tag {
            (true, second)
        } else {
            (second < first, 0)
        }
    }

    #[inline(always)]
    const fn cell(self, now: u64, debt: u64) -> u64 {
        now.wrapping_add(debt) << TAG_BITS | self.0 & TAG_MASK
    }
}

#[inline(always)]
const fn debt(cell: u64, now: u64) -> u64 {
    let ahead = cell.wrapping_sub(now << TAG_BITS) >> TAG_BITS;
    // A past time wraps to a large number. Another CPU may have read a later jiffy, hence the margin.
    if ahead > 2 * SECOND { 0 } else { ahead }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HZ: u64 = 250;

    fn passes(cells: &mut [u64], source: u64, jiffy: u64, per_second: u32) -> bool {
        let key = Key::new(&[1, 2], source, 0);
        let now = ticks(4_294_000_000 + jiffy, recent::periods_per_jiffy(HZ as u32));
        let index = key.index() as usize;
        let charged = key.charge([cells[index], cells[index + 1]], now, cost(per_second));
        charged
            .map(|(is_second, cell)| cells[index + usize::from(is_second)] = cell)
            .is_some()
    }

    #[test]
    fn source_gets_a_burst_of_one_second_and_then_its_rate() {
        for per_second in [1, 100, 10_000] {
            let mut cells = vec![0; RATE_CELLS as usize];
            let mut send = |jiffy| {
                let passed = (0..).take_while(|_| passes(&mut cells, 7, jiffy, per_second));
                passed.count() as u32
            };
            assert_eq!(send(0), per_second);
            let later: u32 = (1..=10 * HZ + 10).map(&mut send).sum();
            assert!(
                (10 * per_second..=10 * per_second + per_second / 20).contains(&later),
                "{later}"
            );
            assert_eq!(
                send(100 * HZ),
                per_second,
                "a pause saves up one second at most"
            );
        }
    }

    #[test]
    fn threshold_is_exceeded_by_all_packets_of_a_flood_and_by_none_after_it() {
        let (key, mut cells) = (Key::new(&[1, 2], 0, 0), [0; 2]);
        let mut excess = |jiffies: core::ops::Range<u64>, per_jiffy: usize| {
            let times = jiffies.flat_map(|jiffy| core::iter::repeat_n(jiffy, per_jiffy));
            let exceeding = times.filter(|jiffy| {
                let now = ticks(4_294_000_000 + jiffy, recent::periods_per_jiffy(HZ as u32));
                let (exceeds, change) = key.meter(cells, now, cost(1_000));
                if let Some((is_second, cell)) = change {
                    cells[usize::from(is_second)] = cell;
                }
                exceeds
            });
            exceeding.count()
        };
        assert_eq!(excess(0..1_000, 3), 0);
        assert!(excess(1_000..1_050, 100) > 0);
        assert_eq!(excess(1_050..2_000, 100), 95_000);
        assert!(excess(2_000..2_250, 1) > 0);
        assert_eq!(excess(2_250..3_000, 1), 0);
    }

    #[test]
    fn forged_sources_neither_free_a_heavy_sender_nor_limit_others() {
        let mut cells = vec![0; RATE_CELLS as usize];
        while passes(&mut cells, 7, 0, 100) {}
        assert!((8..500_000).all(|source| passes(&mut cells, source, 0, 100)));
        assert!(!passes(&mut cells, 7, 0, 100));
    }
}
