//! The desired state of a node's maps: the control plane's messages, validated and converted to
//! types that hold only valid values. A bad field rejects its object, or else the whole message,
//! as the sender chooses. The error names the field.

mod advance;
mod changes;
mod claims;
mod cookies;
mod encryption;
mod field;
mod guard;
mod health_check;
pub mod inquiry;
mod lists;
mod network;
mod own;
mod policy;
mod rejected;
mod service;
mod surroundings;
mod thresholds;
mod unlisted;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;
use fairlead_dataplane_common::maps;
use fairlead_types::floods::Guard;
use fairlead_types::{BackendId, NodeName, ServiceId, VpcId};
use imbl::{OrdMap, OrdSet};
use ipnetwork::IpNetwork;

pub use changes::Changes;
pub use encryption::{Encryption, PublicKey};
pub use field::Invalid;
pub use health_check::{HealthCheck, HealthCheckKind};
pub use network::{FloatingIp, NatGateway, Route, RouteTarget, Vpc};
pub use policy::{
    Block, Connection, Decision, Endpoint, NODE_IDENTITY, NODE_PORTS_IDENTITY, Peers, PortRange,
    Rule, RuleAction, Subject, Tier, Workload,
};
pub use service::{Backend, Frontend, Service, Timeouts};
pub use surroundings::Surroundings;
pub use thresholds::{Limit, Quorum};

use crate::tables::sources::Sources;

/// All state that a node's programs need, except the local pods' entries. Cloning takes constant
/// time, and successive states share their unchanged parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Desired {
    /// The key of the flow hash.
    pub seed: [u64; 2],
    /// UDP port of VXLAN.
    pub vxlan_port: u16,
    /// `None` while encryption between nodes is off.
    pub encryption: Option<Encryption>,
    /// The cluster's pod ranges. Packets to them are never masqueraded.
    pub cluster_ranges: BTreeSet<IpNetwork>,
    /// The ranges of ClusterIPs.
    pub service_ranges: BTreeSet<IpNetwork>,
    /// This node's own id.
    pub node_id: u32,
    /// This node's protection against floods. It applies in addition to each service's.
    pub guard: Guard,
    /// The services whose own guards use SYN cookies.
    cookie_services: OrdSet<ServiceId>,
    /// The nodes whose pods cannot take SYN cookies.
    nodes_without_cookies: OrdSet<NodeName>,
    /// The lists of sources, by name.
    pub lists: OrdMap<String, Sources>,
    /// Their parts by name, each with its list and its packed prefixes.
    list_parts: OrdMap<String, (String, Bytes)>,
    /// All nodes, including this one.
    pub nodes: OrdMap<NodeName, Node>,
    /// Service ports.
    pub services: OrdMap<ServiceId, Arc<Service>>,
    /// Routes by VPC and destination.
    pub routes: OrdMap<(VpcId, IpNetwork), Route>,
    /// The settings of each VPC.
    pub vpcs: OrdMap<VpcId, Vpc>,
    /// NAT gateways by name.
    pub nat_gateways: OrdMap<String, NatGateway>,
    /// Floating IPs: external addresses that each map to one pod.
    pub floating_ips: OrdMap<IpAddr, FloatingIp>,
    /// The cluster's pods, by namespace and name.
    pub endpoints: OrdMap<(String, String), Arc<Endpoint>>,
    /// The pods' identities by VPC, address and pod name. If several pods have one address, the
    /// last in key order wins.
    pub pods_at: OrdMap<(VpcId, IpAddr, (String, String)), u64>,
    /// The subjects of policies, by identity.
    pub subjects: OrdMap<u64, Arc<Subject>>,
    /// The service that owns each frontend.
    pub frontends: OrdMap<FrontendAt, FrontendOwner>,
    /// Services that claim an external frontend which another service already owns.
    contested: OrdMap<(FrontendAt, ServiceId), FrontendOwner>,
    /// VIPs that are single addresses, with the number of frontends at each.
    pub vips: OrdMap<(VpcId, IpAddr), u32>,
    /// VIPs that are prefixes, with the number of frontends at each.
    pub vip_prefixes: OrdMap<(VpcId, IpNetwork), u32>,
    /// The number of frontends that are blocks of ports.
    pub port_blocks: usize,
    /// The services with [`Service::keeps_client_address`].
    pub keeping_clients: OrdSet<ServiceId>,
    /// The services with [`Service::is_own_server`].
    pub self_served: OrdSet<ServiceId>,
    /// The service that owns each node port. A node port applies at every node's addresses.
    pub node_ports: OrdMap<NodePortAt, ServiceId>,
    /// The service that owns each backend.
    pub backends: OrdMap<BackendId, ServiceId>,
    /// Real servers, with the number of service ports that use each.
    pub servers: OrdMap<IpAddr, u32>,
    /// The node that announces each VIP on its segment.
    pub announcements: OrdMap<IpAddr, NodeName>,
    /// The names of the uplinks on which it does, unless it does on all.
    pub announced_on: OrdMap<IpAddr, Vec<String>>,
    /// The VPCs in use, with a reference count: one per service, route and entry in `vpcs`.
    pub networks: OrdMap<VpcId, u32>,
    node_names: OrdMap<u32, NodeName>,
    /// Next-hop addresses, with the number of routes that use each.
    pub hops: OrdMap<(VpcId, IpAddr), u32>,
    /// The number of routes to peered VPCs.
    pub peered: u32,
    /// This node's addresses other than those in its entry of `nodes`.
    further: Arc<BTreeSet<IpAddr>>,
    /// The services that this node creates for itself. The id range cannot identify them, because a
    /// standalone balancer may use any id.
    own_services: Arc<BTreeSet<ServiceId>>,
    surroundings: Surroundings,
    rejected: rejected::Rejected,
}

