//! Sends packets to real servers outside the cluster.
//!
//! A server on this segment can get them unencapsulated (dr). Otherwise they use a tunnel that the
//! server's kernel can terminate: IP in IP (RFC 2003, RFC 2473, RFC 4213), or GUE variant 1, which
//! is IP in UDP (draft-ietf-intarea-gue §4). The destination remains the VIP. The server owns that
//! address and replies directly to the client.

use aya_ebpf::bindings::bpf_adj_room_mode::BPF_ADJ_ROOM_MAC;
use aya_ebpf::bindings::{
    __sk_buff, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4, BPF_F_ADJ_ROOM_ENCAP_L3_IPV6,
    BPF_F_ADJ_ROOM_ENCAP_L4_UDP, BPF_F_ADJ_ROOM_FIXED_GSO, xdp_md,
};
use aya_ebpf::programs::{TcContext, XdpContext};
use core::hint::cold_path;
use core::mem;
use fairlead_dataplane_common::{
    Address, Config, DropReason, NODE_ADJACENT, NodeEntry, SERVICE_DR, SERVICE_GUE, checksum,
    protocol,
};

use crate::encap::{push, set_ethertype};
use crate::frame::Frame;
use crate::header::{ETHERTYPE_IPV4_BE, Ipv4, Ipv6, NETWORK, Udp};
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Family, Packet};
use crate::pick::Pick;
use crate::stage::{FORWARDED, Next, Stage, XDP_TOO_BIG};
use crate::wire::OnWire;
use crate::{config, fib, inter_node, kernel, lookup, vlan};

/// The TTL or hop limit of an outer header.
const TTL: u8 = 64;

/// The outer header of IP in IP.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Plain<Ip> {
    ip: Ip,
}

/// The outer headers of GUE.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Gue<Ip> {
    ip: Ip,
    udp: Udp,
}

// SAFETY: the type has alignment 2 and holds only headers.
unsafe impl<Ip: OnWire> OnWire for Plain<Ip> {}
// SAFETY: as above.
unsafe impl<Ip: OnWire> OnWire for Gue<Ip> {}

/// The kind of tunnel to a server.
#[derive(Clone, Copy)]
struct Encapsulation {
    /// The family of the outer header.
    outer: Family,
    /// True for GUE, false for IP in IP.
    is_gue: bool,
}

impl Encapsulation {
    #[inline(always)]
    fn to(node: &NodeEntry, flags: u32) -> Self {
        Self {
            outer: if node.address.is_v4() {
                Family::V4
            } else {
                Family::V6
            },
            is_gue: flags & SERVICE_GUE != 0,
        }
    }

    /// The length of the outer headers, in bytes.
    #[inline(always)]
    fn overhead(self) -> u32 {
        let ip = match self.outer {
            Family::V4 => mem::size_of::<Ipv4>(),
            Family::V6 => mem::size_of::<Ipv6>(),
        };
        let udp = if self.is_gue {
            mem::size_of::<Udp>()
        } else {
            0
        };
        (ip + udp) as u32
    }

    /// Whether `length` plus the outer headers exceeds the MTU towards `node`.
    #[inline(always)]
    fn is_too_long(self, node: &NodeEntry, length: u32) -> bool {
        node.mtu > self.overhead() && node.mtu < length + self.overhead()
    }
}

/// Sends a frame to the picked real server, whose neighbour is resolved. Returns an action, or
/// [`XDP_TOO_BIG`] plus the length that would fit.
#[inline(always)]
pub fn send_xdp(
    ctx: &XdpContext,
    config: &Config,
    node: &NodeEntry,
    packet: &Packet,
    pick: &Pick,
) -> Result<u32, DropReason> {
    let flags = pick.service.flags;
    if flags & SERVICE_DR != 0 && node.takes_frames() {
        ctx.address_to(node.mac)?;
        return Ok(FORWARDED);
    }
    let length = packet.length + mem::size_of::<Ipv4>() as u32;
    if flags & SERVICE_GUE != 0 || !node.is_v4() || node.mtu < length {
        cold_path();
        return tunnel_xdp(ctx.ctx, pick.backend.node, flags, pick.hash).unpack();
    }
    // The node's `header_sum` would not do: a standalone balancer may send from a shared address.
    push(ctx, node, ETHERTYPE_IPV4_BE, || {
        plain_v4(&config.node_address, node, packet)
    })?;
    Ok(FORWARDED)
}

