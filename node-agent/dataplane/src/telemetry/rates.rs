//! Estimates rates from counters as IPVS does (net/netfilter/ipvs/ip_vs_est.c): a moving average,
//! sampled every 2 s, in which the newest sample has a weight of 1/4.

use std::collections::HashMap;
use std::time::Duration;

use fairlead_dataplane_common::BackendStats;

/// The sampling interval. The arithmetic below depends on this value.
pub const PERIOD: Duration = Duration::from_secs(2);

/// The fractional bits of the connection and packet averages. A sample covers 2 s, so it is shifted
/// by one bit less.
const COUNT_BITS: u32 = 10;
/// The fractional bits of the byte averages, which are larger and need less precision.
const BYTE_BITS: u32 = 5;
/// The share of a new sample in the average: a quarter.
const DECAY_BITS: u32 = 2;

/// What all CPUs have counted for a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counted {
    /// Its entry of `backend_stats`.
    pub stats: BackendStats,
    /// Its entry of `requests`.
    pub requests: u64,
}

/// Traffic per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Rate {
    /// New connections.
    pub connections: u64,
    /// Datagrams and pushed TCP segments.
    pub requests: u64,
    /// Packets.
    pub packets: u64,
    /// Bytes.
    pub bytes: u64,
    /// Reply packets.
    pub replies: u64,
    /// Reply bytes.
    pub reply_bytes: u64,
}

impl Rate {
    /// The sum of two rates.
    pub fn plus(self, other: Self) -> Self {
        Self {
            connections: self.connections + other.connections,
            requests: self.requests + other.requests,
            packets: self.packets + other.packets,
            bytes: self.bytes + other.bytes,
            replies: self.replies + other.replies,
            reply_bytes: self.reply_bytes + other.reply_bytes,
        }
    }
}

/// The rates of one set of counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Estimator {
    last: Counted,
    /// Fixed-point averages per second: requests, connections, packets, bytes, reply packets, reply bytes.
    averages: [u64; 6],
}

impl Estimator {
    /// Starts from the current counters, ignoring earlier traffic.
    pub fn start(counters: Counted) -> Self {
        Self {
            last: counters,
            averages: [0; 6],
        }
    }

    /// Adds a sample, taken one [`PERIOD`] after the previous one.
    pub fn sample(&mut self, counted: Counted) {
        let before = std::mem::replace(&mut self.last, counted);
        let (counters, last) = (counted.stats, before.stats);
        // A counter decreases when it is reset for the slot's next backend.
        let grown = [
            counted.requests.saturating_sub(before.requests) << (COUNT_BITS - 1),
            counters.connections.saturating_sub(last.connections) << (COUNT_BITS - 1),
            counters.packets.saturating_sub(last.packets) << (COUNT_BITS - 1),
            counters.bytes.saturating_sub(last.bytes) << (BYTE_BITS - 1),
            counters.replies.saturating_sub(last.replies) << (COUNT_BITS - 1),
            counters.reply_bytes.saturating_sub(last.reply_bytes) << (BYTE_BITS - 1),
        ];
        for (average, rate) in self.averages.iter_mut().zip(grown) {
            let difference = rate as i64 - *average as i64;
            *average = average.wrapping_add_signed(difference >> DECAY_BITS);
        }
    }

    /// The rates, rounded to whole numbers.
    pub fn rate(&self) -> Rate {
        let [requests, connections, packets, bytes, replies, reply_bytes] = self.averages;
        let rounded = |average: u64, bits: u32| (average + (1 << (bits - 1)) - 1) >> bits;
        Rate {
            connections: rounded(connections, COUNT_BITS),
            requests: rounded(requests, COUNT_BITS),
            packets: rounded(packets, COUNT_BITS),
            bytes: rounded(bytes, BYTE_BITS),
            replies: rounded(replies, COUNT_BITS),
            reply_bytes: rounded(reply_bytes, BYTE_BITS),
        }
    }
}

/// The rates of all backends, by slot.
#[derive(Clone, Debug, Default)]
pub struct Rates {
    /// Each estimator is stored with its backend's id, because slots are reused.
    backends: HashMap<u32, (u32, Estimator)>,
}

