//! Repeats the programs' map lookups for one flow, so that a trace can explain their decisions.

use std::collections::BTreeSet;

use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::quic::{Destination, ServerKey};
use fairlead_dataplane_common::{
    AffinityEntry, AffinityKey, BACKEND_DRAINING, BACKEND_SILENT, BackendEntry,
    CONFIG_VIP_PREFIXES, Config, FRONTEND_ANNOUNCED, FRONTEND_EXTERNAL, FRONTEND_NODE_PORT,
    FlowKey, FrontendEntry, FrontendKey, LUT_MOVING, LUT_SETTLING, LUT_SLOT_MASK, LUT_STATE_MASK,
    LoadEntry, NodeEntry, RouteKey, SERVICE_AFFINITY, SERVICE_DESTINATION_HASH,
    SERVICE_EXTERNAL_LOCAL, SERVICE_IN_TURN, SERVICE_QUIC, SERVICE_SOURCE_HASH,
    SERVICE_SOURCE_RANGES, ServiceEntry, SourceRangeKey, TrackEntry, hash, maps,
};
use fairlead_plan::entries::range_of;
use fairlead_views::services::{BackendState, Scope};
use fairlead_views::trace::SlotState;

use super::error::{Error, absent};
use crate::kernel::sys;
use crate::maps::Tables;

/// The live map entries that concern one flow.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The flow.
    pub key: FlowKey,
    /// The node's parameters, including the active bank.
    pub config: Config,
    /// The entry for the destination address itself: a VIP, a VIP prefix or a NAT address.
    pub address: Option<FrontendEntry>,
    /// The frontend that matches the destination.
    pub frontend: Option<FrontendEntry>,
    /// The frontend's service.
    pub service: Option<ServiceEntry>,
    /// The hash that selects the table slot.
    pub hash: u32,
    /// The selected slot. `None` if the service has no backend.
    pub table_slot: Option<TableSlot>,
    /// For round robin: the table index that the next new flow gets.
    pub turn: Option<u32>,
    /// The flow's entry.
    pub flow: Option<TrackEntry>,
    /// The client's session affinity entry.
    pub affinity: Option<AffinityEntry>,
    /// Whether the client is in the service's source ranges, if it has any.
    pub is_source_allowed: Option<bool>,
    /// What the datagram says about its server, if the service routes QUIC by connection id.
    pub quic: Option<Destination>,
    /// The slot of the backend that has this server id.
    pub quic_slot: Option<u32>,
}

/// An element of a service's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableSlot {
    /// The position in the service's table, or in the list of this node's own backends.
    pub index: u32,
    /// The length of that table or list.
    pub length: u32,
    /// The state, from the element's high bits.
    pub state: SlotState,
    /// The backend slot that the element points to.
    pub current: u32,
    /// The backend slot that it pointed to before it began to move.
    pub base: Option<u32>,
}

impl Facts {
    /// Reads the entries for the flow `key`.
    ///
    /// # Errors
    /// A map cannot be read.
    pub fn read(live: &Tables, key: FlowKey) -> Result<Self, Error> {
        let config = live
            .config
            .get(&0, 0)
            .map_err(Error::map("read", maps::CONFIG))?;
        let wanted = FrontendKey::new(
            key.vpc,
            key.destination,
            key.protocol,
            key.destination_port_be,
        );
        let address = FrontendKey::of_address(key.vpc, key.destination);
        let mut facts = Self {
            key,
            config,
            address: find(live, &config, &address)?,
            frontend: find(live, &config, &wanted)?,
            service: None,
            hash: hash::flow(&config.seed, &key),
            table_slot: None,
            turn: None,
            flow: live
                .flows
                .get(hash::wide(&config.seed, &key))
                .map_err(Error::map("read", maps::FLOWS))?
                .filter(|entry| entry.flow == key),
            affinity: None,
            is_source_allowed: None,
            quic: None,
            quic_slot: None,
        };
        if let Some(frontend) = facts.frontend {
            let index = ServiceEntry::index(config.bank, frontend.service);
            let service = live
                .services
                .get(index)
                .map_err(Error::map("read", maps::SERVICES))?;
            facts.add_service(live, frontend.service, service)?;
        }
        Ok(facts)
    }

