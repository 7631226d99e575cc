//! The views `services` and `backends`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_dataplane_common::{
    Address, BACKEND_SERVER, FRONTEND_ANNOUNCED, LUT_EMPTY, LUT_SLOT_MASK, NODE_LOCAL,
    SERVICE_AFFINITY, SERVICE_ALL_TRACKED, SERVICE_EXTERNAL_LOCAL, SERVICE_HOLDS,
    SERVICE_LEAST_LOAD, ServiceEntry,
};
use fairlead_plan::desired::{Service, range_text};
use fairlead_plan::entries::{range_of_key, table_of};
use fairlead_plan::probing::Reach;
use fairlead_types::{BackendId, ServiceId};
use fairlead_views::services::{
    self, Backend, BackendPath, BackendState, BackendStats, Frontend, Owner, ServiceBackend,
    ServiceSpec, ServiceStats, SlotCounts, Table, Totals,
};
use fairlead_views::usage::Traffic;
use fairlead_views::{OrderedMap, query};

use super::flows::Connections;
use super::mode::choose_mode;
use super::names::{is_named, node_name, protocol_name};
use crate::Error;
use crate::state::State;
use crate::telemetry::rates::{Rate, Rates};
use crate::trace::facts::{backend_state, frontend_scope, slot_state};

/// Lists services with their frontends, backends and counters.
pub(crate) fn services(
    state: &State,
    rates: &Rates,
    connections: Option<&Connections>,
    query: &query::Services,
) -> Result<Vec<services::Service>, Error> {
    let mut frontends = frontends(state);
    let tables = &state.loaded.tables;
    let mut lost: BTreeMap<u32, OrderedMap<u64>> = BTreeMap::new();
    for ((slot, reason), packets) in tables.drops_by_service()? {
        let by_reason = lost.entry(slot).or_default();
        by_reason.add(reason.name(), packets);
    }
    let mut rows = Vec::new();
    for (slot, entry) in wanted_services(state, query.service.as_deref()) {
        let described = description(state, entry);
        let held = Held::read(state, entry)?;
        let stats = tables.stats_of_service(slot, held.backends.keys().copied())?;
        let mut rate = Rate::default();
        for slot in held.backends.keys() {
            if let Some(backend) = state.observed.backends.get(*slot) {
                rate = rate.plus(rates.of_backend(*slot, backend.id));
            }
        }
        let [stable, moving, settling] = held.states;
        rows.push(services::Service {
            spec: ServiceSpec {
                id: entry.id,
                name: described.map(|service| service.name.clone()),
                scheduler: described.map(|service| service.scheduler.name().to_owned()),
                forwarding: described.map(|service| service.forwarding.to_string()),
                tracked: entry.flags & SERVICE_ALL_TRACKED != 0,
                affinity_seconds: (entry.flags & SERVICE_AFFINITY != 0)
                    .then_some(entry.affinity_seconds()),
                local_only: entry.flags & SERVICE_EXTERNAL_LOCAL != 0,
                asleep: entry.flags & SERVICE_HOLDS != 0,
                quic: described.and_then(|service| Some(service.quic?.to_string())),
                guard: described.and_then(guard),
            },
            frontends: frontends.remove(&slot).unwrap_or_default(),
            backends: backends_of(state, rates, connections, entry, &held)?,
            table: Table {
                offset: entry.lut_offset,
                counts: SlotCounts {
                    slots: entry.lut_length,
                    stable,
                    moving,
                    settling,
                },
            },
            stats: ServiceStats {
                totals: Totals {
                    packets: stats.packets,
                    bytes: stats.bytes,
                    connections: stats.connections,
                    replies: stats.replies,
                    reply_bytes: stats.reply_bytes,
                },
                drops: stats.drops,
                resets: stats.resets,
                drops_by_reason: lost.remove(&slot).unwrap_or_default(),
                rates: per_second(rate),
            },
        });
    }
    Ok(rows)
}

/// Lists the rates of the services that have traffic. It reads no map.
pub(crate) fn traffic(state: &State, rates: &Rates) -> Vec<Traffic> {
    let services = state
        .desired
        .iter()
        .flat_map(|desired| desired.services.values());
    let busy = services.filter_map(|service| {
        let of_backends = service
            .backends
            .keys()
            .filter_map(|id| Some(rates.of_backend(*state.observed.backend_ids.get(&id.0)?, id.0)));
        let rate = of_backends.fold(Rate::default(), Rate::plus);
        (rate != Rate::default()).then(|| Traffic {
            service: service.name.clone(),
            packets_per_second: rate.packets,
            bytes_per_second: rate.bytes,
            connections_per_second: rate.connections,
            requests_per_second: rate.requests,
        })
    });
    busy.collect()
}