/// [`send_xdp`] by any tunnel. Inlined, these would take too much stack.
#[inline(never)]
#[unsafe(export_name = "server_tunnel_xdp")]
extern "C" fn tunnel_xdp(ctx: *mut xdp_md, node_slot: u32, flags: u32, hash: u32) -> Packed {
    let ctx = &XdpContext::new(ctx);
    parse::of(ctx, 0)
        .and_then(|packet| try_tunnel_xdp(ctx, &packet, node_slot, flags, hash))
        .pack()
}

#[inline(always)]
fn try_tunnel_xdp(
    ctx: &XdpContext,
    packet: &Packet,
    node_slot: u32,
    flags: u32,
    hash: u32,
) -> Result<u32, DropReason> {
    let node = lookup::node(node_slot).ok_or(DropReason::NoBackend)?;
    let tunnel = Encapsulation::to(node, flags);
    if tunnel.is_too_long(node, packet.length) {
        return Ok(XDP_TOO_BIG + node.mtu - tunnel.overhead());
    }
    let own = own_address(config::get()?, tunnel.outer)?;
    let ethertype_be = tunnel.outer.ethertype_be();
    match (tunnel.outer, tunnel.is_gue) {
        (Family::V4, false) => push(ctx, node, ethertype_be, || plain_v4(own, node, packet))?,
        (Family::V4, true) => push(ctx, node, ethertype_be, || gue_v4(own, node, packet, hash))?,
        (Family::V6, false) => push(ctx, node, ethertype_be, || plain_v6(own, node, packet))?,
        (Family::V6, true) => push(ctx, node, ethertype_be, || gue_v6(own, node, packet, hash))?,
    }
    Ok(FORWARDED)
}

/// Sends an skb to the real server in `node_slot`; the stack resolves neighbours.
#[inline(never)]
#[unsafe(export_name = "server_send_skb")]
pub extern "C" fn send_skb(skb: *mut __sk_buff, node_slot: u32, flags: u32, hash: u32) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::of(ctx, 0)
        .and_then(|packet| try_send_skb(ctx, &packet, node_slot, flags, hash))
        .pack()
}

#[inline(always)]
fn try_send_skb(
    ctx: &TcContext,
    packet: &Packet,
    node_slot: u32,
    flags: u32,
    hash: u32,
) -> Result<Next, DropReason> {
    let node = lookup::node(node_slot).ok_or(DropReason::NoBackend)?;
    let config = config::get()?;
    if flags & SERVICE_DR != 0 && node.flags & NODE_ADJACENT != 0 {
        vlan::discard(ctx)?;
        return Ok(fib::send_by(uplink(config, node), &node.address));
    }
    let tunnel = Encapsulation::to(node, flags);
    if tunnel.is_too_long(node, inter_node::longest_segment(ctx, packet)?) {
        return Ok(Stage::TooBig.with(node.mtu - tunnel.overhead()));
    }
    vlan::discard(ctx)?;
    let own = own_address(config, tunnel.outer)?;
    match (tunnel.outer, tunnel.is_gue) {
        (Family::V4, false) => insert_headers(ctx, tunnel, plain_v4(own, node, packet))?,
        (Family::V4, true) => insert_headers(ctx, tunnel, gue_v4(own, node, packet, hash))?,
        (Family::V6, false) => insert_headers(ctx, tunnel, plain_v6(own, node, packet))?,
        (Family::V6, true) => insert_headers(ctx, tunnel, gue_v6(own, node, packet, hash))?,
    }
    set_ethertype(ctx, packet.family, tunnel.outer)?;
    Ok(kernel::redirect_by_route(uplink(config, node)))
}

/// The interface that leads to `node`.
#[inline(always)]
pub fn uplink(config: &Config, node: &NodeEntry) -> u32 {
    if node.ifindex == 0 {
        config.uplink_ifindex
    } else {
        node.ifindex
    }
}

/// Puts `outer` between an skb's Ethernet header and its IP header.
#[inline(always)]
fn insert_headers<T: OnWire>(
    ctx: &TcContext,
    tunnel: Encapsulation,
    outer: T,
) -> Result<(), DropReason> {
    let ip = match tunnel.outer {
        Family::V4 => BPF_F_ADJ_ROOM_ENCAP_L3_IPV4,
        Family::V6 => BPF_F_ADJ_ROOM_ENCAP_L3_IPV6,
    };
    let udp = if tunnel.is_gue {
        BPF_F_ADJ_ROOM_ENCAP_L4_UDP
    } else {
        0
    };
    let flags = u64::from(ip) | u64::from(udp) | u64::from(BPF_F_ADJ_ROOM_FIXED_GSO);
    ctx.adjust_room(mem::size_of::<T>() as i32, BPF_ADJ_ROOM_MAC, flags)
        .map_err(|_| DropReason::EncapsulationFailed)?;
    ctx.write(NETWORK, outer)
}