/// The default VPC. It holds the nodes and everything that is not in a tenant's VPC.
pub const DEFAULT_NETWORK: VpcId = VpcId(0);

/// A frontend's key: VPC, address or prefix, IP protocol and port. A single address is a
/// full-length prefix. A block of ports has the protocol and port of its map key.
pub type FrontendAt = (VpcId, IpNetwork, u8, u16);

/// The only address in `range`, or `None` if the range holds several.
pub fn single(range: IpNetwork) -> Option<IpAddr> {
    let all = if range.is_ipv4() { 32 } else { 128 };
    (range.prefix() == all).then(|| range.ip())
}

/// The largest [`depth`] of VIP prefixes that the programs support.
pub const DEPTH_MAX: usize = maps::VIP_PREFIXES_NESTED_MAX as usize;

/// The nesting depth of `prefixes`: the most that contain any one address. They must be sorted.
pub fn depth<'a>(prefixes: impl IntoIterator<Item = &'a (VpcId, IpNetwork)>) -> usize {
    let mut around: Vec<&(VpcId, IpNetwork)> = Vec::new();
    let mut most = 0;
    // A prefix sorts before the prefixes that it contains.
    for prefix in prefixes {
        around.retain(|(vpc, wider)| *vpc == prefix.0 && wider.contains(prefix.1.ip()));
        around.push(prefix);
        most = most.max(around.len());
    }
    most
}

/// Formats `range` for users. A single address gets no prefix length.
pub fn range_text(range: IpNetwork) -> String {
    single(range).map_or_else(|| range.to_string(), |address| address.to_string())
}

/// A node port's key: whether the family is IPv4, IP protocol and port.
pub type NodePortAt = (bool, u8, u16);

/// The owner of a frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrontendOwner {
    /// The service.
    pub service: ServiceId,
    /// As [`Frontend::external`].
    pub external: bool,
}

/// The scope of a change: the parts of the maps that may differ from the desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Any part may differ.
    Everything,
    /// Only the listed services and their old and new entries may differ.
    Services(Touched),
}

