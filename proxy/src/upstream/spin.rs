//! Keeps an otherwise idle thread awake for an answer that is about to come.
//!
//! Waking a sleeping CPU takes about as long as a fast pod on the same node needs for its answer. In a virtual machine
//! it sometimes takes far longer.

use std::{cell::Cell, pin::pin, task::Context, time::Duration};

use tokio::{task::yield_now, time::Instant};

const SPIN_MAX: Duration = Duration::from_micros(50);
/// After a spin without an answer, the next waits skip spinning. Their number doubles each time, up to this limit.
/// Slow pods thus cost 0.2 µs a request.
const SKIPS_MAX: u32 = 255;

/// A worker's waits for answers, and how its last spins ended.
#[derive(Default)]
pub(crate) struct Spinner {
    waits: Cell<usize>,
    skips: Cell<u32>,
    skips_left: Cell<u32>,
}

/// One wait for an answer's head.
pub(super) struct Wait<'a> {
    spinner: &'a Spinner,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    New,
    SpinsUntil(Instant),
    Sleeps,
}

impl Spinner {
    pub(super) fn begin(&self) -> Wait<'_> {
        self.waits.update(|waits| waits + 1);
        Wait {
            spinner: self,
            phase: Phase::New,
        }
    }
}

impl Wait<'_> {
    /// Call it when the answer is pending. While the wait spins, the runtime polls its sockets and then this task again.
    pub(super) fn note_pending(&mut self, cx: &mut Context<'_>) {
        if self.spins(Instant::now) {
            let _pending = pin!(yield_now()).poll(cx);
        }
    }

    fn spins(&mut self, now: impl Fn() -> Instant) -> bool {
        let Spinner {
            waits,
            skips,
            skips_left,
        } = self.spinner;
        self.phase = match self.phase {
            Phase::Sleeps => Phase::Sleeps,
            // A thread with several requests has better uses for its time.
            _ if waits.get() > 1 => Phase::Sleeps,
            Phase::New if skips_left.get() > 0 => {
                skips_left.update(|left| left - 1);
                Phase::Sleeps
            }
            Phase::New => Phase::SpinsUntil(now() + SPIN_MAX),
            Phase::SpinsUntil(end) if now() < end => Phase::SpinsUntil(end),
            Phase::SpinsUntil(_) => {
                skips_left.set(skips.get());
                skips.update(|skips| (2 * skips + 1).min(SKIPS_MAX));
                Phase::Sleeps
            }
        };
        matches!(self.phase, Phase::SpinsUntil(_))
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.spinner.waits.update(|waits| waits - 1);
        if let Phase::SpinsUntil(_) = self.phase {
            self.spinner.skips.update(|skips| skips / 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of `count` waits spin, if each answer takes `time`.
    fn spins(spinner: &Spinner, count: usize, time: Duration) -> usize {
        let began = Instant::now();
        let spins = |_: &usize| {
            let mut wait = spinner.begin();
            let has_spun = wait.spins(|| began);
            wait.spins(|| began + time);
            has_spun
        };
        (0..count).filter(spins).count()
    }

    #[test]
    fn only_a_lone_wait_for_a_fast_pod_spins() {
        let (spinner, fast, slow) = (Spinner::default(), SPIN_MAX / 2, SPIN_MAX * 2);
        assert_eq!(spins(&spinner, 100, fast), 100);
        assert!(spins(&spinner, 10_000, slow) < 50);
        assert!(spins(&spinner, 1_000, fast) > 700);
        let _other = spinner.begin();
        assert_eq!(spins(&spinner, 100, fast), 0);
    }
}
