//! Chooses the Services to reject if all together cannot fit a node's tables.
//!
//! An agent leaves out whatever comes last, which may be anybody's. Here the namespace that takes the most gives way
//! instead, on all nodes alike.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use fairlead_api::balancing::{Choice, Scheduler};
use fairlead_objects::ObjectName;
use fairlead_proto_node::{self as node, BackendState, FrontendScope};

use crate::{rejected::Problem, shares::sort_for_removal};

/// A table of a node that one Service can fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Table {
    Frontends,
    SourceRanges,
    Slots,
    Servers,
    QuicServers,
}

impl Table {
    const ALL: [Self; 5] = [
        Self::Frontends,
        Self::SourceRanges,
        Self::Slots,
        Self::Servers,
        Self::QuicServers,
    ];

    pub(super) fn capacity(self) -> usize {
        match self {
            Self::Frontends => 100_000,
            Self::SourceRanges => 1 << 16,
            // The rest of the LUT is for new tables, which a node writes before it frees the old ones.
            Self::Slots => (1 << 24) / 8 * 7,
            Self::Servers | Self::QuicServers => 1 << 14,
        }
    }

    /// The problem of a Service that needs `count` entries.
    pub(super) fn problem(self, count: usize) -> Problem {
        let (entries, remedy) = match self {
            Self::Frontends => ("frontends", "fewer ports or addresses"),
            Self::SourceRanges => ("source ranges", "fewer ports or source ranges"),
            Self::Slots => ("table slots", "fewer ports, or weights that differ less"),
            Self::Servers => ("machines outside the cluster", "fewer endpoints"),
            Self::QuicServers => ("QUIC server ids", "fewer UDP ports or endpoints"),
        };
        let capacity = self.capacity();
        Problem {
            reason: "TooLarge",
            message: format!(
                "the Service is not served, because it needs {count} {entries} and a node holds {capacity} for all \
                 Services together: give {remedy}"
            ),
        }
    }
}

/// What one Service takes of each table.
#[derive(Debug, Default)]
pub(super) struct Demand {
    frontends: usize,
    source_ranges: usize,
    slots: usize,
    quic_servers: usize,
    /// Services may share them.
    servers: BTreeSet<Bytes>,
}

impl Demand {
    pub(super) fn of(ports: &[Arc<node::Service>]) -> Self {
        let mut demand = Self::default();
        // Each external address takes one more frontend, whatever its ports.
        let mut external = BTreeSet::new();
        for port in ports {
            let frontends = port.frontends.iter();
            let frontends = frontends.filter(|at| at.scope() == FrontendScope::External);
            external.extend(frontends.map(|at| (at.vpc, &at.address)));
            demand.frontends += port.frontends.len() + usize::from(port.node_port != 0);
            demand.source_ranges += port.source_ranges.len();
            demand.slots += slots(port);
            let backends = port.backends.iter();
            demand.quic_servers += backends.filter(|one| one.quic_server_id != 0).count();
            let backends = port.backends.iter();
            let servers = backends.filter(|backend| port.vpc == 0 && backend.node.is_empty());
            demand
                .servers
                .extend(servers.map(|server| server.address.clone()));
        }
        demand.frontends += external.len();
        demand
    }

    fn count(&self, table: Table) -> usize {
        match table {
            Table::Frontends => self.frontends,
            Table::SourceRanges => self.source_ranges,
            Table::Slots => self.slots,
            Table::Servers => self.servers.len(),
            Table::QuicServers => self.quic_servers,
        }
    }
}

/// The Services that take a tenant beyond its slots. All its tables can change at once, and must then leave a node capacity
/// for the others' new tables. `services` are in the order of their names.
pub(super) fn beyond_tenants_share<'a>(
    services: impl Iterator<Item = (&'a ObjectName, &'a Demand)>,
    is_tenant: impl Fn(&str) -> bool,
) -> BTreeMap<ObjectName, Problem> {
    const SLOTS_MAX: usize = 1 << 20;
    let (mut beyond, mut namespace, mut taken) = (BTreeMap::new(), "", 0);
    for (name, demand) in services {
        if name.namespace != namespace {
            (namespace, taken) = (name.namespace.as_str(), 0);
        }
        if taken + demand.slots <= SLOTS_MAX || !is_tenant(namespace) {
            taken += demand.slots;
            continue;
        }
        let message = format!(
            "the Service is not served, because it needs {} table slots and a tenant has {SLOTS_MAX} for all its \
             Services together: give fewer ports, or weights that differ less",
            demand.slots
        );
        let reason = "TooLarge";
        beyond.insert(name.clone(), Problem { reason, message });
    }
    beyond
}

