//! Plans the routes to the cluster's own addresses, and those through next hops and NAT gateways.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use fairlead_dataplane_common::{
    Address, HOP_OUTSIDE, HOP_USED, NODE_LOCAL, NextHop, ROUTE_GATEWAY, ROUTE_LOCAL,
    ROUTE_NEXT_HOPS, ROUTE_NODE_HOST, ROUTE_OUTSIDE, ROUTE_PODS, ROUTE_SERVICES, ROUTE_UNREACHABLE,
    RouteEntry, maps,
};
use fairlead_types::VpcId;
use ipnetwork::IpNetwork;

use super::Planner;
use crate::action::Action;
use crate::desired::{DEFAULT_NETWORK, RouteTarget};
use crate::entries::Prefix;
use crate::left_out::{Full, trie_capacity};

/// The entries of `routes` that only the routes to nodes, their pods and ClusterIPs may take. A node
/// that joins must be reachable however many routes the tenants have.
const RESERVED_ROUTES: usize = maps::ROUTES_MAX as usize / 16;

/// Keys of `routers`: VPC and address.
type Routers = BTreeSet<(u32, Address)>;

/// A desired route: either a finished entry of `routes`, or a route kind with next hops that still
/// need elements in `next_hops`.
enum Wanted {
    Entry(RouteEntry),
    Hops(u32, Vec<NextHop>),
}

impl Wanted {
    /// Whether the cluster itself needs the route.
    fn is_vital(&self, prefix: &Prefix) -> bool {
        matches!(self, Self::Entry(entry) if (prefix.vpc, entry.vpc) == (0, 0) && entry.kind != ROUTE_OUTSIDE)
    }
}

