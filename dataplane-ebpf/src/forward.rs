//! Sends a packet to the backend that was picked: unencapsulated to a node of this segment (dr),
//! encapsulated (tun), translated (nat), or to a local pod.

use aya_ebpf::bindings::xdp_action::XDP_PASS;
use aya_ebpf::programs::{TcContext, XdpContext};
use fairlead_dataplane_common::{
    Address, BACKEND_HAS_VIPS, Config, DropReason, FlowKey, NODE_LOCAL, NODE_SERVER, NodeEntry,
    SERVICE_NAT, ServiceEntry, mac, protocol,
};

use crate::encap::{self, Label};
use crate::frame::{Frame, is_dr_frame};
use crate::header::Ethernet;
use crate::packed::Unpack;
use crate::parse::{Packet, Shape};
use crate::pick::{self, Pick};
use crate::stage::{FORWARDED, Next, Stage, XDP_TOO_BIG};
use crate::{inter_node, kernel, lookup, nat, reply, server, stats, too_big, vlan};

/// Sends a frame to the picked backend's node. Passes it to TC if the backend is local or the
/// neighbour is unresolved. The frame must not have come by dr.
#[inline(always)]
pub fn send_xdp(
    ctx: &XdpContext,
    config: &Config,
    packet: &Packet,
    flow: &FlowKey,
    pick: &Pick,
) -> Result<u32, DropReason> {
    let Pick {
        service, backend, ..
    } = *pick;
    if backend.node == NODE_LOCAL {
        return Ok(XDP_PASS);
    }
    let node = lookup::node(backend.node).ok_or(DropReason::NoBackend)?;
    if !node.takes_from(|| ctx.ifindex()) {
        return Ok(XDP_PASS);
    }
    count(packet, pick);
    if is_server_or_nat(service, node) {
        let action = if is_translated(pick) {
            nat::prepare_request(flow, pick)?;
            nat::send_xdp(ctx)?
        } else {
            server::send_xdp(ctx, config, node, packet, pick)?
        };
        if action < XDP_TOO_BIG {
            return Ok(action);
        }
        return too_big::send_xdp(ctx.ctx, action - XDP_TOO_BIG).unpack();
    }
    if service.allows_dr_to_nodes() && pick.found.is_agreed() && node.takes_frames() {
        address_to_node(ctx, config, node)?;
        return Ok(FORWARDED);
    }
    if let Some(fits) = encap::exceeded_mtu(node, packet.length) {
        return too_big::send_xdp(ctx.ctx, fits).unpack();
    }
    let label = Label::backend(config, backend.id);
    encap::push_xdp(ctx, config, node, packet, pick.hash, label)?;
    Ok(FORWARDED)
}

#[inline(always)]
fn count(packet: &Packet, pick: &Pick) {
    let slot = pick.found.backend_slot();
    stats::packet(slot, packet.frame_length(), pick.found.begins());
    stats::request(slot, packet.tcp_flags);
}

/// Sends a packet that XDP left to TC, to a local pod or through the kernel's neighbour resolution.
/// An oversized packet stays unchanged and goes to [`Stage::TooBig`].
#[inline(always)]
pub fn send_skb(
    ctx: &TcContext,
    config: &Config,
    packet: &Packet,
    flow: &FlowKey,
    pick: &Pick,
) -> Result<Next, DropReason> {
    let backend = pick.backend;
    // The first node has already counted a dr frame. Its table may briefly differ from this node's.
    let came_by_dr = is_dr_frame(ctx)?;
    if !came_by_dr {
        count(packet, pick);
    }
    // nat reaches no tenant's pod, and cannot change a port of SCTP.
    let mut is_cut_off = ctx.is_from_side() && backend.vpc == 0 && flow.protocol != protocol::SCTP;
    let mut stays = came_by_dr || backend.node == NODE_LOCAL;
    if is_cut_off && is_at_other_node(&backend.address) {
        // After nat, that node's policies and its proxy would take the client for this node.
        is_cut_off = false;
        stays = stays || pick::local(pick).is_ok();
    }
    if stays {
        if backend.flags & BACKEND_HAS_VIPS != 0 {
            return Ok(Next::PASS);
        }
        let stage = match packet.shape {
            Shape::Error => Stage::DeliverError,
            _ => Stage::Deliver,
        };
        return reply::prepare_delivery(flow, pick::local(pick)?, stage);
    }
    let node = lookup::node(backend.node).ok_or(DropReason::NoBackend)?;
    if is_server_or_nat(pick.service, node) || is_cut_off {
        let (skb, flags) = (ctx.skb.skb, pick.service.flags);
        return if is_translated(pick) || is_cut_off {
            nat::prepare_request(flow, pick)?;
            Ok(Stage::NatRequest.into())
        } else {
            server::send_skb(skb, backend.node, flags, pick.hash).unpack_skb()
        };
    }
    if pick.service.allows_dr_to_nodes() && pick.found.is_agreed() && node.takes_frames() {
        vlan::discard(ctx)?;
        address_to_node(ctx, config, node)?;
        return Ok(kernel::redirect(server::uplink(config, node)));
    }
    if let Some(fits) = encap::exceeded_mtu(node, inter_node::longest_segment(ctx, packet)?) {
        return Ok(Stage::TooBig.with(fits));
    }
    vlan::discard(ctx)?;
    let label = Label::backend(config, backend.id);
    encap::send_skb(ctx, config, node, packet, pick.hash, label)
}

/// Whether a backend with this address is in another node's own network.
#[inline(never)]
fn is_at_other_node(address: &Address) -> bool {
    lookup::is_other_node(*address)
}

/// Whether the packet goes to a real server or is translated, so that dr and tun between nodes do
/// not apply.
#[inline(always)]
fn is_server_or_nat(service: &ServiceEntry, node: &NodeEntry) -> bool {
    node.flags & NODE_SERVER | service.flags & SERVICE_NAT != 0
}

/// Whether a packet that passed [`is_server_or_nat`] is translated. At a node port it always is,
/// because its destination is this node's address, which no server has.
#[inline(always)]
fn is_translated(pick: &Pick) -> bool {
    pick.service.flags & SERVICE_NAT != 0 || pick.found.is_at_node_port()
}

/// Addresses a dr frame to a node of this segment, which repeats the pick. The source MAC marks the
/// frame, so that the receiver does not forward it again.
#[inline(always)]
fn address_to_node<F: Frame>(
    frame: &F,
    config: &Config,
    node: &NodeEntry,
) -> Result<(), DropReason> {
    let ethernet: *mut Ethernet = frame.header(0)?;
    // SAFETY: `header` checked the bounds.
    unsafe { Ethernet::readdress(ethernet, node.mac, mac::of_node(config.node_id)) };
    Ok(())
}