/// The Services that must go so that the rest fits beside `nodes` nodes.
pub(super) fn oversized<'a>(
    services: impl Iterator<Item = (&'a ObjectName, &'a Demand)>,
    nodes: usize,
) -> BTreeMap<ObjectName, Problem> {
    let mut kept: Vec<_> = services.collect();
    let mut oversized = BTreeMap::new();
    for table in Table::ALL {
        let is_shared = table == Table::Servers;
        let budget = table
            .capacity()
            .saturating_sub(if is_shared { nodes } else { 0 });
        let mut total: usize = kept.iter().map(|(_, demand)| demand.count(table)).sum();
        if total <= budget {
            continue;
        }
        let mut users: BTreeMap<&Bytes, usize> = BTreeMap::new();
        if is_shared {
            for server in kept.iter().flat_map(|&(_, demand)| &demand.servers) {
                *users.entry(server).or_default() += 1;
            }
            total = users.len();
        }
        sort_for_removal(&mut kept, |demand| demand.count(table));
        while total > budget
            && let Some((name, demand)) = kept.pop()
        {
            oversized.insert(name.clone(), table.problem(demand.count(table)));
            total -= if is_shared {
                let is_last_user = |server: &&Bytes| {
                    users.get_mut(*server).is_some_and(|count| {
                        *count -= 1;
                        *count == 0
                    })
                };
                demand.servers.iter().filter(is_last_user).count()
            } else {
                demand.count(table)
            };
        }
    }
    oversized
}

/// The slots of a port on the node where it takes the most. With a local traffic policy, a node has a second table for
/// its own backends.
pub(super) fn slots(port: &node::Service) -> usize {
    let scheduler = Scheduler::from_name(&port.scheduler).unwrap_or_default();
    let backends = port.backends.iter();
    let active = backends.filter(|one| one.state() == BackendState::Active && one.weight > 0);
    let (mut all, mut by_node) = (Vec::new(), BTreeMap::<&str, Vec<usize>>::new());
    for backend in active {
        all.push(backend.weight as usize);
        if port.external_local && !backend.node.is_empty() {
            let of_node = by_node.entry(&backend.node).or_default();
            of_node.push(backend.weight as usize);
        }
    }
    let local = by_node.values().map(|own| table_length(scheduler, own));
    table_length(scheduler, &all) + local.max().unwrap_or(0)
}

/// The length of a table for backends with these positive weights.
fn table_length(scheduler: Scheduler, weights: &[usize]) -> usize {
    const HASHED: [usize; 5] = [251, 1_021, 4_093, 16_381, 65_537];
    const SLOTS_PER_BACKEND: usize = 100;
    const TURNS_MAX: usize = 4_096;
    let Some(lightest) = weights.iter().min() else {
        return 0;
    };
    if scheduler.counts_connections() || !scheduler.uses_weights() {
        return weights.len();
    }
    let sum: usize = weights.iter().sum();
    if scheduler.is_in_turn() {
        let divisor = weights.iter().copied().fold(0, greatest_common_divisor);
        return (sum / divisor).min(TURNS_MAX).max(weights.len());
    }
    let wanted = sum * SLOTS_PER_BACKEND / lightest;
    let [.., largest] = HASHED;
    let mut sizes = HASHED.into_iter();
    sizes.find(|size| *size >= wanted).unwrap_or(largest)
}

fn greatest_common_divisor(one: usize, other: usize) -> usize {
    match other {
        0 => one,
        _ => greatest_common_divisor(other, one % other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tenant_has_a_limit_on_its_slots() {
        let names = [("a", "x"), ("a", "y"), ("b", "x"), ("b", "y"), ("c", "x")];
        let names = names.map(|(namespace, name)| ObjectName::new(namespace, name));
        let demand = Demand {
            slots: 600_000,
            ..Demand::default()
        };
        let beyond = beyond_tenants_share(names.iter().map(|name| (name, &demand)), |it| it != "a");
        assert_eq!(Vec::from_iter(beyond.keys()), [&names[3]]);
    }
}
