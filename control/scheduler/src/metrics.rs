//! What `/metrics` shows of the scheduler, under kube-scheduler's names.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use fairlead_metrics::{Histogram, Page, Type};

const BOUNDS_S: &[f64] = &[
    0.000_05, 0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 2.0,
];

/// Counts the scheduler's decisions, over all terms of this member.
#[derive(Debug)]
pub struct SchedulerMetrics {
    decisions: Histogram,
    placed: AtomicU64,
    refused: AtomicU64,
}

impl Default for SchedulerMetrics {
    fn default() -> Self {
        Self {
            decisions: Histogram::new(BOUNDS_S),
            placed: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }
}

impl SchedulerMetrics {
    pub(crate) fn record(&self, taken: Duration, is_placed: bool) {
        self.decisions.observe(taken);
        if is_placed {
            &self.placed
        } else {
            &self.refused
        }
        .fetch_add(1, Relaxed);
    }

    /// Adds its families to a page.
    pub fn write(&self, page: &mut Page) {
        let name = "scheduler_scheduling_algorithm_duration_seconds";
        page.family(
            name,
            Type::Histogram,
            "The time to choose a node, or victims.",
        )
        .histogram(&[], &self.decisions);
        let mut attempts = page.family(
            "scheduler_schedule_attempts_total",
            Type::Counter,
            "Decisions by result.",
        );
        for (result, count) in [
            ("scheduled", &self.placed),
            ("unschedulable", &self.refused),
        ] {
            attempts.sample(&[("result", result)], count.load(Relaxed));
        }
    }
}
