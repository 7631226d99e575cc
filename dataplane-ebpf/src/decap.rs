//! Removes outer headers. XDP does so before the kernel allocates an skb, so that GRO can merge the
//! plain segments of a connection. TC does it on uplinks without XDP.
//!
//! Nodes send pods' packets in VXLAN. Balancers that the agent was told to trust send packets for
//! this node's VIPs in IP in IP or GUE. Their inner packets are delivered locally and never
//! forwarded, except for the second chance of an unknown connection. A service's source ranges
//! apply to the inner packet's source.

use aya_ebpf::bindings::bpf_adj_room_mode::BPF_ADJ_ROOM_MAC;
use aya_ebpf::bindings::xdp_action::XDP_PASS;
use aya_ebpf::bindings::{
    __sk_buff, BPF_F_ADJ_ROOM_DECAP_L3_IPV4, BPF_F_ADJ_ROOM_DECAP_L3_IPV6,
    BPF_F_ADJ_ROOM_FIXED_GSO, xdp_md,
};
use aya_ebpf::cty::c_long;
use aya_ebpf::helpers::bpf_xdp_adjust_head;
use aya_ebpf::programs::{TcContext, XdpContext};
use core::mem;
use fairlead_dataplane_common::{
    CONFIG_OWN_SERVER, Config, Counter, DropReason, FlowKey, mac, protocol,
};

use crate::encap::{overhead, set_ethertype};
use crate::frame::{Frame, pull, read};
use crate::header::{Ethernet, NETWORK, Tunnel, Udp, Vxlan};
use crate::packed::{Pack, Packed};
use crate::parse::{self, Family, HEADERS, Packet, Shape};
use crate::stage::{Next, Stage};
use crate::wire::OnWire;
use crate::{config, congestion, lookup, stats};

/// The first four bytes behind UDP: the packet itself in GUE of variant 1, a header in variant 0.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Start([u8; 4]);

// SAFETY: the type has alignment 2 at most and holds only integers.
unsafe impl OnWire for Start {}

/// Whether a flow without a frontend may be a GUE tunnel to this node.
#[inline(always)]
pub fn is_gue(flow: &FlowKey) -> bool {
    flow.destination_port_be == protocol::GUE_PORT.to_be() && flow.protocol == protocol::UDP
}

/// Whether a flow without a frontend may be the VXLAN tunnel between nodes.
#[inline(always)]
pub fn is_vxlan(config: &Config, flow: &FlowKey) -> bool {
    flow.destination_port_be == config.vxlan_port_be && flow.protocol == protocol::UDP
}

/// Whether a datagram at VXLAN's port belongs to a VXLAN device of the host, such as one of Docker's overlay networks.
/// Nodes address their inner frames to a node or to a backend.
#[inline(always)]
pub fn is_hosts_vxlan(ctx: &TcContext, outer: &Packet) -> Result<bool, DropReason> {
    let inner: Ethernet = read!(ctx, overhead(outer.family), else return Ok(false));
    Ok(!mac::is_node(inner.destination) && mac::backend_of(inner.destination).is_none())
}

/// Turns a pod's VXLAN packet into a pod frame. Leaves all other VXLAN packets, valid or not, to
/// TC.
#[inline(never)]
#[unsafe(export_name = "decap_strip_vxlan")]
pub extern "C" fn strip_vxlan(ctx: *mut xdp_md) -> Packed {
    let ctx = &XdpContext::new(ctx);
    parse::of(ctx, 0)
        .and_then(|outer| try_strip_vxlan(ctx, &outer))
        .pack()
}

#[inline(always)]
fn try_strip_vxlan(ctx: &XdpContext, outer: &Packet) -> Result<u32, DropReason> {
    // The stack reassembles fragments.
    if outer.shape != Shape::Ports
        || outer.flow.destination != config::get()?.node_address
        || !lookup::is_node(outer.flow.source)
    {
        return Ok(XDP_PASS);
    }
    let tunnel: Tunnel = read!(ctx, outer.family.transport());
    let Tunnel { vxlan, inner, .. } = tunnel;
    if vxlan.flags_be & Vxlan::VNI_VALID_BE == 0
        || !mac::is_node(inner.destination)
        || Family::of(inner.ethertype_be).is_none()
    {
        return Ok(XDP_PASS);
    }
    let Some(node) = mac::node_of(inner.source) else {
        return Ok(XDP_PASS);
    };
    let Some(source) = mac::of_pods(node, vxlan.vni()) else {
        return Ok(XDP_PASS);
    };
    remove_outer(
        ctx,
        outer,
        overhead(outer.family),
        source,
        inner.ethertype_be,
    )?;
    Ok(XDP_PASS)
}

