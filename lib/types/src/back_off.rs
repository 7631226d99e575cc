use std::time::Duration;

/// A pause that grows with each failure in a row, up to a limit.
///
/// It has no state and reads no clock. The caller keeps the count of failures or the last pause, and decides what
/// resets it and whether to add jitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackOff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The longest pause.
    pub max: Duration,
    factor: u32,
}

impl BackOff {
    /// A pause that doubles from `first` up to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            factor: 2,
        }
    }

    /// As [`new`](Self::new), in seconds.
    pub const fn from_secs(first: u64, max: u64) -> Self {
        Self::new(Duration::from_secs(first), Duration::from_secs(max))
    }

    /// As [`new`](Self::new), in milliseconds.
    pub const fn from_millis(first: u64, max: u64) -> Self {
        Self::new(Duration::from_millis(first), Duration::from_millis(max))
    }

    /// Each pause is `factor` times the one before.
    #[must_use]
    pub const fn with_factor(self, factor: u32) -> Self {
        Self { factor, ..self }
    }

    /// The pause after so many `failures` in a row. Zero counts as one.
    pub fn after(self, failures: u32) -> Duration {
        let growth = self.factor.saturating_pow(failures.saturating_sub(1));
        self.first.saturating_mul(growth).min(self.max)
    }

    /// The pause that follows `last`. Zero is followed by the first.
    pub fn next(self, last: Duration) -> Duration {
        let grown = last.saturating_mul(self.factor);
        grown.max(self.first).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_to_its_limit_by_count_and_by_step() {
        for (back_off, seconds) in [
            (BackOff::from_secs(10, 100), [10, 20, 40, 80, 100, 100]),
            (
                BackOff::from_secs(1, 300).with_factor(4),
                [1, 4, 16, 64, 256, 300],
            ),
            (BackOff::from_millis(5_000, 3_000), [3; 6]),
        ] {
            let mut last = Duration::ZERO;
            for (failures, expected) in (1..).zip(seconds.map(Duration::from_secs)) {
                last = back_off.next(last);
                assert_eq!((back_off.after(failures), last), (expected, expected));
            }
            assert_eq!(back_off.after(0), back_off.after(1));
            assert_eq!(back_off.after(u32::MAX), back_off.max);
            assert_eq!(back_off.next(Duration::MAX), back_off.max);
        }
    }
}
