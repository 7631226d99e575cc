//! Plans each service's entry, flags, tables and source ranges.

use std::collections::{BTreeSet, HashSet};
use std::mem;

use fairlead_dataplane_common::{
    FORMERS_PER_SLOT, LUT_EMPTY, SERVICE_AFFINITY, SERVICE_ALL_TRACKED, SERVICE_BELOW_QUORUM,
    SERVICE_BY_PACKETS, SERVICE_CLOSE, SERVICE_COOKIES, SERVICE_DATAGRAMS,
    SERVICE_DESTINATION_HASH, SERVICE_DR, SERVICE_EXTERNAL_LOCAL, SERVICE_GUARDED, SERVICE_GUE,
    SERVICE_HOLDS, SERVICE_IN_TURN, SERVICE_INTERNAL_LOCAL, SERVICE_LEAST_LOAD, SERVICE_LEAVING,
    SERVICE_LIMITED, SERVICE_NAT, SERVICE_NODE_POLICY, SERVICE_QUIC, SERVICE_SERVERS,
    SERVICE_SOCKETS_HASH, SERVICE_SOURCE_HASH, SERVICE_SOURCE_RANGES, SERVICE_TRACK, ServiceEntry,
    SourceRangeKey, hash, maps, protocol, recent,
};
use fairlead_types::balancing::{Forwarding, Scheduler, SynCookies, Tunnel};
use fairlead_types::{BackendId, ServiceId};

use super::close::PreferredBackends;
use super::{Planner, quic};
use crate::action::Action;
use crate::desired::{Backend, Location, Service};
use crate::entries::{SourceRange, range_of};
use crate::left_out::Full;
use crate::observed::{Content, Observed};
use crate::scheduler_flags;
use crate::tables::lut;
use crate::tables::maglev::Candidate;
use crate::tables::moving::{Moving, Nodes};
use crate::tables::recipe::{Form, LocalList, Recipe, Share};

/// LUT slots reserved for current tables; base tables may not use them. A base table protects the
/// connections of one change, but all of a service's connections need the current table.
const RESERVED_SLOTS: u32 = maps::LUT_SLOTS / 8;

/// The flags that select the hash for table lookups. If they change, the old table is useless as a
/// base table.
const HASH_FLAGS: u32 = SERVICE_SOURCE_HASH | SERVICE_DESTINATION_HASH | SERVICE_AFFINITY;

/// A service's current entry and tables in the maps.
struct Held<'a> {
    entry: &'a ServiceEntry,
    range: lut::Range,
    content: &'a Content,
}

impl<'a> Held<'a> {
    /// The tables that `entry` points to; `None` unless that range is recorded for this slot.
    fn of(observed: &'a Observed, slot: u32, entry: &'a ServiceEntry) -> Option<Self> {
        let range = range_of(entry);
        let table = observed.tables.get(&range)?;
        (table.service == slot).then_some(Self {
            entry,
            range,
            content: &table.content,
        })
    }

    /// Whether the tables name backends that [`Observed::backend_owners`] may lack.
    fn has_stand_ins(&self) -> bool {
        matches!(self.content, Content::Built(recipe, _) if !recipe.stand_ins.is_empty())
    }

    /// Whether the service tracked every flow, and stops doing so with the new `flags`.
    fn is_freed(&self, flags: u32) -> bool {
        self.entry.flags & SERVICE_ALL_TRACKED != 0 && flags & SERVICE_ALL_TRACKED == 0
    }
}

/// The position of a service's tables, which are contiguous in the LUT.
#[derive(Clone, Copy, Default, PartialEq)]
struct Placed {
    offset: u32,
    all_length: u32,
    local_length: u32,
    base_length: u32,
    former_length: u32,
}

impl Placed {
    fn of(entry: &ServiceEntry) -> Self {
        Self {
            offset: entry.lut_offset,
            all_length: entry.lut_length,
            local_length: entry.local_length,
            base_length: entry.base_length,
            former_length: entry.former_length,
        }
    }