/// Removes IP in IP or GUE headers from a packet that is addressed to this node.
#[inline(never)]
#[unsafe(export_name = "decap_strip_foreign")]
pub extern "C" fn strip_foreign(ctx: *mut xdp_md) -> Packed {
    let ctx = &XdpContext::new(ctx);
    parse::of(ctx, 0)
        .and_then(|outer| try_strip_foreign(ctx, &outer))
        .pack()
}

#[inline(always)]
fn try_strip_foreign(ctx: &XdpContext, outer: &Packet) -> Result<u32, DropReason> {
    let Some((family, added)) = foreign_payload(ctx, outer)? else {
        return Ok(XDP_PASS);
    };
    let config = config::get()?;
    // Mark it as a dr frame, so that it is not forwarded again.
    let source = mac::of_node(config.node_id);
    let inner = remove_outer(ctx, outer, added, source, family.ethertype_be())?;
    accept_foreign(config, &inner)?;
    Ok(XDP_PASS)
}

/// Whether a packet looks like IP in IP or GUE.
#[inline(always)]
pub fn is_foreign(packet: &Packet) -> bool {
    match packet.shape {
        Shape::Ports => is_gue(&packet.flow),
        Shape::Other => matches!(packet.flow.protocol, protocol::IPIP | protocol::IPV6),
        _ => false,
    }
}

/// [`strip_foreign`] for TC. Leaves a packet unchanged unless its tunnel ends at this node.
#[inline(never)]
#[unsafe(export_name = "decap_strip_foreign_skb")]
pub extern "C" fn strip_foreign_skb(skb: *mut __sk_buff) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::of(ctx, 0)
        .and_then(|outer| try_strip_foreign_skb(ctx, &outer))
        .map(|()| Next::from(Stage::FindFlow))
        .pack()
}

#[inline(always)]
fn try_strip_foreign_skb(ctx: &TcContext, outer: &Packet) -> Result<(), DropReason> {
    let config = config::get()?;
    // A service at GUE's port takes precedence, as in XDP.
    if !config.is_own(&outer.flow.destination) || lookup::external(config, &outer.flow).is_some() {
        return Ok(());
    }
    let Some((family, added)) = foreign_payload(ctx, outer)? else {
        return Ok(());
    };
    remove_outer_skb(ctx, outer.family, family, added)?;
    let ethernet: Ethernet = read!(ctx, 0);
    ctx.set_macs(ethernet.destination, mac::of_node(config.node_id))?;
    let inner = parse::of(ctx, 0)?;
    if inner.length + added as u32 > outer.length {
        return Err(DropReason::Malformed);
    }
    congestion::propagate_skb(ctx, outer, &inner)?;
    accept_foreign(config, &inner)
}

/// The family of a tunnel's payload and the length of the outer headers, or `None` if the payload
/// is not IP. Fails if the sender is not trusted.
#[inline(always)]
fn foreign_payload<F: Frame>(
    ctx: &F,
    outer: &Packet,
) -> Result<Option<(Family, usize)>, DropReason> {
    let transport = outer.family.transport();
    let (family, behind) = match (outer.shape, outer.flow.protocol) {
        (Shape::Other, protocol::IPIP) => (Family::V4, 0),
        (Shape::Other, protocol::IPV6) => (Family::V6, 0),
        (Shape::Ports, _) => match gue(ctx, transport)? {
            Some((family, header)) => (family, mem::size_of::<Udp>() + header),
            None => return Ok(None),
        },
        _ => return Ok(None),
    };
    // A reference into the packet would keep all of it on the stack.
    let sender = outer.flow.source;
    if !lookup::may_tunnel(&sender) {
        return match config::get()?.more_flags & CONFIG_OWN_SERVER {
            0 => Err(DropReason::UnknownPeer),
            _ => Ok(None),
        };
    }
    Ok(Some((family, transport - NETWORK + behind)))
}