impl Rates {
    /// Adds a sample for all backends, given as (slot, id, counters).
    pub fn sample(&mut self, counters: impl IntoIterator<Item = (u32, u32, Counted)>) {
        let mut before = std::mem::take(&mut self.backends);
        for (slot, id, counted) in counters {
            let estimator = match before.remove(&slot) {
                Some((same, mut estimator)) if same == id => {
                    estimator.sample(counted);
                    estimator
                }
                _ => Estimator::start(counted),
            };
            self.backends.insert(slot, (id, estimator));
        }
    }

    /// The slots that had counted anything at the last sample, each with the sum of its packets and connections.
    pub(crate) fn used(&self) -> Vec<(u32, u64)> {
        let sums = self.backends.iter().map(|(slot, (_, estimator))| {
            let stats = estimator.last.stats;
            (*slot, stats.packets + stats.connections)
        });
        sums.filter(|(_, sum)| *sum > 0).collect()
    }

    /// The rates of the backend `id` in `slot`. Zero before its first sample.
    pub fn of_backend(&self, slot: u32, id: u32) -> Rate {
        match self.backends.get(&slot) {
            Some((same, estimator)) if *same == id => estimator.rate(),
            _ => Rate::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(connections: u64, packets: u64, bytes: u64) -> Counted {
        let stats = BackendStats {
            packets,
            bytes,
            connections,
            replies: packets,
            reply_bytes: bytes,
        };
        let requests = connections * 4;
        Counted { stats, requests }
    }

    #[test]
    fn steady_traffic_is_approached_by_a_quarter_of_the_rest_each_time() {
        // As in ip_vs_est.c: 2000 packets in 2 s give 1000 << 10, and the first average is a
        // quarter of that.
        let mut estimator = Estimator::start(counters(0, 500, 0));
        let mut seen = Vec::new();
        for step in 1..=5 {
            estimator.sample(counters(0, 500 + 2_000 * step, 0));
            seen.push(estimator.rate().packets);
        }
        assert_eq!(seen, [250, 437, 578, 684, 763]);
        for step in 6..=60 {
            estimator.sample(counters(0, 500 + 2_000 * step, 0));
        }
        let settled = estimator.rate().packets;
        assert!((999..=1000).contains(&settled), "{settled}");
    }

    #[test]
    fn silence_ends_at_zero() {
        let mut estimator = Estimator::start(counters(0, 0, 0));
        estimator.sample(counters(100, 1_000, 1_500_000));
        let rate = estimator.rate();
        assert_eq!(
            (rate.connections, rate.requests, rate.packets),
            (12, 50, 125)
        );
        assert_eq!(rate.bytes, 187_500);
        assert_eq!((rate.replies, rate.reply_bytes), (125, 187_500));
        for _ in 0..80 {
            estimator.sample(counters(100, 1_000, 1_500_000));
        }
        assert_eq!(estimator.rate(), Rate::default());
    }

    #[test]
    fn counters_that_fall_count_as_nothing() {
        let mut estimator = Estimator::start(counters(0, 1_000, 0));
        estimator.sample(counters(0, 10, 0));
        assert_eq!(estimator.rate().packets, 0);
        estimator.sample(counters(0, 2_010, 0));
        assert_eq!(estimator.rate().packets, 250);
    }

    #[test]
    fn slot_that_was_given_to_another_backend_begins_anew() {
        let mut rates = Rates::default();
        rates.sample([(7, 100, counters(0, 0, 0)), (8, 200, counters(0, 0, 0))]);
        rates.sample([(7, 100, counters(0, 800, 0)), (8, 201, counters(0, 800, 0))]);
        assert_eq!(rates.of_backend(7, 100).packets, 100);
        assert_eq!(rates.of_backend(8, 201), Rate::default());
        assert_eq!(rates.of_backend(8, 200), Rate::default());
        rates.sample([(8, 201, counters(0, 1_600, 0))]);
        assert_eq!(rates.of_backend(7, 100), Rate::default(), "gone");
        assert_eq!(rates.of_backend(8, 201).packets, 100);
    }
}
