//! Encapsulates packets for other nodes in VXLAN (RFC 7348), over IPv4 or IPv6.

use aya_ebpf::bindings::bpf_adj_room_mode::BPF_ADJ_ROOM_MAC;
use aya_ebpf::bindings::{
    __sk_buff, BPF_F_ADJ_ROOM_ENCAP_L2_ETH, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4,
    BPF_F_ADJ_ROOM_ENCAP_L3_IPV6, BPF_F_ADJ_ROOM_ENCAP_L4_UDP, BPF_F_ADJ_ROOM_FIXED_GSO,
};
use aya_ebpf::cty::c_long;
use aya_ebpf::helpers::bpf_xdp_adjust_head;
use aya_ebpf::programs::{TcContext, XdpContext};
use core::mem;
use fairlead_dataplane_common::{Config, DropReason, NodeEntry, checksum, mac, protocol};

use crate::frame::{Frame, is_segmented_later};
use crate::header::{
    ETHERTYPE_IPV4_BE, ETHERTYPE_IPV6_BE, Ethernet, Ipv4, Ipv6, NETWORK, OuterV4, OuterV6, Tunnel,
    Udp, Vxlan,
};
use crate::kernel;
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{Family, Packet};
use crate::stage::Next;
use crate::wire::{self, OnWire};

/// Bytes that encapsulation over IPv4 adds.
pub const OVERHEAD_V4: usize = protocol::VXLAN_OVERHEAD_V4 as usize;
const _: () = assert!(mem::size_of::<OuterV4>() == OVERHEAD_V4);
/// Bytes that encapsulation over IPv6 adds.
pub const OVERHEAD_V6: usize = protocol::VXLAN_OVERHEAD_V6 as usize;
const _: () = assert!(mem::size_of::<OuterV6>() == OVERHEAD_V6);

/// The TTL or hop limit of an outer header.
const TTL: u8 = 64;

/// Bytes that encapsulation over `family` adds.
#[inline(always)]
pub const fn overhead(family: Family) -> usize {
    match family {
        Family::V4 => OVERHEAD_V4,
        Family::V6 => OVERHEAD_V6,
    }
}

/// If `length` plus the outer headers exceeds the MTU towards `node`, returns the length that would
/// fit.
#[inline(always)]
pub fn exceeded_mtu(node: &NodeEntry, length: u32) -> Option<u32> {
    let overhead = overhead_to(node);
    if node.mtu < length + overhead && node.mtu > overhead {
        Some(node.mtu - overhead)
    } else {
        None
    }
}

/// Bytes that encapsulation for `node` adds.
#[inline(always)]
pub fn overhead_to(node: &NodeEntry) -> u32 {
    if node.is_v4() {
        protocol::VXLAN_OVERHEAD_V4
    } else {
        protocol::VXLAN_OVERHEAD_V6
    }
}

/// The inner Ethernet addresses, which tell the receiving node how to handle a packet. See [`mac`].
#[derive(Clone, Copy)]
pub struct Label {
    destination: [u8; 6],
    source: [u8; 6],
}

impl Label {
    /// Names the backend that this node picked.
    #[inline(always)]
    pub fn backend(config: &Config, id: u32) -> Self {
        Self {
            destination: mac::of_backend(id),
            source: mac::of_node(config.node_id),
        }
    }

    /// Names a backend that may know a connection which is unknown here. If it does not, the packet
    /// may be forwarded `chances_left` more times.
    #[inline(always)]
    pub fn second_chance(config: &Config, id: u32, chances_left: u32) -> Self {
        Self {
            destination: mac::of_backend(id),
            source: mac::of_second_chance(config.node_id, chances_left),
        }
    }

    /// Returns a packet to the node that picked backend `id`: no local backend knows the
    /// connection.
    #[inline(always)]
    pub fn sent_back(config: &Config, id: u32) -> Self {
        Self {
            destination: mac::of_backend(id),
            source: mac::of_sent_back(config.node_id),
        }
    }

    /// Names backend `id`, under this node's mark with a `prefix` of [`mac`].
    #[inline(always)]
    pub fn marked(config: &Config, id: u32, prefix: u16) -> Self {
        Self {
            destination: mac::of_backend(id),
            source: mac::with_prefix(prefix, config.node_id),
        }
    }

    /// Names a node, which routes the packet by its inner addresses.
    #[inline(always)]
    pub fn node(config: &Config, id: u32) -> Self {
        Self {
            destination: mac::of_node(id),
            source: mac::of_node(config.node_id),
        }
    }
}

/// The properties of the inner packet that go into the outer headers.
struct Inner {
    label: Label,
    hash: u32,
    vpc: u32,
    length: u32,
    dscp_ecn: u8,
    family: Family,
}

impl Inner {
    #[inline(always)]
    fn new(packet: &Packet, hash: u32, label: Label) -> Self {
        Self {
            label,
            hash,
            vpc: packet.flow.vpc,
            length: packet.length,
            dscp_ecn: packet.dscp_ecn,
            family: packet.family,
        }
    }
}

