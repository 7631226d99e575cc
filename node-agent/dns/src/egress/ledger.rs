//! Records which client got which address, and until when. The map's entries follow from these leases.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

/// A client may hold one in this many of the leases that other clients leave free.
const SHARE_DIVISOR: usize = 8;
/// A client may hold this many while any lease is free, or another client holds more.
/// A name must hold at least 100 addresses of each family.
const SHARE_MIN: usize = 256;

/// A VPC and an address in it.
pub(super) type Location = (u32, IpAddr);

/// Identifies a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) location: Location,
    /// The id of the pattern that the name matches.
    pub(super) pattern: u64,
    /// `None` if the address was found in the cache or in the map.
    pub(super) client: Option<IpAddr>,
}

/// A client's claim to an address.
#[derive(Debug)]
pub(super) struct Lease {
    /// The name that was last asked for. `None` if the address was found in the map.
    pub(super) name: Option<Arc<str>>,
    /// The tick of the map's clock at which the lease ends.
    pub(super) until: u32,
    /// The number of its last grant.
    turn: u64,
}

/// The outcome of [`Ledger::grant`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Granted {
    Yes,
    /// This lease has ended for it. It was the oldest of a client that had used up its share.
    Instead(Key),
    No,
}

/// All leases.
#[derive(Debug)]
pub(super) struct Ledger {
    capacity: usize,
    leases: BTreeMap<Key, Lease>,
    /// Each client's leases, by their turns.
    of_clients: HashMap<Option<IpAddr>, BTreeMap<u64, Key>>,
    turn: u64,
}

impl Ledger {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            leases: BTreeMap::new(),
            of_clients: HashMap::new(),
            turn: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.leases.len()
    }

    /// All leases, sorted by location and pattern.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &Lease)> {
        self.leases.iter()
    }

    /// Makes or extends a lease.
    pub(super) fn grant(&mut self, key: Key, name: &Arc<str>, until: u32) -> Granted {
        let mut granted = Granted::Yes;
        if !self.leases.contains_key(&key) && !self.has_space_for(key.client) {
            let Some(oldest) = key.client.and_then(|client| self.yielding_to(client)) else {
                return Granted::No;
            };
            self.remove(&oldest);
            granted = Granted::Instead(oldest);
        }
        self.insert(key, Some(Arc::clone(name)), until);
        granted
    }

    /// Ends all leases of a pattern at a location.
    pub(super) fn revoke(&mut self, location: Location, pattern: u64) {
        let keys = self.at(location).map(|(key, _)| *key);
        for key in Vec::from_iter(keys.filter(|key| key.pattern == pattern)) {
            self.remove(&key);
        }
    }

    /// Takes over the patterns that the map holds at a location, unless leases cover them. Another process wrote those.
    pub(super) fn adopt(&mut self, location: Location, held: &Slots) {
        let known = self.slots(location);
        for (&pattern, &until) in held {
            if known.get(&pattern).is_none_or(|known| *known < until) {
                let client = None;
                self.insert(
                    Key {
                        location,
                        pattern,
                        client,
                    },
                    None,
                    until,
                );
            }
        }
    }

    /// The patterns that have a lease at a location.
    pub(super) fn slots(&self, location: Location) -> Slots {
        let mut slots = Slots::new();
        for (key, lease) in self.at(location) {
            let until = slots.entry(key.pattern).or_default();
            *until = lease.until.max(*until);
        }
        slots
    }

    /// Removes the leases that have ended at the tick `now`. Returns their locations, each with one of its names.
    pub(super) fn expire(&mut self, now: u32) -> BTreeMap<Location, Option<Arc<str>>> {
        let ended = self.iter().filter(|(_, lease)| lease.until <= now);
        let mut locations = BTreeMap::new();
        for key in Vec::from_iter(ended.map(|(key, _)| *key)) {
            let name = self.remove(&key).and_then(|lease| lease.name);
            locations.insert(key.location, name);
        }
        locations
    }

    fn at(&self, location: Location) -> impl Iterator<Item = (&Key, &Lease)> {
        let (pattern, client) = (0, None);
        let from = self.leases.range(
            Key {
                location,
                pattern,
                client,
            }..,
        );
        from.take_while(move |(key, _)| key.location == location)
    }

    fn has_space_for(&self, client: Option<IpAddr>) -> bool {
        let own = self.of_clients.get(&client).map_or(0, BTreeMap::len);
        let left_by_others = self.capacity.saturating_sub(self.len() - own);
        own < left_by_others.min(SHARE_MIN.max(left_by_others / SHARE_DIVISOR))
    }

    /// The lease that ends for a client without space: its own oldest. A client below [`SHARE_MIN`] takes the oldest
    /// of the largest client above it, or a few dozen pods could use up the node's leases. Leases without a client may
    /// serve any pod, so none of them yields.
    fn yielding_to(&self, client: IpAddr) -> Option<Key> {
        let mut leases = self.of_clients.get(&Some(client));
        if leases.is_none_or(|own| own.len() < SHARE_MIN) {
            let all = self.of_clients.iter();
            let large = all.filter(|(one, held)| one.is_some() && held.len() > SHARE_MIN);
            let largest = large.map(|(_, held)| held).max_by_key(|held| held.len());
            leases = largest.or(leases);
        }
        leases?.values().next().copied()
    }

    /// An earlier response may have promised a longer time, so a lease never gets shorter.
    fn insert(&mut self, key: Key, name: Option<Arc<str>>, until: u32) {
        let before = self.remove(&key);
        let until = before.map_or(until, |before| before.until.max(until));
        self.turn += 1;
        let turn = self.turn;
        self.leases.insert(key, Lease { name, until, turn });
        let own = self.of_clients.entry(key.client).or_default();
        own.insert(turn, key);
    }

    fn remove(&mut self, key: &Key) -> Option<Lease> {
        let lease = self.leases.remove(key)?;
        let own = self.of_clients.get_mut(&key.client)?;
        own.remove(&lease.turn);
        if own.is_empty() {
            self.of_clients.remove(&key.client);
        }
        Some(lease)
    }
}

/// The patterns of one location, each with the tick at which it ends.
pub(super) type Slots = BTreeMap<u64, u32>;

#[cfg(test)]
mod tests;