impl Planner<'_> {
    pub(super) fn plan_routes(&mut self) -> Result<(), Full> {
        let desired = self.desired;
        let mut wanted = BTreeMap::new();
        let entry = |kind| RouteEntry {
            kind,
            ..RouteEntry::default()
        };
        for &range in desired.unmasqueraded() {
            let entry = Wanted::Entry(entry(ROUTE_OUTSIDE));
            wanted.insert(Prefix::new(0, range), entry);
        }
        for &vpc in desired.networks.keys().chain([&DEFAULT_NETWORK]) {
            for (range, entry) in self.ranges_of(vpc) {
                wanted.insert(Prefix::new(vpc.0, range), Wanted::Entry(entry));
            }
        }
        // Every VPC gets routes for the ClusterIP ranges.
        for vpc in desired.networks.keys().chain([&DEFAULT_NETWORK]) {
            let ranges = desired.service_ranges.iter();
            let services = |range: &IpNetwork| {
                let entry = Wanted::Entry(entry(ROUTE_SERVICES));
                (Prefix::new(vpc.0, *range), entry)
            };
            wanted.extend(ranges.map(services));
        }
        for node in desired.other_nodes() {
            let node_slot = self.node_slot(node);
            for address in node.addresses() {
                let entry = RouteEntry {
                    node: node_slot,
                    ..entry(ROUTE_NODE_HOST)
                };
                wanted.insert(Prefix::new(0, address.into()), Wanted::Entry(entry));
            }
        }
        for (&(vpc, range), route) in &desired.routes {
            // The programs do only one lookup, so copy the peer's routes within this range.
            if let RouteTarget::Peer(peer) = &route.target {
                for (held, entry) in self.ranges_of(*peer) {
                    if is_inside(held, range) {
                        wanted.insert(Prefix::new(vpc.0, held), Wanted::Entry(entry));
                    }
                }
            } else if let Some(hops) = self.by_hops((vpc, range), &route.target) {
                wanted.insert(Prefix::new(vpc.0, range), hops);
            }
        }
        // Nat must stay with a shared address, which moves with its flows.
        let is_shared = self.local.shared_addresses.iter().any(IpAddr::is_ipv4);
        let sources = self.local.sources.entries().filter(|_| !is_shared);
        wanted.extend(sources.map(|(prefix, entry)| (prefix, Wanted::Entry(entry))));
        let observed = &self.observed.routes;
        let gone = observed
            .keys()
            .filter(|prefix| !wanted.contains_key(prefix));
        let gone: Vec<Prefix> = gone.copied().collect();
        let routers = self.set_routes(wanted)?;
        let removals = gone
            .into_iter()
            .map(|prefix| Action::RemoveRoute { prefix });
        self.plan.leave.extend(removals);
        for &(vpc, address) in self.observed.routers.difference(&routers) {
            self.plan.leave.push(Action::RemoveRouter { vpc, address });
        }
        Ok(())
    }

    /// Plans only the `touched` routes. They must be in tenants' VPCs and affect no other route.
    pub(super) fn plan_some_routes(
        &mut self,
        touched: &BTreeSet<(VpcId, IpNetwork)>,
    ) -> Result<(), Full> {
        if touched.is_empty() {
            return Ok(());
        }
        let (mut wanted, mut gone) = (BTreeMap::new(), Vec::new());
        let mut left = BTreeSet::new();
        for &(vpc, range) in touched {
            let prefix = Prefix::new(vpc.0, range);
            if let Some(held) = self.observed.routes.get(&prefix) {
                let hops = self.observed.hops_of(held);
                left.extend(hops.map(|hop| (vpc, hop.address)));
            }
            let route = self.desired.routes.get(&(vpc, range));
            let target = route.and_then(|route| {
                self.by_hops((vpc, range), &route.target)
                    .or_else(|| self.by_node(vpc, &route.target).map(Wanted::Entry))
            });
            match target {
                Some(target) => drop(wanted.insert(prefix, target)),
                None if self.observed.routes.contains_key(&prefix) => gone.push(prefix),
                None => {}
            }
        }
        self.set_routes(wanted)?;
        for prefix in gone {
            self.plan.leave.push(Action::RemoveRoute { prefix });
        }
        for (vpc, address) in left {
            let is_used = self.desired.hops.contains_key(&(vpc, address.into()));
            if !is_used && self.observed.routers.contains(&(vpc.0, address)) {
                let vpc = vpc.0;
                self.plan.leave.push(Action::RemoveRouter { vpc, address });
            }
        }
        Ok(())
    }

    /// Resolves a route that uses next hops; `None` for other routes.
    fn by_hops(&self, (vpc, range): (VpcId, IpNetwork), target: &RouteTarget) -> Option<Wanted> {
        match target {
            // The nodes share the default VPC, and a blackhole for its pods must not cut them off.
            RouteTarget::Blackhole if vpc == DEFAULT_NETWORK => {
                Some(Wanted::Hops(ROUTE_NEXT_HOPS, Vec::new()))
            }
            RouteTarget::Node(_) | RouteTarget::Blackhole | RouteTarget::Peer(_) => None,
            RouteTarget::NextHops(addresses) => {
                let hops = addresses.iter();
                let hops = hops.filter_map(|address| self.next_hop(vpc, *address));
                Some(Wanted::Hops(ROUTE_NEXT_HOPS, hops.collect()))
            }
            RouteTarget::NatGateway(name) => {
                let hops = self.gateway(name, range.is_ipv4());
                Some(Wanted::Hops(ROUTE_GATEWAY, hops))
            }
        }
    }

    /// The entry for a route to a node's pods or for a blackhole, if it needs one.
    fn by_node(&self, vpc: VpcId, target: &RouteTarget) -> Option<RouteEntry> {
        let to = |kind, node| RouteEntry {
            kind,
            node,
            vpc: vpc.0,
            count: 0,
        };
        match target {
            // A node that has a range but no address yet cannot be routed to. Its pods are
            // unreachable, like the unassigned parts of the cluster's ranges.
            RouteTarget::Node(name) => match self.desired.nodes.get(name) {
                Some(node) if node.id != self.desired.node_id => {
                    Some(to(ROUTE_PODS, self.node_slot(node)))
                }
                // In the default VPC, this node's ranges come from `Local::pod_ranges`.
                Some(_) if vpc == DEFAULT_NETWORK => None,
                Some(_) => Some(to(ROUTE_LOCAL, NODE_LOCAL)),
                None if vpc == DEFAULT_NETWORK => None,
                None => Some(to(ROUTE_UNREACHABLE, 0)),
            },
            RouteTarget::Blackhole if vpc == DEFAULT_NETWORK => None,
            RouteTarget::Blackhole => Some(to(ROUTE_UNREACHABLE, 0)),
            RouteTarget::Peer(_) | RouteTarget::NextHops(_) | RouteTarget::NatGateway(_) => None,
        }
    }

    /// Writes the routes that fit. Returns their next hops that are pods.
    fn set_routes(&mut self, mut wanted: BTreeMap<Prefix, Wanted>) -> Result<Routers, Full> {
        self.fit_routes(&mut wanted)?;
        let observed = self.observed;
        let (mut used_ranges, mut routers) = (None, Routers::new());
        for (prefix, wanted) in wanted {
            let held = observed.routes.get(&prefix);
            let entry = match wanted {
                Wanted::Entry(entry) => entry,
                Wanted::Hops(kind, hops) => {
                    // Without next hops, the route drops its packets.
                    let mut entry = RouteEntry {
                        kind,
                        vpc: prefix.vpc,
                        ..RouteEntry::default()
                    };
                    let is_same = |held: &&RouteEntry| {
                        held.kind == kind && observed.hops_of(held).eq(hops.iter().copied())
                    };
                    let count = hops.len() as u32;
                    let is_pod =
                        |hop: &&NextHop| kind == ROUTE_NEXT_HOPS && hop.node != HOP_OUTSIDE;
                    let pods = hops.iter().filter(is_pod);
                    let pods = Vec::from_iter(pods.map(|hop| (prefix.vpc, hop.address)));
                    match held.filter(is_same) {
                        _ if count == 0 => {}
                        Some(held) => entry = *held,
                        None => {
                            let taken = || UsedRanges::taken_by(observed.routes.values());
                            match used_ranges.get_or_insert_with(taken).take(count) {
                                Ok(first) => {
                                    (entry.node, entry.count) = (first, count);
                                    self.plan.enter.push(Action::WriteNextHops { first, hops });
                                }
                                Err(full) => self.leave_out(&self.route_name(&prefix), full)?,
                            }
                        }
                    }
                    if entry.count > 0 {
                        routers.extend(pods);
                    }
                    entry
                }
            };
            if held != Some(&entry) {
                self.plan.enter.push(Action::SetRoute { prefix, entry });
            }
        }
        // These pods may send with source addresses other than their own.
        for &(vpc, address) in routers.difference(&observed.routers) {
            self.plan.enter.push(Action::AddRouter { vpc, address });
        }
        Ok(routers)
    }

    /// Leaves out the new routes that do not fit beside those in the map. A route that is in force
    /// never yields, because a shorter prefix could lead its packets past a firewall.
    fn fit_routes(&mut self, wanted: &mut BTreeMap<Prefix, Wanted>) -> Result<(), Full> {
        let held = &self.observed.routes;
        let new = wanted.iter().filter(|(at, _)| !held.contains_key(at));
        let mut new = Vec::from_iter(new.map(|(at, route)| {
            let is_static = matches!(route, Wanted::Hops(..));
            (!route.is_vital(at), is_static, at.bits, *at)
        }));
        new.sort_unstable();
        let mut count = held.len();
        for (is_optional, _, _, prefix) in new {
            let reserved = if is_optional { RESERVED_ROUTES } else { 0 };
            let capacity = trie_capacity(maps::ROUTES_MAX) - reserved;
            match Full::check("routes", count + 1, capacity as u32) {
                Ok(()) => count += 1,
                Err(full) => {
                    wanted.remove(&prefix);
                    self.leave_out(&self.route_name(&prefix), full)?;
                }
            }
        }
        Ok(())
    }

    /// The object that a route comes from, or else its prefix.
    fn route_name(&self, prefix: &Prefix) -> String {
        let (vpc, range) = prefix.range();
        match self.desired.routes.get(&(vpc, range)) {
            Some(route) if !route.origin.is_empty() => route.origin.clone(),
            Some(_) | None => format!("{range} in VPC {}", vpc.0),
        }
    }

    /// The entries for a VPC's pod ranges and unreachable ranges.
    fn ranges_of(&self, vpc: VpcId) -> Vec<(IpNetwork, RouteEntry)> {
        let to = |kind, node| RouteEntry {
            kind,
            node,
            vpc: vpc.0,
            count: 0,
        };
        let mut ranges = Vec::new();
        if vpc == DEFAULT_NETWORK {
            let cluster = self.desired.cluster_ranges.iter();
            ranges.extend(cluster.map(|&range| (range, to(ROUTE_UNREACHABLE, 0))));
        }
        for (range, route) in self.desired.routes_of(vpc) {
            let entry = self.by_node(vpc, &route.target);
            ranges.extend(entry.map(|entry| (range, entry)));
        }
        if vpc == DEFAULT_NETWORK {
            let own = self.local.pod_ranges.iter();
            ranges.extend(own.map(|&range| (range, to(ROUTE_LOCAL, NODE_LOCAL))));
        }
        ranges
    }

    /// Resolves a next hop's address to its node. Returns `None` if the address is unreachable, or
    /// outside the ranges of a tenant's VPC.
    fn next_hop(&self, vpc: VpcId, address: IpAddr) -> Option<NextHop> {
        let node = match self.around(vpc, address) {
            Some(entry) if entry.kind != ROUTE_UNREACHABLE => entry.node,
            Some(_) => return None,
            None if vpc == DEFAULT_NETWORK => HOP_OUTSIDE,
            None => return None,
        };
        Some(next_hop(address, node))
    }

    /// The entry that [`ranges_of`](Self::ranges_of) gives for the longest prefix that contains
    /// `address`. It tries each prefix length, because a VPC may have thousands of ranges.
    fn around(&self, vpc: VpcId, address: IpAddr) -> Option<RouteEntry> {
        let whole = if address.is_ipv4() { 32 } else { 128 };
        (0..=whole).rev().find_map(|length| {
            let range = IpNetwork::new(address, length).ok()?;
            let range = IpNetwork::new(range.network(), length).ok()?;
            let entry = |kind| RouteEntry {
                kind,
                node: NODE_LOCAL,
                vpc: vpc.0,
                count: 0,
            };
            let is_default = vpc == DEFAULT_NETWORK;
            if is_default && self.local.pod_ranges.contains(&range) {
                return Some(entry(ROUTE_LOCAL));
            }
            let route = self.desired.routes.get(&(vpc, range));
            let by_route = route.and_then(|route| self.by_node(vpc, &route.target));
            let is_clusters = is_default && self.desired.cluster_ranges.contains(&range);
            by_route.or_else(|| is_clusters.then(|| entry(ROUTE_UNREACHABLE)))
        })
    }

    /// A NAT gateway's next hops: each external address of the family, with the gateway's node.
    fn gateway(&self, name: &str, is_v4: bool) -> Vec<NextHop> {
        let Some(gateway) = self.desired.nat_gateways.get(name) else {
            return Vec::new();
        };
        let node = gateway.node.as_ref();
        let Some(node) = node.and_then(|name| self.desired.nodes.get(name)) else {
            return Vec::new();
        };
        let node = if node.id == self.desired.node_id {
            NODE_LOCAL
        } else {
            self.node_slot(node)
        };
        let addresses = gateway.addresses.iter();
        let of_family = addresses.filter(|address| address.is_ipv4() == is_v4);
        of_family.map(|address| next_hop(*address, node)).collect()
    }
}

