//! Paces the reading of a tenant's output. The shim is outside the pod's cgroups, so the pod's CPU limit does not.

use std::time::{Duration, Instant};

/// How fast a pod's logs may grow in the long run.
const BYTES_PER_S: u64 = 2 << 20;
/// A pod that has been quiet may write the bytes of this long at once.
const BURST: Duration = Duration::from_secs(8);
/// The bytes that the log adds to each line.
const PREFIX_BYTES: usize = 40;
/// The cost of a reading beside its bytes.
const READING_BYTES: usize = 256;

/// When the shim may read again. Meanwhile the pipes fill up, and the writers wait.
pub(super) struct Pace {
    /// When all that has been read is paid for; `None` for a pod that is not paced.
    paid_at: Option<Instant>,
}

impl Pace {
    pub(super) fn new(is_paced: bool) -> Self {
        Self {
            paid_at: is_paced.then(Instant::now),
        }
    }

    /// Counts output that goes into a log.
    pub(super) fn charge_lines(&mut self, data: &[u8]) {
        if self.paid_at.is_some() {
            let lines = data.iter().filter(|byte| **byte == b'\n').count();
            self.charge(data.len() + lines * PREFIX_BYTES);
        }
    }

    /// Counts one reading.
    pub(super) fn charge(&mut self, bytes: usize) {
        let nanos = (bytes + READING_BYTES) as u64 * 1_000_000_000 / BYTES_PER_S;
        let later = |at: Instant| at.max(Instant::now()) + Duration::from_nanos(nanos);
        self.paid_at = self.paid_at.map(later);
    }

    /// The end of the pause, if there is one `now`.
    pub(super) fn pause_until(&self, now: Instant) -> Option<Instant> {
        self.paid_at?.checked_sub(BURST).filter(|end| *end > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_paced_pod_waits_and_only_after_its_burst() {
        let empty_lines = vec![b'\n'; 256 << 10];
        for (is_paced, readings, waits) in [(true, 1, false), (true, 20, true), (false, 20, false)]
        {
            let mut pace = Pace::new(is_paced);
            (0..readings).for_each(|_| pace.charge_lines(&empty_lines));
            assert_eq!(pace.pause_until(Instant::now()).is_some(), waits);
        }
    }
}
