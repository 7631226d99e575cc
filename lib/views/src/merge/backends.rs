//! Merges the reports of many nodes about the same backends.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::replies::{OnNode, by_node, resolve_local};
use crate::services::{Backend, BackendState, Mode, Owner, Rates, ServiceBackend, Totals};

/// One backend across all nodes. Counters are sums; the other fields come from the first reply.
#[derive(Clone, Debug, PartialEq)]
pub struct MergedBackend {
    /// The cluster-wide id.
    pub id: u32,
    /// The name of the pod or real server.
    pub name: Option<String>,
    /// The backend's own address.
    pub address: IpAddr,
    /// The port on which the backend listens.
    pub port: u16,
    /// `None` if the backend is not in the first node's maps.
    pub location: Option<Location>,
    /// `None` if the backend is listed inside its service.
    pub owner: Option<Owner>,
    /// Whether the backend gets traffic.
    pub state: BackendState,
    /// The configured weight.
    pub weight: Option<u32>,
    /// During its slow start, the percentage of its weight that counts.
    pub slow_start_percent: Option<u32>,
    /// The server id in its QUIC connection ids, if the service routes by them.
    pub quic_server_id: Option<u64>,
    /// The number of table slots that point to the backend.
    pub slots: u32,
    /// `slots` as a fraction of the table, from 0 to 1.
    pub share: f64,
    /// The traffic so far. `None` if only one node answered and the backend is not in its maps.
    pub totals: Option<Totals>,
    /// The current traffic. `None` under the same condition.
    pub rates: Option<Rates>,
    /// Established TCP connections, if any node counted them.
    pub active_connections: Option<u32>,
    /// All other flows, if any node counted them.
    pub inactive_connections: Option<u32>,
    /// Each node's own report.
    pub nodes: Vec<BackendOnNode>,
}

/// The location where a backend runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The backend's node. `None` for a real server.
    pub node: Option<String>,
    /// Whether the backend is a real server outside the cluster.
    pub is_server: bool,
}

/// One node's report about a backend.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackendOnNode {
    /// The reporting node.
    pub node: String,
    /// The forwarding mode that the node uses.
    pub mode: Option<Mode>,
    /// A sentence that explains `mode`.
    pub reason: Option<String>,
    /// Whether the node sends traffic to the backend.
    pub state: BackendState,
    /// The number of the node's table slots that point to the backend.
    pub slots: u32,
    /// The traffic so far. `None` if the backend is not in the node's maps.
    #[serde(flatten, serialize_with = "fields_or_nulls")]
    pub totals: Option<Totals>,
    /// The current traffic. `None` under the same condition.
    #[serde(flatten, serialize_with = "fields_or_nulls")]
    pub rates: Option<Rates>,
    /// Established TCP connections through this node.
    pub active_connections: Option<u32>,
    /// All other flows through this node.
    pub inactive_connections: Option<u32>,
    /// Connections through other nodes, as this node's scheduler knows them.
    pub connections_elsewhere: Option<u32>,
}

/// Lists each backend once, sorted by service name and id.
pub fn backends(replies: Vec<OnNode<Vec<ServiceBackend>>>) -> Vec<MergedBackend> {
    let mut merged: BTreeMap<_, MergedBackend> = BTreeMap::new();
    for OnNode { body, node } in by_node(replies) {
        let ServiceBackend { backend, owner } = body;
        merged
            .entry((owner.service.clone(), backend.id))
            .and_modify(|known| known.add(&backend, &node))
            .or_insert_with(|| MergedBackend::new(backend, Some(owner), &node));
    }
    merged.into_values().collect()
}

impl MergedBackend {
    /// The name of the backend's node, if it is known.
    pub fn node(&self) -> Option<&str> {
        self.location.as_ref()?.node.as_deref()
    }

    /// The name of the backend's service, if it is known.
    pub fn service(&self) -> Option<&str> {
        self.owner.as_ref()?.service.as_deref()
    }

    pub(super) fn new(backend: Backend, owner: Option<Owner>, node: &str) -> Self {
        let report = BackendOnNode::new(&backend, node);
        let location = backend.path.map(|mut path| {
            resolve_local(&mut path.node, node);
            Location {
                node: path.node,
                is_server: path.is_server,
            }
        });
        Self {
            id: backend.id,
            name: backend.name,
            address: backend.address,
            port: backend.port,
            location,
            owner,
            state: backend.state,
            weight: backend.weight,
            slow_start_percent: backend.slow_start_percent,
            quic_server_id: backend.quic_server_id,
            slots: backend.slots,
            share: backend.share,
            totals: report.totals,
            rates: report.rates,
            active_connections: report.active_connections,
            inactive_connections: report.inactive_connections,
            nodes: vec![report],
        }
    }

