//! Corrects, resets and merges the counters that the programs keep.

use std::collections::HashMap;

use aya::Pod;
use aya::maps::{MapData, PerCpuArray, PerCpuValues};
use fairlead_dataplane_common::{
    BackendStats, DropReason, DropSampleKey, FlowCount, LoadEntry, ServiceDropKey, ServiceStats,
    maps as names,
};
use fairlead_plan::entries::Load;

use super::Tables;
use super::access::{absent_is_fine, write};
use super::error::Error;

impl Tables {
    /// Sets how many connections a backend has on this node.
    pub fn set_connections(&mut self, slot: u32, connections: u32) -> Result<(), Error> {
        let entry = self.load(slot)?;
        if entry.connections == connections {
            return Ok(());
        }
        let entry = LoadEntry {
            connections,
            ..entry
        };
        write(&mut self.loads, names::LOADS, slot, &[entry])
    }

    /// Sets the counts of flow entries: the total, and each service's by its slot.
    pub fn set_flow_counts(
        &mut self,
        of_all: usize,
        by_service: &HashMap<u32, u32>,
    ) -> Result<(), Error> {
        let held = self.flow_counts.read(0, names::FLOW_COUNTS_MAX as usize);
        let held = held.map_err(Error::of("read", names::FLOW_COUNTS))?;
        let of_services = by_service
            .iter()
            .map(|(slot, flows)| (FlowCount::of_service(*slot), *flows));
        let of_all = u32::try_from(of_all).unwrap_or(u32::MAX);
        for (index, flows) in of_services.chain([(FlowCount::OF_ALL, of_all)]) {
            let before = held.get(index as usize).copied().unwrap_or_default();
            if before.flows != flows {
                // This overwrites concurrent increments; the next sweep corrects the count.
                let entry = FlowCount { flows, ..before };
                write(&mut self.flow_counts, names::FLOW_COUNTS, index, &[entry])?;
            }
        }
        Ok(())
    }

    pub(super) fn write_load(&mut self, slot: u32, load: Load) -> Result<(), Error> {
        let entry = if load == Load::default() {
            LoadEntry::default()
        } else {
            LoadEntry {
                weight: load.weight,
                elsewhere: load.elsewhere,
                next: load.next,
                ..self.load(slot)?
            }
        };
        write(&mut self.loads, names::LOADS, slot, &[entry])
    }

    pub(super) fn reset_stats(&mut self, slot: u32) -> Result<(), Error> {
        let zeroes = vec![ServiceStats::default(); cpus(names::SERVICE_STATS)?];
        write_per_cpu(&mut self.service_stats, names::SERVICE_STATS, slot, zeroes)
    }

    pub(super) fn forget_drops(&mut self, slot: u32) -> Result<(), Error> {
        for reason in DropReason::ALL {
            let key = ServiceDropKey {
                service: slot,
                reason: *reason as u32,
            };
            absent_is_fine(self.service_drops.remove(&key), names::SERVICE_DROPS)?;
            let key = DropSampleKey {
                service: slot + 1,
                reason: *reason as u32,
            };
            absent_is_fine(self.drop_samples.remove(&key), names::DROP_SAMPLES)?;
        }
        Ok(())
    }

    pub(super) fn fold_stats(&mut self, slot: u32, service: Option<u32>) -> Result<(), Error> {
        let counted = self
            .backend_stats
            .get(&slot, 0)
            .map_err(Error::of("read", names::BACKEND_STATS))?;
        if counted.iter().all(|one| *one == BackendStats::default()) {
            return Ok(());
        }
        if let Some(service) = service {
            let before = self
                .service_stats
                .get(&service, 0)
                .map_err(Error::of("read", names::SERVICE_STATS))?;
            // This overwrites drops counted since the read, but `drops` still has them.
            let sums = before.iter().zip(counted.iter());
            let sums = sums.map(|(before, counted)| before.plus_backend(counted));
            let sums = sums.collect();
            write_per_cpu(&mut self.service_stats, names::SERVICE_STATS, service, sums)?;
        }
        let zeroes = vec![BackendStats::default(); counted.len()];
        write_per_cpu(&mut self.backend_stats, names::BACKEND_STATS, slot, zeroes)
    }
}

fn cpus(name: &'static str) -> Result<usize, Error> {
    let cpus =
        aya::util::nr_cpus().map_err(|(_, source)| Error::of("count CPUs for", name)(source))?;
    Ok(cpus.get() as usize)
}

fn write_per_cpu<V: Pod>(
    array: &mut PerCpuArray<MapData, V>,
    name: &'static str,
    slot: u32,
    values: Vec<V>,
) -> Result<(), Error> {
    let values = PerCpuValues::try_from(values).map_err(Error::of("write", name))?;
    array.set(slot, values, 0).map_err(Error::of("write", name))
}
