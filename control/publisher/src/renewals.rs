//! When the nodes' Leases are written. A lone write costs a round of the consensus and an fsync on every member, so
//! the renewals of a large cluster wait for each other.

use std::time::Duration;

/// A smaller cluster renews too few Leases to gain anything.
const NODES_MIN: u32 = 50;
/// About the most renewals at a time. Other writes wait behind them.
const BATCH_MAX: u32 = 100;
/// The fewest batches in one period of renewal. It bounds the delay.
const BATCHES_MIN: u32 = 10;

/// How long a renewal waits for its batch. Each node renews once a `period`. `clock` counts from any time that all
/// sessions share.
pub(crate) fn delay(clock: Duration, period: Duration, nodes: usize) -> Duration {
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    let step = period / (nodes / BATCH_MAX).max(BATCHES_MIN);
    match clock.as_nanos().checked_rem(step.as_nanos()) {
        Some(past) if nodes >= NODES_MIN => step - Duration::from_nanos_u128(past),
        Some(_) | None => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_of_a_large_cluster_meet_in_small_batches() {
        let ms = Duration::from_millis;
        for (nodes, period, due, written) in [
            (49, 10_000, 7_100, 7_100),
            (50, 10_000, 7_100, 8_000),
            (1_000, 10_000, 7_001, 8_000),
            (1_000, 10_000, 7_999, 8_000),
            (5_000, 10_000, 7_001, 7_200),
            (1_000, 0, 7_100, 7_100),
        ] {
            let delay = delay(ms(due), ms(period), nodes);
            assert_eq!(ms(due) + delay, ms(written), "{nodes} nodes at {due}");
        }
    }
}
