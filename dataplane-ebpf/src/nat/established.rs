//! The fast path of nat: one lookup and one function per packet. Nearly all packets of established
//! flows take it.
//!
//! A request needs only its flow entry, which holds the port and the client's location. It need not
//! check `nat`, because sweeps keep the `nat` entry of every tracked flow. A reply needs only
//! `nat`.
//!
//! If a packet disagrees with its entry, or needs more than new addresses, ports and TTL, it goes
//! unchanged to [`request`] or [`reply`](super::reply).

use aya_ebpf::bindings::xdp_action::XDP_PASS;
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::programs::XdpContext;
use fairlead_dataplane_common::checksum::Change;
use fairlead_dataplane_common::{
    Address, ClientPath, DropReason, FRONTEND_NODE_PORT, FlowKey, NODE_SERVER,
    SERVICE_EXTERNAL_LOCAL, SERVICE_NAT, SERVICE_SERVERS, SERVICE_SOURCE_RANGES, ServiceEntry,
    protocol,
};

use super::{port, request, translation};
use crate::frame::{Frame, read};
use crate::frontend::Frontend;
use crate::header::{Ethernet, Ipv4, Ipv6, NETWORK, Tcp, Udp};
use crate::maps::{NAT, SERVICES};
use crate::parse::{Family, Packet};
use crate::stage::FORWARDED;
use crate::vlan::Tags;
use crate::wire::set_word;
use crate::{config, encap, flow_table, lookup, scratch, server, stats, track};

/// Returned in place of an XDP action: the packet is unchanged and needs the full translation.
pub const NEEDS_SLOW_PATH: u32 = 0;

/// Returned in place of an XDP action: the packet is translated, and [`request::transmit_xdp`] must
/// send it.
const NEEDS_TUNNEL: u32 = u32::MAX;

/// Whether [`fast_request_xdp`] may handle a packet for this service and frontend.
#[inline(always)]
pub fn may_use_fast_path(service: &ServiceEntry, frontend: Frontend, packet: &Packet) -> bool {
    let is_at_node_port = frontend.flags() & FRONTEND_NODE_PORT != 0;
    let translates = if is_at_node_port {
        SERVICE_NAT | SERVICE_SERVERS
    } else {
        SERVICE_NAT
    };
    // A flow entry does not tell whether the source is allowed, or a backend serves external
    // clients.
    let is_looked_up = service.flags & (SERVICE_SOURCE_RANGES | SERVICE_EXTERNAL_LOCAL) != 0;
    service.flags & translates != 0 && !is_looked_up && service.lut_length != 0 && packet.is_plain()
}

/// Translates and sends a request if its flow entry suffices. Reads the query from
/// [`pick::prepare_query`](crate::pick::prepare_query).
#[inline(always)]
pub fn fast_request_xdp(ctx: &XdpContext) -> Result<u32, DropReason> {
    match fast_request(ctx.ctx) as u32 {
        NEEDS_TUNNEL => request::transmit_xdp(ctx),
        done => Ok(done),
    }
}

/// Translates the request. Also sends it if the backend is a real server.
#[inline(never)]
#[unsafe(export_name = "nat_fast_request")]
extern "C" fn fast_request(ctx: *mut xdp_md) -> u64 {
    try_fast_request(&XdpContext::new(ctx))
        .unwrap_or(NEEDS_SLOW_PATH)
        .into()
}

#[inline(always)]
fn try_fast_request(ctx: &XdpContext) -> Option<u32> {
    let query = scratch::current_query().ok()?;
    let tracked = flow_table::get(&query.key)?;
    // SAFETY: a removed entry stays readable. A race between CPUs may lose a count or a state
    // change, which the next packet repeats.
    let tracked = unsafe { &mut *tracked };
    let service = SERVICES.get(query.service_index)?;
    let backend = track::sure_backend(tracked, &query.flow, service)?;
    if tracked.nat_port_be == 0 {
        return None;
    }
    // A local backend has no node entry and takes the slow path.
    let node = lookup::node(backend.node)?;
    let translation = translation().ok()?;
    if !node.takes_from(|| query.ifindex) || !is_at(ctx, &tracked.client_path, translation.tags)? {
        return None;
    }
    let (overhead, mac) = if node.flags & NODE_SERVER != 0 {
        (0, Some(node.mac))
    } else if service.flags & SERVICE_NAT != 0 {
        (encap::overhead_to(node), None)
    } else {
        return None;
    };
    let config = config::get().ok()?;
    let family = family(ctx)?;
    let new = Ends {
        source: server::own_address(config, family).ok()?,
        source_port_be: tracked.nat_port_be,
        destination: &backend.address,
        destination_port_be: backend.port_for(query.flow.destination_port_be),
    };
    // Any padding of a short frame does not matter for the MTU.
    let length = query.bytes - NETWORK as u32 + overhead;
    if !family.has(new.destination) || node.mtu < length {
        return None;
    }
    change(ctx, family, &query.flow, &new)?;
    track::record_packet(tracked, query);
    stats::packet(tracked.backend_slot, query.bytes, false);
    stats::request(tracked.backend_slot, query.tcp_flags as u8);
    let Some(mac) = mac else {
        translation.backend = *backend;
        translation.hash = query.hash;
        return Some(NEEDS_TUNNEL);
    };
    ctx.address_to(mac).ok()?;
    Some(FORWARDED)
}

