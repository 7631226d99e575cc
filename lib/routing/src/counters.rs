//! A route's requests, by status and duration.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use fairlead_proto_proxy::{Mishap, RouteTraffic, TELLING_STATUSES};
use http::StatusCode;

/// Counts that all threads add to without a lock.
///
/// In this order, a quick response touches only the first two cache lines.
#[derive(Default)]
#[repr(C)]
pub struct Counters {
    duration_sum_us: AtomicU64,
    statuses: [AtomicU64; 5],
    durations: [AtomicU64; Self::BOUNDS_US.len() + 1],
    telling: [AtomicU64; TELLING_STATUSES.len()],
    mishaps: [AtomicU64; Mishap::ALL.len()],
}

impl Counters {
    /// The inclusive upper bounds of the durations' buckets.
    pub const BOUNDS_US: [u64; 14] = [
        500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
        2_500_000, 5_000_000, 10_000_000,
    ];

    /// Counts a response whose head was ready after `duration`. A status above 599 counts as 5xx.
    pub fn record(&self, status: StatusCode, duration: Duration) {
        let duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let class = usize::from(status.as_u16() / 100).min(5) - 1;
        let bucket = Self::BOUNDS_US.partition_point(|&bound| bound < duration_us);
        self.statuses[class].fetch_add(1, Relaxed);
        self.durations[bucket].fetch_add(1, Relaxed);
        self.duration_sum_us.fetch_add(duration_us, Relaxed);
        if status.as_u16() >= 400
            && let Ok(index) = TELLING_STATUSES.binary_search(&status.as_u16())
        {
            self.telling[index].fetch_add(1, Relaxed);
        }
    }

    /// Counts what went wrong with a request that is also recorded.
    pub fn note(&self, mishap: Mishap) {
        self.mishaps[mishap as usize].fetch_add(1, Relaxed);
    }

    /// `None` before the first request.
    pub(crate) fn read(&self, key: &str) -> Option<RouteTraffic> {
        let load = |count: &AtomicU64| count.load(Relaxed);
        let is_used = self.statuses.iter().any(|count| load(count) > 0);
        let unless_zero = |counts: &[AtomicU64]| match counts.iter().any(|count| load(count) > 0) {
            true => counts.iter().map(load).collect(),
            false => Vec::new(),
        };
        is_used.then(|| RouteTraffic {
            key: key.to_owned(),
            statuses: self.statuses.iter().map(load).collect(),
            durations: self.durations.iter().map(load).collect(),
            duration_sum_us: load(&self.duration_sum_us),
            telling: unless_zero(&self.telling),
            mishaps: unless_zero(&self.mishaps),
        })
    }
}
