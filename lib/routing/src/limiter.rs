//! Rate limits, by the generic cell rate algorithm: a client's only state for a rate is the time at which it would have
//! made its requests so far, had it kept to the rate.

use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_proto_proxy::{self as proto, Origin};

use crate::{Networks, unusable::Unusable};

const SHARDS: usize = 16;
/// What fits into a table of 8,192 slots. All shards together remember 114,688 clients in 7 MiB.
const SHARD_CLIENTS_MAX: usize = 7168;
const DEFAULT_BURST_MULTIPLIER: u32 = 5;

/// A route's limits for each client.
pub struct RateLimit {
    /// The hash of the route's origin, whose routes share their counts.
    origin: u64,
    /// Per second and per minute.
    rates: [Option<Rate>; 2],
    concurrent: Option<u32>,
    exempt: Networks,
}

#[derive(Clone, Copy)]
struct Rate {
    interval_ns: u64,
    /// How far ahead of the rate a client may be after a request.
    lead_ns_max: u64,
}

/// The counts of all clients of a process. It takes memory only once a limit is used.
///
/// If it is full, it forgets the clients that are least ahead of their rates. A flood from many addresses therefore
/// does not clear the account of a client that is at its limit.
#[derive(Default)]
pub struct Limiter {
    shards: [Mutex<HashMap<Key, Account>>; SHARDS],
}

/// A request that counts as running until this is dropped.
pub struct Permit {
    limiter: Arc<Limiter>,
    key: Key,
}

#[derive(Clone, Copy, Eq, Hash, PartialEq)]
struct Key {
    origin: u64,
    client: IpAddr,
}

#[derive(Default)]
struct Account {
    due_ns: [u64; 2],
    running: u32,
}

/// The address under which a client is counted. An IPv6 client is its /64 network, all of which one machine can use.
pub fn client_network(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

impl RateLimit {
    pub(crate) fn new(spec: &proto::RateLimit, origin: &Origin) -> Result<Self, Unusable> {
        let multiplier = match spec.burst_multiplier {
            0 => DEFAULT_BURST_MULTIPLIER,
            other => other,
        };
        let rate = |count: u32, period_s: u64| {
            let interval_ns = (period_s * 1_000_000_000).checked_div(count.into())?;
            Some(Rate {
                interval_ns,
                lead_ns_max: (interval_ns * u64::from(count)).saturating_mul(multiplier.into()),
            })
        };
        let object = (&origin.kind, &origin.namespace, &origin.name);
        Ok(Self {
            origin: BuildHasherDefault::<DefaultHasher>::default().hash_one(object),
            rates: [rate(spec.per_second, 1), rate(spec.per_minute, 60)],
            concurrent: (spec.concurrent > 0).then_some(spec.concurrent),
            exempt: Networks::new(&spec.exempt_networks)?,
        })
    }
}

impl Limiter {
    /// Counts a request of `client`'s [network](client_network). `now` is the time since any fixed moment. There is a
    /// permit if the limit counts concurrent requests.
    ///
    /// # Errors
    /// The request exceeds a limit and was not counted. The error is how long the client should wait.
    pub fn admit(
        self: &Arc<Self>,
        limit: &RateLimit,
        client: IpAddr,
        now: Duration,
    ) -> Result<Option<Permit>, Duration> {
        if limit.exempt.contains(client) {
            return Ok(None);
        }
        let client = client_network(client);
        let origin = limit.origin;
        let key = Key { origin, client };
        let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let mut shard = self.shard(&key);
        if shard.len() >= SHARD_CLIENTS_MAX && !shard.contains_key(&key) {
            forget_half(&mut shard, now_ns);
        }
        let account = shard.entry(key).or_default();
        let mut due_ns = account.due_ns;
        for (due_ns, rate) in due_ns.iter_mut().zip(limit.rates) {
            let Some(rate) = rate else { continue };
            let latest_ns = now_ns.saturating_add(rate.lead_ns_max);
            *due_ns = now_ns.max(*due_ns).saturating_add(rate.interval_ns);
            if *due_ns > latest_ns {
                return Err(Duration::from_nanos(*due_ns - latest_ns));
            }
        }
        if limit.concurrent.is_some_and(|max| account.running >= max) {
            return Err(Duration::from_secs(1));
        }
        account.due_ns = due_ns;
        Ok(limit.concurrent.map(|_| {
            account.running += 1;
            let limiter = self.clone();
            Permit { limiter, key }
        }))
    }

    fn shard(&self, key: &Key) -> MutexGuard<'_, HashMap<Key, Account>> {
        let hash = foldhash::quality::FixedState::default().hash_one(key);
        let shard = &self.shards[hash as usize % SHARDS];
        shard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        let shards = self.shards.iter();
        shards.map(|shard| shard.lock().unwrap().capacity()).sum()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(account) = self.limiter.shard(&self.key).get_mut(&self.key) {
            account.running = account.running.saturating_sub(1);
        }
    }
}

/// Keeps the clients with running requests, and then those that are furthest ahead.
fn forget_half(shard: &mut HashMap<Key, Account>, now_ns: u64) {
    let debt = |account: &Account| {
        let due_ns = account.due_ns[0].max(account.due_ns[1]);
        (account.running, due_ns.saturating_sub(now_ns))
    };
    // Removing in place would leave tombstones, which make the table grow.
    let mut accounts: Vec<_> = shard.drain().collect();
    let half = accounts.len() / 2;
    accounts.select_nth_unstable_by_key(half, |(_, account)| debt(account));
    shard.extend(accounts.drain(half..).filter(|(_, a)| debt(a) != (0, 0)));
}
