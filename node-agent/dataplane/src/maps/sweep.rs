//! Removes expired flow entries and counts the remaining ones.
//!
//! The programs never expire flow entries. The flow table and `nat` evict nothing, so a flood cannot
//! end a live connection. Every few seconds a sweep reads all entries, in batches and without a
//! lock, and removes those that have been idle for longer than their state allows. It also counts
//! each backend's connections, and finds the entries that settling tables still wait for
//! ([`fairlead_plan::tables::moving`]).

mod inherited;
mod masqueraded;

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use fairlead_dataplane_common::{AffinityEntry, AffinityKey, FlowKey, NatEntry, hash};
use fairlead_plan::desired::Timeouts;
use fairlead_plan::sweep::{Rules, Swept};

use super::SweptMaps;
use super::entries::Entries;
use crate::kernel::jiffies::Jiffies;
use crate::kernel::sys;

/// The maximum number of removals per map and sweep: at worst 1 s of CPU time. The next sweep
/// removes the rest. A flow table of more than the default capacity gets proportionally more.
const REMOVALS_MAX: usize = 1 << 16;

impl SweptMaps {
    /// Whether a flow has a flow entry.
    fn is_tracked(&self, rules: &Rules, flow: &FlowKey) -> io::Result<bool> {
        let entry = self.flows.get(hash::wide(&rules.desired.seed, flow))?;
        Ok(entry.is_some_and(|entry| entry.flow == *flow))
    }
}

/// Removes expired entries, and returns a summary of the remaining flows.
pub(crate) fn sweep(maps: &SweptMaps, rules: &Rules, jiffies: &Jiffies) -> io::Result<Swept> {
    let mut swept = Swept::new(rules);
    let translations = Translations::read(&maps.nat)?;
    let mut expired = Vec::new();
    let removals_max = REMOVALS_MAX.max(maps.flows.capacity() as usize / 4);
    let now = jiffies.now()?;
    maps.flows.sweep(|key, entry| {
        // A translated flow lives as long as either side sends.
        let seen = translations.seen(&entry.flow).max(entry.seen_jiffies);
        let age = Duration::from_secs(jiffies.age(seen, now).into());
        if age >= rules.lifetime(entry) && expired.len() < removals_max {
            expired.push((key, entry.seen_jiffies));
        } else {
            swept.count(rules, entry);
        }
    })?;
    // A packet may have arrived since the entry was read.
    swept.removed += maps.flows.remove_idle(&expired)?;
    translations.sweep(maps, rules, jiffies)?;
    swept.translations = translations.by_flow.len();
    swept.affinities = sweep_affinity(&maps.affinity, rules)?;
    swept.masqueraded = masqueraded::sweep(maps, jiffies)?;
    Ok(swept)
}

/// The keys and timestamps of the entries in `nat`, by the client's flow.
struct Translations {
    by_flow: HashMap<FlowKey, (FlowKey, u64)>,
}

impl Translations {
    fn read(nat: &Entries<FlowKey, NatEntry>) -> io::Result<Self> {
        let mut by_flow = HashMap::new();
        nat.for_each_batch(|batch| {
            for (key, entry) in batch {
                by_flow.insert(flow_of(key, entry), (*key, entry.seen_jiffies));
            }
        })?;
        Ok(Self { by_flow })
    }

    /// The time of the server's last packet in `flow`; 0 if the flow is not translated.
    fn seen(&self, flow: &FlowKey) -> u64 {
        self.by_flow.get(flow).map_or(0, |(_, seen)| *seen)
    }

    /// Removes translations that have no flow entry. Keeps recent ones, because a new flow may get
    /// its entry a moment later.
    fn sweep(&self, maps: &SweptMaps, rules: &Rules, jiffies: &Jiffies) -> io::Result<()> {
        let now = jiffies.now()?;
        let mut removed = 0;
        for (flow, (key, seen)) in &self.by_flow {
            let age = Duration::from_secs(jiffies.age(*seen, now).into());
            if removed < REMOVALS_MAX
                && age >= Timeouts::OPENING
                && !maps.is_tracked(rules, flow)?
            {
                remove_unless_tracked(maps, rules, flow, key, *seen)?;
                removed += 1;
            }
        }
        Ok(())
    }
}

/// Removes the `nat` entry of `flow`, but restores it if the flow is tracked afterwards. A
/// restarted flow may just have reused the entry, and the programs would not check for it again.
fn remove_unless_tracked(
    maps: &SweptMaps,
    rules: &Rules,
    flow: &FlowKey,
    key: &FlowKey,
    seen: u64,
) -> io::Result<()> {
    let Some(entry) = maps
        .nat
        .get(key)?
        .filter(|entry| entry.seen_jiffies == seen)
    else {
        return Ok(());
    };
    maps.nat.remove(key)?;
    if maps.is_tracked(rules, flow)? {
        maps.nat.add(key, &entry)?;
    }
    Ok(())
}

/// The flow (client → VIP) whose replies match this entry of `nat`.
pub(super) fn flow_of(key: &FlowKey, entry: &NatEntry) -> FlowKey {
    FlowKey {
        source: entry.client,
        destination: entry.vip,
        source_port_be: entry.client_port_be,
        destination_port_be: entry.vip_port_be,
        ..*key
    }
}

/// Returns the number of entries that it found.
fn sweep_affinity(
    affinity: &Entries<AffinityKey, AffinityEntry>,
    rules: &Rules,
) -> io::Result<usize> {
    let now = sys::coarse_now()?;
    let (mut expired, mut found) = (Vec::new(), 0);
    affinity.for_each_batch(|batch| {
        found += batch.len();
        for (key, entry) in batch {
            let lifetime = rules.affinity_lifetime(key, entry);
            let age = now.saturating_sub(Duration::from_nanos(entry.seen_ns));
            if age > lifetime && expired.len() < REMOVALS_MAX {
                expired.push((*key, entry.seen_ns));
            }
        }
    })?;
    for (key, seen) in expired {
        affinity.remove_if(&key, |entry| entry.seen_ns == seen)?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
