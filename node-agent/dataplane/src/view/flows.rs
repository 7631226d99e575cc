//! The view `flows`, and the connection counts of backends.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use fairlead_dataplane_common::{
    Address, FLOW_ESTABLISHED, FlowEntry, FlowKey, NatEntry, TrackEntry,
};
use fairlead_types::BackendId;
use fairlead_views::flows::{self, FlowId, FlowKind};
use fairlead_views::query;

use super::age::age_seconds;
use super::names::{is_named, protocol_name};
use crate::Error;
use crate::kernel::jiffies::Jiffies;
use crate::maps::Tables;
use crate::state::State;
use crate::trace::explain::{Names, flow_state};

/// The default of the parameter `limit`.
const FLOWS_DEFAULT: usize = 1_000;
/// The maximum number of entries that one query reads from each map.
const FLOWS_MAX: usize = 400_000;

/// An entry of any flow map, before names are added.
#[derive(Clone, Debug)]
struct Flow {
    kind: FlowKind,
    protocol: u8,
    vpc: u32,
    from: SocketAddr,
    to: SocketAddr,
    /// The address that replaces `from` or `to`.
    via: Option<SocketAddr>,
    /// `BackendId`, 0 if none is involved.
    backend: u32,
    state: Option<&'static str>,
    seen_jiffies: u64,
    packets: u64,
    bytes: u64,
}

/// The flows that match a query's `kind` and `client`. Reading them needs no lock on the state.
#[derive(Debug)]
pub(crate) struct Gathered(Vec<Flow>);

/// Active and inactive connections by backend id, as IPVS counts them.
pub(crate) type Connections = HashMap<u32, (u32, u32)>;

/// Counts the tracked flows of all backends.
pub(crate) fn connections(tables: &Tables) -> Result<Connections, Error> {
    let mut connections = Connections::new();
    let counted = tables.flows.for_each(|_, entry| {
        let (active, inactive) = connections.entry(entry.backend).or_default();
        // IPVS counts datagrams, and connections that open or close, as inactive.
        if entry.state == FLOW_ESTABLISHED {
            *active += 1;
        } else {
            *inactive += 1;
        }
    });
    counted.map_err(Error::Sweep)?;
    Ok(connections)
}

impl Gathered {
    pub(crate) fn read(tables: &Tables, query: &query::Flows) -> Result<Self, Error> {
        let kind = query.kind.as_deref();
        let client: Option<IpAddr> = match query.client.as_deref() {
            Some(text) => Some(text.parse().map_err(|_| Error::BadParameter {
                name: "client",
                problem: format!("{text:?} is no IP address"),
            })?),
            None => None,
        };
        let mut flows = Vec::new();
        let wanted = |table: FlowKind| kind.is_none_or(|kind| kind == table.name());
        let mut add = |flow: Flow| {
            if client.is_none_or(|client| flow.from.ip() == client) {
                flows.push(flow);
            }
        };
        if wanted(FlowKind::Tracked) {
            let found = tables.tracked_flows(FLOWS_MAX)?;
            found
                .iter()
                .for_each(|(key, entry)| add(tracked(key, entry)));
        }
        if wanted(FlowKind::Service) {
            let found = tables.service_flows(FLOWS_MAX)?;
            found
                .iter()
                .for_each(|(key, entry)| add(of_reply_entry(key, entry)));
        }
        if wanted(FlowKind::Nat) {
            let found = tables.translated_flows(FLOWS_MAX)?;
            found
                .iter()
                .for_each(|(key, entry)| add(translated(key, entry)));
        }
        if wanted(FlowKind::Masquerade) {
            let found = tables.masqueraded_flows(FLOWS_MAX)?;
            found
                .iter()
                .for_each(|(key, entry)| add(masqueraded(key, entry)));
        }
        Ok(Self(flows))
    }
}

