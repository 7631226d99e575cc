//! The kernel's jiffies clock, which the programs use to timestamp flows.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use fairlead_plan::tables::moving::Seconds;

use super::sys;

/// Reads `bpf_jiffies64` as the programs do, and converts jiffies to seconds.
#[derive(Debug)]
pub(crate) struct Jiffies {
    /// A program that returns the low 32 bits of `bpf_jiffies64`. User-space clocks cannot give
    /// this value, because the count starts at `INITIAL_JIFFIES` at some moment during boot.
    program: OwnedFd,
    /// The kernel's `HZ`.
    per_second: u32,
}

impl Jiffies {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self {
            program: sys::load_jiffies_program()?,
            per_second: per_second()?,
        })
    }

    /// The low 32 bits of the current count.
    pub(crate) fn now(&self) -> io::Result<u32> {
        sys::run_jiffies_program(self.program.as_fd())
    }

    /// The current count, for timestamps that the programs will read.
    pub(crate) fn whole_now(&self) -> io::Result<u64> {
        // The count starts 300 s before its low half wraps (`INITIAL_JIFFIES`).
        let start = (1 << 32) - self.count(Duration::from_secs(300));
        Ok(nearest(start + self.count(sys::coarse_now()?), self.now()?))
    }

    /// The jiffies in `time`.
    pub(crate) fn count(&self, time: Duration) -> u64 {
        time.as_millis() as u64 * u64::from(self.per_second) / 1_000
    }

    /// The length of `count` jiffies.
    pub(crate) fn duration(&self, count: u64) -> Duration {
        Duration::from_secs(count) / self.per_second
    }

    /// The time from `seen` to `now`. Correct for up to 49 days, even with `HZ` at 1000.
    pub(crate) fn age(&self, seen: u64, now: u32) -> Seconds {
        age(seen, now, self.per_second)
    }
}

/// The kernel's `HZ`.
pub(crate) fn per_second() -> io::Result<u32> {
    // The coarse clocks have a resolution of one jiffy (`KTIME_LOW_RES` in
    // kernel/time/posix-timers.c). `getconf CLK_TCK` gives `USER_HZ` instead, usually 100.
    let tick = sys::coarse_resolution()?;
    let nanoseconds = u32::try_from(tick.as_nanos()).unwrap_or(u32::MAX).max(1);
    Ok((1_000_000_000_u32 + nanoseconds / 2) / nanoseconds)
}

#[cfg(test)]
impl Jiffies {
    /// The timestamp that a program would have written `seconds` ago.
    pub(crate) fn before(&self, seconds: Seconds) -> u64 {
        // The offset prevents underflow; only the low 32 bits matter.
        (1 << 40) + u64::from(self.now().unwrap()) - u64::from(seconds * self.per_second)
    }
}

/// The number with the low half `low` that is nearest to `estimate`.
fn nearest(estimate: u64, low: u32) -> u64 {
    let error = low.wrapping_sub(estimate as u32).cast_signed();
    estimate.wrapping_add_signed(error.into())
}

fn age(seen: u64, now: u32, per_second: u32) -> Seconds {
    let passed = now.wrapping_sub(seen as u32);
    // A program may have written the timestamp after `now` was read.
    if passed > u32::MAX - 60 * per_second {
        0
    } else {
        passed / per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_counts_across_the_end_of_the_low_half() {
        assert_eq!(age(0x1_0000_0000 - 500, 500, 250), 4);
        assert_eq!(age(0x5_0000_1000, 0x1000 + 2_500, 250), 10);
        assert_eq!(
            age(0x5_0000_1000, 0x0fff, 250),
            0,
            "seen after the clock was read"
        );
    }

    #[test]
    fn high_half_comes_from_the_estimate() {
        assert_eq!(nearest(0x1_ffff_fff0, 5), 0x2_0000_0005);
        assert_eq!(nearest(0x2_0000_0005, 0xffff_fff0), 0x1_ffff_fff0);
    }

    #[test]
    fn jiffies_advance_as_time_does() {
        if testbed::skip_without_root() {
            return;
        }
        let jiffies = Jiffies::open().unwrap();
        assert!(
            [100, 250, 300, 1_000].contains(&jiffies.per_second),
            "{jiffies:?}"
        );
        // The thread may stall anywhere, so each count lies between two readings of a clock. The
        // coarse clock lags as the jiffies do if a tick comes late.
        let read = || {
            let before = sys::coarse_now().unwrap();
            (before, jiffies.now().unwrap(), sys::coarse_now().unwrap())
        };
        let (before_first, first, after_first) = read();
        // Wait on the jiffies themselves, since they are under test.
        let wanted = jiffies.per_second / 5;
        while jiffies.now().unwrap().wrapping_sub(first) < wanted {
            std::hint::spin_loop();
        }
        let (before_last, last, after_last) = read();
        let counted = Duration::from_secs(1) * last.wrapping_sub(first) / jiffies.per_second;
        let (least, most) = (before_last - after_first, after_last - before_first);
        let slack = Duration::from_millis(30);
        assert!(
            least <= counted + slack && counted <= most + slack,
            "the jiffies of {counted:?} took between {least:?} and {most:?}"
        );
    }
}