/// The outer headers including Ethernet, which XDP must write itself.
///
/// The addresses are in half-words. As bytes they would be copied through the stack, and read back
/// in other widths. Such a read waits until all earlier writes have reached the cache.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Outer<T> {
    addresses: [u16; 6],
    ethertype_be: u16,
    outer: T,
}

// SAFETY: the type has alignment 2 and holds only integers and headers.
unsafe impl<T: OnWire> OnWire for Outer<T> {}

/// Encapsulates a frame in XDP for a node whose neighbour is resolved. The frame's old destination
/// MAC becomes its source.
#[inline(always)]
pub fn push_xdp(
    ctx: &XdpContext,
    config: &Config,
    node: &NodeEntry,
    packet: &Packet,
    hash: u32,
    label: Label,
) -> Result<(), DropReason> {
    let inner = &Inner::new(packet, hash, label);
    if node.is_v4() {
        push(ctx, node, ETHERTYPE_IPV4_BE, || {
            outer_v4(config, node, inner)
        })
    } else {
        push(ctx, node, ETHERTYPE_IPV6_BE, || outer_v6(config, inner))?;
        set_addresses_v6(ctx, config, node)
    }
}

/// Grows the frame at the front and writes the headers, overwriting the old Ethernet header.
///
/// It reads their parts only after the helper's call, across which they would wait on the stack.
#[inline(always)]
pub fn push<T: OnWire>(
    ctx: &XdpContext,
    node: &NodeEntry,
    ethertype_be: u16,
    outer: impl FnOnce() -> T,
) -> Result<(), DropReason> {
    let added = mem::size_of::<T>();
    // SAFETY: the context is the program's own.
    if unsafe { bpf_xdp_adjust_head(ctx.ctx, -(added as i32)) } != 0 {
        return Err(DropReason::EncapsulationFailed);
    }
    let frame: *mut Outer<T> = ctx.header(0)?;
    let to = mac::words(node.mac);
    // SAFETY: `header` checked the bounds, and the old Ethernet header ends where the new headers do.
    unsafe {
        let from = *frame.byte_add(added).cast::<[u16; 3]>();
        (*frame).addresses = [to[0], to[1], to[2], from[0], from[1], from[2]];
        (*frame).ethertype_be = ethertype_be;
        wire::write(&raw mut (*frame).outer, outer());
    };
    Ok(())
}

/// Encapsulates an skb and sends it to `node` through the uplink or a WireGuard device. The kernel
/// resolves the neighbour.
///
/// A GSO packet stays unsegmented, and each segment later gets the outer headers. Any other packet
/// must fit the MTU with them, because no later step fragments it or reports an error.
#[inline(always)]
pub fn send_skb(
    ctx: &TcContext,
    config: &Config,
    node: &NodeEntry,
    packet: &Packet,
    hash: u32,
    label: Label,
) -> Result<Next, DropReason> {
    send_inner(ctx.skb.skb, config, node, &Inner::new(packet, hash, label)).unpack_skb()
}

#[inline(never)]
fn send_inner(skb: *mut __sk_buff, config: &Config, node: &NodeEntry, inner: &Inner) -> Packed {
    try_send_inner(&TcContext::new(skb), config, node, inner).pack()
}

#[inline(always)]
fn try_send_inner(
    ctx: &TcContext,
    config: &Config,
    node: &NodeEntry,
    inner: &Inner,
) -> Result<Next, DropReason> {
    let length = inner.length + overhead_to(node);
    if !is_segmented_later(ctx) && node.mtu != 0 && node.mtu < length {
        return Err(DropReason::TooBig);
    }
    let interface = match node.ifindex {
        0 if node.tunnel().is_some() => return Err(DropReason::NoKey),
        0 => config.uplink_ifindex,
        ifindex => ifindex,
    };
    if node.is_v4() {
        let outer = outer_v4(config, node, inner);
        insert_headers(ctx, inner.family, Family::V4, outer)?;
        set_ethertype(ctx, inner.family, Family::V4)?;
    } else {
        let outer = outer_v6(config, inner);
        insert_headers(ctx, inner.family, Family::V6, outer)?;
        set_addresses_v6(ctx, config, node)?;
        set_ethertype(ctx, inner.family, Family::V6)?;
    }
    Ok(kernel::redirect_by_route(interface))
}

/// Puts `headers` of the family `outer` between an skb's Ethernet header and its IP header.
#[inline(always)]
fn insert_headers<T: OnWire>(
    ctx: &TcContext,
    inner: Family,
    outer: Family,
    headers: T,
) -> Result<(), DropReason> {
    let family = match outer {
        Family::V4 => BPF_F_ADJ_ROOM_ENCAP_L3_IPV4,
        Family::V6 => BPF_F_ADJ_ROOM_ENCAP_L3_IPV6,
    };
    let flags = u64::from(family)
        | u64::from(BPF_F_ADJ_ROOM_ENCAP_L4_UDP)
        | u64::from(BPF_F_ADJ_ROOM_ENCAP_L2_ETH)
        | u64::from(BPF_F_ADJ_ROOM_FIXED_GSO)
        | (mem::size_of::<Ethernet>() as u64) << BPF_ADJ_ROOM_ENCAP_L2_SHIFT;
    let added = mem::size_of::<T>() as i32;
    match ctx.adjust_room(added, BPF_ADJ_ROOM_MAC, flags) {
        // Segmentation would rely on the offsets of the earlier tunnel.
        Err(ALREADY_ENCAPSULATED) if !is_segmented_later(ctx) => {
            grow_flagged(ctx, inner, outer, added)
        }
        grown => grown,
    }
    .map_err(|_| DropReason::EncapsulationFailed)?;
    ctx.write(NETWORK, headers)
}

