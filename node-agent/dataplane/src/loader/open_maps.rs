//! Opens the maps of the object, and checks their types and capacities.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use aya::maps::{Array, Map, MapData, MapError};
use aya::{Ebpf, Pod};
use fairlead_dataplane_common::flow_table::{WAYS, spill};
use fairlead_dataplane_common::{maps, recent};
use fairlead_plan::capacity::Capacities;

use super::constants::Constants;
use super::error::{Error, files, of};
use super::pins::pins_in;
use super::sizes::Sizes;
use crate::maps::entries::Entries;
use crate::maps::{Flows, Guards, Lut, Slots, SweptMaps, Tables};

/// The expected capacity of a map in [`Sizes`].
const ANY_SIZE: Option<u32> = None;

/// Opens the maps of an object: those pinned in the directory `pins`, or new ones. New maps get
/// `capacities`, and pinned ones keep their sizes.
pub fn open_object(
    object: &[u8],
    pins: Option<&Path>,
    capacities: Capacities,
) -> Result<Ebpf, Error> {
    match pins {
        Some(pins) => {
            let sizes = Sizes::pinned(pins, capacities)?;
            open_sized(object, &sizes, pins_in(pins, maps::ALL))
        }
        None => open_sized(object, &Sizes::of(capacities), []),
    }
}

