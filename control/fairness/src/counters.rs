//! What is counted for each FlowSchema.

use std::sync::atomic::AtomicU64;

use fairlead_metrics::Histogram;

use crate::Rejection;

const WAIT_BOUNDS_S: [f64; 13] = [
    0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0,
];

pub(crate) const REASONS: [(Rejection, &str); 4] = [
    (Rejection::ConcurrencyLimit, "concurrency-limit"),
    (Rejection::QueueFull, "queue-full"),
    (Rejection::TimeOut, "time-out"),
    (Rejection::Cancelled, "cancelled"),
];

/// The numbers of one schema at one level.
#[derive(Debug)]
pub(crate) struct Counters {
    /// The waits of the requests that ran.
    pub(crate) waits: Histogram,
    pub(crate) waiting: AtomicU64,
    pub(crate) running: AtomicU64,
    pub(crate) seats: AtomicU64,
    /// By [`Rejection`].
    pub(crate) rejected: [AtomicU64; REASONS.len()],
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            waits: Histogram::new(&WAIT_BOUNDS_S),
            waiting: AtomicU64::default(),
            running: AtomicU64::default(),
            seats: AtomicU64::default(),
            rejected: Default::default(),
        }
    }
}