    /// Adds the server that a datagram's `payload` names.
    pub(super) fn add_quic(&mut self, live: &Tables, payload: &[u8]) -> Result<(), Error> {
        let Some(service) = self.service.filter(|it| it.flags & SERVICE_QUIC != 0) else {
            return Ok(());
        };
        self.quic = Some(service.quic_layout().read_datagram(payload));
        if let Some(Destination::Server(id)) = self.quic {
            let entry = live.quic_servers.get(&ServerKey::new(service.id, id), 0);
            self.quic_slot = absent(entry, maps::QUIC_SERVERS)?.map(|entry| entry.slot);
        }
        Ok(())
    }

    /// Whether this node announces the destination on its segment, so that packets arrive here.
    pub fn is_announced(&self) -> bool {
        let address = self.address;
        address.is_some_and(|entry| entry.flags & FRONTEND_ANNOUNCED != 0)
    }

    /// The key that the packet's flow has in the flow table.
    pub(super) fn flow_key(&self) -> u64 {
        hash::wide(&self.config.seed, &self.key)
    }

    fn add_service(
        &mut self,
        live: &Tables,
        slot: u32,
        service: ServiceEntry,
    ) -> Result<(), Error> {
        let has = |flags| service.flags & flags != 0;
        self.service = Some(service);
        let mut client = self.key;
        if has(SERVICE_AFFINITY) {
            client.source = service.affinity_client(&client.source);
        }
        self.hash = pick_hash(&self.config.seed, &client, service.flags);
        let (table, index) = if has(SERVICE_EXTERNAL_LOCAL) {
            let first = service.lut_offset + service.lut_length;
            (
                (first, service.local_length),
                service.local_index(self.hash),
            )
        } else {
            let first = service.lut_offset;
            ((first, service.lut_length), service.lut_index(self.hash))
        };
        if has(SERVICE_IN_TURN) {
            let turn = live
                .turns
                .get(&slot, 0)
                .map_err(Error::map("read", maps::TURNS))?;
            self.turn = turn.checked_rem(table.1);
        }
        if let Some(index) = index {
            let element = element(live, index)?;
            let state = slot_state(element);
            let base = match service.base_index(self.hash) {
                Some(index) if state != SlotState::Stable => {
                    Some(self::element(live, index)? & LUT_SLOT_MASK)
                }
                _ => None,
            };
            self.table_slot = Some(TableSlot {
                index: index - table.0,
                length: table.1,
                state,
                current: element & LUT_SLOT_MASK,
                base,
            });
        }
        if has(SERVICE_AFFINITY) {
            let key = AffinityKey {
                client: client.source,
                service: service.id,
            };
            // An entry that has expired stays in the map until the next sweep.
            let lasts = std::time::Duration::from_secs(service.affinity_seconds().into());
            let now = sys::coarse_now().unwrap_or_default();
            let oldest = now.saturating_sub(lasts).as_nanos();
            let entry: Option<AffinityEntry> = absent(live.affinity.get(&key, 0), maps::AFFINITY)?;
            self.affinity = entry.filter(|entry| u128::from(entry.seen_ns) >= oldest);
        }
        if has(SERVICE_SOURCE_RANGES) {
            let key = SourceRangeKey {
                service_be: service.id.to_be(),
                client: self.key.source,
            };
            let key = Key::new(SourceRangeKey::BITS, key);
            let found = absent(live.source_ranges.get(&key, 0), maps::SOURCE_RANGES)?;
            self.is_source_allowed = Some(found.is_some());
        }
        Ok(())
    }

    /// Returns the slots of all backends that the service can pick: from its table, its base table
    /// and this node's own list.
    pub fn backend_slots(&self, live: &Tables) -> Result<BTreeSet<u32>, Error> {
        let Some(service) = self.service else {
            return Ok(BTreeSet::new());
        };
        let range = range_of(&service);
        let elements = live
            .lut
            .read(range.offset, range.len as usize)
            .map_err(Error::map("read", maps::LUT))?;
        let slots = elements.iter().map(|element| element & LUT_SLOT_MASK);
        let mut slots: BTreeSet<u32> = slots.collect();
        slots.extend(self.flow.map(|flow| flow.backend_slot));
        slots.extend(self.affinity.map(|affinity| affinity.backend_slot));
        slots.extend(self.quic_slot);
        Ok(slots)
    }
}