/// Filters the flows by `service` and `backend`, and lists the `limit` with the most packets.
pub(crate) fn flows(
    state: &State,
    clock: &Jiffies,
    gathered: Gathered,
    query: &query::Flows,
) -> Vec<flows::Flow> {
    let (service, backend) = (query.service.as_deref(), query.backend.as_deref());
    let limit = query.limit.as_ref().and_then(|limit| limit.parse().ok());
    let mut flows = gathered.0;
    flows.retain(|flow| {
        let names = service_name(state, flow.backend);
        service.is_none_or(|wanted| names.as_deref().is_some_and(|name| is_named(name, wanted)))
            && backend.is_none_or(|wanted| {
                flow.backend.to_string() == wanted
                    || Names::backend(state, flow.backend).as_deref() == Some(wanted)
            })
    });
    flows.sort_by_key(|flow| std::cmp::Reverse(flow.packets));
    flows.truncate(limit.unwrap_or(FLOWS_DEFAULT));
    let rows = flows.into_iter().map(|flow| flows::Flow {
        id: FlowId {
            kind: flow.kind,
            protocol: protocol_name(flow.protocol),
            vpc: flow.vpc,
            from: flow.from,
            to: flow.to,
            via: flow
                .via
                .or_else(|| backend_at(state, flow.backend, flow.to.port())),
        },
        service: service_name(state, flow.backend),
        backend: (flow.backend != 0).then_some(flow.backend),
        backend_name: Names::backend(state, flow.backend),
        state: flow.state.map(str::to_owned),
        idle_seconds: age_seconds(clock, flow.seen_jiffies),
        packets: flow.packets,
        bytes: flow.bytes,
    });
    rows.collect()
}

fn service_name(state: &State, backend: u32) -> Option<String> {
    let service = state.desired.as_ref()?.backends.get(&BackendId(backend))?;
    Names::service(state, service.0)
}

fn backend_at(state: &State, id: u32, asked_port: u16) -> Option<SocketAddr> {
    let slot = state.observed.backend_ids.get(&id)?;
    let entry = state.observed.backends.get(*slot)?;
    Some(socket(entry.address, entry.port_for(asked_port.to_be())))
}

/// Converts an entry whose key is the client's packet to the VIP.
fn tracked(key: &FlowKey, entry: &TrackEntry) -> Flow {
    Flow {
        kind: FlowKind::Tracked,
        protocol: key.protocol,
        vpc: key.vpc,
        from: socket(key.source, key.source_port_be),
        to: socket(key.destination, key.destination_port_be),
        via: None,
        backend: entry.backend,
        state: Some(flow_state(entry)),
        seen_jiffies: entry.seen_jiffies,
        packets: entry.packets,
        bytes: entry.bytes,
    }
}

/// Converts an entry whose key is the pod's reply. The view shows the client's direction.
fn of_reply_entry(key: &FlowKey, entry: &FlowEntry) -> Flow {
    Flow {
        from: socket(key.destination, key.destination_port_be),
        to: socket(entry.address, entry.port_be),
        via: Some(socket(key.source, key.source_port_be)),
        ..plain(FlowKind::Service, key, entry)
    }
}

/// Converts an entry whose key is the real server's reply.
fn translated(key: &FlowKey, entry: &NatEntry) -> Flow {
    Flow {
        kind: FlowKind::Nat,
        protocol: key.protocol,
        vpc: key.vpc,
        from: socket(entry.client, entry.client_port_be),
        to: socket(entry.vip, entry.vip_port_be),
        via: Some(socket(key.destination, key.destination_port_be)),
        backend: entry.backend,
        state: None,
        seen_jiffies: entry.seen_jiffies,
        packets: entry.packets,
        bytes: entry.bytes,
    }
}

/// Converts an entry whose key is the pod's outgoing packet.
fn masqueraded(key: &FlowKey, entry: &FlowEntry) -> Flow {
    plain(FlowKind::Masquerade, key, entry)
}

fn plain(kind: FlowKind, key: &FlowKey, entry: &FlowEntry) -> Flow {
    Flow {
        kind,
        protocol: key.protocol,
        vpc: key.vpc,
        from: socket(key.source, key.source_port_be),
        to: socket(key.destination, key.destination_port_be),
        via: Some(socket(entry.address, entry.port_be)),
        backend: entry.backend,
        state: None,
        seen_jiffies: entry.seen_jiffies,
        packets: entry.packets,
        bytes: entry.bytes,
    }
}

fn socket(address: Address, port_be: u16) -> SocketAddr {
    SocketAddr::new(address.into(), u16::from_be(port_be))
}
