//! Sends a backend's reply to the client from the VIP, along the path of the client's last request.

use aya_ebpf::bindings::xdp_action::XDP_PASS;
use aya_ebpf::bindings::{__sk_buff, xdp_md};
use aya_ebpf::programs::{TcContext, XdpContext};
use core::mem;
use fairlead_dataplane_common::{Config, DropReason, NatEntry, ROUTE_NODE_HOST, ROUTE_PODS, hash};

use super::{change, port, translation};
use crate::encap::{self, Label};
use crate::frame::Frame;
use crate::header::Ethernet;
use crate::maps::NAT;
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Shape};
use crate::scratch::translation::Translation;
use crate::stage::{FORWARDED, Next, Stage};
use crate::vlan::{self, Tags};
use crate::{config, kernel, lookup, receiver};

/// Translates a reply and sends it to the client. Passes the packet if it is no reply, or if the
/// client is behind another or an unknown interface.
#[inline(always)]
pub fn reply_xdp(ctx: &XdpContext) -> Result<u32, DropReason> {
    if find_reply(ctx.ctx).unpack()? == 0 {
        return Ok(XDP_PASS);
    }
    change::translate(ctx.ctx).unpack()?;
    let entry = &translation()?.entry;
    let (mac, tags) = (
        entry.client_path.mac,
        Tags::of_client_path(&entry.client_path),
    );
    ctx.address_to(mac)?;
    if tags != Tags::NONE && !vlan::restore(ctx.ctx, tags) {
        return Err(DropReason::RewriteFailed);
    }
    Ok(FORWARDED)
}

/// Returns 1 and fills in the translation if the packet is a reply that XDP can send, else 0.
#[inline(never)]
#[unsafe(export_name = "nat_find_reply")]
extern "C" fn find_reply(ctx: *mut xdp_md) -> Packed {
    try_find_reply(&XdpContext::new(ctx)).pack()
}

#[inline(always)]
fn try_find_reply(ctx: &XdpContext) -> Result<u32, DropReason> {
    let translation = translation()?;
    let Some(entry) = NAT.get_ptr_mut(&translation.old) else {
        return Ok(0);
    };
    // SAFETY: the kernel keeps a removed element readable until the program has ended. A race
    // between CPUs can only lose a count.
    unsafe {
        if (*entry).client_path.ifindex != ctx.ifindex() {
            return Ok(0);
        }
        translation.address_to_client(&*entry);
        let packet = parse::of(ctx, 0)?;
        if packet.shape != Shape::Error {
            port::record_reply(entry, ctx.length(), packet.tcp_flags);
        }
    }
    Ok(1)
}

/// [`reply_xdp`] for an skb. The client may be external, a pod or the node itself. A packet that
/// matches no nat flow goes to [`Stage::SnatReply`].
#[inline(always)]
pub fn reply_skb(skb: *mut __sk_buff) -> Result<Next, DropReason> {
    if find_reply_skb(skb).unpack()? == 0 {
        return Ok(Stage::SnatReply.into());
    }
    change::replace(skb)?;
    send_reply_skb(skb).unpack_skb()
}

/// Returns 1 and fills in the translation if the packet is a reply, else 0.
#[inline(never)]
#[unsafe(export_name = "nat_find_reply_skb")]
extern "C" fn find_reply_skb(skb: *mut __sk_buff) -> Packed {
    try_find_reply_skb(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_find_reply_skb(ctx: &TcContext) -> Result<u32, DropReason> {
    let translation = translation()?;
    let Some(entry) = NAT.get_ptr_mut(&translation.old) else {
        return Ok(0);
    };
    // SAFETY: as in `try_find_reply`.
    unsafe {
        translation.address_to_client(&*entry);
        let packet = parse::of(ctx, 0)?;
        if packet.shape != Shape::Error {
            port::record_reply(entry, ctx.length(), packet.tcp_flags);
        }
    }
    Ok(1)
}

/// Routes the translated reply to its client.
#[inline(never)]
#[unsafe(export_name = "nat_send_reply_skb")]
extern "C" fn send_reply_skb(skb: *mut __sk_buff) -> Packed {
    try_send_reply_skb(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_send_reply_skb(ctx: &TcContext) -> Result<Next, DropReason> {
    let translation = translation()?;
    let config = config::get()?;
    let client = translation.new.destination;
    if config.is_own(&client) {
        return Ok(Next::PASS);
    }
    if let Some(endpoint) = lookup::endpoint(0, client) {
        return receiver::deliver_to_pod(ctx, endpoint);
    }
    vlan::discard(ctx)?;
    if let Some(route) = lookup::route(0, client)
        && (route.kind == ROUTE_PODS || route.kind == ROUTE_NODE_HOST)
    {
        let node = lookup::node(route.node).ok_or(DropReason::NoRoute)?;
        let packet = parse::of(ctx, 0)?;
        let hash = hash::flow(&config.seed, &translation.new);
        let label = Label::node(config, node.id);
        return encap::send_skb(ctx, config, node, &packet, hash, label);
    }
    return_to_client(ctx, config, &translation.entry)
}

/// Sends a packet to the interface, VLAN and MAC address of the client's last request.
#[inline(always)]
fn return_to_client(
    ctx: &TcContext,
    config: &Config,
    entry: &NatEntry,
) -> Result<Next, DropReason> {
    let Some(uplink) = lookup::uplink(&entry.client_path.ifindex) else {
        // The interface no longer exists.
        return Ok(kernel::redirect_by_route(config.uplink_ifindex));
    };
    const { assert!(mem::offset_of!(Ethernet, source) == 6) };
    ctx.store(0, &entry.client_path.mac, 0)
        .and_then(|()| ctx.store(6, &uplink.mac, 0))
        .map_err(|_| DropReason::RewriteFailed)?;
    if !Tags::of_client_path(&entry.client_path).put_on(ctx) {
        return Err(DropReason::RewriteFailed);
    }
    Ok(kernel::redirect(entry.client_path.ifindex))
}

impl Translation {
    /// Sets the translated flow from `entry`: VIP to client.
    #[inline(always)]
    fn address_to_client(&mut self, entry: &NatEntry) {
        let (old, new) = (&self.old, &mut self.new);
        new.source = entry.vip;
        new.destination = entry.client;
        new.vpc = old.vpc;
        new.source_port_be = entry.vip_port_be;
        new.destination_port_be = entry.client_port_be;
        new.protocol = old.protocol;
        new.padding = [0; 3];
        self.entry.client_path = entry.client_path;
    }
}
