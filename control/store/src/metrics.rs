//! The `fairlead_store_` metrics of one member.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use fairlead_metrics::{
    Histogram, Page,
    Type::{self, Counter},
};

use crate::{CommitError, Committed};

/// From the fsync of a fast disk to a write that waits for an election.
pub(crate) const BOUNDS_S: &[f64] = &[
    0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
];

/// Counts the transactions that this member proposes.
#[derive(Debug)]
pub(crate) struct Commits {
    durations: Histogram,
    failures: AtomicU64,
}

impl Commits {
    pub(crate) fn new() -> Self {
        Self {
            durations: Histogram::new(BOUNDS_S),
            failures: AtomicU64::new(0),
        }
    }

    /// A conflict is no failure: the cluster has answered.
    pub(crate) fn record(&self, taken: Duration, result: &Result<Committed, CommitError>) {
        if matches!(result, Err(CommitError::Unavailable(_))) {
            self.failures.fetch_add(1, Relaxed);
        } else {
            self.durations.observe(taken);
        }
    }

    pub(crate) fn write(&self, page: &mut Page) {
        let name = "fairlead_store_commit_duration_seconds";
        page.family(name, Type::Histogram, "The times of this member's writes.")
            .histogram(&[], &self.durations);
        let name = "fairlead_store_commit_failures_total";
        page.family(name, Counter, "Writes that no quorum answered in time.")
            .sample(&[], self.failures.load(Relaxed));
    }
}
