//! The agent's copy of the map contents that plans depend on. The agent reads it from the pinned
//! maps at start, and updates it after every successful action.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use fairlead_dataplane_common::quic::{ServerEntry, ServerKey};
use fairlead_dataplane_common::{
    Address, BackendEntry, Config, LUT_EMPTY, LUT_STABLE, NODE_SERVER, NextHop, NodeEntry,
    RouteEntry, SERVICE_EXTERNAL_LOCAL, ServiceEntry, maps,
};
use fairlead_types::{Generation, ServiceId};

use crate::action::Action;
use crate::entries::{Load, Prefix, SourceRange, range_of};
use crate::policies;
use crate::tables::guards::Image;
use crate::tables::moving::{self, Moving, Seconds};
use crate::tables::recipe::Recipe;
use crate::tables::slot_map::SlotMap;
use crate::tables::{cuckoo, lut};

/// The state of the maps. Unused elements are left out.
#[derive(Clone, Debug, PartialEq)]
pub struct Observed {
    /// The element of `config`.
    pub config: Config,
    /// The generation recorded in `meta`.
    pub generation: Generation,
    /// The tables in `lut`: those of the active bank's services, and any others that are allocated.
    pub tables: HashMap<lut::Range, Table>,
    /// `backends` by slot.
    pub backends: SlotMap<BackendEntry>,
    /// `backend_ids`: id → slot.
    pub backend_ids: HashMap<u32, u32>,
    /// `nodes` by slot.
    pub nodes: SlotMap<NodeEntry>,
    /// The real servers' slots in `nodes`, by address.
    pub servers: BTreeMap<Address, u32>,
    /// `node_addresses`: address → slot.
    pub node_addresses: BTreeMap<Address, u32>,
    /// `node_ids`: id → slot.
    pub node_ids: BTreeMap<u32, u32>,
    /// `routes`.
    pub routes: BTreeMap<Prefix, RouteEntry>,
    /// `vip_prefixes`.
    pub vip_prefixes: BTreeSet<Prefix>,
    /// `next_hops` by index.
    pub next_hops: BTreeMap<u32, NextHop>,
    /// `routers`: the VPC and address of each forwarding pod.
    pub routers: BTreeSet<(u32, Address)>,
    /// `floating`: VPC and address → translated VPC and address.
    pub floating: BTreeMap<(u32, Address), (u32, Address)>,
    /// `vpcs`: id → flags.
    pub vpcs: BTreeMap<u32, u32>,
    /// The policy maps.
    pub policies: policies::Held,
    /// `source_ranges`.
    pub source_ranges: BTreeSet<SourceRange>,
    /// `quic_servers`.
    pub quic_servers: BTreeMap<ServerKey, ServerEntry>,
    /// The image in force in `guards`.
    pub guards: Image,
    /// `loads` by backend slot, for services that count or search connections.
    pub loads: HashMap<u32, Load>,
    /// Backend slot → the service slot whose tables contain it, or once did.
    pub backend_owners: HashMap<u32, u32>,
    /// The slots of services whose table has moving slots, settling slots or former owners.
    pub moving: BTreeSet<u32>,
    /// The free ranges of `lut`.
    lut: lut::Allocator,
    /// Both banks of `services`, by slot.
    services: [SlotMap<ServiceEntry>; 2],
    /// Service id → slot, for each bank.
    service_slots: [HashMap<u32, u32>; 2],
    /// Both banks of `frontends`.
    frontends: [cuckoo::Table; 2],
    /// The slots of `services` in which the banks differ.
    unlike_services: BTreeSet<u32>,
    /// The buckets of `frontends` in which the banks differ.
    unlike_buckets: BTreeSet<u32>,
}

