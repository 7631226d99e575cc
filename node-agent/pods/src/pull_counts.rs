//! The metrics of pods' image pulls.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use fairlead_metrics::{Histogram, Page, Type};

const BOUNDS_S: &[f64] = &[
    0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0,
];

/// The pulls since the agent started, with any runtime.
#[derive(Debug)]
pub(crate) struct PullCounts {
    running: AtomicU64,
    failed: AtomicU64,
    succeeded: Histogram,
}

/// A pull that runs. If it is dropped before its end, it was cancelled, and has neither succeeded nor failed.
pub(crate) struct RunningPull<'a> {
    counts: &'a PullCounts,
    started: Instant,
}

impl Default for PullCounts {
    fn default() -> Self {
        Self {
            running: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            succeeded: Histogram::new(BOUNDS_S),
        }
    }
}

impl PullCounts {
    pub(crate) fn begin(&self) -> RunningPull<'_> {
        self.running.fetch_add(1, Relaxed);
        RunningPull {
            counts: self,
            started: Instant::now(),
        }
    }

    /// In Prometheus' format. The store of images counts `downloaded_bytes`.
    pub(crate) fn page(&self, downloaded_bytes: u64) -> String {
        let mut page = Page::default();
        let help = "Pods' pulls that have ended.";
        let mut family = page.family("fairlead_image_pulls_total", Type::Counter, help);
        family.sample(&[("result", "succeeded")], self.succeeded.count());
        family.sample(&[("result", "failed")], self.failed.load(Relaxed));
        let name = "fairlead_image_pull_duration_seconds";
        page.family(name, Type::Histogram, "The time of a successful pull.")
            .histogram(&[], &self.succeeded);
        let name = "fairlead_image_pulls_in_progress";
        page.family(name, Type::Gauge, "Pods' pulls that run now.")
            .sample(&[], self.running.load(Relaxed));
        let name = "fairlead_image_downloaded_bytes_total";
        page.family(name, Type::Counter, "Bytes that the store has received.")
            .sample(&[], downloaded_bytes);
        page.finish()
    }
}

impl RunningPull<'_> {
    pub(crate) fn end(self, has_succeeded: bool) {
        if has_succeeded {
            self.counts.succeeded.observe(self.started.elapsed());
        } else {
            self.counts.failed.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for RunningPull<'_> {
    fn drop(&mut self) {
        self.counts.running.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_pull_is_no_failure() {
        let counts = PullCounts::default();
        let [failed, cancelled, _running] = [(); 3].map(|()| counts.begin());
        failed.end(false);
        drop(cancelled);
        let page = counts.page(0);
        for line in [
            r#"fairlead_image_pulls_total{result="failed"} 1"#,
            r#"fairlead_image_pulls_total{result="succeeded"} 0"#,
            "fairlead_image_pulls_in_progress 1",
        ] {
            assert!(page.lines().any(|one| one == line), "{line}: {page}");
        }
    }
}