    pub(super) fn add(&mut self, backend: &Backend, node: &str) {
        let report = BackendOnNode::new(backend, node);
        *self.totals.get_or_insert_default() += report.totals.unwrap_or_default();
        *self.rates.get_or_insert_default() += report.rates.unwrap_or_default();
        if let Some(count) = report.active_connections {
            *self.active_connections.get_or_insert_default() += count;
        }
        if let Some(count) = report.inactive_connections {
            *self.inactive_connections.get_or_insert_default() += count;
        }
        self.nodes.push(report);
    }
}

impl BackendOnNode {
    fn new(backend: &Backend, node: &str) -> Self {
        let (path, stats) = (backend.path.as_ref(), backend.stats);
        Self {
            node: node.to_owned(),
            mode: path.and_then(|path| path.mode),
            reason: path.and_then(|path| path.mode_reason.clone()),
            state: backend.state,
            slots: backend.slots,
            totals: stats.map(|stats| stats.totals),
            rates: stats.map(|stats| stats.rates),
            active_connections: stats.and_then(|stats| stats.active_connections),
            inactive_connections: stats.and_then(|stats| stats.inactive_connections),
            connections_elsewhere: stats.and_then(|stats| stats.connections_elsewhere),
        }
    }
}

/// The key order is part of the interface, and it depends on whether the backend has a location and
/// an owner. A derived implementation could produce only one order.
impl Serialize for MergedBackend {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("id", &self.id)?;
        map.serialize_entry("name", &self.name)?;
        map.serialize_entry("address", &self.address)?;
        map.serialize_entry("port", &self.port)?;
        if let Some(location) = &self.location {
            map.serialize_entry("node", &location.node)?;
            map.serialize_entry("isServer", &location.is_server)?;
            map.serialize_entry("nodes", &self.nodes)?;
            match &self.owner {
                Some(owner) => map.serialize_entry("serviceId", &owner.service_id)?,
                None => map.serialize_entry("inactiveConnections", &self.inactive_connections)?,
            }
        }
        map.serialize_entry("state", &self.state)?;
        map.serialize_entry("weight", &self.weight)?;
        if let Some(percent) = &self.slow_start_percent {
            map.serialize_entry("slowStartPercent", percent)?;
        }
        if let Some(id) = &self.quic_server_id {
            map.serialize_entry("quicServerId", id)?;
        }
        map.serialize_entry("slots", &self.slots)?;
        map.serialize_entry("share", &self.share)?;
        if self.location.is_none() {
            flatten(&mut map, &self.owner)?;
            map.serialize_entry("nodes", &self.nodes)?;
        }
        flatten(&mut map, &self.totals)?;
        flatten(&mut map, &self.rates)?;
        if self.location.is_some() {
            map.serialize_entry("activeConnections", &self.active_connections)?;
            if let Some(owner) = &self.owner {
                map.serialize_entry("inactiveConnections", &self.inactive_connections)?;
                map.serialize_entry("service", &owner.service)?;
            }
        } else if self.active_connections.is_some() {
            map.serialize_entry("activeConnections", &self.active_connections)?;
            map.serialize_entry("inactiveConnections", &self.inactive_connections)?;
        }
        map.end()
    }
}

/// Adds the fields of an optional struct to `map`.
fn flatten<M: SerializeMap>(map: &mut M, fields: &Option<impl Serialize>) -> Result<(), M::Error> {
    let fields = serde_json::json!(fields);
    let mut entries = fields.as_object().into_iter().flatten();
    entries.try_for_each(|(key, value)| map.serialize_entry(key, value))
}

/// Serializes a missing struct as its keys with `null` values.
fn fields_or_nulls<T, S>(fields: &Option<T>, serializer: S) -> Result<S::Ok, S::Error>
where
    T: Default + Serialize,
    S: Serializer,
{
    if let Some(fields) = fields {
        return fields.serialize(serializer);
    }
    let defaults = serde_json::json!(T::default());
    let entries = defaults.as_object().into_iter().flatten();
    serializer.collect_map(entries.map(|(key, _)| (key, ())))
}