impl Default for Observed {
    fn default() -> Self {
        Self {
            config: Config::default(),
            generation: Generation::default(),
            tables: HashMap::new(),
            backends: SlotMap::new(maps::BACKENDS_MAX),
            backend_ids: HashMap::new(),
            nodes: SlotMap::new(maps::NODES_MAX),
            servers: BTreeMap::new(),
            node_addresses: BTreeMap::new(),
            node_ids: BTreeMap::new(),
            routes: BTreeMap::new(),
            vip_prefixes: BTreeSet::new(),
            next_hops: BTreeMap::new(),
            routers: BTreeSet::new(),
            floating: BTreeMap::new(),
            vpcs: BTreeMap::new(),
            policies: policies::Held::default(),
            source_ranges: BTreeSet::new(),
            quic_servers: BTreeMap::new(),
            guards: Image::default(),
            loads: HashMap::new(),
            backend_owners: HashMap::new(),
            moving: BTreeSet::new(),
            lut: lut::Allocator::new(maps::LUT_SLOTS),
            services: [0, 1].map(|_| SlotMap::new(maps::SERVICES_MAX)),
            service_slots: Default::default(),
            frontends: Default::default(),
            unlike_services: BTreeSet::new(),
            unlike_buckets: BTreeSet::new(),
        }
    }
}

/// An allocated range of `lut`.
#[derive(Clone, Debug, PartialEq)]
pub struct Table {
    /// The service slot that owns it.
    pub service: u32,
    /// The range's content.
    pub content: Content,
}

/// The content of a range of `lut`.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// Tables built from the recipe. If the table for packets from outside is not at rest, the
    /// second field replaces it.
    Built(Recipe, Option<Moving>),
    /// Raw elements, read from the map after a restart.
    Found(Vec<u32>),
}

impl Content {
    /// The table for packets from outside. `entry` gives the lengths of the range's parts.
    pub fn packet_table(&self, entry: &ServiceEntry, now: Seconds) -> Moving {
        match self {
            Self::Built(_, Some(moving)) => moving.clone(),
            Self::Built(recipe, None) => Moving::stable(recipe.packet_table()),
            Self::Found(elements) => {
                let (all, rest) = elements.split_at(elements.len().min(entry.lut_length as usize));
                let (local, rest) = rest.split_at(rest.len().min(entry.local_length as usize));
                let (base, formers) = rest.split_at(rest.len().min(entry.base_length as usize));
                let picked = if entry.flags & SERVICE_EXTERNAL_LOCAL != 0 {
                    local
                } else {
                    all
                };
                Moving::found(picked.to_vec(), base.to_vec(), formers.to_vec(), now)
            }
        }
    }
}

impl Observed {
    /// The bank the programs read.
    pub fn active(&self) -> usize {
        (self.config.bank & 1) as usize
    }

    /// A bank of `services`, by slot.
    pub fn services(&self, bank: usize) -> &SlotMap<ServiceEntry> {
        &self.services[bank]
    }

    /// The slot and entry of a service in the active bank.
    pub fn service(&self, id: ServiceId) -> Option<(u32, ServiceEntry)> {
        let slot = *self.service_slots[self.active()].get(&id.0)?;
        Some((slot, *self.services[self.active()].get(slot)?))
    }

    /// A bank of `frontends`.
    pub fn frontends(&self, bank: usize) -> &cuckoo::Table {
        &self.frontends[bank]
    }

    /// A route's next hops, if it has any.
    pub fn hops_of(&self, route: &RouteEntry) -> impl Iterator<Item = NextHop> {
        // `count` is 0 for the kinds of route that have no next hops.
        let elements = route.node..route.node + route.count;
        elements.filter_map(|element| self.next_hops.get(&element).copied())
    }

    /// The free ranges of `lut`.
    pub fn lut(&self) -> &lut::Allocator {
        &self.lut
    }

    /// The writes that make the inactive bank equal to the active one. Empty if they are equal.
    pub fn level(&self) -> Vec<Action> {
        let (active, bank) = (self.active(), 1 - self.active());
        let services = self.unlike_services.iter().map(|&slot| {
            let entry = self.services[active].get(slot).copied();
            let entry = entry.unwrap_or_default();
            Action::WriteService { bank, slot, entry }
        });
        let buckets = self.unlike_buckets.iter().map(|&bucket| {
            let content = *self.frontends[active].bucket(bucket);
            let write = cuckoo::Write { bucket, content };
            Action::WriteBucket { bank, write }
        });
        services.chain(buckets).collect()
    }

