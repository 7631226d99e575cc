//! Lookups of frontends, backends, nodes, pods and routes.

use aya_ebpf::maps::lpm_trie::Key;
use core::borrow::Borrow;
use core::hint::cold_path;
use fairlead_dataplane_common::{
    Address, BACKEND_EMPTY, BackendEntry, CONFIG_ADDRESSES, CONFIG_VIP_PREFIXES, CONFIG_VPCS,
    Config, EndpointEntry, EndpointKey, FRONTEND_ADDRESS, FRONTEND_ANNOUNCED, FRONTEND_EXTERNAL,
    FRONTEND_HERE, FlowKey, FrontendKey, HOP_USED, NODE_USED, NextHop, NodeEntry, PodEntry,
    ROUTE_NODE_HOST, RouteEntry, RouteKey, SourceRangeKey, UplinkEntry,
};

use crate::frontend::Frontend;
use crate::maps::{
    BACKEND_IDS, BACKENDS, ENDPOINTS, FRONTENDS, LUT, NETNS, NETNS_PODS, NEXT_HOPS, NODE_ADDRESSES,
    NODE_IDS, NODES, PODS, ROUTERS, ROUTES, SOURCE_RANGES, UPLINKS,
};
use crate::{config, prefix};

/// The frontend that matches `key` exactly, ignoring prefixes.
#[inline(always)]
pub fn exact(config: &Config, key: &FrontendKey) -> Option<Frontend> {
    let [first, second] = key.buckets();
    if let Some(bucket) = FRONTENDS.get(FrontendKey::index(config.bank, first))
        && let Some(entry) = bucket.find(key)
    {
        return Frontend::of(entry);
    }
    FRONTENDS
        .get(FrontendKey::index(config.bank, second))?
        .find(key)
        .and_then(Frontend::of)
}

/// The frontend of `flow`, if external clients may use it.
#[inline(always)]
pub fn external(config: &Config, flow: &FlowKey) -> Option<Frontend> {
    let key = FrontendKey::new(
        flow.vpc,
        flow.destination,
        flow.protocol,
        flow.destination_port_be,
    );
    of_packet(config, &key).filter(|found| found.flags() & FRONTEND_EXTERNAL != 0)
}

/// The `FRONTEND_*` flags of an external address, regardless of ports.
#[inline(always)]
pub fn address_flags(config: &Config, address: Address) -> u32 {
    // An uplink's segment belongs to the default VPC.
    exact(config, &FrontendKey::of_address(0, address)).map_or(0, Frontend::flags)
}

/// Whether `address` is one of the node's two primary addresses or a secondary one.
#[inline(always)]
pub fn is_here(config: &Config, address: &Address) -> bool {
    config.is_own(address) || config.has(CONFIG_ADDRESSES) && is_secondary(address)
}

#[inline(never)]
fn is_secondary(address: &Address) -> bool {
    config::get().is_ok_and(|config| address_flags(config, *address) & FRONTEND_HERE != 0)
}

/// Whether this node answers for `address` on its segment.
#[inline(always)]
pub fn is_announced(config: &Config, address: Address) -> bool {
    address_flags(config, address) & FRONTEND_ANNOUNCED != 0
}

/// Whether this node answers for `address` on the segment of `uplink`.
#[inline(always)]
pub fn is_announced_on(config: &Config, address: Address, uplink: &UplinkEntry) -> bool {
    let flags = address_flags(config, address);
    flags & FRONTEND_ANNOUNCED != 0 && flags & uplink.muting_flag() == 0
}

/// Whether `address` is a VIP or lies in a VIP prefix.
#[inline(always)]
pub fn is_vip(config: &Config, vpc: u32, address: Address) -> bool {
    address_role(config, vpc, address) & FRONTEND_ADDRESS != 0
}

/// The flags of `address`: [`FRONTEND_ADDRESS`] for a VIP or an address in a VIP prefix,
/// [`FRONTEND_HERE`] for a secondary address of this node.
#[inline(always)]
pub fn address_role(config: &Config, vpc: u32, address: Address) -> u32 {
    of_packet(config, &FrontendKey::of_address(vpc, address)).map_or(0, Frontend::flags)
}

/// The frontend that matches `key` exactly or, failing that, by prefix or block of ports.
#[inline(always)]
fn of_packet(config: &Config, key: &FrontendKey) -> Option<Frontend> {
    match exact(config, key) {
        None if config.has(CONFIG_VIP_PREFIXES) => {
            cold_path();
            prefix::of_packet(key)
        }
        found => found,
    }
}

/// The frontend of any scope that matches a socket's `key`.
#[inline(always)]
pub fn of_socket(config: &Config, key: &FrontendKey) -> Option<Frontend> {
    match exact(config, key) {
        None if config.has(CONFIG_VIP_PREFIXES) => prefix::of_socket(key),
        found => found,
    }
}

