//! Keeps an otherwise idle thread awake for an answer that is about to come.
//!
//! Waking a sleeping CPU takes about as long as a fast pod on the same node needs for its answer. In a virtual machine
//! it sometimes takes far longer.

use std::{cell::Cell, mem, time::Duration};

use tokio::{sync::Notify, task::yield_now, time::Instant};

/// Several times a fast pod's usual time, so that spins go on while the machine is slow. Those spells decide the p99.
const SPIN_MAX: Duration = Duration::from_micros(150);
/// After a spin without an answer, the next waits skip spinning. Their number doubles each time, up to this limit.
/// Slow pods thus cost 0.6 µs a request.
const SKIPS_MAX: u32 = 255;

/// A worker's waits for answers, and how its last spins ended.
#[derive(Default)]
pub(crate) struct Spinner {
    waits: Cell<usize>,
    skips: Cell<u32>,
    skips_left: Cell<u32>,
    /// The end of the present spin.
    end: Cell<Option<Instant>>,
    has_begun: Notify,
}

/// One wait for an answer's head.
pub(super) struct Wait<'a> {
    spinner: &'a Spinner,
    is_new: bool,
}

impl Spinner {
    /// Makes the runtime poll its sockets during each spin. A request's own task would take several times as long for
    /// a round, because each passes through hyper.
    pub(crate) async fn run(&self) {
        loop {
            self.has_begun.notified().await;
            while self.spins(Instant::now) {
                yield_now().await;
            }
        }
    }

    /// The requests that wait for an answer's head.
    pub(crate) fn waits(&self) -> usize {
        self.waits.get()
    }

    pub(super) fn begin(&self) -> Wait<'_> {
        self.waits.update(|waits| waits + 1);
        // A thread with several requests has better uses for its time.
        self.end.set(None);
        Wait {
            spinner: self,
            is_new: true,
        }
    }

    fn spins(&self, now: impl FnOnce() -> Instant) -> bool {
        if self.end.get().is_some_and(|end| now() >= end) {
            self.end.set(None);
            self.skips_left.set(self.skips.get());
            self.skips.update(|skips| (2 * skips + 1).min(SKIPS_MAX));
        }
        self.end.get().is_some()
    }
}

impl Wait<'_> {
    /// Call it when the answer is pending.
    pub(super) fn note_pending(&mut self, now: impl FnOnce() -> Instant) {
        let spinner = self.spinner;
        if !mem::take(&mut self.is_new) || spinner.waits() > 1 {
            return;
        }
        if spinner.skips_left.get() > 0 {
            return spinner.skips_left.update(|left| left - 1);
        }
        spinner.end.set(Some(now() + SPIN_MAX));
        spinner.has_begun.notify_one();
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.spinner.waits.update(|waits| waits - 1);
        if self.spinner.end.take().is_some() {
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
            wait.note_pending(|| began);
            let has_spun = spinner.spins(|| began);
            spinner.spins(|| began + time);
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
