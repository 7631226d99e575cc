//! The line that a run ends with.

use std::fmt;
use std::time::Duration;

use crate::check::{Kind, Violation};

#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(super) faults: usize,
    /// Acknowledged writes and deletions.
    pub(super) acknowledged: usize,
    /// Requests without a definite response.
    pub(super) unknown: usize,
    /// The events of all watches.
    pub(super) events: usize,
    /// Each with the index of its epoch.
    pub(super) violations: Vec<(usize, Violation)>,
    pub(super) vip_requests: u64,
    pub(super) vip_failures: u64,
    pub(super) failovers: Vec<Duration>,
}

impl Summary {
    pub(crate) fn add(&mut self, other: Self) {
        self.faults += other.faults;
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.events += other.events;
        self.violations.extend(other.violations);
        self.vip_requests += other.vip_requests;
        self.vip_failures += other.vip_failures;
        self.failovers.extend(other.failovers);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "faults={} acked={}", self.faults, self.acknowledged)?;
        write!(f, " unknown={} events={}", self.unknown, self.events)?;
        for (kind, name) in Kind::NAMED {
            let found = self.violations.iter().filter(|(_, v)| v.kind == kind);
            write!(f, " {name}={}", found.count())?;
        }
        write!(f, " vip_failed={}/{}", self.vip_failures, self.vip_requests)?;
        let mut failovers = self.failovers.clone();
        failovers.sort_unstable();
        let [p50, p99, max] = [50, 99, 100].map(|percent| {
            let rank = (failovers.len() * percent).div_ceil(100).max(1);
            let time = failovers.get(rank - 1);
            time.map_or("-".to_owned(), |time| time.as_millis().to_string())
        });
        write!(f, " failover_ms={p50}/{p99}/{max}")
    }
}