/// Lists backends, each with its service.
pub(crate) fn backends(
    state: &State,
    rates: &Rates,
    connections: Option<&Connections>,
    query: &query::Backends,
) -> Result<Vec<ServiceBackend>, Error> {
    let mut rows = Vec::new();
    for (_, entry) in wanted_services(state, query.service.as_deref()) {
        let owner = Owner {
            service: description(state, entry).map(|service| service.name.clone()),
            service_id: entry.id,
        };
        let held = Held::read(state, entry)?;
        for backend in backends_of(state, rates, connections, entry, &held)? {
            let owner = owner.clone();
            rows.push(ServiceBackend { backend, owner });
        }
    }
    Ok(rows)
}

/// `None` if the service asks for no protection.
fn guard(Service { guard, .. }: &Service) -> Option<services::Guard> {
    let limit = |rate| (rate != 0).then_some(rate);
    let shown = services::Guard {
        block_lists: guard.block_lists.clone(),
        allow_lists: guard.allow_lists.clone(),
        exempt_lists: guard.exempt_lists.clone(),
        connections_per_second: limit(guard.connections_per_second),
        packets_per_second: limit(guard.packets_per_second),
        syn_cookies: guard.syn_cookies.map(|when| when.to_string()),
    };
    (shown != services::Guard::default()).then_some(shown)
}

/// The frontends of all services, by service slot.
fn frontends(state: &State) -> BTreeMap<u32, Vec<Frontend>> {
    let bank = state.observed.active();
    let announced: BTreeSet<(u32, Address)> = (state.observed.frontends(bank).iter())
        .filter(|entry| entry.flags & FRONTEND_ANNOUNCED != 0)
        .map(|entry| (entry.key.vpc, entry.key.address))
        .collect();
    let mut frontends: BTreeMap<u32, Vec<Frontend>> = BTreeMap::new();
    let mut entries = Vec::from_iter(state.observed.frontends(bank).iter());
    entries.sort_by_key(|entry| (entry.key.vpc, range_of_key(&entry.key), entry.key.ports()));
    for entry in entries {
        // Protocol 0 marks an entry for the address itself, which has no service.
        if entry.key.protocol == 0 {
            continue;
        }
        let (protocol, port, last) = entry.key.ports();
        let address = range_text(range_of_key(&entry.key));
        let of_service = frontends.entry(entry.service).or_default();
        // A range of ports has many entries, and is shown as one frontend.
        if let Some(before) = of_service.last_mut()
            && (&before.address, before.vpc) == (&address, entry.key.vpc)
            && before.last_port.unwrap_or(before.port).checked_add(1) == Some(port)
        {
            before.last_port = Some(last);
            continue;
        }
        of_service.push(Frontend {
            address,
            port,
            last_port: (last != port).then_some(last),
            protocol: protocol_name(protocol),
            vpc: entry.key.vpc,
            scope: frontend_scope(entry.flags),
            announced_here: entry.key.prefix == 0
                && announced.contains(&(entry.key.vpc, entry.key.address)),
        });
    }
    frontends
}

/// A summary of a service's table, read from the live map.
struct Held {
    /// The number of table elements per backend slot. It is 0 for a desired backend that is
    /// draining or has weight 0.
    backends: BTreeMap<u32, u32>,
    /// The numbers of stable, moving and settling elements.
    states: [u32; 3],
}

impl Held {
    fn read(state: &State, service: &ServiceEntry) -> Result<Self, Error> {
        let mut held = Self {
            backends: BTreeMap::new(),
            states: [0; 3],
        };
        for element in state.loaded.tables.read_table(table_of(service))? {
            *held.backends.entry(element & LUT_SLOT_MASK).or_default() += 1;
            held.states[slot_state(element) as usize] += 1;
        }
        held.backends.remove(&LUT_EMPTY);
        let described = description(state, service);
        for id in described.iter().flat_map(|service| service.backends.keys()) {
            if let Some(slot) = state.observed.backend_ids.get(&id.0) {
                held.backends.entry(*slot).or_default();
            }
        }
        Ok(held)
    }
}