fn next_hop(address: IpAddr, node: u32) -> NextHop {
    NextHop {
        address: address.into(),
        node,
        flags: HOP_USED,
    }
}

fn is_inside(held: IpNetwork, range: IpNetwork) -> bool {
    held.is_ipv4() == range.is_ipv4()
        && held.prefix() >= range.prefix()
        && range.contains(held.network())
}

/// The used ranges of `next_hops`, as start → exclusive end. They include the ranges of routes that
/// this plan removes.
struct UsedRanges(BTreeMap<u32, u32>);

impl UsedRanges {
    fn taken_by<'a>(routes: impl Iterator<Item = &'a RouteEntry>) -> Self {
        let chooses = |route: &&RouteEntry| route.count > 0;
        let taken = routes.filter(chooses);
        Self(
            taken
                .map(|route| (route.node, route.node + route.count))
                .collect(),
        )
    }

    /// Allocates `count` consecutive elements and returns the index of the first.
    fn take(&mut self, count: u32) -> Result<u32, Full> {
        let mut first = 0;
        for (&taken, &end) in &self.0 {
            if taken >= first + count {
                break;
            }
            first = first.max(end);
        }
        Full::check("next hops", (first + count) as usize, maps::NEXT_HOPS_MAX)?;
        self.0.insert(first, first + count);
        Ok(first)
    }
}