/// Opens the maps of an object. Each map in `pins` is opened at its path, or created and pinned
/// there. `sizes` must agree with the maps that exist.
pub(super) fn open_sized(
    object: &[u8],
    sizes: &Sizes,
    pins: impl IntoIterator<Item = (&'static str, PathBuf)>,
) -> Result<Ebpf, Error> {
    let constants = Constants::of(sizes)?;
    let mut loader = constants.loader();
    for (name, size) in sizes.iter() {
        loader.map_max_entries(name, size);
    }
    for (name, path) in pins {
        loader.map_pin_path(name, path);
    }
    loader
        .load(object)
        .map_err(|error| Error::Load(Box::new(error)))
}

/// The handle of a map that holds data.
pub(super) fn data_of(map: &Map) -> Option<&MapData> {
    match map {
        Map::Array(data)
        | Map::PerCpuArray(data)
        | Map::HashMap(data)
        | Map::LruHashMap(data)
        | Map::PerCpuHashMap(data)
        | Map::LpmTrie(data)
        | Map::RingBuf(data) => Some(data),
        _ => None,
    }
}

fn flow_capacity(cells: &MapData) -> Result<u32, Error> {
    Ok(cells.info().map_err(of(maps::FLOW_CELLS))?.max_entries())
}

impl Tables {
    /// Opens a second set of handles to the maps pinned in `pins`, for readers. Loads no program.
    pub fn open(object: &[u8], pins: &Path) -> Result<Self, Error> {
        let capacities = Capacities {
            has_history: false,
            ..Capacities::SMALL
        };
        Self::take(&mut open_object(object, Some(pins), capacities)?)
    }

    pub(super) fn take(ebpf: &mut Ebpf) -> Result<Self, Error> {
        let flows = Flows::take(ebpf)?;
        let swept = SweptMaps {
            flows: flows.clone(),
            nat: entries(ebpf, maps::NAT)?,
            affinity: entries(ebpf, maps::AFFINITY)?,
            origins: entries(ebpf, maps::SOCKET_ORIGINS)?,
            snat_in: entries(ebpf, maps::SNAT_IN)?,
            snat_out: entries(ebpf, maps::SNAT_OUT)?,
            replies: entries(ebpf, maps::REPLIES)?,
            newcomers: entries(ebpf, maps::NEWCOMERS)?,
            policy_flows: entries(ebpf, maps::POLICY_FLOWS)?,
        };
        Ok(Self {
            swept,
            config: open(ebpf, maps::CONFIG, 1)?,
            meta: open(ebpf, maps::META, 1)?,
            frontends: Slots::take(ebpf, maps::FRONTENDS, 2 * maps::FRONTEND_BUCKETS)?,
            services: Slots::take(ebpf, maps::SERVICES, 2 * maps::SERVICES_MAX)?,
            lut: Lut::of(array(ebpf, maps::LUT, ANY_SIZE)?).map_err(of(maps::LUT))?,
            backends: Slots::take(ebpf, maps::BACKENDS, ANY_SIZE)?,
            backend_ids: open(ebpf, maps::BACKEND_IDS, maps::BACKENDS_MAX)?,
            nodes: Slots::take(ebpf, maps::NODES, maps::NODES_MAX)?,
            node_addresses: open(ebpf, maps::NODE_ADDRESSES, maps::NODES_MAX)?,
            node_ids: open(ebpf, maps::NODE_IDS, maps::NODES_MAX)?,
            endpoints: open(ebpf, maps::ENDPOINTS, maps::PODS_MAX)?,
            pods: open(ebpf, maps::PODS, maps::PODS_MAX)?,
            routes: open(ebpf, maps::ROUTES, maps::ROUTES_MAX)?,
            vip_prefixes: open(ebpf, maps::VIP_PREFIXES, maps::VIP_PREFIXES_MAX)?,
            next_hops: Slots::take(ebpf, maps::NEXT_HOPS, maps::NEXT_HOPS_MAX)?,
            routers: open(ebpf, maps::ROUTERS, maps::NEXT_HOPS_MAX)?,
            vpcs: open(ebpf, maps::VPCS, maps::VPCS_MAX)?,
            netns: open(ebpf, maps::NETNS, maps::PODS_MAX)?,
            netns_pods: open(ebpf, maps::NETNS_PODS, maps::PODS_MAX)?,
            floating: open(ebpf, maps::FLOATING, maps::FLOATING_MAX)?,
            replies: open(ebpf, maps::REPLIES, ANY_SIZE)?,
            newcomers: open(ebpf, maps::NEWCOMERS, ANY_SIZE)?,
            snat_out: open(ebpf, maps::SNAT_OUT, ANY_SIZE)?,
            snat_in: open(ebpf, maps::SNAT_IN, ANY_SIZE)?,
            port_plan: open(ebpf, maps::PORT_PLAN, 1)?,
            source_ports: Slots::take(ebpf, maps::SOURCE_PORTS, maps::SOURCE_PORTS_MAX)?,
            port_turns: open(ebpf, maps::PORT_TURNS, maps::PORT_TURNS_MAX)?,
            socket_origins: open(ebpf, maps::SOCKET_ORIGINS, ANY_SIZE)?,
            recent: open(ebpf, maps::RECENT, recent::words(flows.capacity()))?,
            recent_counts: open(ebpf, maps::RECENT_COUNTS, ANY_SIZE)?,
            flows,
            nat: open(ebpf, maps::NAT, ANY_SIZE)?,
            affinity: open(ebpf, maps::AFFINITY, ANY_SIZE)?,
            fragments: open(ebpf, maps::FRAGMENTS, maps::FRAGMENTS_MAX)?,
            identities: open(ebpf, maps::IDENTITIES, maps::IDENTITIES_MAX)?,
            subjects: open(ebpf, maps::SUBJECTS, maps::PODS_MAX)?,
            policies: open(ebpf, maps::POLICIES, maps::POLICIES_MAX)?,
            policy_blocks: open(ebpf, maps::POLICY_BLOCKS, maps::POLICY_BLOCKS_MAX)?,
            policy_tiers: open(ebpf, maps::POLICY_TIERS, maps::POLICY_TIERS_MAX)?,
            policy_names: open(ebpf, maps::POLICY_NAMES, maps::POLICY_NAMES_MAX)?,
            policy_flows: open(ebpf, maps::POLICY_FLOWS, ANY_SIZE)?,
            policy_counts: open(ebpf, maps::POLICY_COUNTS, maps::POLICY_COUNTS_MAX)?,
            epochs: open(ebpf, maps::EPOCHS, 1)?,
            source_ranges: open(ebpf, maps::SOURCE_RANGES, maps::SOURCE_RANGES_MAX)?,
            quic_servers: open(ebpf, maps::QUIC_SERVERS, maps::QUIC_SERVERS_MAX)?,
            guards: Guards(array(ebpf, maps::GUARDS, ANY_SIZE)?),
            debts: open(ebpf, maps::DEBTS, ANY_SIZE)?,
            turns: open(ebpf, maps::TURNS, ANY_SIZE)?,
            loads: Slots::take(ebpf, maps::LOADS, ANY_SIZE)?,
            flow_counts: Slots::take(ebpf, maps::FLOW_COUNTS, ANY_SIZE)?,
            uplinks: open(ebpf, maps::UPLINKS, maps::UPLINKS_MAX)?,
            ports: open(ebpf, maps::PORTS, maps::PORTS_MAX)?,
            conflicts: open(ebpf, maps::CONFLICTS, maps::CONFLICTS_MAX)?,
            probes: open(ebpf, maps::PROBES, maps::NODES_MAX)?,
            sleepers: open(ebpf, maps::SLEEPERS, maps::SLEEPERS_MAX)?,
            held: open(ebpf, maps::HELD, maps::HELD_MAX)?,
            held_counts: open(ebpf, maps::HELD_COUNTS, maps::HELD_MAX)?,
            backend_stats: open(ebpf, maps::BACKEND_STATS, ANY_SIZE)?,
            requests: open(ebpf, maps::REQUESTS, ANY_SIZE)?,
            service_drops: open(ebpf, maps::SERVICE_DROPS, maps::SERVICE_DROPS_MAX)?,
            drop_samples: open(ebpf, maps::DROP_SAMPLES, maps::DROP_SAMPLES_MAX)?,
            counters: open(ebpf, maps::COUNTERS, maps::COUNTERS_MAX)?,
            service_stats: open(ebpf, maps::SERVICE_STATS, ANY_SIZE)?,
            drops: open(ebpf, maps::DROPS, maps::DROP_REASONS_MAX)?,
        })
    }
}

impl Flows {
    fn take(ebpf: &mut Ebpf) -> Result<Self, Error> {
        let name = maps::FLOW_CELLS;
        let Some(Map::Array(cells)) = ebpf.take_map(name) else {
            return Err(Error::Absent { name });
        };
        let capacity = flow_capacity(&cells)?;
        let heads = array(ebpf, maps::FLOW_HEADS, capacity)?;
        // These and `flows` stay in the object, because programs that load later need their descriptors.
        let tags = checked(ebpf, maps::FLOW_TAGS, capacity / WAYS)?;
        let spills = checked(ebpf, maps::FLOW_SPILLS, spill::words(capacity))?;
        let overflow = entries(ebpf, maps::FLOWS)?;
        Self::of(tags, spills, cells, heads, overflow, capacity)
            .map_err(files("map", Path::new(maps::FLOW_TAGS)))
    }
}

impl<V: Pod> Slots<V> {
    fn take(
        ebpf: &mut Ebpf,
        name: &'static str,
        capacity: impl Into<Option<u32>>,
    ) -> Result<Self, Error> {
        Self::of(take(ebpf, name, capacity)?, name)
    }

    /// Wraps the array map `data`. `name` is used in errors.
    pub(crate) fn of(data: Map, name: &'static str) -> Result<Self, Error> {
        let Map::Array(map_data) = &data else {
            return Err(Error::Absent { name });
        };
        let fd = map_data
            .fd()
            .as_fd()
            .try_clone_to_owned()
            .map_err(files("duplicate the descriptor of", Path::new(name)))?;
        let array = Array::try_from(data).map_err(of(name))?;
        Ok(Self::new(array, fd))
    }
}

/// Opens a hash map of the object through a duplicate descriptor.
fn entries<K: Pod, V: Pod>(ebpf: &Ebpf, name: &'static str) -> Result<Entries<K, V>, Error> {
    match ebpf.map(name) {
        Some(Map::HashMap(data) | Map::LruHashMap(data)) => Entries::of(data.fd().as_fd())
            .map_err(files("duplicate the descriptor of", Path::new(name))),
        _ => Err(Error::Absent { name }),
    }
}

pub(super) fn open<M>(
    ebpf: &mut Ebpf,
    name: &'static str,
    capacity: impl Into<Option<u32>>,
) -> Result<M, Error>
where
    M: TryFrom<Map, Error = MapError>,
{
    let map = take(ebpf, name, capacity)?;
    M::try_from(map).map_err(of(name))
}

/// [`take`] for an array that has no typed handle.
fn array(
    ebpf: &mut Ebpf,
    name: &'static str,
    capacity: impl Into<Option<u32>>,
) -> Result<MapData, Error> {
    match take(ebpf, name, capacity)? {
        Map::Array(data) => Ok(data),
        _ => Err(Error::Absent { name }),
    }
}

/// Takes a [`checked`] map out of the object. The conversion to a typed map checks key and value
/// sizes later.
fn take(
    ebpf: &mut Ebpf,
    name: &'static str,
    capacity: impl Into<Option<u32>>,
) -> Result<Map, Error> {
    checked(ebpf, name, capacity)?;
    ebpf.take_map(name).ok_or(Error::Absent { name })
}

/// A map of the object. Fails if it was pinned with another `capacity`.
fn checked<'a>(
    ebpf: &'a Ebpf,
    name: &'static str,
    capacity: impl Into<Option<u32>>,
) -> Result<&'a MapData, Error> {
    let data = ebpf.map(name).and_then(data_of);
    let data = data.ok_or(Error::Absent { name })?;
    let found = data.info().map_err(of(name))?.max_entries();
    match capacity.into() {
        Some(expected) if expected != found => Err(Error::Layout {
            name,
            found: format!("{found} elements"),
            expected: format!("{expected}"),
        }),
        _ => Ok(data),
    }
}