    fn entry(self, id: ServiceId, flags: u32, service: &Service) -> ServiceEntry {
        let layout = service.quic.map_or(0, |format| quic::layout(format).0);
        ServiceEntry {
            lut_offset: self.offset,
            lut_length: self.all_length,
            local_length: self.local_length,
            id: id.0,
            flags,
            base_length: self.base_length,
            former_length: self.former_length,
            affinity: service.affinity.map_or(layout, |time| {
                let (ipv4, ipv6) = service.affinity_prefixes;
                ServiceEntry::pack_affinity(time.as_secs(), ipv4, ipv6)
            }),
        }
    }
}

impl Planner<'_> {
    /// Gives every service a slot and tables.
    pub(super) fn plan_services(&mut self, touched: &BTreeSet<ServiceId>) -> Result<(), Full> {
        let bank = self.observed.services(self.observed.active());
        let mut free = bank.free();
        for &id in touched {
            let before = self.observed.service(id);
            let Some(service) = self.desired.services.get(&id) else {
                if let Some((slot, before)) = before {
                    self.services.insert(slot, ServiceEntry::default());
                    self.free_table(slot, range_of(&before));
                    self.plan.leave.push(Action::ForgetDrops { slot });
                }
                self.plan_source_ranges(id, "", &BTreeSet::new())?;
                continue;
            };
            let slot = match before {
                Some((slot, _)) => slot,
                None => {
                    let Some(slot) = free.next() else {
                        let full = Full {
                            what: "service ports",
                            wanted: bank.count() as u64 + 1,
                            capacity: u64::from(maps::SERVICES_MAX - 1),
                        };
                        self.leave_out(&service.name, full)?;
                        continue;
                    };
                    self.plan.enter.push(Action::ResetStats { slot });
                    slot
                }
            };
            let fitted = self.with_other_external_policy(service);
            let service: &Service = fitted.as_ref().unwrap_or(service);
            let close = self.close(service);
            let mut flags = flags(service);
            if matches!(close, PreferredBackends::Listed(_)) {
                flags |= SERVICE_INTERNAL_LOCAL | SERVICE_CLOSE;
            }
            if service.is_external() && (service.guard.drops() || self.desired.guard.drops()) {
                flags |= SERVICE_GUARDED;
            }
            if self.desired.syn_cookies(service).0 != SynCookies::Off {
                flags |= SERVICE_COOKIES;
            }
            if service.node_port.is_some() && self.desired.covers_node_ports() {
                flags |= SERVICE_NODE_POLICY;
            }
            if self.is_leaving(service) {
                flags |= SERVICE_LEAVING;
            }
            if self.below_quorum.contains(&id) {
                flags |= SERVICE_BELOW_QUORUM;
            }
            let before = before.map(|(_, entry)| entry);
            let placed = self.plan_tables(id, slot, service, flags, before.as_ref(), &close)?;
            self.services.insert(slot, placed.entry(id, flags, service));
            let ranges = service.source_ranges.iter();
            self.plan_source_ranges(
                id,
                &service.name,
                &ranges.map(|range| SourceRange::new(id, *range)).collect(),
            )?;
        }
        self.services
            .retain(|slot, entry| bank.get(*slot).copied().unwrap_or_default() != *entry);
        Ok(())
    }

    /// The service with the other external policy, if this node needs that:
    ///
    /// - Every node attracts a sleeping service's packets, and must pass them on if it wakes elsewhere.
    /// - After the fallback to nat, another node's policy and proxy would take an outside client for this node. So a
    ///   backend in this node's own network gets all clients.
    fn with_other_external_policy(&self, service: &Service) -> Option<Service> {
        let mut here = service.backends.iter().filter(|(id, backend)| {
            matches!(self.desired.location(backend), Location::Here)
                && self.is_picked(**id, backend)
        });
        let is_changed = if service.external_local {
            service.sleep.is_some() && here.next().is_none()
        } else {
            service.has_fallen_back() && here.any(|(_, it)| self.desired.is_in_host(it))
        };
        is_changed.then(|| Service {
            external_local: !service.external_local,
            ..service.clone()
        })
    }

    /// Whether the service needs [`SERVICE_LEAVING`]. A router keeps sending to this node until the
    /// VIP has moved, or for ever if it spreads the VIP over all nodes.
    fn is_leaving(&self, service: &Service) -> bool {
        if !service.external_local || !service.is_searched() {
            return false;
        }
        let (mut drains_here, mut is_ready_elsewhere) = (false, false);
        for (&id, backend) in &service.backends {
            match (self.desired.location(backend), self.is_picked(id, backend)) {
                (Location::Here, true) => return false,
                (Location::Here, false) => drains_here = true,
                (Location::Node(node), true) => is_ready_elsewhere |= !node.silent,
                (Location::Node(_), false) | (Location::Server(_) | Location::Elsewhere, _) => {}
            }
        }
        drains_here && is_ready_elsewhere
    }

    /// Plans a service's tables. Unchanged tables keep their range, and changed ones get a new
    /// range.
    fn plan_tables(
        &mut self,
        id: ServiceId,
        slot: u32,
        service: &Service,
        flags: u32,
        before: Option<&ServiceEntry>,
        close: &PreferredBackends,
    ) -> Result<Placed, Full> {
        let recipe = self.recipe(service, close);
        let held = before.and_then(|entry| Held::of(self.observed, slot, entry));
        if let Some(held) = &held
            && matches!(held.content, Content::Built(of, None) if *of == recipe)
            && (held.entry.flags ^ flags) & SERVICE_EXTERNAL_LOCAL == 0
            && !held.is_freed(flags)
        {
            return Ok(Placed::of(held.entry));
        }
        let mut tables = recipe.tables();
        let packet_table = match recipe.local {
            LocalList::Full => &mut tables.local,
            LocalList::Absent | LocalList::Each | LocalList::Ramped => &mut tables.all,
        };
        let next = self.next_table(packet_table, &recipe, held.as_ref(), id, service, flags);
        let next = self.after_time(next, id, service, flags);
        let next = self.within_capacity(next, tables.all.len() + tables.local.len());
        let (all, local) = match recipe.local {
            LocalList::Full => (tables.all.as_slice(), next.elements()),
            LocalList::Absent | LocalList::Each | LocalList::Ramped => {
                (next.elements(), tables.local.as_slice())
            }
        };
        let elements = [all, local, next.base(), next.formers()].concat();
        let mut placed = Placed {
            offset: 0,
            all_length: all.len() as u32,
            local_length: local.len() as u32,
            base_length: next.base().len() as u32,
            former_length: next.formers().len() as u32 / FORMERS_PER_SLOT,
        };
        let moving = (!next.is_at_rest()).then_some(next);
        if let Some(Held { range, content, .. }) = held {
            let stays = Placed {
                offset: range.offset,
                ..placed
            };
            let is_alike = before.is_some_and(|entry| Placed::of(entry) == stays);
            match content {
                Content::Built(of, held) if is_alike && *of == recipe && *held == moving => {
                    return Ok(stays);
                }
                Content::Found(found) if is_alike && *found == elements => {
                    self.plan.enter.push(Action::KeepTable {
                        service: slot,
                        range,
                        recipe,
                        moving,
                    });
                    return Ok(stays);
                }
                Content::Built(..) | Content::Found(_) => {}
            }
        }
        let len = elements.len() as u32;
        let range = self.lut.allocate(len);
        if range.is_none() {
            let full = Full {
                what: "table slots",
                wanted: u64::from(self.lut.capacity() - self.lut.free_slots()) + u64::from(len),
                capacity: u64::from(self.lut.capacity()),
            };
            self.leave_out(&service.name, full)?;
            // The old tables serve on, unless they name a slot that another service's backend may get.
            if let Some(held) = &held
                && held.entry.flags == flags
                && !self.shrunk.contains(&slot)
                && !held.has_stand_ins()
            {
                return Ok(Placed::of(held.entry));
            }
        }
        if let Some(held) = &held {
            self.free_table(slot, held.range);
        }
        let Some(range) = range.filter(|range| range.len > 0) else {
            return Ok(Placed::default());
        };
        placed.offset = range.offset;
        self.plan.enter.push(Action::WriteTable {
            service: slot,
            range,
            recipe,
            moving,
            elements,
        });
        Ok(placed)
    }

    /// Derives the slot states and history for `table`, the new table for packets from outside.
    fn next_table(
        &self,
        table: &mut Vec<u32>,
        recipe: &Recipe,
        held: Option<&Held<'_>>,
        id: ServiceId,
        service: &Service,
        flags: u32,
    ) -> Moving {
        let Some(held) = held else {
            return Moving::stable(mem::take(table));
        };
        let lives = self.live_slots(service);
        let mut previous = held.content.packet_table(held.entry, self.plan_time.now);
        let nodes = self.nodes_of_slots(service);
        if self
            .plan_time
            .unused
            .is_some_and(|unused| unused.contains(&id))
        {
            previous = previous.without_states_on(&nodes);
        }
        if table.is_empty() && !lives.is_empty() {
            // No backend takes new connections, but old ones may remain. They need empty slots that
            // can carry the moving state.
            table.resize(previous.elements().len(), LUT_EMPTY);
        }
        // Slots move only between hashed tables that use the same hash. Tracked datagram flows leave
        // no mark, so a moving slot could not tell the old ones. Offers need the past owners anyway.
        let is_comparable = recipe.form == Form::Hashed
            && held.entry.flags & (SERVICE_IN_TURN | SERVICE_LEAST_LOAD) == 0
            && (held.entry.flags ^ flags) & HASH_FLAGS == 0
            && (service.protocol != protocol::UDP
                || flags & SERVICE_DATAGRAMS != 0
                || service.shares_affinity());
        let is_freed = held.is_freed(flags);
        if is_comparable {
            let previous = if is_freed {
                previous.with_all_tracked()
            } else {
                previous
            };
            return previous.replace_on(
                &nodes,
                table,
                |slot| lives.contains(&slot),
                self.plan_time.now,
            );
        }
        let stable = Moving::stable(mem::take(table));
        if is_freed {
            stable.with_all_tracked()
        } else {
            stable
        }
    }

    /// Advances the slot states to the current time.
    fn after_time(&self, table: Moving, id: ServiceId, service: &Service, flags: u32) -> Moving {
        let mut table = table.pass_time(self.plan_time.now, service.history());
        if service.protocol == protocol::UDP && !service.shares_affinity() {
            // Only offers and second chances read them, and datagrams get no second chance.
            table = table.without_formers();
        }
        if flags & SERVICE_ALL_TRACKED != 0 {
            // The programs look up flow entries whatever the slot's state.
            return table.settle(|_| false);
        }
        let table = self.settle(table, id);
        if table.is_at_rest() && table.slots().all(|slot| slot == LUT_EMPTY) {
            // No backend takes new connections, and no old ones remain.
            return Moving::default();
        }
        table
    }

    /// If the LUT is short of space, drops the former owners first and then the base table.
    /// `others` is the number of slots that the service's other tables need.
    fn within_capacity(&self, table: Moving, others: usize) -> Moving {
        let has_capacity = |table: &Moving| {
            let wanted = others + table.base().len() + table.formers().len();
            self.lut.free_slots() >= wanted as u32 + RESERVED_SLOTS
        };
        let is_alone = |table: &Moving| table.base().is_empty() && table.formers().is_empty();
        if is_alone(&table) || has_capacity(&table) {
            return table;
        }
        let table = table.without_formers();
        if is_alone(&table) || has_capacity(&table) {
            return table;
        }
        table.without_base()
    }

    /// Makes settling slots stable if the last sweep found no flow entry for them.
    fn settle(&self, table: Moving, id: ServiceId) -> Moving {
        let Some(hashes) = self
            .plan_time
            .swept
            .and_then(|swept| swept.hashes_since(id, table.written()))
        else {
            return table;
        };
        let length = table.elements().len();
        let mut is_tracked = vec![false; length];
        for hash in hashes {
            if let Some(slot) = is_tracked.get_mut(hash::reduce(*hash, length as u32) as usize) {
                *slot = true;
            }
        }
        table.settle(|slot| is_tracked[slot as usize])
    }

    /// Collects the input for building the service's tables.
    fn recipe(&self, service: &Service, close: &PreferredBackends) -> Recipe {
        let is_here = |backend: &Backend| matches!(self.desired.location(backend), Location::Here);
        let picked = || {
            let backends = service.backends.iter();
            backends.filter(|(id, backend)| {
                let is_wanted = match close {
                    // With `external_local`, packets from outside need the local backends too.
                    PreferredBackends::Alone(close) => {
                        close.contains(id) || service.external_local && is_here(backend)
                    }
                    PreferredBackends::Listed(_) | PreferredBackends::All => true,
                };
                is_wanted && self.is_picked(**id, backend)
            })
        };
        let stand_ins = || {
            let backends = service.backends.iter();
            backends.filter(|(id, backend)| self.is_stand_in(**id, service, backend))
        };
        let some_are_here = || picked().any(|(_, backend)| is_here(backend));
        let all_are_here = || picked().all(|(_, backend)| is_here(backend));
        let serves_sockets = matches!(close, PreferredBackends::Listed(_))
            || service.internal_local && (some_are_here() || stand_ins().next().is_some());
        let has_slow_start = service.has_slow_start();
        let local = if service.external_local {
            LocalList::Full
        } else if serves_sockets && has_slow_start {
            LocalList::Ramped
        } else if serves_sockets
            // If all backends or none are local, dr needs no separate list.
            || service.forwarding.may_pass_on() && service.is_external() && some_are_here() && !all_are_here()
        {
            LocalList::Each
        } else {
            LocalList::Absent
        };
        let has_slot = |(id, _): &(&BackendId, &Backend)| self.backend_slots.contains_key(id);
        let share = |(&id, backend): (&BackendId, &Backend)| Share {
            candidate: Candidate {
                id,
                weight: if service.scheduler.uses_weights() {
                    backend.weight
                } else {
                    1
                },
            },
            percent: backend.slow_start.filter(|_| has_slow_start).unwrap_or(100),
            slot: self.backend_slots[&id],
            is_here: match close {
                PreferredBackends::Listed(close) => close.contains(&id),
                PreferredBackends::Alone(_) | PreferredBackends::All => {
                    local != LocalList::Absent && is_here(backend)
                }
            },
            is_silent: self.desired.is_silent(backend),
        };
        Recipe {
            form: Form::of(service.scheduler),
            local,
            shares: picked().filter(has_slot).map(share).collect(),
            stand_ins: stand_ins().filter(has_slot).map(share).collect(),
        }
    }

    /// The slots of backends that connections may belong to.
    fn live_slots(&self, service: &Service) -> HashSet<u32> {
        let slot_of = |id: &BackendId| self.backend_slots.get(id).copied();
        service.backends.keys().filter_map(slot_of).collect()
    }

    /// The node of each backend slot, if one backend can stand for all of its node.
    fn nodes_of_slots(&self, service: &Service) -> Nodes {
        if !service.has_second_chances() {
            return Nodes::new();
        }
        let backends = service.backends.iter();
        let placed = backends.filter_map(|(id, backend)| {
            let node = match self.desired.location(backend) {
                Location::Here => self.desired.node_id,
                Location::Node(node) => node.id,
                Location::Server(_) | Location::Elsewhere => return None,
            };
            Some((*self.backend_slots.get(id)?, node))
        });
        placed.collect()
    }

    fn free_table(&mut self, slot: u32, range: lut::Range) {
        let owner = self.observed.tables.get(&range).map(|table| table.service);
        if owner == Some(slot) {
            self.plan.leave.push(Action::FreeTable { range });
        }
    }

    /// Adds new ranges before the programs see the service's flag. Removes stale ranges after the
    /// grace period. The clients of a range that is left out are refused.
    fn plan_source_ranges(
        &mut self,
        id: ServiceId,
        name: &str,
        wanted: &BTreeSet<SourceRange>,
    ) -> Result<(), Full> {
        let held = &self.observed.source_ranges;
        let of_service = || held.range(SourceRange::all_of(id));
        let new = || wanted.iter().filter(|range| !held.contains(range));
        let count = self.new_source_ranges + new().count();
        match Full::check("source ranges", held.len() + count, maps::SOURCE_RANGES_MAX) {
            Ok(()) => {
                self.new_source_ranges = count;
                let enter = new().map(|&range| Action::AddSourceRange { range });
                self.plan.enter.extend(enter);
            }
            Err(full) => {
                self.leave_out(name, full)?;
                self.lacks_source_ranges = true;
            }
        }
        let stale = || of_service().filter(|range| !wanted.contains(range));
        self.stale_source_ranges += stale().count();
        let leave = stale().map(|&range| Action::RemoveSourceRange { range });
        self.plan.leave.extend(leave);
        Ok(())
    }

    /// Whether any service has source ranges after this plan.
    pub(super) fn has_source_ranges(&self) -> bool {
        let held = &self.observed.source_ranges;
        let tunnels = held.range(SourceRange::all_of(ServiceId(SourceRangeKey::TUNNELS)));
        self.lacks_source_ranges
            || held.len() + self.new_source_ranges > tunnels.count() + self.stale_source_ranges
    }
}