/// The VPC of the network namespace with this cookie. Namespaces of no pod are in the default VPC.
#[inline(always)]
pub fn vpc_of(config: &Config, netns_cookie: u64) -> u32 {
    if !config.has(CONFIG_VPCS) {
        return 0;
    }
    // SAFETY: the value is one word and is copied at once.
    unsafe { NETNS.get(&netns_cookie) }.copied().unwrap_or(0)
}

/// The local pod whose network namespace has this cookie.
#[inline(always)]
pub fn pod_of(netns_cookie: u64) -> Option<&'static PodEntry> {
    // SAFETY: the value is one word and is copied at once.
    pod(*unsafe { NETNS_PODS.get(&netns_cookie) }?)
}

/// Whether `client` may use the service with this id, which has source ranges.
#[inline(never)]
pub fn is_source_allowed(service: u32, client: &Address) -> bool {
    let key = Key::new(
        SourceRangeKey::BITS,
        SourceRangeKey {
            service_be: service.to_be(),
            client: *client,
        },
    );
    SOURCE_RANGES.get(&key).is_some()
}

/// Whether `sender` may encapsulate packets for VIPs in IP in IP or GUE.
#[inline(always)]
pub fn may_tunnel(sender: &Address) -> bool {
    is_node(*sender) || is_source_allowed(SourceRangeKey::TUNNELS, sender)
}

/// The element of the LUT at `index`.
#[inline(always)]
pub fn element(index: u32) -> Option<u32> {
    Some(LUT.get(index / 2)?[index as usize % 2])
}

/// The slot and entry of the backend that another node named by `id`.
#[inline(always)]
pub fn named_backend(id: u32) -> Option<(u32, &'static BackendEntry)> {
    // SAFETY: the value is copied at once, and a concurrent update cannot tear four bytes.
    let slot = unsafe { *BACKEND_IDS.get(id)? };
    let backend = BACKENDS.get(slot)?;
    if backend.state == BACKEND_EMPTY || backend.id != id {
        None
    } else {
        Some((slot, backend))
    }
}

/// Whether `address` is that of another node of the cluster.
#[inline(always)]
pub fn is_node(address: Address) -> bool {
    let key = address;
    NODE_ADDRESSES.get_ptr(&key).is_some()
}

/// [`is_node`] for a node's address of either family. It costs a lookup in a trie.
#[inline(always)]
pub fn is_other_node(address: Address) -> bool {
    route(0, address).is_some_and(|route| route.kind == ROUTE_NODE_HOST)
}

/// Whether `id` is that of another node of the cluster.
#[inline(always)]
pub fn is_node_id(id: u32) -> bool {
    NODE_IDS.get_ptr(id).is_some()
}

/// Whether the host's stack is the `backend` of `flow`. Tenants' addresses must not reach it.
#[inline(always)]
pub fn is_host_backend(flow: &FlowKey, backend: &BackendEntry) -> bool {
    flow.vpc | backend.vpc == 0 && config::get().is_ok_and(|config| config.is_own(&backend.address))
}

/// The node in `slot`.
#[inline(always)]
pub fn node(slot: u32) -> Option<&'static NodeEntry> {
    NODES.get(slot).filter(|node| node.flags & NODE_USED != 0)
}

/// The local pod that has `address`.
#[inline(always)]
pub fn endpoint(vpc: u32, address: Address) -> Option<&'static EndpointEntry> {
    let key = EndpointKey { address, vpc };
    // SAFETY: the agent never changes an entry in place, and the kernel keeps a removed one
    // readable until the program has ended.
    unsafe { ENDPOINTS.get(&key) }
}

/// The local pod whose veth has the host end `ifindex`.
#[inline(always)]
pub fn pod(ifindex: u32) -> Option<&'static PodEntry> {
    // SAFETY: as in `endpoint`.
    unsafe { PODS.get(ifindex) }
}

/// The uplink with this interface index.
#[inline(always)]
pub fn uplink(ifindex: impl Borrow<u32>) -> Option<&'static UplinkEntry> {
    // SAFETY: as in `endpoint`.
    unsafe { UPLINKS.get(ifindex) }
}

/// Whether the pod at `address` is the next hop of a static route, and so may forward packets.
#[inline(always)]
pub fn is_router(vpc: u32, address: Address) -> bool {
    ROUTERS.get_ptr(EndpointKey { address, vpc }).is_some()
}

/// The cluster's route to `address` in `vpc`.
#[inline(always)]
pub fn route(vpc: u32, address: Address) -> Option<RouteEntry> {
    let key = Key::new(
        RouteKey::BITS,
        RouteKey {
            vpc_be: vpc.to_be(),
            address,
        },
    );
    ROUTES.get(&key).copied()
}

/// Element `index` of `next_hops`, if it is in use.
#[inline(always)]
pub fn next_hop(index: u32) -> Option<&'static NextHop> {
    NEXT_HOPS.get(index).filter(|hop| hop.flags & HOP_USED != 0)
}
