//! The node's record of the use of each Service that may sleep.

use std::{collections::BTreeMap, time::Duration};

use fairlead_dataplane::SleeperTraffic;
use fairlead_views::sleep::Use;
use tokio::{sync::Mutex, time::Instant};

/// A connection counts as traffic once it is this old. A probe's ends sooner, and a client's is in the counters too.
const CONNECTION_MIN: Duration = Duration::from_millis(900);

/// The last sample of each Service that may sleep.
#[derive(Default)]
pub(crate) struct Sleepers(pub(crate) Mutex<BTreeMap<String, Watched>>);

pub(crate) struct Watched {
    count: u64,
    /// The proxy's requests, by endpoint.
    requests: Requests,
    /// When each open connection was first seen.
    connections: BTreeMap<u64, Instant>,
    used: Instant,
}

pub(crate) type Requests = BTreeMap<String, u64>;

impl Watched {
    /// Nothing is known of the time before, so it counts as traffic.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            count: 0,
            requests: Requests::new(),
            connections: BTreeMap::new(),
            used: now,
        }
    }

    pub(crate) fn sample(
        &mut self,
        traffic: &SleeperTraffic,
        requests: Requests,
        now: Instant,
    ) -> Use {
        let is_lasting = |since: &Instant| now - *since >= CONNECTION_MIN;
        // A connection that has closed since the last sample may have been in use until now.
        let was_connected = self.connections.iter().any(|(cookie, since)| {
            if traffic.connections.contains(cookie) {
                is_lasting(since)
            } else {
                *since < self.used
            }
        });
        // An endpoint that has gone takes its count with it, which is no traffic.
        let mut counts = requests.iter();
        let has_requests = counts.any(|(key, count)| self.requests.get(key) != Some(count));
        if traffic.count != self.count || traffic.is_wanted || was_connected || has_requests {
            self.used = now;
        }
        let since = |cookie: &u64| {
            (
                *cookie,
                self.connections.get(cookie).copied().unwrap_or(now),
            )
        };
        self.connections = traffic.connections.iter().map(since).collect();
        (self.count, self.requests) = (traffic.count, requests);
        Use {
            idle_ms: (now - self.used).as_millis() as u64,
            is_connected: !traffic.connections.is_empty(),
            holds: !traffic.is_open,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The idle seconds after each sample, which are a second apart. A sample is a count, the connections, whether
    /// packets wait, and the requests of one endpoint of the proxy.
    fn idle(samples: &[(u64, &[u64], bool, Option<u64>)]) -> Vec<u64> {
        let start = Instant::now();
        let mut watched = Watched::new(start);
        let each =
            samples
                .iter()
                .zip(1..)
                .map(|(&(count, connections, is_wanted, requests), second)| {
                    let traffic = SleeperTraffic {
                        count,
                        connections: connections.iter().copied().collect(),
                        is_wanted,
                        ..SleeperTraffic::default()
                    };
                    let requests =
                        Requests::from_iter(requests.map(|count| ("web-1".to_owned(), count)));
                    let now = start + Duration::from_secs(second);
                    watched.sample(&traffic, requests, now).idle_ms / 1000
                });
        each.collect()
    }

    #[test]
    fn only_traffic_ends_the_idle_time() {
        let quiet = (0, &[][..], false, None);
        let open = |cookies: &'static [u64]| (0, cookies, false, None);
        let counted = (5, &[][..], false, None);
        let proxied = |count| (0, &[][..], false, Some(count));
        for (case, samples, expected) in [
            ("nothing", [quiet; 4], [1, 2, 3, 4]),
            ("packets", [quiet, counted, counted, counted], [1, 0, 1, 2]),
            (
                "a held packet",
                [quiet, (0, &[], true, None), quiet, quiet],
                [1, 0, 1, 2],
            ),
            (
                "probes",
                [open(&[7]), open(&[8]), quiet, quiet],
                [1, 2, 3, 4],
            ),
            (
                "a silent connection",
                [open(&[7]), open(&[7]), quiet, quiet],
                [1, 0, 0, 1],
            ),
            (
                "requests",
                [proxied(1), proxied(2), proxied(2), quiet],
                [0, 0, 1, 2],
            ),
        ] {
            assert_eq!(idle(&samples), expected, "{case}");
        }
    }
}
