//! TC on a node's side interfaces: those that have an address and are no uplink, and uplinks without Ethernet.
//!
//! Two small programs sort the packets there, and hand most of them to the uplinks' programs by a tail call. A device
//! without Ethernet, such as a VPN's, first gets a header for each packet, because all stages expect one.
//!
//! A packet's `tc_index` carries what the later programs must know. If the agent has not listed the interface, or a
//! tail call fails, the packet passes as if there were no program.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    CONFIG_ENCRYPTED_ONLY, CONFIG_NODE_GUARD, CONFIG_NODE_SUBJECT, Config, DropReason, FlowKey,
    ROUTE_OUTSIDE, Tail, UPLINK_BARE, UPLINK_SIDE, UPLINK_STACKED, protocol,
};

use crate::frame::{
    BY_STACK, FROM_SIDE, Frame, MOVED, add_header, has_index, is_dr_frame, is_pod_frame, pull,
    replace_index,
};
use crate::maps::NODE_ADDRESSES;
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Family, HEADERS, Packet, Shape};
use crate::stage::Next;
use crate::vlan::{self, VLAN_ID};
use crate::{
    config, decap, fragment, kernel, lookup, replication, reply, snat, source_probe, tail,
    wireguard,
};

/// In `tc_index`: the packet has an Ethernet header that must not leave with it.
const FRAMED: u32 = BY_STACK + 1;
/// In `tc_index`: the packet has lost that header again, and is at the hook for the second time.
const SENT: u32 = BY_STACK + 2;

/// Handles a packet that a side interface has received.
#[inline(always)]
pub fn receive(ctx: &TcContext) -> Result<Next, DropReason> {
    vlan::refuse_hidden(ctx)?;
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own.
    let (is_tagged, id) = unsafe { ((*skb).vlan_present != 0, (*skb).vlan_tci & VLAN_ID) };
    // The stack ignores a tag with the id 0.
    let Some(flags) = flags_for(ctx, is_tagged && id != 0) else {
        if is_tagged {
            replication::accept(ctx, false)?;
        }
        return Ok(Next::PASS);
    };
    if flags & UPLINK_BARE != 0 {
        // The kernel takes the header off again if the packet passes.
        add_header(ctx)?;
    }
    if concerns_received(ctx.skb.skb, flags.into()).unpack()? != 0 {
        tail::call::<{ Tail::Receive as u32 }>(ctx);
    }
    replication::accept(ctx, false)
}

/// Handles a packet that leaves through a side interface.
#[inline(always)]
pub fn send(ctx: &TcContext) -> Result<Next, DropReason> {
    let index = replace_index(ctx, 0);
    if index == SENT {
        return Ok(Next::PASS);
    }
    // SAFETY: the context is the program's own.
    let is_tagged = unsafe { (*ctx.skb.skb).vlan_present != 0 };
    let Some(flags) = flags_for(ctx, is_tagged) else {
        return Ok(Next::PASS);
    };
    if flags & UPLINK_BARE != 0 {
        add_header(ctx)?;
        replace_index(ctx, FRAMED);
    }
    if concerns_sent(ctx.skb.skb, flags.into(), index).unpack()? != 0 {
        tail::call::<{ Tail::Send as u32 }>(ctx);
    }
    Ok(finish(ctx, Next::PASS))
}

/// Completes an outgoing packet. If [`send`] has added a header, only a redirect can remove it.
#[inline(always)]
pub fn finish(ctx: &TcContext, next: Next) -> Next {
    if !has_index(ctx, FRAMED) {
        return next;
    }
    if next != Next::PASS {
        replace_index(ctx, 0);
        return next;
    }
    replace_index(ctx, SENT);
    kernel::redirect(ctx.ifindex())
}

/// The interface's flags, if it is listed and the packet is plain IP. A VLAN's frame is left to that VLAN's interface.
#[inline(always)]
fn flags_for(ctx: &TcContext, is_of_vlan: bool) -> Option<u16> {
    // SAFETY: the context is the program's own.
    let ethertype_be = unsafe { (*ctx.skb.skb).protocol as u16 };
    if is_of_vlan || Family::of(ethertype_be).is_none() {
        return None;
    }
    Some(lookup::uplink(ctx.ifindex())?.flags)
}

/// Returns 1 if the uplinks' program must see a packet that an interface with these `flags` has received.
#[inline(never)]
#[unsafe(export_name = "side_concerns_received")]
extern "C" fn concerns_received(skb: *mut __sk_buff, flags: u32) -> Packed {
    try_concerns_received(&TcContext::new(skb), flags)
        .map(u32::from)
        .pack()
}

