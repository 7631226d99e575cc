//! The dataplane's map `policy_names`, and its clock.

use std::{io, os::fd::OwnedFd, time::Duration};

use aya::maps::{self, HashMap, MapData, MapError};
use fairlead_dataplane_common::{
    EndpointKey, identity_of, identity_words,
    named::{Patterns, Slot, ticks},
};
use nix::time::ClockId;

use super::ledger::{Location, Slots};

/// The pinned map. It outlives this process.
pub(super) struct Map(HashMap<MapData, EndpointKey, Patterns>);

impl Map {
    pub(super) fn open(descriptor: OwnedFd) -> Result<Self, MapError> {
        HashMap::try_from(maps::Map::HashMap(MapData::from_fd(descriptor)?)).map(Self)
    }

    /// All locations that have an entry.
    pub(super) fn locations(&self) -> Result<Vec<Location>, MapError> {
        let keys = self.0.keys();
        keys.map(|key| key.map(|key| (key.vpc, key.address.into())))
            .collect()
    }

    /// The slots of a location, including expired ones.
    pub(super) fn get(&self, location: Location) -> Result<Slots, MapError> {
        let held = match self.0.get(&key(location), 0) {
            Err(MapError::KeyNotFound) => return Ok(Slots::new()),
            held => held?,
        };
        let used = held.slots.iter().filter(|slot| slot.until != 0);
        let slots = used.map(|slot| (identity_of(slot.pattern), slot.until));
        Ok(slots.collect())
    }

    /// Replaces the slots of a location. Without slots it loses its entry.
    pub(super) fn put(&mut self, location: Location, slots: &Slots) -> Result<(), MapError> {
        if slots.is_empty() {
            return match self.0.remove(&key(location)) {
                Err(MapError::SyscallError(failed))
                    if failed.io_error.kind() == io::ErrorKind::NotFound =>
                {
                    Ok(())
                }
                removed => removed,
            };
        }
        let mut value = Patterns::default();
        for (slot, (&pattern, &until)) in value.slots.iter_mut().zip(slots) {
            let pattern = identity_words(pattern);
            *slot = Slot { pattern, until };
        }
        self.0.insert(&key(location), &value, 0)
    }
}

/// The present time in [`ticks`].
pub(super) fn now() -> u32 {
    ticks(monotonic().as_nanos() as u64)
}

/// The first tick that begins `seconds` after a moment that is `age` ago.
pub(super) fn deadline(age: Duration, seconds: u32) -> u32 {
    let time = monotonic().saturating_sub(age) + Duration::from_secs(seconds.into());
    ticks(time.as_nanos() as u64) + 1
}

/// The seconds from now until a tick begins.
pub(super) fn seconds_until(tick: u32) -> u64 {
    let ns_per_tick = (1_u64 << 40) / u64::from(ticks(1 << 40));
    let begins = Duration::from_nanos(u64::from(tick) * ns_per_tick);
    begins.saturating_sub(monotonic()).as_secs()
}

fn monotonic() -> Duration {
    let time = ClockId::CLOCK_MONOTONIC.now();
    time.expect("every Linux has this clock").into()
}

fn key((vpc, address): Location) -> EndpointKey {
    let address = address.into();
    EndpointKey { address, vpc }
}
