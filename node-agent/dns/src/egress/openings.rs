//! Keeps the map equal to the leases.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    error::Error,
    io,
    net::IpAddr,
    os::fd::OwnedFd,
    sync::Arc,
};

use aya::maps::MapError;
use fairlead_dataplane_common::{maps::POLICY_NAMES_MAX, named::SLOTS};

use super::{
    ledger::{Granted, Key, Ledger, Location, Slots},
    map::{self, Map},
    patterns::Patterns,
    shares,
};

/// Half of the map is for addresses with leases, and half for lapsed ones. A write therefore always finds space.
const LEASES_MAX: usize = POLICY_NAMES_MAX as usize / 2;
/// How long an address stays in the map after its last lease, in ticks: about a day. It admits no new connection then,
/// but still covers open ones that the programs check again.
const LAPSED_TICKS: u32 = 80_000;

/// Why a client may be denied an address that it was given.
#[derive(Debug, thiserror::Error)]
pub(super) enum Shortage {
    #[error(
        "the node's table of addresses is full; use narrower wildcards, or a shorter dns_grace_seconds"
    )]
    Full,
    #[error(
        "the address already serves {SLOTS} names of egress rules, and the rule's namespace or the cluster's \
         policies have their share of them; replace some of them by a wildcard"
    )]
    Slots,
    #[error("the map cannot be used ({0}); restart the agent")]
    Map(String),
}

impl From<MapError> for Shortage {
    fn from(error: MapError) -> Self {
        let cause = error.source().map(|cause| format!(": {cause}"));
        Self::Map(format!("{error}{}", cause.unwrap_or_default()))
    }
}

/// Something that was open, and has made space for a new lease.
pub(super) enum Loss {
    /// A client's oldest lease.
    Lease { client: IpAddr, address: IpAddr },
    /// The slot of this pattern, at the new lease's address.
    Slot(u64),
}

/// An address that has an entry in the map, but no lease.
struct Lapsed {
    /// The tick at which its last lease ended.
    since: u32,
    /// The name of its last lease.
    name: Option<Arc<str>>,
}

/// The addresses that are open for the patterns of egress rules.
pub(super) struct Openings {
    pub(super) patterns: Patterns,
    /// See [`NamePatterns::owners`](crate::NamePatterns::owners).
    pub(super) owners: BTreeMap<u64, BTreeSet<String>>,
    pub(super) ledger: Ledger,
    lapsed: BTreeMap<Location, Lapsed>,
    map: Result<Map, String>,
}

impl Default for Openings {
    fn default() -> Self {
        Self {
            patterns: Patterns::default(),
            owners: BTreeMap::new(),
            ledger: Ledger::new(LEASES_MAX),
            lapsed: BTreeMap::new(),
            map: Err("it is not open".to_owned()),
        }
    }
}

impl Openings {
    pub(super) fn has_map(&self) -> bool {
        self.map.is_ok()
    }

    /// Whether [`Self::sweep`] has nothing to do.
    pub(super) fn is_idle(&self) -> bool {
        self.ledger.len() == 0 && self.lapsed.is_empty()
    }

    /// Uses this map from now on. Takes over what other processes have written there, and writes all leases, because it
    /// may be a new map.
    pub(super) fn attach(&mut self, descriptor: io::Result<OwnedFd>) -> Result<(), Shortage> {
        let map = descriptor.map_err(MapError::IoError).and_then(Map::open);
        let map = map.inspect_err(|error| {
            if !self.has_map() {
                self.map = Err(error.to_string());
            }
        })?;
        let mut locations = map.locations()?;
        self.map = Ok(map);
        locations.extend(self.ledger.iter().map(|(key, _)| key.location));
        locations.sort_unstable();
        locations.dedup();
        let now = map::now();
        for location in locations {
            let held = self.adopt(location, now)?;
            if !self.ledger.slots(location).is_empty() {
                self.write(location, &held, now)?;
            } else if let Some(&since) = held.values().max() {
                let name = None;
                self.lapsed
                    .entry(location)
                    .or_insert(Lapsed { since, name });
            }
        }
        Ok(())
    }

    /// The leases and lapsed addresses whose names are known, each as its location, client, name and end.
    pub(super) fn named(&self) -> impl Iterator<Item = (Location, Option<IpAddr>, &Arc<str>, u32)> {
        let leased = self.ledger.iter().filter_map(|(key, lease)| {
            Some((key.location, key.client, lease.name.as_ref()?, lease.until))
        });
        let lapsed = self.lapsed.iter();
        leased.chain(
            lapsed.filter_map(|(location, one)| {
                Some((*location, None, one.name.as_ref()?, one.since))
            }),
        )
    }

    /// Opens a location for a pattern until the tick `until`.
    pub(super) fn open(
        &mut self,
        key: Key,
        name: &Arc<str>,
        until: u32,
    ) -> Result<Option<Loss>, Shortage> {
        let now = map::now();
        let held = self.adopt(key.location, now)?;
        if until <= now {
            self.recall(key, name, &held, now)?;
            return Ok(None);
        }
        let mut others = self.ledger.slots(key.location);
        others.retain(|&pattern, until| {
            pattern != key.pattern && *until > now && self.patterns.has(pattern)
        });
        let loser = (others.len() >= SLOTS).then(|| {
            let others = Vec::from_iter(others.into_keys());
            shares::loser(&self.owners, &others, key.pattern)
        });
        if loser == Some(key.pattern) {
            return Err(Shortage::Slots);
        }
        let lost = match self.ledger.grant(key, name, until) {
            Granted::No => return Err(Shortage::Full),
            Granted::Yes => None,
            Granted::Instead(lost) => Some(lost),
        };
        if let Some(pattern) = loser {
            self.ledger.revoke(key.location, pattern);
        }
        if let Some(Key { location, .. }) = lost.filter(|lost| lost.location != key.location) {
            let slots = arrange(
                &self.ledger.slots(location),
                &Slots::new(),
                &self.patterns,
                now,
            );
            self.map()?.put(location, &slots)?;
        }
        self.write(key.location, &held, now)?;
        let lease = lost.and_then(|lost| {
            let (client, (_, address)) = (lost.client?, lost.location);
            Some(Loss::Lease { client, address })
        });
        Ok(loser.map(Loss::Slot).or(lease))
    }

