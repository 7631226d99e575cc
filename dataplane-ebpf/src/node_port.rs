//! Node ports at addresses that have no frontend here: other nodes' addresses and the loopback.
//!
//! A node has frontends only for its own addresses. A service's node port is open on every node
//! ([`FRONTEND_EVERY_NODE`]), so the local frontend also serves requests to that port on other
//! nodes.

use aya_ebpf::Global;
use aya_ebpf::bindings::{
    __sk_buff, BPF_FIB_LKUP_RET_FRAG_NEEDED, BPF_FIB_LKUP_RET_NO_NEIGH, BPF_FIB_LKUP_RET_SUCCESS,
    bpf_fib_lookup as FibLookup,
};
use aya_ebpf::helpers::bpf_fib_lookup;
use aya_ebpf::programs::TcContext;
use core::mem;
use fairlead_dataplane_common::{
    Config, DropReason, FRONTEND_EVERY_NODE, FRONTEND_NODE_PORT, FlowKey, FrontendKey,
    SERVICE_EXTERNAL_LOCAL, ServiceEntry,
};

use crate::frame::Frame;
use crate::frontend::Frontend;
use crate::maps::SERVICES;
use crate::packed::{Pack, Packed};
use crate::stage::Next;
use crate::{config, kernel, lookup, scratch};

/// `AF_INET` and `AF_INET6` of linux/socket.h.
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;

/// The cookie of the host's network namespace. The loader sets it, see
/// [`maps::HOST_NETNS`](fairlead_dataplane_common::maps::HOST_NETNS).
#[unsafe(no_mangle)]
static HOST_NETNS: Global<u64> = Global::new(0);

/// Whether a network namespace is the host's.
#[inline(always)]
pub fn is_host(netns_cookie: u64) -> bool {
    HOST_NETNS.load() == netns_cookie
}

/// The node port for a socket whose `key` matches no frontend, because it addresses the loopback or
/// another node, or is in a tenant's VPC.
#[inline(always)]
pub fn of_socket(config: &Config, key: &FrontendKey) -> Option<Frontend> {
    let found = here(config, key)?;
    if config.is_own(&key.address) {
        return Some(found);
    }
    if found.flags() & FRONTEND_EVERY_NODE == 0 {
        return None;
    }
    if key.address.is_this_host() {
        return Some(found);
    }
    (lookup::is_other_node(key.address) && is_alike_everywhere(config, found)).then_some(found)
}

/// Whether this node can pick for another node's node port. With `externalTrafficPolicy: Local`,
/// only that node can.
#[inline(always)]
fn is_alike_everywhere(config: &Config, frontend: Frontend) -> bool {
    SERVICES
        .get(ServiceEntry::index(config.bank, frontend.service()))
        .is_some_and(|service| service.flags & SERVICE_EXTERNAL_LOCAL == 0)
}

/// Sends a reply from one of this node's addresses, by the saved flow. The request may have arrived
/// on any interface, so the route to the client chooses one.
#[inline(never)]
#[unsafe(export_name = "node_port_send_reply")]
pub extern "C" fn send_reply(skb: *mut __sk_buff) -> Packed {
    try_send_reply(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_send_reply(ctx: &TcContext) -> Result<Next, DropReason> {
    let uplink = config::get()?.uplink_ifindex;
    let flow = scratch::current_flow()?;
    // SAFETY: the struct holds only integers, so zero is valid.
    let mut route: FibLookup = unsafe { mem::zeroed() };
    route.l4_protocol = flow.protocol;
    route.ifindex = ctx.ifindex();
    if flow.destination.is_v4() {
        route.family = AF_INET;
        route.__bindgen_anon_3.ipv4_src = flow.source.v4_word();
        route.__bindgen_anon_4.ipv4_dst = flow.destination.v4_word();
    } else {
        route.family = AF_INET6;
        route.__bindgen_anon_3.ipv6_src = flow.source.words;
        route.__bindgen_anon_4.ipv6_dst = flow.destination.words;
    }
    let size = mem::size_of::<FibLookup>() as i32;
    // SAFETY: `route` is `size` bytes long, and the context is the program's own.
    let found = unsafe { bpf_fib_lookup(ctx.skb.skb.cast(), &mut route, size, 0) };
    let out = match found as u32 {
        // The kernel counts the frame's Ethernet header against the MTU of a device that has none.
        BPF_FIB_LKUP_RET_SUCCESS | BPF_FIB_LKUP_RET_NO_NEIGH | BPF_FIB_LKUP_RET_FRAG_NEEDED => {
            route.ifindex
        }
        _ => uplink,
    };
    Ok(kernel::redirect_by_route(out))
}

/// Whether a flow to this node addresses one of its node ports or host ports.
#[inline(always)]
pub fn is_local_service(config: &Config, flow: &FlowKey) -> bool {
    here(config, &key_of(flow)).is_some()
}

/// Whether a flow to another node addresses a node port that this node can balance.
#[inline(always)]
pub fn is_remote_service(config: &Config, flow: &FlowKey) -> bool {
    of_other_node(config, flow).is_some_and(|found| is_alike_everywhere(config, found))
}

/// The local frontend for a flow to another node's node port.
#[inline(always)]
pub fn of_other_node(config: &Config, flow: &FlowKey) -> Option<Frontend> {
    here(config, &key_of(flow)).filter(|found| found.flags() & FRONTEND_EVERY_NODE != 0)
}

/// This node's node port with the protocol and port of `key`.
#[inline(always)]
fn here(config: &Config, key: &FrontendKey) -> Option<Frontend> {
    let own = config.own(key.address.is_v4());
    let key = FrontendKey::new(0, own, key.protocol, key.port_be);
    lookup::exact(config, &key).filter(|found| found.flags() & FRONTEND_NODE_PORT != 0)
}

#[inline(always)]
fn key_of(flow: &FlowKey) -> FrontendKey {
    FrontendKey::new(
        flow.vpc,
        flow.destination,
        flow.protocol,
        flow.destination_port_be,
    )
}