#[inline(always)]
fn try_concerns_received(ctx: &TcContext, flags: u32) -> Result<bool, DropReason> {
    if has_index(ctx, MOVED) {
        return Ok(true);
    }
    pull(ctx, HEADERS)?;
    let packet = &parse::of(ctx, 0)?;
    let flow = &packet.flow;
    if flags & u32::from(UPLINK_STACKED) != 0 {
        // Only a neighbour on the same parent, such as another macvlan, sends replies that no other program has seen.
        return Ok(snat::is_reply(flow));
    }
    // Nodes send such frames only after a probe, and none is answered here. A container on a bridge could forge them.
    if is_pod_frame(ctx)? || is_dr_frame(ctx)? {
        // A random address may look like a mark. The stack gets such a frame, unless it would bypass a check.
        let config = config::get()?;
        if config.has(CONFIG_NODE_SUBJECT)
            || config.more_flags & (CONFIG_NODE_GUARD | CONFIG_ENCRYPTED_ONLY) != 0
        {
            return Err(DropReason::UnknownPeer);
        }
        return Ok(false);
    }
    if is_vxlan(config::get()?, packet) {
        // If this node dropped a foreign source probe itself, it would blame the network.
        let is_probe = source_probe::find(ctx, packet).is_some();
        if flags & u32::from(UPLINK_SIDE) == 0 || is_probe || is_behind(ctx, flow) {
            return Ok(true);
        }
        if !decap::is_hosts_vxlan(ctx, packet)? {
            return Err(DropReason::UnknownPeer);
        }
    }
    replace_index(ctx, FROM_SIDE);
    // No VIP is announced here.
    Ok(!is_for_stack(flow) && packet.shape != Shape::Discovery)
}

/// Whether the stack and its firewall must forward a packet to a local pod's own address. They do, unless the pod sends
/// to that peer without masquerading and past the stack, or the uplinks' program must refuse the source.
#[inline(never)]
fn is_for_stack(flow: &FlowKey) -> bool {
    let is_masqueraded = || {
        let route = lookup::route(0, flow.source);
        flow.source.is_v4() && route.is_none_or(|route| route.kind != ROUTE_OUTSIDE)
    };
    lookup::endpoint(0, flow.destination).is_some()
        && (is_masqueraded() || reply::has_entry(flow))
        && config::get().is_ok_and(|config| wireguard::accept_bare(config, flow).is_ok())
}

/// Whether the packet is VXLAN for this node.
#[inline(always)]
fn is_vxlan(config: &Config, packet: &Packet) -> bool {
    packet.flow.protocol == protocol::UDP
        && packet.flow.destination_port_be == config.vxlan_port_be
        && packet.flow.destination == config.node_address
}

/// Whether the flow's source is a node that this one reaches through the packet's interface.
#[inline(always)]
fn is_behind(ctx: &TcContext, flow: &FlowKey) -> bool {
    // SAFETY: the value is one word and is copied at once.
    let slot = unsafe { NODE_ADDRESSES.get(&flow.source) }.copied();
    slot.and_then(lookup::node)
        .is_some_and(|node| node.ifindex == ctx.ifindex())
}

/// Returns 1 if the uplinks' program must see an outgoing packet, whose `tc_index` was `index`.
#[inline(never)]
#[unsafe(export_name = "side_concerns_sent")]
extern "C" fn concerns_sent(skb: *mut __sk_buff, flags: u32, index: u32) -> Packed {
    try_concerns_sent(&TcContext::new(skb), flags, index)
        .map(u32::from)
        .pack()
}

#[inline(always)]
fn try_concerns_sent(ctx: &TcContext, flags: u32, index: u32) -> Result<bool, DropReason> {
    pull(ctx, HEADERS)?;
    let packet = &parse::of(ctx, 0)?;
    if index == BY_STACK {
        if packet.shape == Shape::Ports {
            record(ctx.skb.skb, &packet.flow, packet.tcp_flags);
        }
        return Ok(false);
    }
    if !config::get()?.is_pod(&packet.flow.source) {
        // The parent's program will see the packet anyway. It would only choose the wrong source for a pod.
        return Ok(flags & u32::from(UPLINK_STACKED) == 0);
    }
    // A pod answers from the address at which it was reached.
    Ok(match packet.shape {
        Shape::EchoReply | Shape::Error => false,
        Shape::FirstFragment | Shape::LaterFragment => {
            fragment::flow(ctx, packet)?.is_none_or(|flow| !reply::has_entry(&flow))
        }
        _ => true,
    })
}

/// Makes [`is_for_stack`] true for the replies in `flow`.
#[inline(never)]
fn record(skb: *mut __sk_buff, flow: &FlowKey, tcp_flags: u8) {
    reply::record_from_stack(&TcContext::new(skb), flow, tcp_flags);
}
