//! Merges the reports of many nodes about the same services.

use std::collections::BTreeMap;

use serde::Serialize;

use super::backends::MergedBackend;
use super::replies::{OnNode, by_node};
use crate::services::{Backend, Frontend, Scope, Service, ServiceSpec, ServiceStats, SlotCounts};
use crate::values::NameOrNumber;

/// One service port across all nodes.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MergedService {
    /// The identity and settings, from the first reply.
    #[serde(flatten)]
    pub spec: ServiceSpec,
    /// The frontends of all nodes. A node port appears once per node address.
    pub frontends: Vec<MergedFrontend>,
    /// The backends that any node knows.
    pub backends: Vec<MergedBackend>,
    /// Each node's lookup table.
    pub tables: Vec<TableOnNode>,
    /// The sums over all nodes. Only the node that balances a packet counts it.
    #[serde(flatten)]
    pub stats: ServiceStats,
}

/// One frontend across all nodes and VPCs.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MergedFrontend {
    /// An IP address, or a prefix in CIDR notation.
    pub address: String,
    /// The destination port.
    pub port: u16,
    /// The end of a range that starts at `port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_port: Option<u16>,
    /// The IP protocol.
    pub protocol: NameOrNumber,
    /// The kind of address.
    pub scope: Scope,
    /// The nodes that announce the address.
    pub announced_by: Vec<String>,
    /// The VNIs of the VPCs in which the frontend is reachable.
    pub vpcs: Vec<u32>,
}

/// A service's lookup table on one node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TableOnNode {
    /// The node's name.
    pub node: String,
    /// The table's size and the states of its slots.
    #[serde(flatten)]
    pub counts: SlotCounts,
}

/// Lists each service once, sorted by name and id.
pub fn services(replies: Vec<OnNode<Vec<Service>>>) -> Vec<MergedService> {
    let mut merged = BTreeMap::new();
    for OnNode { body, node } in by_node(replies) {
        let key = (body.spec.name.clone(), body.spec.id);
        let service = merged.entry(key).or_insert_with(|| MergedService {
            spec: body.spec,
            frontends: Vec::new(),
            backends: Vec::new(),
            tables: Vec::new(),
            stats: ServiceStats::default(),
        });
        service.stats += body.stats;
        for frontend in body.frontends {
            service.add_frontend(frontend, &node);
        }
        for backend in body.backends {
            service.add_backend(backend, &node);
        }
        let counts = body.table.counts;
        service.tables.push(TableOnNode { node, counts });
    }
    merged.into_values().collect()
}

impl MergedService {
    fn add_frontend(&mut self, new: Frontend, node: &str) {
        let found = self.frontends.iter().position(|known| {
            known.address == new.address && known.port == new.port && known.protocol == new.protocol
        });
        let index = found.unwrap_or_else(|| {
            self.frontends.push(MergedFrontend {
                address: new.address,
                port: new.port,
                last_port: new.last_port,
                protocol: new.protocol,
                scope: new.scope,
                announced_by: Vec::new(),
                vpcs: Vec::new(),
            });
            self.frontends.len() - 1
        });
        let merged = &mut self.frontends[index];
        if !merged.vpcs.contains(&new.vpc) {
            merged.vpcs.push(new.vpc);
        }
        if new.announced_here && !merged.announced_by.iter().any(|known| known == node) {
            merged.announced_by.push(node.to_owned());
        }
    }

    fn add_backend(&mut self, new: Backend, node: &str) {
        match self.backends.iter_mut().find(|known| known.id == new.id) {
            Some(known) => known.add(&new, node),
            None => self.backends.push(MergedBackend::new(new, None, node)),
        }
    }
}