    /// Forgets the leases that have ended, and removes the oldest lapsed entries. The programs compare the time
    /// themselves, so a late sweep allows nothing.
    pub(super) fn sweep(&mut self) -> Result<(), Shortage> {
        let now = map::now();
        for (location, name) in self.ledger.expire(now) {
            if self.ledger.slots(location).is_empty() {
                self.lapsed.insert(location, Lapsed { since: now, name });
            }
        }
        let lapsed = self
            .lapsed
            .iter()
            .map(|(location, one)| (one.since, *location));
        for location in to_forget(lapsed.collect(), LEASES_MAX, now) {
            self.lapsed.remove(&location);
            self.map()?.put(location, &Slots::new())?;
        }
        Ok(())
    }

    /// Adds an expired slot if there is space, for connections that are older than the pattern.
    fn recall(
        &mut self,
        key: Key,
        name: &Arc<str>,
        held: &Slots,
        now: u32,
    ) -> Result<(), Shortage> {
        if held.is_empty() {
            if self.lapsed.len() >= LEASES_MAX {
                return Ok(());
            }
            let name = Some(Arc::clone(name));
            self.lapsed
                .insert(key.location, Lapsed { since: now, name });
        }
        let mut wanted = held.clone();
        // The programs' coarse clock may still be in the previous tick.
        wanted.entry(key.pattern).or_insert(now - 1);
        let slots = arrange(
            &self.ledger.slots(key.location),
            &wanted,
            &self.patterns,
            now,
        );
        Ok(self.map()?.put(key.location, &slots)?)
    }

    /// Returns the map's slots for a location, and gives the live ones a lease. During an upgrade two processes write.
    fn adopt(&mut self, location: Location, now: u32) -> Result<Slots, Shortage> {
        let held = self.map()?.get(location)?;
        let mut live = held.clone();
        live.retain(|_, until| *until > now);
        self.ledger.adopt(location, &live);
        Ok(held)
    }

    fn write(&mut self, location: Location, held: &Slots, now: u32) -> Result<(), Shortage> {
        self.lapsed.remove(&location);
        let slots = arrange(&self.ledger.slots(location), held, &self.patterns, now);
        if slots != *held {
            self.map()?.put(location, &slots)?;
        }
        Ok(())
    }

    fn map(&mut self) -> Result<&mut Map, Shortage> {
        self.map.as_mut().map_err(|why| Shortage::Map(why.clone()))
    }
}

/// The slots for one address: those of its leases, and the expired ones that it holds. If they do not all fit,
/// patterns that no rule has yield first, and then those that end soonest.
fn arrange(leased: &Slots, held: &Slots, patterns: &Patterns, now: u32) -> Slots {
    let mut all = held.clone();
    all.retain(|_, until| *until <= now);
    all.extend(leased);
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|&(pattern, until)| Reverse((patterns.has(pattern), until)));
    all.into_iter().take(SLOTS).collect()
}

/// Returns the locations that lapsed too long ago, or the oldest beyond `count_max`. `all` has the tick at which each lapsed.
fn to_forget(mut all: Vec<(u32, Location)>, count_max: usize, now: u32) -> Vec<Location> {
    let is_old = |(since, _): &&(u32, Location)| now.saturating_sub(*since) > LAPSED_TICKS;
    let count = all.iter().filter(is_old).count();
    let count = count.max(all.len().saturating_sub(count_max));
    if count > 0 {
        all.sort_unstable();
    }
    all[..count].iter().map(|(_, location)| *location).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_slots_stay_until_live_ones_need_the_space() {
        let ids = (1..100).map(|id| (format!("{id}.example"), id));
        let patterns = Patterns::new(&ids.collect());
        // The second is live, but has lost its lease.
        let held = Slots::from([(1, 5), (2, 50), (3, 5)]);
        let arranged = arrange(&[(3, 60), (100, 90)].into(), &held, &patterns, 10);
        assert_eq!(arranged, [(1, 5), (3, 60), (100, 90)].into());
        let many = Slots::from_iter((10..).take(SLOTS).map(|id| (id, 20)));
        let mut leased = many.clone();
        leased.insert(100, 90);
        assert_eq!(arrange(&leased, &held, &patterns, 10), many);
    }

    #[test]
    fn oldest_lapsed_addresses_go_first() {
        let location = |last: u8| (0, IpAddr::from([192, 0, 2, last]));
        let lapsed = [(30, location(1)), (10, location(2)), (20, location(3))];
        for (count_max, now, expected) in [
            (3, 40, vec![]),
            (1, 40, vec![location(2), location(3)]),
            (3, LAPSED_TICKS + 11, vec![location(2)]),
        ] {
            assert_eq!(to_forget(lapsed.to_vec(), count_max, now), expected);
        }
    }
}
