//! Decides when the flow table grows, and to which size.
//!
//! Growth takes a sweep's period and a load of the programs, so the decision looks ahead by the last
//! rise. [Unconfirmed](Swept::unconfirmed) entries do not count, so a SYN flood takes no memory.
//! Datagrams do count, because one datagram may be a whole flow. So do the marks in the filter of
//! recent flows, whose size follows the table's.

use fairlead_dataplane_common::recent::RecentCount;

use crate::sweep::Swept;
use crate::tables::moving::Seconds;

/// The time for which a rise is expected to go on.
const AHEAD: Seconds = 15;
/// A rise counts as if it took at least this long, or else a small burst would look like a steep ramp.
const INTERVAL_MIN: Seconds = 5;

/// The size of the smallest table in which no service would exceed its share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowDemand {
    cells: u64,
    /// The same for the filter. Its counts start anew in each period, so their rise foretells nothing.
    filter_cells: u64,
    at: Seconds,
}

impl FlowDemand {
    /// The demand that a sweep found, if a service may take `share_percent` of what the others leave.
    /// `marks` are those of all services, and count as if one service had them all.
    pub fn of(swept: &Swept, marks: RecentCount, share_percent: u8) -> Self {
        let all = swept.flows.saturating_sub(swept.unconfirmed) as u64;
        let largest = swept.tracked.values().copied().max().unwrap_or(0);
        let own = all.min(largest.into());
        Self {
            cells: all - own + cells_for(own, share_percent),
            filter_cells: cells_for(marks.new.max(marks.renewed).into(), share_percent),
            at: swept.began,
        }
    }

    /// The demand of the `flows` that an agent finds at its start. The first sweep's rise counts from it.
    pub fn at_start(flows: u32, share_percent: u8) -> Self {
        Self {
            cells: cells_for(flows.into(), share_percent),
            filter_cells: 0,
            at: 0,
        }
    }

    /// The size that a table of `capacity` cells should grow to, if any. It doubles until the expected
    /// demand is two thirds of it, and never exceeds `capacity_max`.
    pub fn growth(self, before: Self, capacity: u32, capacity_max: u32) -> Option<u32> {
        let interval = self.at.saturating_sub(before.at).max(INTERVAL_MIN);
        let rise = self.cells.saturating_sub(before.cells);
        let expected = self.cells + rise * u64::from(AHEAD) / u64::from(interval);
        let expected = expected.max(self.filter_cells);
        let mut larger = capacity;
        while expected * 3 > u64::from(larger) * 2 && larger <= capacity_max / 2 {
            larger *= 2;
        }
        (larger > capacity).then_some(larger)
    }
}

/// The cells of which one service's share is `entries`.
fn cells_for(entries: u64, share_percent: u8) -> u64 {
    let cells = (entries * 100).checked_div(share_percent.into());
    cells.unwrap_or(entries)
}

#[cfg(test)]
mod tests {
    use fairlead_dataplane_common::{
        FLOW_CLOSING, FLOW_DATAGRAMS, FLOW_ESTABLISHED, FLOW_GUESSED, FLOW_OPENING, TrackEntry,
    };
    use fairlead_types::ServiceId;

    use super::*;
    use crate::sweep::Rules;

    const CAPACITY: u32 = 1 << 16;
    const MAX: u32 = 1 << 20;

    /// The demand of services with these numbers of established flows.
    fn demand(at: Seconds, flows: &[u32], share_percent: u8) -> FlowDemand {
        let mut swept = Swept::of(at, &[]);
        swept.flows = flows.iter().sum::<u32>() as usize;
        swept.tracked = (1..).map(ServiceId).zip(flows.iter().copied()).collect();
        FlowDemand::of(&swept, RecentCount::default(), share_percent)
    }