/// Returns the services of the active bank that match `wanted`, with their slots.
fn wanted_services<'a>(
    state: &'a State,
    wanted: Option<&'a str>,
) -> impl Iterator<Item = (u32, &'a ServiceEntry)> {
    state
        .observed
        .services(state.observed.active())
        .iter()
        .filter(move |(_, entry)| {
            wanted.is_none_or(|wanted| {
                let described = description(state, entry);
                described.is_some_and(|service| is_named(&service.name, wanted))
                    || entry.id.to_string() == wanted
            })
        })
}

/// Returns the service's desired state. After a restart it is missing until the first sync.
fn description<'a>(state: &'a State, entry: &ServiceEntry) -> Option<&'a Service> {
    state
        .desired
        .as_ref()?
        .services
        .get(&ServiceId(entry.id))
        .map(Arc::as_ref)
}

fn backends_of(
    state: &State,
    rates: &Rates,
    connections: Option<&Connections>,
    service: &ServiceEntry,
    held: &Held,
) -> Result<Vec<Backend>, Error> {
    let described = description(state, service);
    // Unless every flow is tracked, the count would be too low, so the view omits it.
    let is_tracked = service.flags & SERVICE_ALL_TRACKED != 0;
    let connections = connections.filter(|_| is_tracked);
    // Nodes exchange connection counts only for schedulers that compare loads.
    let is_compared = service.flags & SERVICE_LEAST_LOAD != 0;
    let mut rows = Vec::with_capacity(held.backends.len());
    for (slot, elements) in &held.backends {
        let Some(entry) = state.observed.backends.get(*slot) else {
            continue;
        };
        let named = described.and_then(|service| service.backends.get(&BackendId(entry.id)));
        let node = state.observed.nodes.get(entry.node);
        let mode = described
            .filter(|_| node.is_some() || entry.node == NODE_LOCAL)
            .map(|described| {
                let reached = node.map(|node| (node, state.reach(node)));
                let (mode, reason) = choose_mode(described.forwarding, service.flags, reached);
                if node.is_some() && described.has_fallen_back() {
                    return (mode, Reach::Filtered.to_string().into());
                }
                (mode, reason)
            });
        let stats = state.loaded.tables.stats_of_backend(*slot)?;
        let rate = rates.of_backend(*slot, entry.id);
        let (active, inactive) = connections
            .map(|connections| connections.get(&entry.id).copied().unwrap_or_default())
            .unzip();
        rows.push(Backend {
            id: entry.id,
            name: named.map(|backend| backend.name.clone()),
            address: IpAddr::from(entry.address),
            port: u16::from_be(entry.port_be),
            path: Some(BackendPath {
                node: node_name(state, entry.node),
                is_server: entry.flags & BACKEND_SERVER != 0,
                mode: mode.as_ref().map(|(mode, _)| *mode),
                mode_reason: mode.map(|(_, reason)| reason.into_owned()),
            }),
            state: backend_state(entry),
            weight: named.map(|backend| backend.weight),
            slow_start_percent: named.and_then(|backend| backend.slow_start),
            quic_server_id: named.and_then(|backend| backend.quic_server_id),
            slots: *elements,
            share: f64::from(*elements) / f64::from(service.lut_length.max(1)),
            stats: Some(BackendStats {
                totals: Totals {
                    packets: stats.packets,
                    bytes: stats.bytes,
                    connections: stats.connections,
                    replies: stats.replies,
                    reply_bytes: stats.reply_bytes,
                },
                rates: per_second(rate),
                active_connections: active,
                inactive_connections: inactive,
                connections_elsewhere: is_compared.then(|| {
                    state
                        .observed
                        .loads
                        .get(slot)
                        .map_or(0, |load| load.elsewhere)
                }),
            }),
        });
    }
    for (id, named) in described.iter().flat_map(|service| &service.backends) {
        if state.local.is_lapsed(*id) {
            rows.push(Backend {
                id: id.0,
                name: Some(named.name.clone()),
                address: named.address,
                port: named.port,
                path: None,
                state: if state.local.unhealthy.contains(id) {
                    BackendState::Unhealthy
                } else {
                    BackendState::Drained
                },
                weight: Some(named.weight),
                slow_start_percent: named.slow_start,
                quic_server_id: named.quic_server_id,
                slots: 0,
                share: 0.0,
                stats: None,
            });
        }
    }
    Ok(rows)
}

fn per_second(rate: Rate) -> services::Rates {
    services::Rates {
        packets_per_second: rate.packets,
        bytes_per_second: rate.bytes,
        connections_per_second: rate.connections,
        replies_per_second: rate.replies,
        reply_bytes_per_second: rate.reply_bytes,
    }
}