/// The `SERVICE_*` flags of a service.
fn flags(service: &Service) -> u32 {
    let scheduler = scheduler_flags::encode(match service.scheduler {
        // While the others are idle, `sed` would give a lighter backend nothing, and then all at once.
        Scheduler::ShortestExpectedDelay if service.has_slow_start() => {
            Scheduler::WeightedLeastConnections
        }
        scheduler => scheduler,
    });
    let is_udp = service.protocol == protocol::UDP;
    let conditional = [
        (service.forwarding.may_pass_on(), SERVICE_DR),
        (service.forwarding == Forwarding::Nat, SERVICE_NAT),
        (
            service.backends.values().any(Backend::is_outside),
            SERVICE_SERVERS,
        ),
        (service.tunnel == Tunnel::Gue, SERVICE_GUE),
        (service.quic.is_some(), SERVICE_QUIC),
        (
            service.affinity.is_some(),
            SERVICE_AFFINITY | SERVICE_SOURCE_HASH,
        ),
        (!service.source_ranges.is_empty(), SERVICE_SOURCE_RANGES),
        (service.external_local, SERVICE_EXTERNAL_LOCAL),
        (service.internal_local, SERVICE_INTERNAL_LOCAL),
        (service.is_always_tracked, SERVICE_TRACK),
        // Only the scheduler keeps sockets from a full server.
        (
            service.scheduler.counts_connections() && !service.is_limited,
            SERVICE_SOCKETS_HASH,
        ),
        (service.holds(), SERVICE_HOLDS | SERVICE_BY_PACKETS),
        // The datagrams of a connected socket would not be counted, and the socket would end with its pod.
        (is_udp && service.sleep.is_some(), SERVICE_BY_PACKETS),
        (service.is_limited, SERVICE_LIMITED | SERVICE_TRACK),
        // The filter of recent flows knows only one timeout.
        (
            is_udp && service.window() != recent::PERIOD_SECONDS,
            SERVICE_TRACK,
        ),
    ];
    let chosen = conditional.into_iter().filter(|(holds, _)| *holds);
    let flags = chosen.fold(scheduler, |flags, (_, flag)| flags | flag);
    if flags & SERVICE_ALL_TRACKED != 0 {
        flags | SERVICE_TRACK
    } else if is_udp {
        flags | SERVICE_DATAGRAMS
    } else {
        flags
    }
}