/// The added, changed or removed services, and the other keys that a change affects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Touched {
    /// The services' ids.
    pub services: BTreeSet<ServiceId>,
    /// Their backends before and after.
    pub backends: BTreeSet<BackendId>,
    /// Their frontends before and after.
    pub frontends: BTreeSet<FrontendAt>,
    /// Their node ports before and after.
    pub node_ports: BTreeSet<NodePortAt>,
    /// Their real servers before and after.
    pub servers: BTreeSet<IpAddr>,
    /// VIPs whose announcement changed, and addresses that may no longer be VIPs.
    pub addresses: BTreeSet<(VpcId, IpNetwork)>,
    /// Changed routes that affect no other route.
    pub routes: BTreeSet<(VpcId, IpNetwork)>,
}

impl Touched {
    fn add(&mut self, id: ServiceId, service: &Service) {
        self.services.insert(id);
        self.backends.extend(service.backends.keys());
        self.frontends.extend(service.locations());
        self.node_ports.extend(service.node_port_locations());
        self.servers.extend(service.servers());
    }
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node's id, never 0.
    pub id: u32,
    /// The address at which other nodes reach it.
    pub address: IpAddr,
    /// Its address of the other family, if it has one. It is never a tunnel endpoint.
    pub other_address: Option<IpAddr>,
    /// Whether the node has missed its heartbeats.
    pub silent: bool,
    /// Its topology zone, for services that prefer close backends. Empty if it has none.
    pub zone: String,
    /// Its public keys, each with its generation.
    pub keys: Vec<(u64, PublicKey)>,
    /// Whether its agent exchanges [source probes](crate::source_probing).
    pub probes_sources: bool,
}

impl Node {
    /// The node's public key of a generation.
    pub fn key(&self, generation: u64) -> Option<PublicKey> {
        let mut keys = self.keys.iter();
        keys.find_map(|(of, key)| (*of == generation).then_some(*key))
    }

    /// The node's addresses, at most one per family.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        [Some(self.address), self.other_address]
            .into_iter()
            .flatten()
    }
}

/// Where a backend runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location<'a> {
    /// On this node.
    Here,
    /// On another node.
    Node(&'a Node),
    /// On the real server with this address.
    Server(IpAddr),
    /// On a node whose address is unknown, and therefore unreachable.
    Elsewhere,
}

impl Desired {
    /// The keys that these services currently use, and no others.
    pub fn touching(&self, services: impl IntoIterator<Item = ServiceId>) -> Touched {
        let mut touched = Touched::default();
        for id in services {
            if let Some(service) = self.services.get(&id) {
                touched.add(id, service);
            }
        }
        touched
    }