    #[test]
    fn table_grows_by_the_flows_and_their_rise() {
        for (what, before, seconds, now, max, expected) in [
            ("idle", 0, 5, 0, MAX, None),
            ("half full", 32_768, 5, 32_768, MAX, None),
            ("fuller", 32_800, 5, 32_800, MAX, Some(131_072)),
            ("falling", 49_000, 5, 30_000, MAX, None),
            ("small burst", 0, 0, 8_000, MAX, None),
            ("ramp", 0, 5, 10_000, MAX, Some(131_072)),
            ("slow ramp", 0, 60, 10_000, MAX, None),
            ("steep ramp", 0, 5, 49_152, MAX, Some(524_288)),
            ("after a restart", 30_000, 5, 30_000, MAX, None),
            ("little memory", 0, 5, 49_152, 250_000, Some(131_072)),
            ("no memory", 0, 5, 49_152, 131_071, None),
        ] {
            let before = FlowDemand::at_start(before, 75);
            let found = demand(seconds, &[now], 75).growth(before, CAPACITY, max);
            assert_eq!(found, expected, "{what}");
        }
    }

    #[test]
    fn largest_service_gets_its_share() {
        for (flows, share_percent, expected) in [
            (&[5_000][..], 75, None),
            (&[5_000], 10, Some(131_072)),
            (&[1_000; 5], 10, None),
            (&[10_000; 4], 75, None),
            (&[10_000; 5], 100, Some(131_072)),
        ] {
            let found = demand(0, flows, share_percent);
            let found = found.growth(found, CAPACITY, MAX);
            assert_eq!(found, expected, "{flows:?} at {share_percent} %");
        }
    }

    #[test]
    fn marks_count_without_their_rise() {
        for (new, renewed, expected) in [
            (32_768, 32_768, None),
            (49_152, 0, Some(131_072)),
            (0, 65_536, Some(131_072)),
        ] {
            let marks = RecentCount {
                new,
                renewed,
                ..RecentCount::default()
            };
            let found = FlowDemand::of(&Swept::default(), marks, 75);
            let found = found.growth(demand(0, &[], 75), CAPACITY, MAX);
            assert_eq!(found, expected, "{marks:?}");
        }
    }

    #[test]
    fn floods_of_single_segments_cause_no_growth() {
        for (state, flags, packets, grows) in [
            (FLOW_OPENING, 0, 3, false),
            (FLOW_ESTABLISHED, FLOW_GUESSED, 1, false),
            (FLOW_CLOSING, FLOW_GUESSED, 1, false),
            (FLOW_ESTABLISHED, FLOW_GUESSED, 2, true),
            (FLOW_ESTABLISHED, 0, 0, true),
            (FLOW_CLOSING, 0, 4, true),
            (FLOW_DATAGRAMS, 0, 1, true),
        ] {
            let entry = TrackEntry {
                state,
                flags,
                packets,
                ..TrackEntry::default()
            };
            let (rules, mut swept) = (Rules::default(), Swept::default());
            (0..768).for_each(|_| swept.count(&rules, &entry));
            let found = FlowDemand::of(&swept, RecentCount::default(), 75);
            let found = found.growth(found, 1_024, MAX);
            assert_eq!(found.is_some(), grows, "{entry:?}");
        }
    }

    #[test]
    fn ramp_of_4000_flows_a_second_never_meets_the_share() {
        const RATE: u32 = 4_000;
        /// One load of the programs. A growth has two, and delays the next sweep.
        const LOAD: Seconds = 3;
        for first_sweep in 1..=5 {
            let (mut now, mut capacity) = (first_sweep, CAPACITY);
            let mut before = demand(0, &[0], 75);
            while capacity < MAX {
                let found = demand(now, &[RATE * now], 75);
                assert!(RATE * (now + LOAD) < capacity / 4 * 3, "at {now} s");
                let larger = found.growth(before, capacity, MAX);
                now += larger.map_or(5, |_| 2 * LOAD);
                (before, capacity) = (found, larger.unwrap_or(capacity));
            }
        }
    }
}