/// `-EALREADY`: the skb has the flag `encapsulation` (`bpf_skb_net_grow` in net/core/filter.c).
const ALREADY_ENCAPSULATED: c_long = -114;

/// Makes room for outer headers in an skb that has the flag `encapsulation`.
///
/// If veths join two nodes, the receiver gets the sender's skb with that flag, and decapsulation does
/// not clear it. The kernel then refuses a second tunnel, but still adds plain bytes.
#[inline(always)]
fn grow_flagged(ctx: &TcContext, inner: Family, outer: Family, added: i32) -> Result<(), c_long> {
    // Changing the skb's protocol adds or removes this many bytes behind the Ethernet header.
    let resized = outer.transport() as i32 - inner.transport() as i32;
    ctx.adjust_room(added - resized, BPF_ADJ_ROOM_MAC, 0)?;
    if inner == outer {
        return Ok(());
    }
    ctx.change_proto(outer.ethertype_be(), 0)
}

/// `BPF_ADJ_ROOM_ENCAP_L2_SHIFT` of `linux/bpf.h`.
const BPF_ADJ_ROOM_ENCAP_L2_SHIFT: u64 = 56;

/// Changes the frame's EtherType from that of `old` to that of `new`.
#[inline(always)]
pub fn set_ethertype(ctx: &TcContext, old: Family, new: Family) -> Result<(), DropReason> {
    if old == new {
        return Ok(());
    }
    let ethernet: *mut Ethernet = ctx.header(0)?;
    // SAFETY: `header` checked the bounds.
    unsafe { (*ethernet).ethertype_be = new.ethertype_be() };
    Ok(())
}

#[inline(always)]
fn outer_v4(config: &Config, node: &NodeEntry, inner: &Inner) -> OuterV4 {
    let total_length_be = ((inner.length + OVERHEAD_V4 as u32) as u16).to_be();
    let varying = u64::from(u16::from_ne_bytes([0, inner.dscp_ecn])) + u64::from(total_length_be);
    OuterV4 {
        ip: Ipv4 {
            version_and_length: Ipv4::PLAIN,
            dscp_ecn: inner.dscp_ecn,
            total_length_be,
            identification: 0,
            fragment_be: Ipv4::DONT_FRAGMENT_BE,
            ttl: TTL,
            protocol: protocol::UDP,
            checksum: !checksum::fold(u64::from(node.header_sum) + varying),
            source: config.node_address.v4_word(),
            destination: node.address.v4_word(),
        },
        tunnel: tunnel(config, inner),
    }
}

/// The outer headers without their addresses, which [`set_addresses_v6`] adds.
#[inline(always)]
fn outer_v6(config: &Config, inner: &Inner) -> OuterV6 {
    OuterV6 {
        ip: Ipv6 {
            version_class_label_be: (6 << 28 | u32::from(inner.dscp_ecn) << 20).to_be(),
            payload_length_be: ((inner.length + mem::size_of::<Tunnel>() as u32) as u16).to_be(),
            next_header: protocol::UDP,
            hop_limit: TTL,
            source: [0; 4],
            destination: [0; 4],
        },
        tunnel: tunnel(config, inner),
    }
}

/// Addresses the frame's outer IPv6 header to `node`. As a part of [`outer_v6`], the addresses would
/// wait on the stack while the frame grows.
#[inline(always)]
fn set_addresses_v6<F: Frame>(
    frame: &F,
    config: &Config,
    node: &NodeEntry,
) -> Result<(), DropReason> {
    let ip: *mut Ipv6 = frame.header(NETWORK)?;
    // SAFETY: `header` checked the bounds.
    unsafe { Ipv6::set_addresses(ip, &config.node_address.words, &node.address.words) };
    Ok(())
}

#[inline(always)]
fn tunnel(config: &Config, inner: &Inner) -> Tunnel {
    Tunnel {
        udp: Udp {
            // A dynamic port from the inner flow's hash spreads flows over paths (RFC 7348 §5).
            source_be: (0xc000 | inner.hash as u16 & 0x3fff).to_be(),
            destination_be: config.vxlan_port_be,
            length_be: ((inner.length + mem::size_of::<Tunnel>() as u32) as u16).to_be(),
            // The inner packet has its own checksum (RFC 7348 §4.1; RFC 6935 for IPv6).
            checksum: 0,
        },
        vxlan: Vxlan {
            flags_be: Vxlan::VNI_VALID_BE,
            vni_be: (inner.vpc << 8).to_be(),
        },
        inner: Ethernet {
            destination: inner.label.destination,
            source: inner.label.source,
            ethertype_be: inner.family.ethertype_be(),
        },
    }
}