    /// Adopts both banks of `frontends` as read from the map.
    pub fn adopt_frontends(&mut self, banks: [cuckoo::Table; 2]) {
        self.unlike_buckets = (0..maps::FRONTEND_BUCKETS)
            .filter(|&bucket| banks[0].bucket(bucket) != banks[1].bucket(bucket))
            .collect();
        self.frontends = banks;
    }

    /// Adopts a table as read from the map. The agent never writes overlapping tables, so a table
    /// that overlaps another is ignored, and its service gets a new one.
    pub fn adopt_table(&mut self, service: u32, range: lut::Range, elements: Vec<u32>) {
        if range.len > 0 && self.lut.reserve(range).is_ok() {
            for element in &elements {
                let slot = moving::slot_of(*element);
                if slot != LUT_EMPTY {
                    self.backend_owners.insert(slot, service);
                }
            }
            if elements
                .iter()
                .any(|element| moving::state_of(*element) != LUT_STABLE)
            {
                self.moving.insert(service);
            }
            let content = Content::Found(elements);
            self.tables.insert(range, Table { service, content });
        }
    }

    fn set_node(&mut self, slot: u32, entry: NodeEntry) {
        let before = if entry.id == 0 {
            self.nodes.remove(slot)
        } else {
            self.nodes.insert(slot, entry)
        };
        if let Some(before) = before
            && self.servers.get(&before.address) == Some(&slot)
        {
            self.servers.remove(&before.address);
        }
        if entry.flags & NODE_SERVER != 0 {
            self.servers.insert(entry.address, slot);
        }
    }

    /// After the maps were reread, copies from `before` the facts that they do not store: the
    /// connected pods, the services of backend slots that are in no table, and the times when slots
    /// began to move. Backends and tables that differ from `before` are skipped.
    pub fn remember(&mut self, before: &Self) {
        self.policies.pods.clone_from(&before.policies.pods);
        for (slot, service) in &before.backend_owners {
            if self.backends.get(*slot) == before.backends.get(*slot) {
                self.backend_owners.entry(*slot).or_insert(*service);
            }
        }
        for (range, table) in &mut self.tables {
            let Some(known) = before.tables.get(range) else {
                continue;
            };
            let Some((_, entry)) = before.service_at(known.service) else {
                continue;
            };
            if let Content::Built(_, Some(moving)) = &known.content
                && known.service == table.service
                && table.content.packet_table(entry, 0) == *moving
            {
                table.content = known.content.clone();
                // `adopt_table` sees only slot states, but former owners wait for their time too.
                self.moving.insert(table.service);
            }
        }
    }

    fn has_moving_table(&self, slot: u32) -> bool {
        let entry = self.services[self.active()].get(slot);
        let table = entry.and_then(|entry| self.tables.get(&range_of(entry)));
        table.is_some_and(|table| matches!(table.content, Content::Built(_, Some(_))))
    }

    /// A service of the active bank by its slot.
    fn service_at(&self, slot: u32) -> Option<(u32, &ServiceEntry)> {
        Some((slot, self.services[self.active()].get(slot)?))
    }

