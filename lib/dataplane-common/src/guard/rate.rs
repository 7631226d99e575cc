//! The rate limit for each source: a leaky bucket in one word of `debts`.
//!
//! A *cell* holds a tag of its source, and the time at which the source's debt is paid off. Each packet adds its cost to
//! the debt, and is dropped if that would exceed one second. A source may be in either cell of one pair. A new source
//! replaces the one with less debt. So a flood of forged sources displaces no heavy sender, and costs no other client a packet.

use crate::maps::RATE_PAIRS;
use crate::{hash, recent};

/// A tick is 2⁻³⁸ of a [period](recent::PERIOD_SECONDS), about a nanosecond.
const TICK_BITS: u32 = 6;
/// The ticks of one second, which is also the most debt.
const SECOND: u64 = (1 << (32 + TICK_BITS)) / recent::PERIOD_SECONDS as u64;
/// Above this debt, packets add no more debt to a threshold's cell.
const FLOODED: u64 = SECOND + SECOND / 2;
/// A larger debt counts as none, because a time in the past wraps to a large number. The limit has a margin, because
/// another CPU may have read a later jiffy. It is also a mask.
const DEBT_MAX: u64 = (2 * SECOND).next_power_of_two() - 1;
/// The bits of a cell that hold the tag. The time in the others wraps after 85 hours.
const TAG_BITS: u32 = 16;
const TAG_MASK: u64 = (1 << TAG_BITS) - 1;
/// The bits of a hash that neither the index nor the tag needs.
const UNUSED_BITS: u32 = u64::BITS - RATE_PAIRS.ilog2() - TAG_BITS;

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

/// The two cells in which a source may be.
pub type Cells = [u64; 2];

/// The hash of a source under one limit: the top bits of a product, which depend on all bits of its factors.
#[derive(Clone, Copy, Debug)]
pub struct Key(u64);

impl Key {
    /// `limit` tells the limits of one source apart.
    #[inline(always)]
    pub const fn new(seed: u64, source: u64, limit: u64) -> Self {
        Self(hash::mix(hash::mix(source ^ seed) ^ limit) >> UNUSED_BITS)
    }

    /// The key of a service's threshold for cookies. It needs no seed, because no sender can choose its own cells.
    #[inline(always)]
    pub const fn of_threshold(slot: u32) -> Self {
        Self(hash::mix(!slot as u64) >> UNUSED_BITS)
    }

    /// The index in `debts` of its pair of cells.
    #[inline(always)]
    pub const fn index(self) -> u32 {
        (self.0 >> TAG_BITS) as u32
    }

    /// This key at the time `now`.
    #[inline(always)]
    pub const fn at(self, now: u64) -> Stamp {
        Stamp(now << TAG_BITS | self.0 & TAG_MASK)
    }
}

/// The content of a key's cell without any debt: the present time, and the tag.
#[derive(Clone, Copy, Debug)]
pub struct Stamp(pub u64);

/// The new content of one of two [`Cells`].
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// 0 or 1.
    pub index: usize,
    /// The content.
    pub cell: u64,
}

/// How far two [`Cells`] are ahead of a [`Stamp`]. For the key's own cell, this is its debt and a tag of 0.
#[derive(Clone, Copy, Debug)]
pub struct Leads(pub [u64; 2]);

impl Stamp {
    /// Compares the key's cells with this stamp.
    #[inline(always)]
    pub const fn leads(self, [first, second]: Cells) -> Leads {
        Leads([first.wrapping_sub(self.0), second.wrapping_sub(self.0)])
    }

    /// The change that charges a packet. `None` means that the packet exceeds the limit.
    #[inline(always)]
    pub const fn charge(self, leads: Leads, cost: u32) -> Option<Change> {
        let (index, before) = leads.find();
        let debt = before + cost as u64;
        if debt > SECOND {
            return None;
        }
        Some(self.with_debt(index, debt))
    }

    /// Like [`Self::charge`] for a threshold, and also returns whether it is exceeded. Excess packets add up to half a
    /// second of further debt. So all packets of a flood exceed it, and CPUs seldom write the cells.
    #[inline(always)]
    pub const fn meter(self, leads: Leads, cost: u32) -> (bool, Option<Change>) {
        let (index, before) = leads.find();
        let debt = before + cost as u64;
        if before > FLOODED || debt > 2 * SECOND {
            return (true, None);
        }
        (debt > SECOND, Some(self.with_debt(index, debt)))
    }

    #[inline(always)]
    const fn with_debt(self, index: usize, debt: u64) -> Change {
        Change {
            index,
            cell: self.0.wrapping_add(debt << TAG_BITS),
        }
    }
}

impl Leads {
    /// Whether the key has so much debt that [`Stamp::meter`] would change nothing. It is a cheaper test for nearly
    /// all packets of a flood.
    #[inline(always)]
    pub const fn is_flooded(self) -> bool {
        self.find().1 > FLOODED
    }

    /// The index of the cell that the key has or gets, and its debt.
    ///
    /// The sources of a forged flood have no debt. The CPU predicts that, and does not wait for the cells' cache line.
    #[inline(always)]
    const fn find(self) -> (usize, u64) {
        const LEAD_MAX: u64 = DEBT_MAX << TAG_BITS;
        let [first, second] = self.0;
        if first & !LEAD_MAX == 0 {
            return (0, first >> TAG_BITS);
        }
        if second & !LEAD_MAX == 0 {
            return (1, second >> TAG_BITS);
        }
        // The cell that is paid off first. No CPU could predict it, and BPF has no conditional move: the compiler would
        // turn a comparison, or a shift by 63, into a branch.
        let first = LEAD_MAX.wrapping_sub(first) >> TAG_BITS;
        let second = LEAD_MAX.wrapping_sub(second) >> TAG_BITS;
        ((first.wrapping_sub(second) >> 48) as usize & 1, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HZ: u64 = 250;

    fn passes(pairs: &mut [Cells], source: u64, jiffy: u64, per_second: u32) -> bool {
        let key = Key::new(2, source, 0);
        let now = ticks(4_294_000_000 + jiffy, recent::periods_per_jiffy(HZ as u32));
        let cells = &mut pairs[key.index() as usize];
        let stamp = key.at(now);
        stamp
            .charge(stamp.leads(*cells), cost(per_second))
            .map(|change| cells[change.index] = change.cell)
            .is_some()
    }

    #[test]
    fn source_gets_a_burst_of_one_second_and_then_its_rate() {
        for per_second in [1, 100, 10_000] {
            let mut cells = vec![[0; 2]; RATE_PAIRS as usize];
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
        let (key, mut cells) = (Key::new(2, 0, 0), [0; 2]);
        let mut excess = |jiffies: core::ops::Range<u64>, per_jiffy: usize| {
            let times = jiffies.flat_map(|jiffy| core::iter::repeat_n(jiffy, per_jiffy));
            let exceeding = times.filter(|jiffy| {
                let now = ticks(4_294_000_000 + jiffy, recent::periods_per_jiffy(HZ as u32));
                let stamp = key.at(now);
                let (exceeds, change) = stamp.meter(stamp.leads(cells), cost(1_000));
                if let Some(change) = change {
                    cells[change.index] = change.cell;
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
        let mut cells = vec![[0; 2]; RATE_PAIRS as usize];
        while passes(&mut cells, 7, 0, 100) {}
        assert!((8..500_000).all(|source| passes(&mut cells, source, 0, 100)));
        assert!(!passes(&mut cells, 7, 0, 100));
    }
}