    /// Where a backend runs.
    pub fn location(&self, backend: &Backend) -> Location<'_> {
        match self.nodes.get(&backend.node) {
            Some(node) if node.id == self.node_id => Location::Here,
            Some(node) => Location::Node(node),
            None if backend.is_outside() => Location::Server(backend.address),
            None => Location::Elsewhere,
        }
    }

    /// Whether a backend may be dead because its node is silent. Always false for a local backend:
    /// this node knows that it is alive.
    pub fn is_silent(&self, backend: &Backend) -> bool {
        matches!(self.location(backend), Location::Node(node) if node.silent)
    }

    /// All nodes but this one.
    pub fn other_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.id != self.node_id)
    }

    /// The addresses that this node announces on its segment: its VIPs and the [translated
    /// addresses](Self::translated).
    pub fn announced(&self) -> BTreeSet<IpAddr> {
        let vips = self.announcements.keys().copied();
        vips.filter(|vip| self.announces(*vip) && self.vips.contains_key(&(DEFAULT_NETWORK, *vip)))
            .chain(self.translated())
            .collect()
    }

    /// The external addresses that this node translates for pods: those of its NAT gateways and
    /// floating IPs.
    pub fn translated(&self) -> impl Iterator<Item = IpAddr> {
        let gateways = self.nat_gateways.values();
        let gateways =
            gateways.filter(|gateway| gateway.node.as_ref().is_some_and(|n| self.is_here(n)));
        let floating = self.floating_ips.iter();
        let floating = floating.filter(|(_, floating)| self.is_here(&floating.node));
        gateways
            .flat_map(|gateway| gateway.addresses.iter().copied())
            .chain(floating.map(|(address, _)| *address))
    }

    /// External destinations that pods of the default VPC reach without masquerading.
    pub fn unmasqueraded(&self) -> impl Iterator<Item = &IpNetwork> {
        let default = self.vpcs.get(&DEFAULT_NETWORK);
        default.into_iter().flat_map(|vpc| &vpc.unmasqueraded)
    }

    /// The routes of one VPC.
    pub fn routes_of(&self, vpc: VpcId) -> impl Iterator<Item = (IpNetwork, &Route)> {
        let first = IpNetwork::new(Ipv4Addr::UNSPECIFIED.into(), 0);
        let first = first.expect("zero is a prefix length");
        self.routes
            .range((vpc, first)..)
            .take_while(move |((of, _), _)| *of == vpc)
            .map(|((_, range), route)| (*range, route))
    }

    fn is_here(&self, node: &NodeName) -> bool {
        self.node_names.get(&self.node_id) == Some(node)
    }

    /// Returns this state without the announcements of `vips`, and the scope of that change. The
    /// agent uses it when another host claims a VIP and the control plane, which decides the
    /// announcer, is unreachable.
    pub fn without_announcements(&self, vips: &BTreeSet<IpAddr>) -> (Self, Scope) {
        let mut next = self.clone();
        for vip in vips {
            next.announcements.remove(vip);
            next.announced_on.remove(vip);
        }
        let touched = Touched {
            addresses: vips
                .iter()
                .map(|vip| (DEFAULT_NETWORK, (*vip).into()))
                .collect(),
            ..Touched::default()
        };
        (next, Scope::Services(touched))
    }

    /// The policy identity of the pod at an address.
    pub fn identity_at(&self, vpc: VpcId, address: IpAddr) -> Option<u64> {
        self.pod_at(vpc, address).map(|(_, identity)| identity)
    }

    /// The namespace, name and identity of the pod that has an address.
    pub fn pod_at(&self, vpc: VpcId, address: IpAddr) -> Option<(&(String, String), u64)> {
        let first = (vpc, address, (String::new(), String::new()));
        let held = self.pods_at.range(first..);
        let held = held.take_while(|((of, at, _), _)| (*of, *at) == (vpc, address));
        held.last()
            .map(|((_, _, name), identity)| (name, *identity))
    }

    /// Whether this node announces a VIP on its segment.
    pub fn announces(&self, vip: IpAddr) -> bool {
        let holder = self.announcements.get(&vip);
        holder.is_some_and(|name| self.is_here(name))
    }

    /// The frontends of the services for which this node is a real server with the VIPs.
    pub(crate) fn self_served_frontends(&self) -> impl Iterator<Item = FrontendAt> {
        let services = self.self_served.iter();
        let services = services.filter_map(|id| self.services.get(id));
        services.flat_map(|service| service.locations())
    }

    /// This node, with its name.
    pub fn own(&self) -> Option<(&NodeName, &Node)> {
        let name = self.node_names.get(&self.node_id)?;
        Some((name, self.nodes.get(name)?))
    }

    /// This node's addresses. Node ports are served at all of them.
    pub fn own_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let known = self.nodes.values().filter(|node| node.id == self.node_id);
        let known = known.flat_map(Node::addresses);
        known.chain(self.further.iter().copied())
    }

    /// The name of the node with this id.
    pub fn node_name(&self, id: u32) -> Option<&NodeName> {
        self.node_names.get(&id)
    }
}

fn count_up<K: Ord + Clone>(counts: &mut OrdMap<K, u32>, key: K) {
    *counts.entry(key).or_insert(0) += 1;
}

fn count_down<K: Ord + Clone>(counts: &mut OrdMap<K, u32>, key: K) {
    let left = counts.get(&key).map_or(0, |count| count - 1);
    if left == 0 {
        counts.remove(&key);
    } else {
        counts.insert(key, left);
    }
}

#[cfg(test)]
mod tests;
