//! Keeps the proxy within its memory: past the limit, the client that holds the most loses connections.
//!
//! A request costs almost nothing for this. Each worker looks once a second, and counts only if the process is too large.

use std::{cmp::Reverse, collections::HashMap, fs, net::IpAddr};

use fairlead_routing::client_network;

/// Estimates of what is buffered, by which connections are ranked.
const CONNECTION_KIB: u64 = 32;
const REQUEST_KIB: u64 = 64;
const WAITING_RESPONSE_KIB: u64 = 320;
/// Clients keep this fraction of the limit in any case. Routes or freed pages may be what makes the process large.
const KEPT_DIVISOR: u64 = 4;
/// One round ends at most this fraction of what clients hold, and one more connection.
const ROUND_DIVISOR: u64 = 4;
/// Old states go only this fraction beyond the limit, because honest requests that wait for long hold them too.
const EXCESS_DIVISOR: u64 = 4;
/// A state is old after more changes than this. Each change can leave a tenant's whole budget behind in it.
const CHANGES_MAX: u64 = 8;

/// The limit of the process, which its workers divide.
pub(crate) struct MemoryLimit {
    pub(crate) kib: u64,
    pub(crate) workers: u64,
}

/// The requests that one connection has under way.
pub(crate) struct Load {
    pub(crate) peer: IpAddr,
    pub(crate) requests: u32,
    /// The responses that wait for the client to read.
    pub(crate) responses_waiting: u32,
    /// The bytes that h2 holds of these responses, and of complete ones.
    pub(crate) unsent_kib: u64,
}

impl MemoryLimit {
    /// A quarter of the machine's memory. A small machine gives up to half of it, because idle connections alone may need over 1 GiB.
    pub(crate) fn default_kib() -> u64 {
        let total = nix::sys::sysinfo::sysinfo().map_or(u64::MAX, |info| info.ram_total()) >> 10;
        (total / 4).max((total / 2).min(2 << 20))
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        resident_kib().is_some_and(|kib| kib > self.kib)
    }

    /// The `State::serial` of the oldest state that connections may keep alive. `None` while they may keep any.
    pub(crate) fn oldest_serial(&self, newest: u64) -> Option<u64> {
        let oldest = newest.checked_sub(CHANGES_MAX)?;
        (resident_kib()? > self.kib + self.kib / EXCESS_DIVISOR).then_some(oldest)
    }

    /// The indexes of the connections that one worker ends now: those of the largest client, the largest first.
    pub(crate) fn victims(&self, loads: &[Load]) -> Vec<usize> {
        let mut of_client = HashMap::<IpAddr, u64>::new();
        for load in loads {
            *of_client.entry(client_network(load.peer)).or_default() += load.kib();
        }
        let total: u64 = of_client.values().sum();
        let goal = (total - total / ROUND_DIVISOR).max(self.kib / KEPT_DIVISOR / self.workers);
        let mut order = Vec::from_iter(0..loads.len());
        order.sort_by_key(|&index| Reverse(loads[index].kib()));
        // A connection ranks by what its client still holds when its turn comes.
        let mut ranked = Vec::from_iter(order.into_iter().map(|index| {
            let held = of_client
                .entry(client_network(loads[index].peer))
                .or_default();
            let rank = Reverse(*held);
            *held -= loads[index].kib();
            (rank, index)
        }));
        ranked.sort_unstable();
        let mut left = total;
        let victims = ranked.into_iter().map(|(_, index)| index);
        let is_needed = |&index: &usize| {
            let is_needed = left > goal;
            left -= loads[index].kib();
            is_needed
        };
        victims.take_while(is_needed).collect()
    }
}

fn resident_kib() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let resident = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    resident.split_whitespace().next()?.parse().ok()
}

impl Load {
    fn kib(&self) -> u64 {
        CONNECTION_KIB
            + u64::from(self.requests) * REQUEST_KIB
            + (u64::from(self.responses_waiting) * WAITING_RESPONSE_KIB).max(self.unsent_kib)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_client_loses_its_largest_connections() {
        let load = |client: u8, requests, responses_waiting| Load {
            peer: IpAddr::from([192, 0, 2, client]),
            requests,
            responses_waiting,
            unsent_kib: 0,
        };
        let loads = [
            load(1, 30, 0),
            load(2, 4, 4),
            load(2, 5, 5),
            load(2, 4, 4),
            load(2, 0, 0),
            load(3, 0, 0),
        ];
        for (kib, expected) in [(1024, vec![2]), (40_000, vec![])] {
            let victims = MemoryLimit { kib, workers: 1 }.victims(&loads);
            assert_eq!(victims, expected, "{kib} KiB");
        }
        let unread = Load {
            unsent_kib: 20_000,
            ..load(1, 0, 0)
        };
        let limit = MemoryLimit {
            kib: 40_000,
            workers: 1,
        };
        assert_eq!(limit.victims(&[load(2, 4, 4), unread]), [1]);
    }
}
