//! Plans the slots, states and loads of backends.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use fairlead_dataplane_common::{
    BACKEND_ACTIVE, BACKEND_DRAINING, BACKEND_HAS_VIPS, BACKEND_OFFERED, BACKEND_SEES_CLIENTS,
    BACKEND_SERVER, BACKEND_SILENT, BackendEntry, LoadEntry, NODE_LOCAL, maps,
};
use fairlead_types::{BackendId, ServiceId};

use super::{NODE_ELSEWHERE, Planner};
use crate::action::Action;
use crate::desired::{Backend, DEFAULT_NETWORK, Location, Service};
use crate::entries::Load;
use crate::left_out::Full;

impl Planner<'_> {
    pub(super) fn plan_backends(&mut self, touched: &BTreeSet<BackendId>) -> Result<(), Full> {
        let held = &self.observed.backends;
        let mut free = held.free();
        // The ids are written after all entries, so that writes to adjacent slots can be batched.
        let mut named = Vec::new();
        for &id in touched {
            let before = self.observed.backend_ids.get(&id.0).copied();
            let owner = self.desired.backends.get(&id);
            let wanted = owner.filter(|_| !self.local.is_lapsed(id)).map(|owner| {
                let service = &self.desired.services[owner];
                self.backend_entry(id, service, &service.backends[&id])
            });
            let kept = match wanted {
                Some(entry) => {
                    // An id names one address and port. If they ever change, the backend gets a new
                    // slot, so that no program reads the new address with the old port.
                    let is_same = |slot: &u32| {
                        held.get(*slot).is_some_and(|before| {
                            // An entry adopted from another layout version has only its id.
                            let is_reserved =
                                before.id == entry.id && before.address.is_unspecified();
                            is_reserved
                                || (before.id, before.address, before.port_be, before.vpc)
                                    == (entry.id, entry.address, entry.port_be, entry.vpc)
                        })
                    };
                    let slot = before.filter(is_same).or_else(|| free.next());
                    if let Some(slot) = slot {
                        if held.get(slot) != Some(&entry) {
                            self.plan.enter.push(Action::WriteBackend { slot, entry });
                        }
                        if before != Some(slot) {
                            named.push(Action::SetBackendId { id, slot });
                        }
                        self.backend_slots.insert(id, slot);
                    } else {
                        let full = Full {
                            what: "backends",
                            wanted: held.count() as u64 + 1,
                            capacity: u64::from(maps::BACKENDS_MAX - 1),
                        };
                        let desired = self.desired;
                        self.leave_out(&desired.services[&desired.backends[&id]].name, full)?;
                    }
                    slot
                }
                None => None,
            };
            if before.is_some() && kept.is_none() {
                self.plan.leave.push(Action::RemoveBackendId { id });
            }
            if let Some(slot) = before.filter(|slot| kept != Some(*slot))
                && held.get(slot).is_some_and(|entry| entry.id == id.0)
            {
                let service = self.owner_of(slot);
                self.free_backend(slot, service);
            }
        }
        self.plan.enter.extend(named);
        self.plan_loads(touched);
        Ok(())
    }

    /// The service slot that inherits a backend slot's counters; `None` if the service is removed.
    fn owner_of(&self, slot: u32) -> Option<u32> {
        let service = *self.observed.backend_owners.get(&slot)?;
        let active = self.observed.services(self.observed.active());
        let id = ServiceId(active.get(service)?.id);
        self.desired.services.contains_key(&id).then_some(service)
    }

    /// Frees a backend's slot once no program can reach it.
    pub(super) fn free_backend(&mut self, slot: u32, service: Option<u32>) {
        self.shrunk.extend(service);
        let entry = BackendEntry::default();
        self.plan.leave.push(Action::WriteBackend { slot, entry });
        self.plan.leave.push(Action::FoldStats { slot, service });
        if self.observed.loads.contains_key(&slot) {
            let load = Load::default();
            self.plan.leave.push(Action::WriteLoad { slot, load });
        }
    }

    /// Plans `loads`: the inputs of schedulers that count connections, and the search ring.
    fn plan_loads(&mut self, touched: &BTreeSet<BackendId>) {
        let mut rings = HashMap::new();
        for id in touched {
            let Some(&slot) = self.backend_slots.get(id) else {
                continue;
            };
            let owner = self.desired.backends[id];
            let service = &self.desired.services[&owner];
            let (ring, has_slow_start) = rings
                .entry(owner)
                .or_insert_with(|| (self.ring(service), service.has_slow_start()));
            let backend = &service.backends[id];
            // A limited service has only real servers, and thus no ring.
            let limit = backend.limit.map(|limit| limit.max);
            let next = limit.or(ring.get(id).copied()).unwrap_or(0);
            let scale = match *has_slow_start {
                true => backend.slow_start.unwrap_or(100),
                false => 1,
            };
            let load = if service.counts_connections() {
                Load {
                    weight: backend.weight.saturating_mul(scale),
                    elsewhere: self.local.loads_elsewhere.get(id).copied().unwrap_or(0),
                    next,
                }
            } else {
                Load {
                    next,
                    ..Load::default()
                }
            };
            if self.observed.loads.get(&slot).copied().unwrap_or_default() != load {
                self.plan.enter.push(Action::WriteLoad { slot, load });
            }
        }
    }

    /// Maps each backend to the slot of its successor in the search ring. The ring is sorted by
    /// node, and all nodes use the same order. A service with second chances has a ring of
    /// only this node's backends. Other services have none.
    fn ring(&self, service: &Service) -> HashMap<BackendId, u32> {
        let is_local = service.has_second_chances();
        if !is_local && !service.is_searched() {
            return HashMap::new();
        }
        let mark = if is_local { LoadEntry::LOCAL_RING } else { 0 };
        let locate = |(&id, backend): (&BackendId, &Backend)| {
            let slot = *self.backend_slots.get(&id)?;
            let node = match self.desired.location(backend) {
                Location::Here => self.desired.node_id,
                Location::Node(node) if !node.silent && !is_local => node.id,
                Location::Node(_) | Location::Server(_) | Location::Elsewhere => return None,
            };
            Some((node, id, slot))
        };
        let mut locations: Vec<_> = service.backends.iter().filter_map(locate).collect();
        if locations.len() < 2 {
            return HashMap::new();
        }
        locations.sort_unstable();
        let next = locations.iter().cycle().skip(1);
        let pairs = locations.iter().zip(next);
        pairs
            .map(|((_, id, _), (_, _, next))| (*id, next | mark))
            .collect()
    }

    /// Whether a backend is eligible for new connections from any node.
    pub(super) fn is_picked(&self, id: BackendId, backend: &Backend) -> bool {
        !backend.draining
            && backend.weight > 0
            && !self.local.is_lapsed(id)
            && !self.stands_by(id, backend)
    }

    /// Whether a backend is silent and others take its new connections. If no other backend can, a
    /// silent one still gets them.
    pub(super) fn is_covered_for(&self, service: &Service, backend: &Backend) -> bool {
        let is_silent = |backend: &Backend| self.desired.is_silent(backend);
        let mut others = service.backends.iter();
        is_silent(backend)
            && others.any(|(&id, other)| self.is_picked(id, other) && !is_silent(other))
    }

    /// Whether a terminating backend that still serves gets this node's new connections. It does if
    /// a traffic policy is `Local` and no other local backend is eligible (KEP-1669). Weight 0 is
    /// an explicit request to drain, so such a backend never stands in.
    pub(super) fn is_stand_in(&self, id: BackendId, service: &Service, backend: &Backend) -> bool {
        let is_here = |backend: &Backend| matches!(self.desired.location(backend), Location::Here);
        let may_be = (service.external_local || service.internal_local)
            && backend.draining
            && backend.weight > 0
            && is_here(backend)
            && !self.local.is_lapsed(id);
        may_be
            && !service
                .backends
                .iter()
                .any(|(&id, other)| is_here(other) && self.is_picked(id, other))
    }

    fn is_node_address(&self, address: IpAddr) -> bool {
        address == self.local.address || Some(address) == self.local.other_address
    }

    fn backend_entry(&self, id: BackendId, service: &Service, backend: &Backend) -> BackendEntry {
        BackendEntry {
            address: backend.address.into(),
            id: id.0,
            node: match self.desired.location(backend) {
                Location::Here => NODE_LOCAL,
                Location::Node(node) => self.node_slot(node),
                // A server of the default VPC may have the same address, and is another machine.
                Location::Server(_) if service.vpc != DEFAULT_NETWORK => NODE_ELSEWHERE,
                // No packet could be sent there. The host's stack takes it, as for a pod with `hostNetwork`.
                Location::Server(address) if self.is_node_address(address) => NODE_LOCAL,
                Location::Server(address) => self.server_slot(address),
                Location::Elsewhere => NODE_ELSEWHERE,
            },
            vpc: service.vpc.0,
            port_be: backend.port.to_be(),
            state: if backend.draining && !self.is_stand_in(id, service, backend)
                || self.is_covered_for(service, backend)
                || self.stands_by(id, backend)
            {
                BACKEND_DRAINING
            } else {
                BACKEND_ACTIVE
            },
            flags: match self.desired.location(backend) {
                Location::Server(address)
                    if service.is_own_server && self.is_node_address(address) =>
                {
                    BACKEND_SERVER | BACKEND_HAS_VIPS
                }
                Location::Server(_) if service.keeps_client_address => {
                    BACKEND_SERVER | BACKEND_SEES_CLIENTS
                }
                Location::Server(_) => BACKEND_SERVER,
                Location::Node(node) if node.silent => BACKEND_SILENT,
                Location::Here | Location::Node(_) if service.shares_affinity() => BACKEND_OFFERED,
                Location::Here | Location::Node(_) | Location::Elsewhere => 0,
            },
        }
    }
}
