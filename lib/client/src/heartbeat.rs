//! When a node sends its heartbeats. The leader takes it for silent after 1.5 s without one.

use std::time::{Duration, SystemTime};

/// A heartbeat may be 1.25 s late. It is some 90 bytes on the wire.
const PERIOD: Duration = Duration::from_millis(250);
/// From this many nodes on, heartbeats are most of a resting leader's work.
const LARGE_NODES_MIN: usize = 500;
/// A heartbeat may be 1 s late.
const LARGE_PERIOD: Duration = Duration::from_millis(500);
/// In a large cluster, heartbeats leave at multiples of this step on the wall clock. If the nodes' clocks agree, the
/// leader wakes once for a tenth of the nodes, and not once for each.
const LARGE_STEP: Duration = Duration::from_millis(50);

/// The time from a heartbeat that is sent `now` to the next, in a cluster of so many `nodes`.
pub fn heartbeat_pause(nodes: usize, now: SystemTime) -> Duration {
    if nodes < LARGE_NODES_MIN {
        return PERIOD;
    }
    let clock = now.duration_since(SystemTime::UNIX_EPOCH);
    let past_step = clock.unwrap_or_default().as_nanos() % LARGE_STEP.as_nanos();
    LARGE_PERIOD - Duration::from_nanos_u128(past_step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_cluster_beats_half_as_often_and_in_steps() {
        let ms = Duration::from_millis;
        for (nodes, sent, next) in [
            (0, 7_020, 7_270),
            (499, 7_020, 7_270),
            (500, 7_000, 7_500),
            (500, 7_001, 7_500),
            (5_000, 7_049, 7_500),
            (5_000, 7_050, 7_550),
        ] {
            let pause = heartbeat_pause(nodes, SystemTime::UNIX_EPOCH + ms(sent));
            assert_eq!(ms(sent) + pause, ms(next), "{nodes} nodes at {sent}");
        }
    }
}
