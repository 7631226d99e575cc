//! Limits on new flow entries: a rate per node, and the capacity of the flow table.
//!
//! Services share both limits by one rule. A service may take [`Config::service_share_percent`] of
//! the capacity that the *other* services leave free. Each further flooded service lowers the share
//! of all, but some capacity always remains for a new service (Choudhury and Hahne, "Dynamic queue
//! length thresholds", 1998, for switch buffers). So a flood of one service costs the others none
//! of their entries.
//!
//! A flow over a limit is handled as if the table were full. If its service hashes, all its packets
//! still reach the same backend.
//!
//! [`Config::service_share_percent`]: crate::Config::service_share_percent

use crate::recent::{self, PERIOD_SECONDS};

/// The windows in one [period](recent::period).
const WINDOWS_PER_PERIOD: u32 = 2_235;

/// The window in which new entries are counted: 134 ms.
pub const WINDOW_NS: u64 = PERIOD_SECONDS as u64 * 1_000_000_000 / WINDOWS_PER_PERIOD as u64;

/// The number of the window that contains `jiffies`. It wraps after 18 years. Any other clock would cost a call.
#[inline(always)]
pub const fn window(jiffies: u64, periods_per_jiffy: u32) -> u32 {
    recent::period(
        jiffies.wrapping_mul(WINDOWS_PER_PERIOD as u64),
        periods_per_jiffy,
    )
}

/// Converts entries per second to entries per window, at least one.
pub const fn per_window(per_second: u32) -> u32 {
    let entries = per_second as u64 * WINDOW_NS / 1_000_000_000;
    if entries == 0 { 1 } else { entries as u32 }
}

/// Whether a service may create another entry. It holds `own` of the `all` entries in use, and may
/// take `percent` of the `capacity` that the others leave free.
///
/// `all` and `own` are counted separately and may disagree slightly.
#[inline(always)]
pub const fn has_capacity(capacity: u32, all: u32, own: u32, percent: u32) -> bool {
    let others = all.saturating_sub(own);
    let left = capacity.saturating_sub(others);
    (own as u64) * 100 < left as u64 * percent as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entries that each service holds after all have taken, in turns, as many as they can.
    fn flooded<const COUNT: usize>(capacity: u32, percent: u32) -> [u32; COUNT] {
        let mut held = [0; COUNT];
        loop {
            let before = held;
            for index in 0..COUNT {
                if has_capacity(capacity, held.iter().sum(), held[index], percent) {
                    held[index] += 1;
                }
            }
            if held == before {
                return held;
            }
        }
    }

    #[test]
    fn flooded_services_share_evenly_and_leave_capacity_for_another() {
        assert_eq!(flooded(1_000, 75), [750]);
        assert_eq!(flooded(1_000, 75), [429, 429], "three sevenths each");
        assert_eq!(flooded(1_000, 50), [334, 333], "a third each");
        assert_eq!(flooded(1_000, 100), [500, 500]);
        for held in [&flooded::<1>(1_000, 75)[..], &flooded::<5>(1_000, 75)] {
            let all = held.iter().sum();
            assert!(has_capacity(1_000, all, 0, 75), "{all} are taken");
        }
    }

    #[test]
    fn nothing_is_let_in_beyond_the_capacity() {
        assert!(!has_capacity(10, 10, 0, 100));
        assert!(!has_capacity(10, 12, 1, 100));
        assert!(!has_capacity(10, 3, 10, 100), "counted out of step");
        assert!(has_capacity(10, 3, 9, 100), "counted out of step");
    }

    #[test]
    fn window_takes_its_part_of_a_second() {
        assert_eq!(per_window(100_000), 13_422);
        assert_eq!(per_window(1), 1);
        for per_second in [100, 250, 300, 1_000] {
            let at = |seconds: u64| {
                let jiffies = u64::from(u32::MAX) + seconds * u64::from(per_second);
                window(jiffies, recent::periods_per_jiffy(per_second))
            };
            let windows = at(1_000).wrapping_sub(at(0));
            assert!((7_449..=7_451).contains(&windows), "{windows}");
        }
    }
}
