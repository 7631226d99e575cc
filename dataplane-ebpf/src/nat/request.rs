//! Sends a client's request to the backend, from the node's address and an allocated port.

use aya_ebpf::bindings::{__sk_buff, xdp_md};
use aya_ebpf::programs::{TcContext, XdpContext};
use fairlead_dataplane_common::{ClientPath, DropReason, NODE_SERVER};

use super::{change, port, translation};
use crate::encap::{self, Label};
use crate::frame::{Frame, read};
use crate::header::Ethernet;
use crate::packed::{Pack, Packed, Unpack};
use crate::scratch::translation::Translation;
use crate::stage::{FORWARDED, Next, Stage, XDP_TOO_BIG};
use crate::vlan::{self, Outer, Tags};
use crate::{config, inter_node, kernel, lookup, parse, server, wireguard};

/// Translates and sends a request for a remote pod or a real server whose neighbour is resolved.
/// Returns an action, or [`XDP_TOO_BIG`] plus the length that would fit.
///
/// The steps run in sequence, because nested calls would exceed the stack limit.
#[inline(always)]
pub fn send_xdp(ctx: &XdpContext) -> Result<u32, DropReason> {
    accept_outside_client()?;
    let too_big = assign_port(ctx.ctx).unpack()?;
    if too_big != 0 {
        return Ok(too_big);
    }
    change::translate(ctx.ctx).unpack()?;
    transmit_xdp(ctx)
}

/// Fails if encryption is in force, and the saved request, which came unencapsulated, names a pod as the client of this
/// node's address. Anybody can forge its replies, and the pod's policies would take them for the node's own packets.
#[inline(always)]
pub fn accept_outside_client() -> Result<(), DropReason> {
    match is_posing() {
        0 => Ok(()),
        _ => Err(DropReason::NotEncrypted),
    }
}

#[inline(never)]
#[unsafe(export_name = "nat_is_posing")]
extern "C" fn is_posing() -> u32 {
    let (Ok(config), Ok(translation)) = (config::get(), translation()) else {
        return 0;
    };
    let flow = &translation.old;
    // A pod's own packet for a VIP or a secondary address may travel in plain.
    if wireguard::accept_plain(config).is_ok() || !config.is_own(&flow.destination) {
        return 0;
    }
    u32::from(lookup::route(0, flow.source).is_some_and(|route| route.is_inside()))
}

/// Sends a translated request to the backend's node or to the real server.
#[inline(always)]
pub fn transmit_xdp(ctx: &XdpContext) -> Result<u32, DropReason> {
    transmit(ctx.ctx).unpack()
}

/// Checks the MTU, records the client's location and finds the flow's port. Returns 0 if the packet
/// fits.
#[inline(never)]
#[unsafe(export_name = "nat_assign_port")]
extern "C" fn assign_port(ctx: *mut xdp_md) -> Packed {
    try_assign_port(&XdpContext::new(ctx)).pack()
}

#[inline(always)]
fn try_assign_port(ctx: &XdpContext) -> Result<u32, DropReason> {
    let translation = translation()?;
    let node = lookup::node(translation.backend.node).ok_or(DropReason::NoBackend)?;
    let overhead = overhead(translation)?;
    translation.overhead = overhead;
    let packet = parse::of(ctx, 0)?;
    if node.mtu > overhead && node.mtu < packet.length + overhead {
        return Ok(XDP_TOO_BIG + node.mtu - overhead);
    }
    let tags = translation.tags;
    record_client(translation, ctx, tags)?;
    port::find(&packet)?;
    Ok(0)
}

#[inline(never)]
#[unsafe(export_name = "nat_transmit")]
extern "C" fn transmit(ctx: *mut xdp_md) -> Packed {
    try_transmit(&XdpContext::new(ctx)).pack()
}

#[inline(always)]
fn try_transmit(ctx: &XdpContext) -> Result<u32, DropReason> {
    let translation = translation()?;
    let node = lookup::node(translation.backend.node).ok_or(DropReason::NoBackend)?;
    if node.flags & NODE_SERVER == 0 {
        let config = config::get()?;
        let packet = parse::of(ctx, 0)?;
        let label = Label::node(config, node.id);
        encap::push_xdp(ctx, config, node, &packet, translation.hash, label)?;
        return Ok(FORWARDED);
    }
    ctx.address_to(node.mac)?;
    Ok(FORWARDED)
}

/// [`send_xdp`] for an skb whose `outer` VLAN tag was popped. The kernel resolves the neighbour. An
/// oversized packet keeps its tags.
#[inline(always)]
pub fn send_skb(skb: *mut __sk_buff, outer: Outer) -> Result<Next, DropReason> {
    let too_big = assign_port_skb(skb, outer.number()).unpack_skb()?;
    if too_big != Next::PASS {
        return Ok(too_big);
    }
    change::replace(skb)?;
    transmit_skb(skb).unpack_skb()
}

/// [`assign_port`] for an skb.
#[inline(never)]
#[unsafe(export_name = "nat_assign_port_skb")]
extern "C" fn assign_port_skb(skb: *mut __sk_buff, outer: u64) -> Packed {
    try_assign_port_skb(&TcContext::new(skb), Outer::of_number(outer)).pack()
}

#[inline(always)]
fn try_assign_port_skb(ctx: &TcContext, outer: Outer) -> Result<Next, DropReason> {
    let translation = translation()?;
    let node = lookup::node(translation.backend.node).ok_or(DropReason::NoBackend)?;
    let overhead = overhead(translation)?;
    translation.overhead = overhead;
    let packet = parse::of(ctx, 0)?;
    if node.mtu > overhead && node.mtu < inter_node::longest_segment(ctx, &packet)? + overhead {
        return Ok(Stage::TooBig.with(node.mtu - overhead));
    }
    record_client(translation, ctx, Tags::of_skb(ctx, outer))?;
    port::find(&packet)?;
    Ok(Next::PASS)
}

/// [`transmit_xdp`] for an skb.
#[inline(never)]
#[unsafe(export_name = "nat_transmit_skb")]
extern "C" fn transmit_skb(skb: *mut __sk_buff) -> Packed {
    try_transmit_skb(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_transmit_skb(ctx: &TcContext) -> Result<Next, DropReason> {
    vlan::discard(ctx)?;
    let translation = translation()?;
    let config = config::get()?;
    let node = lookup::node(translation.backend.node).ok_or(DropReason::NoBackend)?;
    if node.flags & NODE_SERVER == 0 {
        let packet = parse::of(ctx, 0)?;
        let label = Label::node(config, node.id);
        return encap::send_skb(ctx, config, node, &packet, translation.hash, label);
    }
    Ok(kernel::redirect_by_route(server::uplink(config, node)))
}

/// Bytes of outer headers on the path to the backend.
#[inline(always)]
fn overhead(translation: &Translation) -> Result<u32, DropReason> {
    let node = lookup::node(translation.backend.node).ok_or(DropReason::NoBackend)?;
    Ok(if node.flags & NODE_SERVER != 0 {
        0
    } else {
        encap::overhead_to(node)
    })
}

/// Records where the request came from, so that replies go there.
#[inline(always)]
fn record_client<F: Frame>(
    translation: &mut Translation,
    frame: &F,
    tags: Tags,
) -> Result<(), DropReason> {
    let ethernet: Ethernet = read!(frame, 0);
    let entry = &mut translation.entry;
    let (tag, inner_tag) = tags.to_client_path();
    entry.client_path = ClientPath {
        mac: ethernet.source,
        inner_tag,
        ifindex: frame.ifindex(),
        tag,
    };
    Ok(())
}