/// The family of GUE's payload and the length of the GUE header, or `None` if the payload is not
/// IP.
#[inline(always)]
fn gue<F: Frame>(ctx: &F, transport: usize) -> Result<Option<(Family, usize)>, DropReason> {
    /// A data message of variant 0 without options. The next byte is a protocol number.
    const VARIANT_0: u8 = 0;
    let start: Start = read!(ctx, transport + mem::size_of::<Udp>());
    let [first, held, flags_high, flags_low] = start.0;
    Ok(match (first >> 4, first, held, [flags_high, flags_low]) {
        (4, ..) => Some((Family::V4, 0)),
        (6, ..) => Some((Family::V6, 0)),
        (_, VARIANT_0, protocol::IPIP, [0, 0]) => Some((Family::V4, mem::size_of::<Start>())),
        (_, VARIANT_0, protocol::IPV6, [0, 0]) => Some((Family::V6, mem::size_of::<Start>())),
        _ => None,
    })
}

/// Counts a decapsulated packet. Fails unless it is for a VIP or a node port.
#[inline(always)]
fn accept_foreign(config: &Config, inner: &Packet) -> Result<(), DropReason> {
    let is_ours = lookup::is_vip(config, 0, inner.flow.destination)
        || inner.shape == Shape::Ports && lookup::external(config, &inner.flow).is_some();
    if !is_ours {
        return Err(DropReason::ForeignTunnel);
    }
    stats::count(Counter::Decapsulated);
    Ok(())
}

/// Removes `added` bytes after the Ethernet header, sets that header's source and EtherType, and
/// returns the inner packet.
#[inline(always)]
fn remove_outer(
    ctx: &XdpContext,
    outer: &Packet,
    added: usize,
    source: [u8; 6],
    ethertype_be: u16,
) -> Result<Packet, DropReason> {
    let ethernet: Ethernet = read!(ctx, 0);
    let destination = ethernet.destination;
    // SAFETY: the context is the program's own. The kernel leaves 14 bytes at least.
    if unsafe { bpf_xdp_adjust_head(ctx.ctx, added as i32) } != 0 {
        return Err(DropReason::EncapsulationFailed);
    }
    ctx.write(
        0,
        Ethernet {
            destination,
            source,
            ethertype_be,
        },
    )?;
    let inner = parse::of(ctx, 0)?;
    if inner.length + added as u32 > outer.length {
        return Err(DropReason::Malformed);
    }
    congestion::propagate_xdp(ctx, outer, &inner)?;
    Ok(inner)
}

/// Removes `added` bytes after the Ethernet header of an skb, and sets the inner EtherType.
#[inline(always)]
pub fn remove_outer_skb(
    ctx: &TcContext,
    outer: Family,
    inner: Family,
    added: usize,
) -> Result<(), DropReason> {
    let family = match (outer, inner) {
        (Family::V4, Family::V6) => BPF_F_ADJ_ROOM_DECAP_L3_IPV6,
        (Family::V6, Family::V4) => BPF_F_ADJ_ROOM_DECAP_L3_IPV4,
        (Family::V4, Family::V4) | (Family::V6, Family::V6) => 0,
    };
    let flags = u64::from(BPF_F_ADJ_ROOM_FIXED_GSO) | u64::from(family);
    let removed = added as i32;
    if ctx.adjust_room(-removed, BPF_ADJ_ROOM_MAC, flags).is_err() {
        // Linux before 6.3 lacks the flags that change the family on decapsulation.
        if outer == inner {
            return Err(DropReason::EncapsulationFailed);
        }
        remove_across_families(ctx, outer, inner, added)
            .map_err(|_| DropReason::EncapsulationFailed)?;
    }
    pull(ctx, HEADERS)?;
    set_ethertype(ctx, outer, inner)
}

/// The fallback of [`remove_outer_skb`] for older kernels. It first changes the skb's protocol, which resizes
/// the outer IP header to the inner family's, and then removes all outer headers.
#[inline(always)]
fn remove_across_families(
    ctx: &TcContext,
    outer: Family,
    inner: Family,
    added: usize,
) -> Result<(), c_long> {
    ctx.change_proto(inner.ethertype_be(), 0)?;
    let header = |family: Family| (family.transport() - NETWORK) as i32;
    let removed = added as i32 + header(inner) - header(outer);
    let flags = u64::from(BPF_F_ADJ_ROOM_FIXED_GSO);
    ctx.adjust_room(-removed, BPF_ADJ_ROOM_MAC, flags)
}