/// Translates and sends the reply that [`prepare_reply`](super::prepare_reply) saved. Passes the
/// packet if it is no reply or XDP cannot send it.
#[inline(always)]
pub fn fast_reply_xdp(ctx: &XdpContext) -> Result<u32, DropReason> {
    Ok(fast_reply(ctx.ctx) as u32)
}

#[inline(never)]
#[unsafe(export_name = "nat_fast_reply")]
extern "C" fn fast_reply(ctx: *mut xdp_md) -> u64 {
    try_fast_reply(&XdpContext::new(ctx))
        .unwrap_or(NEEDS_SLOW_PATH)
        .into()
}

#[inline(always)]
fn try_fast_reply(ctx: &XdpContext) -> Option<u32> {
    let flow = &translation().ok()?.old;
    let Some(entry) = NAT.get_ptr_mut(flow) else {
        return Some(XDP_PASS);
    };
    // SAFETY: as in `try_fast_request`.
    let tracked = unsafe { &*entry };
    if tracked.client_path.ifindex != ctx.ifindex() {
        return Some(XDP_PASS);
    }
    if Tags::of_client_path(&tracked.client_path) != Tags::NONE {
        return None;
    }
    let new = Ends {
        source: &tracked.vip,
        source_port_be: tracked.vip_port_be,
        destination: &tracked.client,
        destination_port_be: tracked.client_port_be,
    };
    change(ctx, family(ctx)?, flow, &new)?;
    // SAFETY: as above.
    unsafe { port::record_reply(entry, ctx.length(), 0) };
    ctx.address_to(tracked.client_path.mac).ok()?;
    Some(FORWARDED)
}

/// The source and destination after translation.
struct Ends<'a> {
    source: &'a Address,
    source_port_be: u16,
    destination: &'a Address,
    destination_port_be: u16,
}

#[inline(always)]
fn family(ctx: &XdpContext) -> Option<Family> {
    let ethernet: Ethernet = read!(ctx, 0, else return None);
    Family::of(ethernet.ethertype_be)
}

/// Whether the frame, which had `tags`, came from the client's recorded location.
#[inline(always)]
fn is_at(ctx: &XdpContext, client_path: &ClientPath, tags: Tags) -> Option<bool> {
    let ethernet: Ethernet = read!(ctx, 0, else return None);
    let (tag, inner_tag) = tags.to_client_path();
    let mac = ethernet.source;
    Some(
        mac == client_path.mac
            && tag == client_path.tag
            && inner_tag == client_path.inner_tag
            && ctx.ifindex() == client_path.ifindex,
    )
}

/// Rewrites the addresses and ports of a packet of `flow` and decrements its TTL. If the TTL has
/// run out, changes nothing and returns `None`.
#[inline(always)]
fn change(ctx: &XdpContext, family: Family, flow: &FlowKey, new: &Ends<'_>) -> Option<()> {
    let change = match family {
        Family::V4 => change_v4(ctx, flow, new)?,
        Family::V6 => change_v6(ctx, flow, new)?,
    };
    let change = change
        .half(flow.source_port_be, new.source_port_be)
        .half(flow.destination_port_be, new.destination_port_be);
    if flow.protocol == protocol::TCP {
        let tcp: *mut Tcp = ctx.header(family.transport()).ok()?;
        // SAFETY: `header` checked the bounds.
        unsafe {
            (*tcp).source_be = new.source_port_be;
            (*tcp).destination_be = new.destination_port_be;
            (*tcp).checksum = change.apply((*tcp).checksum);
        }
    } else {
        let udp: *mut Udp = ctx.header(family.transport()).ok()?;
        // SAFETY: `header` checked the bounds.
        unsafe {
            (*udp).source_be = new.source_port_be;
            (*udp).destination_be = new.destination_port_be;
            (*udp).checksum = change.apply_udp((*udp).checksum);
        }
    }
    Some(())
}

#[inline(always)]
fn change_v4(ctx: &XdpContext, flow: &FlowKey, new: &Ends<'_>) -> Option<Change> {
    let ip: *mut Ipv4 = ctx.header(NETWORK).ok()?;
    let (source, destination) = (new.source.v4_word(), new.destination.v4_word());
    let change = Change::NONE
        .word(flow.source.v4_word(), source)
        .word(flow.destination.v4_word(), destination);
    // SAFETY: `header` checked the bounds.
    unsafe {
        let ttl = (*ip).ttl;
        if ttl <= 1 {
            return None;
        }
        let hop = change.half(
            u16::from_ne_bytes([ttl, 0]),
            u16::from_ne_bytes([ttl - 1, 0]),
        );
        (*ip).checksum = hop.apply((*ip).checksum);
        (*ip).ttl = ttl - 1;
        set_word::<12, _>(ip, source);
        set_word::<16, _>(ip, destination);
    }
    Some(change)
}

#[inline(always)]
fn change_v6(ctx: &XdpContext, flow: &FlowKey, new: &Ends<'_>) -> Option<Change> {
    let ip: *mut Ipv6 = ctx.header(NETWORK).ok()?;
    let (source, destination) = (&new.source.words, &new.destination.words);
    let mut change = Change::NONE;
    for (old, new) in [
        (&flow.source.words, source),
        (&flow.destination.words, destination),
    ] {
        change = change
            .word(old[0], new[0])
            .word(old[1], new[1])
            .word(old[2], new[2])
            .word(old[3], new[3]);
    }
    // SAFETY: `header` checked the bounds.
    unsafe {
        if (*ip).hop_limit <= 1 {
            return None;
        }
        (*ip).hop_limit -= 1;
        Ipv6::set_addresses(ip, source, destination);
    }
    Some(change)
}
