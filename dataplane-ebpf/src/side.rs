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
    Config, DropReason, FlowKey, Tail, UPLINK_BARE, UPLINK_SIDE, UPLINK_STACKED, protocol,
};

use crate::frame::{FROM_SIDE, Frame, add_header, is_dr_frame, is_pod_frame, pull};
use crate::maps::NODE_ADDRESSES;
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Family, HEADERS, Packet, Shape};
use crate::stage::Next;
use crate::{config, kernel, lookup, reply, source_probe, tail};

/// In `tc_index`: the packet has an Ethernet header that must not leave with it.
const FRAMED: u32 = FROM_SIDE + 1;
/// In `tc_index`: the packet has lost that header again, and is at the hook for the second time.
const SENT: u32 = FROM_SIDE + 2;

/// Handles a packet that a side interface has received.
#[inline(always)]
pub fn receive(ctx: &TcContext) -> Result<Next, DropReason> {
    let Some(flags) = flags_for(ctx).filter(|flags| flags & UPLINK_STACKED == 0) else {
        return Ok(Next::PASS);
    };
    if flags & UPLINK_BARE != 0 {
        // The kernel takes the header off again if the packet passes.
        add_header(ctx)?;
    }
    if concerns_received(ctx.skb.skb, flags & UPLINK_SIDE != 0).unpack()? != 0 {
        tail::call::<{ Tail::Receive as u32 }>(ctx);
    }
    Ok(Next::PASS)
}

/// Handles a packet that leaves through a side interface.
#[inline(always)]
pub fn send(ctx: &TcContext) -> Result<Next, DropReason> {
    if replace_index(ctx, 0) == SENT {
        return Ok(Next::PASS);
    }
    let Some(flags) = flags_for(ctx) else {
        return Ok(Next::PASS);
    };
    if flags & UPLINK_BARE != 0 {
        add_header(ctx)?;
        replace_index(ctx, FRAMED);
    }
    if concerns_sent(ctx.skb.skb, flags & UPLINK_STACKED != 0).unpack()? != 0 {
        tail::call::<{ Tail::Send as u32 }>(ctx);
    }
    Ok(finish(ctx, Next::PASS))
}

/// Completes an outgoing packet. If [`send`] has added a header, only a redirect can remove it.
#[inline(always)]
pub fn finish(ctx: &TcContext, next: Next) -> Next {
    // SAFETY: the context is the program's own.
    if unsafe { (*ctx.skb.skb).tc_index } != FRAMED {
        return next;
    }
    if next != Next::PASS {
        replace_index(ctx, 0);
        return next;
    }
    replace_index(ctx, SENT);
    kernel::redirect(ctx.ifindex())
}

/// The interface's flags, if it is listed and the packet is plain IP. A tagged frame is left to its VLAN's interface.
#[inline(always)]
fn flags_for(ctx: &TcContext) -> Option<u16> {
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own.
    let (ethertype_be, is_tagged) = unsafe { ((*skb).protocol as u16, (*skb).vlan_present != 0) };
    if is_tagged || Family::of(ethertype_be).is_none() {
        return None;
    }
    Some(lookup::uplink(ctx.ifindex())?.flags)
}

/// Sets the packet's `tc_index`, and returns the former one.
#[inline(always)]
fn replace_index(ctx: &TcContext, index: u32) -> u32 {
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own.
    unsafe {
        let former = (*skb).tc_index;
        (*skb).tc_index = index;
        former
    }
}

/// Returns 1 if the uplinks' program must see a received packet. `is_unlisted` tells that the interface is no uplink.
#[inline(never)]
#[unsafe(export_name = "side_concerns_received")]
extern "C" fn concerns_received(skb: *mut __sk_buff, is_unlisted: bool) -> Packed {
    try_concerns_received(&TcContext::new(skb), is_unlisted)
        .map(u32::from)
        .pack()
}

#[inline(always)]
fn try_concerns_received(ctx: &TcContext, is_unlisted: bool) -> Result<bool, DropReason> {
    pull(ctx, HEADERS)?;
    // Nodes send such frames only after a probe, and none is answered here. A container on a bridge could forge them.
    if is_pod_frame(ctx)? || is_dr_frame(ctx)? {
        return Err(DropReason::UnknownPeer);
    }
    let packet = &parse::of(ctx, 0)?;
    let flow = &packet.flow;
    if is_vxlan(config::get()?, packet) {
        // If this node dropped a foreign source probe itself, it would blame the network.
        let is_probe = source_probe::find(ctx, packet).is_some();
        return match !is_unlisted || is_probe || is_behind(ctx, flow) {
            true => Ok(true),
            false => Err(DropReason::UnknownPeer),
        };
    }
    replace_index(ctx, FROM_SIDE);
    // The stack and its firewall decide about a pod's own IPv4 address, and then get the pod's replies too.
    let is_for_stack = packet.family == Family::V4
        && lookup::endpoint(0, flow.destination).is_some()
        && lookup::route(0, flow.source).is_none();
    // No VIP is announced here.
    Ok(!is_for_stack && packet.shape != Shape::Discovery)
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

/// Returns 1 if the uplinks' program must see an outgoing packet. If the interface `is_stacked` on an uplink, that
/// will see the packet anyway, but would choose its own source for a pod.
#[inline(never)]
#[unsafe(export_name = "side_concerns_sent")]
extern "C" fn concerns_sent(skb: *mut __sk_buff, is_stacked: bool) -> Packed {
    try_concerns_sent(&TcContext::new(skb), is_stacked)
        .map(u32::from)
        .pack()
}

#[inline(always)]
fn try_concerns_sent(ctx: &TcContext, is_stacked: bool) -> Result<bool, DropReason> {
    pull(ctx, HEADERS)?;
    let packet = &parse::of(ctx, 0)?;
    if !config::get()?.is_pod(&packet.flow.source) {
        return Ok(!is_stacked);
    }
    // A pod answers from the address at which it was reached.
    Ok(match packet.shape {
        Shape::EchoReply | Shape::Error => false,
        Shape::Ports => !reply::has_entry(&packet.flow),
        _ => true,
    })
}