#[inline(always)]
fn plain_v4(own: &Address, node: &NodeEntry, packet: &Packet) -> Plain<Ipv4> {
    let ip = outer_v4(own, node, packet, inner_protocol(packet), 0);
    Plain { ip }
}

#[inline(always)]
fn gue_v4(own: &Address, node: &NodeEntry, packet: &Packet, hash: u32) -> Gue<Ipv4> {
    let ip = outer_v4(own, node, packet, protocol::UDP, mem::size_of::<Udp>());
    let udp = udp(packet, hash);
    Gue { ip, udp }
}

#[inline(always)]
fn plain_v6(own: &Address, node: &NodeEntry, packet: &Packet) -> Plain<Ipv6> {
    let ip = outer_v6(own, node, packet, inner_protocol(packet), 0);
    Plain { ip }
}

#[inline(always)]
fn gue_v6(own: &Address, node: &NodeEntry, packet: &Packet, hash: u32) -> Gue<Ipv6> {
    let ip = outer_v6(own, node, packet, protocol::UDP, mem::size_of::<Udp>());
    let udp = udp(packet, hash);
    Gue { ip, udp }
}

/// The protocol number for the outer header of IP in IP.
#[inline(always)]
fn inner_protocol(packet: &Packet) -> u8 {
    match packet.family {
        Family::V4 => protocol::IPIP,
        Family::V6 => protocol::IPV6,
    }
}

/// An outer IPv4 header with `behind` bytes between it and the packet.
#[inline(always)]
fn outer_v4(own: &Address, node: &NodeEntry, packet: &Packet, protocol: u8, behind: usize) -> Ipv4 {
    let source = own.v4_word();
    let length = packet.length + (mem::size_of::<Ipv4>() + behind) as u32;
    let mut ip = Ipv4 {
        version_and_length: Ipv4::PLAIN,
        dscp_ecn: packet.dscp_ecn,
        total_length_be: (length as u16).to_be(),
        identification: 0,
        fragment_be: Ipv4::DONT_FRAGMENT_BE,
        ttl: TTL,
        protocol,
        checksum: 0,
        source,
        destination: node.address.v4_word(),
    };
    let sum = u64::from(u16::from_ne_bytes([ip.version_and_length, ip.dscp_ecn]))
        + u64::from(ip.total_length_be)
        + u64::from(ip.fragment_be)
        + u64::from(u16::from_ne_bytes([ip.ttl, ip.protocol]))
        + u64::from(ip.source)
        + u64::from(ip.destination);
    ip.checksum = !checksum::fold(sum);
    ip
}

#[inline(always)]
fn outer_v6(own: &Address, node: &NodeEntry, packet: &Packet, protocol: u8, behind: usize) -> Ipv6 {
    Ipv6 {
        version_class_label_be: (6 << 28 | u32::from(packet.dscp_ecn) << 20).to_be(),
        payload_length_be: ((packet.length + behind as u32) as u16).to_be(),
        next_header: protocol,
        hop_limit: TTL,
        source: own.words,
        destination: node.address.words,
    }
}

#[inline(always)]
fn udp(packet: &Packet, hash: u32) -> Udp {
    Udp {
        // A hash of the flow, in the dynamic range, spreads flows over paths.
        source_be: (0xc000 | hash as u16 & 0x3fff).to_be(),
        destination_be: protocol::GUE_PORT.to_be(),
        length_be: ((packet.length + mem::size_of::<Udp>() as u32) as u16).to_be(),
        // A tunnel may omit the checksum, because the inner packet has one (RFC 768; RFC 6935 §5
        // for IPv6).
        checksum: 0,
    }
}

/// The node's address of that family.
#[inline(always)]
pub fn own_address(config: &Config, family: Family) -> Result<&Address, DropReason> {
    if family.has(&config.node_address) {
        Ok(&config.node_address)
    } else if family.has(&config.other_address) {
        Ok(&config.other_address)
    } else {
        Err(DropReason::FamilyMismatch)
    }
}