    /// Records an executed action.
    pub fn record(&mut self, action: &Action) {
        match action {
            Action::WriteNode { slot, entry } => self.set_node(*slot, *entry),
            Action::SetNodeAddress { address, slot } => {
                self.node_addresses.insert(*address, *slot);
            }
            Action::RemoveNodeAddress { address } => {
                self.node_addresses.remove(address);
            }
            Action::SetNodeId { id, slot } => {
                self.node_ids.insert(*id, *slot);
            }
            Action::RemoveNodeId { id } => {
                self.node_ids.remove(id);
            }
            Action::WriteBackend { slot, entry } if entry.id == 0 => {
                self.backends.remove(*slot);
                self.backend_owners.remove(slot);
            }
            Action::WriteBackend { slot, entry } => {
                self.backends.insert(*slot, *entry);
            }
            Action::SetBackendId { id, slot } => {
                self.backend_ids.insert(id.0, *slot);
            }
            Action::RemoveBackendId { id } => {
                self.backend_ids.remove(&id.0);
            }
            Action::WriteTable {
                service,
                range,
                recipe,
                moving,
                ..
            }
            | Action::KeepTable {
                service,
                range,
                recipe,
                moving,
            } => {
                for share in &recipe.shares {
                    self.backend_owners.insert(share.slot, *service);
                }
                if moving.is_some() {
                    self.moving.insert(*service);
                } else {
                    self.moving.remove(service);
                }
                let table = Table {
                    service: *service,
                    content: Content::Built(recipe.clone(), moving.clone()),
                };
                if self.tables.insert(*range, table).is_none() {
                    let reserved = self.lut.reserve(*range);
                    debug_assert_eq!(reserved, Ok(()), "a plan takes free ranges only");
                }
            }
            Action::FreeTable { range } => {
                if let Some(table) = self.tables.remove(range) {
                    self.lut.release(*range);
                    if !self.has_moving_table(table.service) {
                        self.moving.remove(&table.service);
                    }
                }
            }
            Action::ResetStats { .. } | Action::ForgetDrops { .. } | Action::FoldStats { .. } => {}
            Action::WriteLoad { slot, load } if *load == Load::default() => {
                self.loads.remove(slot);
            }
            Action::WriteLoad { slot, load } => {
                self.loads.insert(*slot, *load);
            }
            Action::AddSourceRange { range } => {
                self.source_ranges.insert(*range);
            }
            Action::RemoveSourceRange { range } => {
                self.source_ranges.remove(range);
            }
            Action::SetQuicServer { key, entry } => {
                self.quic_servers.insert(*key, *entry);
            }
            Action::RemoveQuicServer { key } => {
                self.quic_servers.remove(key);
            }
            Action::WriteService { bank, slot, entry } => self.set_service(*bank, *slot, *entry),
            Action::WriteBucket { bank, write } => {
                self.frontends[*bank].record(write);
                let [first, second] = &self.frontends;
                if first.bucket(write.bucket) == second.bucket(write.bucket) {
                    self.unlike_buckets.remove(&write.bucket);
                } else {
                    self.unlike_buckets.insert(write.bucket);
                }
            }
            Action::SetRoute { prefix, entry } => {
                self.routes.insert(*prefix, *entry);
            }
            Action::RemoveRoute { prefix } => {
                self.routes.remove(prefix);
            }
            Action::AddVipPrefix { prefix } => {
                self.vip_prefixes.insert(*prefix);
            }
            Action::RemoveVipPrefix { prefix } => {
                self.vip_prefixes.remove(prefix);
            }
            Action::WriteNextHops { first, hops } => {
                self.next_hops.extend((*first..).zip(hops.iter().copied()));
            }
            Action::AddRouter { vpc, address } => {
                self.routers.insert((*vpc, *address));
            }
            Action::RemoveRouter { vpc, address } => {
                self.routers.remove(&(*vpc, *address));
            }
            Action::SetFloating { from, to } => {
                self.floating.insert(*from, *to);
            }
            Action::RemoveFloating { from } => {
                self.floating.remove(from);
            }
            Action::SetVpc { vpc, flags } => {
                self.vpcs.insert(*vpc, *flags);
            }
            Action::RemoveVpc { vpc } => {
                self.vpcs.remove(vpc);
            }
            Action::WriteGuards { image } => self.guards = image.clone(),
            Action::FreeGuards => {}
            Action::Policy(action) => self.policies.record(action),
            Action::WriteConfig { config } => self.config = *config,
            Action::SetGeneration { generation } => self.generation = *generation,
        }
    }

    fn set_service(&mut self, bank: usize, slot: u32, entry: ServiceEntry) {
        let slots = &mut self.service_slots[bank];
        let previous = if entry.id == 0 {
            self.services[bank].remove(slot)
        } else {
            self.services[bank].insert(slot, entry)
        };
        if let Some(previous) = previous
            && slots.get(&previous.id) == Some(&slot)
        {
            slots.remove(&previous.id);
        }
        if entry.id != 0 {
            slots.insert(entry.id, slot);
        }
        let [first, second] = &self.services;
        if first.get(slot) == second.get(slot) {
            self.unlike_services.remove(&slot);
        } else {
            self.unlike_services.insert(slot);
        }
    }
}