/// The backend in `slot`, if there is one.
pub fn backend(live: &Tables, slot: u32) -> Result<Option<BackendEntry>, Error> {
    let entry = live
        .backends
        .get(slot)
        .map_err(Error::map("read", maps::BACKENDS))?;
    Ok(Some(entry).filter(|entry| entry.id != 0))
}

/// Reads the state bits of an element of `lut`.
pub fn slot_state(element: u32) -> SlotState {
    match element & LUT_STATE_MASK {
        LUT_MOVING => SlotState::Moving,
        LUT_SETTLING => SlotState::Settling,
        _ => SlotState::Stable,
    }
}

/// Classifies a frontend by its flags.
pub fn frontend_scope(flags: u32) -> Scope {
    if flags & FRONTEND_NODE_PORT != 0 {
        Scope::NodePort
    } else if flags & FRONTEND_EXTERNAL != 0 {
        Scope::External
    } else {
        Scope::Cluster
    }
}

/// Classifies a backend that is in the maps.
pub fn backend_state(entry: &BackendEntry) -> BackendState {
    match entry.state {
        // Other backends take the new connections while the backend's node is silent.
        BACKEND_DRAINING if entry.flags & BACKEND_SILENT != 0 => BackendState::Silent,
        BACKEND_DRAINING => BackendState::Draining,
        _ => BackendState::Active,
    }
}

/// The node in `slot`, if there is one.
pub fn node(live: &Tables, slot: u32) -> Result<Option<NodeEntry>, Error> {
    let entry = live
        .nodes
        .get(slot)
        .map_err(Error::map("read", maps::NODES))?;
    Ok(Some(entry).filter(|entry| entry.id != 0))
}

/// Reads the load of the backend in `slot`.
pub fn load(live: &Tables, slot: u32) -> Result<LoadEntry, Error> {
    live.loads
        .get(slot)
        .map_err(Error::map("read", maps::LOADS))
}

/// Hashes the flow, or one of its addresses, as the service's flags require.
fn pick_hash(seed: &[u64; 2], key: &FlowKey, flags: u32) -> u32 {
    if flags & (SERVICE_SOURCE_HASH | SERVICE_AFFINITY) != 0 {
        hash::source(seed, key.vpc, &key.source)
    } else if flags & SERVICE_DESTINATION_HASH != 0 {
        hash::destination(seed, key.vpc, &key.destination)
    } else {
        hash::flow(seed, key)
    }
}

/// Finds the frontend for the exact address, or else for the longest VIP prefix that has one. The
/// node's own addresses never match a prefix.
fn find(live: &Tables, config: &Config, key: &FrontendKey) -> Result<Option<FrontendEntry>, Error> {
    let found = find_exact(live, config, key)?;
    if found.is_some() || !config.has(CONFIG_VIP_PREFIXES) || config.is_own(&key.address) {
        return Ok(found);
    }
    if let Some(found) = find_exact(live, config, &key.at_block())? {
        return Ok(Some(found));
    }
    let route_key = RouteKey {
        vpc_be: key.vpc.to_be(),
        address: key.address,
    };
    let mut bits = RouteKey::BITS;
    let vip = |bits| {
        absent(
            live.vip_prefixes.get(&Key::new(bits, route_key), 0),
            maps::VIP_PREFIXES,
        )
    };
    while let Some(prefix) = vip(bits)? {
        for key in [*key, key.at_block()] {
            if let Some(found) = find_exact(live, config, &key.at_prefix(&prefix))? {
                return Ok(Some(found));
            }
        }
        bits = prefix.bits() - 1;
    }
    Ok(None)
}

fn find_exact(
    live: &Tables,
    config: &Config,
    key: &FrontendKey,
) -> Result<Option<FrontendEntry>, Error> {
    for bucket in key.buckets() {
        let bucket = live
            .frontends
            .get(FrontendKey::index(config.bank, bucket))
            .map_err(Error::map("read", maps::FRONTENDS))?;
        if let Some(entry) = bucket.find(key) {
            return Ok(Some(*entry));
        }
    }
    Ok(None)
}

fn element(live: &Tables, index: u32) -> Result<u32, Error> {
    let read = live.lut.read(index, 1);
    Ok(read.map_err(Error::map("read", maps::LUT))?[0])
}
