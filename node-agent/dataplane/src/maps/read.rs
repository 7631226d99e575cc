//! Reads the maps for plans and views.

use std::collections::{BTreeMap, HashMap};
use std::os::fd::AsFd;

use aya::Pod;
use aya::maps::{HashMap as HashTable, IterableMap, MapData, PerCpuArray};
use fairlead_dataplane_common::{
    BackendStats, Counter, DropReason, DropSample, DropStats, EndpointEntry, EndpointKey,
    FlowEntry, FlowKey, LoadEntry, NatEntry, ServiceStats, TrackEntry, maps as names,
};
use fairlead_plan::tables::lut;

use super::Tables;
use super::access::collect;
use super::entries::Entries;
use super::error::Error;
use crate::kernel::sys;

impl Tables {
    /// The elements of a range of the LUT.
    pub fn read_table(&self, range: lut::Range) -> Result<Vec<u32>, Error> {
        // An entry that the agent did not write may point outside the LUT. Treat it as empty.
        let end = range.offset.checked_add(range.len);
        if end.is_none_or(|end| end > self.lut.capacity()) {
            return Ok(Vec::new());
        }
        self.lut
            .read(range.offset, range.len as usize)
            .map_err(Error::of("read", names::LUT))
    }

    /// The pods that packets can reach.
    pub fn reachable_pods(&self) -> Result<Vec<(EndpointKey, EndpointEntry)>, Error> {
        let mut all = Vec::new();
        Entries::of(self.endpoints.map().fd().as_fd())
            .and_then(|entries| entries.for_each_batch(|batch| all.extend_from_slice(batch)))
            .map_err(Error::of("read", names::ENDPOINTS))?;
        Ok(all)
    }

    /// Up to `limit` flows from clients to local pods, keyed by the reply direction.
    pub fn service_flows(&self, limit: usize) -> Result<Vec<(FlowKey, FlowEntry)>, Error> {
        let taken = flows(&self.replies, names::REPLIES, limit)?;
        let newcomers = flows(&self.newcomers, names::NEWCOMERS, limit)?;
        // An accepted flow leaves a stale entry in `newcomers`, so `replies` takes precedence.
        let mut all: HashMap<FlowKey, FlowEntry> = newcomers.into_iter().collect();
        all.extend(taken);
        Ok(all.into_iter().take(limit).collect())
    }

    /// Up to `limit` masqueraded flows, keyed by the pod's outgoing packets.
    pub fn masqueraded_flows(&self, limit: usize) -> Result<Vec<(FlowKey, FlowEntry)>, Error> {
        flows(&self.snat_out, names::SNAT_OUT, limit)
    }

    /// Up to `limit` tracked flows, keyed by the client's packets.
    pub fn tracked_flows(&self, limit: usize) -> Result<Vec<(FlowKey, TrackEntry)>, Error> {
        let mut flows = Vec::new();
        let read = self.flows.for_each(|_, entry| {
            if flows.len() < limit {
                flows.push((entry.flow, *entry));
            }
        });
        read.map_err(Error::of("read", names::FLOWS))?;
        Ok(flows)
    }

    /// Up to `limit` nat flows, keyed by the real server's replies.
    pub fn translated_flows(&self, limit: usize) -> Result<Vec<(FlowKey, NatEntry)>, Error> {
        flows(&self.nat, names::NAT, limit)
    }

    /// A service's own counters plus those of the backend slots in `backends`, summed over all
    /// CPUs.
    pub fn stats_of_service(
        &self,
        slot: u32,
        backends: impl IntoIterator<Item = u32>,
    ) -> Result<ServiceStats, Error> {
        let mut sum = Self::sum(&self.service_stats, names::SERVICE_STATS, slot, |a, b| {
            a.plus(b)
        })?;
        for backend in backends {
            sum = sum.plus_backend(&self.stats_of_backend(backend)?);
        }
        Ok(sum)
    }

    /// The service slots below `end` that have counts of their own, each with their sum.
    pub(crate) fn used_services(&self, end: u32) -> Result<Vec<(u32, u64)>, Error> {
        /// Slots per system call. Each slot has one set of counters per CPU.
        const BATCH: u32 = 1_024;
        let map = self.service_stats.map().fd();
        let mut used = Vec::new();
        for first in (0..end).step_by(BATCH as usize) {
            let count = BATCH.min(end - first);
            let stats = sys::read_per_cpu::<ServiceStats>(map.as_fd(), first, count as usize);
            let stats = stats.map_err(Error::of("read", names::SERVICE_STATS))?;
            let sums = (0..count).map(|index| {
                let of_cpus = stats.of(index as usize).iter();
                let counts = of_cpus.map(|it| it.packets + it.connections + it.drops + it.resets);
                (first + index, counts.sum::<u64>())
            });
            used.extend(sums.filter(|(_, sum)| *sum > 0));
        }
        Ok(used)
    }

    /// A backend's counters, summed over all CPUs.
    pub fn stats_of_backend(&self, slot: u32) -> Result<BackendStats, Error> {
        Self::sum(&self.backend_stats, names::BACKEND_STATS, slot, |a, b| {
            a.plus(b)
        })
    }

    /// A drop reason's counters, summed over all CPUs.
    pub fn stats_of_drops(&self, reason: u32) -> Result<DropStats, Error> {
        Self::sum(&self.drops, names::DROPS, reason, |a, b| DropStats {
            packets: a.packets + b.packets,
            bytes: a.bytes + b.bytes,
        })
    }

    /// Drops by service slot and reason, summed over all CPUs.
    pub fn drops_by_service(&self) -> Result<BTreeMap<(u32, DropReason), u64>, Error> {
        let mut drops = BTreeMap::new();
        for entry in self.service_drops.iter() {
            let (key, counts) = entry.map_err(Error::of("read", names::SERVICE_DROPS))?;
            if let Some(reason) = DropReason::from_number(key.reason) {
                drops.insert((key.service, reason), counts.iter().sum());
            }
        }
        Ok(drops)
    }

    /// The last dropped packet for each reason and service slot. The slot is `None` if the packet
    /// was dropped before its service was known.
    pub fn drop_samples(&self) -> Result<BTreeMap<(DropReason, Option<u32>), DropSample>, Error> {
        let mut samples = BTreeMap::new();
        for entry in self.drop_samples.iter() {
            let (key, sample) = entry.map_err(Error::of("read", names::DROP_SAMPLES))?;
            if let Some(reason) = DropReason::from_number(key.reason) {
                samples.insert((reason, key.service.checked_sub(1)), sample);
            }
        }
        Ok(samples)
    }

    /// A counter of events other than drops, summed over all CPUs.
    pub fn count_of(&self, counter: Counter) -> Result<u64, Error> {
        Self::sum(&self.counters, names::COUNTERS, counter as u32, |a, b| {
            a + b
        })
    }

    /// A backend's load; zero unless its scheduler uses loads.
    pub fn load(&self, slot: u32) -> Result<LoadEntry, Error> {
        self.loads
            .get(slot)
            .map_err(Error::of("read", names::LOADS))
    }

    fn sum<V: Pod + Default>(
        array: &PerCpuArray<MapData, V>,
        name: &'static str,
        index: u32,
        add: impl Fn(V, &V) -> V,
    ) -> Result<V, Error> {
        let values = array.get(&index, 0).map_err(Error::of("read", name))?;
        Ok(values.iter().fold(V::default(), add))
    }
}

fn flows<K: Pod, V: Pod>(
    table: &HashTable<MapData, K, V>,
    name: &'static str,
    limit: usize,
) -> Result<Vec<(K, V)>, Error> {
    collect(table.iter().take(limit), name)
}
