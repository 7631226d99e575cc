//! Notices that many living nodes are heard late. The delay then lies with the leader or its network.
//!
//! An overloaded leader would otherwise mark those nodes as silent. Each mark is a write and a message to all nodes, so it
//! would add to the load.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

/// In a smaller group, late nodes may share a fault of their own.
const NODES_MIN: usize = 8;
/// One node in so many must be late.
const ONE_IN: usize = 4;

/// Counts late nodes in periods of a fixed length.
pub(super) struct Congestion {
    period: Duration,
    period_began: Instant,
    late_nodes: usize,
    until: Instant,
}

impl Congestion {
    /// It also lasts for `period` after the last late node.
    pub(super) fn new(period: Duration) -> Self {
        Self {
            period,
            period_began: Instant::now(),
            late_nodes: 0,
            until: Instant::now(),
        }
    }

    pub(super) fn lasts(&self) -> bool {
        Instant::now() < self.until
    }

    /// Records that one of `nodes` was heard late. `was_late` is when that last happened to it.
    pub(super) fn note_late(&mut self, was_late: Option<Instant>, nodes: usize) {
        let now = Instant::now();
        if now >= self.period_began + self.period {
            (self.period_began, self.late_nodes) = (now, 0);
        }
        self.late_nodes += usize::from(was_late.is_none_or(|time| time < self.period_began));
        if self.late_nodes < NODES_MIN.max(nodes / ONE_IN) {
            return;
        }
        if !self.lasts() {
            warn!(
                late = self.late_nodes,
                nodes,
                "many nodes are heard late, so a dead one is noticed only after {:?}; check this member's CPU and network",
                self.period
            );
        }
        self.until = now + self.period;
    }
}
