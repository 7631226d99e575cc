//! Rewrites one end of a flow in an skb. It uses the kernel's checksum helpers, which know whether
//! a checksum is complete, offloaded or absent.

use aya_ebpf::bindings::{BPF_F_MARK_MANGLED_0, BPF_F_PSEUDO_HDR, BPF_F_RECOMPUTE_CSUM};
use aya_ebpf::cty::c_long;
use aya_ebpf::programs::TcContext;
use core::hint::cold_path;
use fairlead_dataplane_common::{Address, DropReason, FlowKey, checksum, protocol};

use crate::fragment;
use crate::frame::read;
use crate::header::{Icmp, Ipv4, Ipv6, NETWORK, Tcp, Udp};
use crate::parse::{self, Family, Packet, Shape};

/// Which end of the flow is changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The sender.
    Source,
    /// The receiver.
    Destination,
}

/// One end of a flow, as on the wire.
#[derive(Clone, Copy)]
pub struct Peer {
    /// The address, of the packet's family.
    pub address: Address,
    /// The port, or the identifier of ICMP echo.
    pub port_be: u16,
}

impl Peer {
    /// The address and port at `end` of a flow.
    #[inline(always)]
    pub fn of_flow(flow: &FlowKey, end: End) -> Self {
        match end {
            End::Source => Self {
                address: flow.source,
                port_be: flow.source_port_be,
            },
            End::Destination => Self {
                address: flow.destination,
                port_be: flow.destination_port_be,
            },
        }
    }
}

/// Replaces `old` by `new` at `end` of the packet and updates the checksums. The packet must have
/// ports, be an echo or be a fragment. In a later fragment only the address changes. Fails
/// if SCTP would get another port. Invalidates packet pointers.
#[inline(always)]
pub fn replace(
    ctx: &TcContext,
    packet: &Packet,
    end: End,
    old: Peer,
    new: Peer,
) -> Result<(), DropReason> {
    if !packet.family.has(&new.address) {
        return Err(DropReason::FamilyMismatch);
    }
    let replaced = match packet.shape {
        // In IPv4 the header checksum cancels the address change. IPv6 has none, so the device's
        // sum of the whole packet must be updated.
        Shape::LaterFragment => {
            store_address(ctx, packet.family, end, &old, &new, BPF_F_RECOMPUTE_CSUM)
        }
        // Only IPv6 has a fragment header before the ports.
        Shape::FirstFragment if packet.family == Family::V6 => {
            try_replace(ctx, packet, fragment::TRANSPORT_V6, end, old, new)
        }
        _ => try_replace(ctx, packet, packet.family.transport(), end, old, new),
    };
    replaced.map_err(|_| DropReason::RewriteFailed)
}

#[inline(always)]
fn try_replace(
    ctx: &TcContext,
    packet: &Packet,
    transport: usize,
    end: End,
    old: Peer,
    new: Peer,
) -> Result<(), c_long> {
    let family = packet.family;
    let port = match end {
        End::Source => transport,
        End::Destination => transport + 2,
    };
    let (old_port, new_port) = (u64::from(old.port_be), u64::from(new.port_be));
    // TCP, UDP and ICMPv6 checksums cover the address through the pseudo header. The ICMP checksum
    // covers only the identifier.
    let (check, flags, port) = match packet.flow.protocol {
        protocol::TCP => (Tcp::CHECKSUM, 0, port),
        protocol::UDP => (Udp::CHECKSUM, u64::from(BPF_F_MARK_MANGLED_0), port),
        // SCTP's CRC covers the port and not the address, so neither needs nor allows an update.
        protocol::SCTP => {
            cold_path();
            if old_port != new_port {
                return Err(-1);
            }
            return store_address(ctx, family, end, &old, &new, BPF_F_RECOMPUTE_CSUM);
        }
        _ => (Icmp::CHECKSUM, 0, transport + Icmp::IDENTIFIER),
    };
    let check = transport + check;
    if packet.flow.protocol != protocol::ICMP {
        replace_address(ctx, family, check, &old.address, &new.address, flags)?;
    }
    ctx.l4_csum_replace(check, old_port, new_port, flags | 2)?;
    ctx.store(port, &new.port_be, 0)?;
    store_address(ctx, family, end, &old, &new, 0)
}

/// Replaces the address `old` by `new` at `end` of a packet in which no transport checksum covers it.
#[inline(always)]
pub fn replace_only_address(
    ctx: &TcContext,
    family: Family,
    end: End,
    old: Address,
    new: Address,
) -> Result<(), DropReason> {
    let at = |address| Peer {
        address,
        port_be: 0,
    };
    store_address(ctx, family, end, &at(old), &at(new), BPF_F_RECOMPUTE_CSUM)
        .map_err(|_| DropReason::RewriteFailed)
}

/// Replaces the address of `old` by that of `new`. `flags_v6` are the store flags for IPv6.
#[inline(always)]
fn store_address(
    ctx: &TcContext,
    family: Family,
    end: End,
    old: &Peer,
    new: &Peer,
    flags_v6: u32,
) -> Result<(), c_long> {
    let flags = u64::from(flags_v6);
    match (family, end) {
        (Family::V4, _) => {
            let (old, new) = (old.address.v4_word(), new.address.v4_word());
            ctx.l3_csum_replace(Ipv4::CHECKSUM, u64::from(old), u64::from(new), 4)?;
            let at = match end {
                End::Source => Ipv4::SOURCE,
                End::Destination => Ipv4::DESTINATION,
            };
            ctx.store(at, &new, 0)
        }
        (Family::V6, End::Source) => ctx.store(Ipv6::SOURCE, &new.address.words, flags),
        (Family::V6, End::Destination) => ctx.store(Ipv6::DESTINATION, &new.address.words, flags),
    }
}

/// Replaces the address `old` by `new` at `end` of a packet, fragment or ICMP error. Keeps the
/// port.
#[inline(always)]
pub fn change_address(
    ctx: &TcContext,
    packet: &Packet,
    end: End,
    old: Address,
    new: Address,
) -> Result<(), DropReason> {
    let flow = match packet.shape {
        Shape::Ports | Shape::EchoRequest | Shape::EchoReply | Shape::LaterFragment => packet.flow,
        Shape::FirstFragment => {
            fragment::first(ctx, packet)?.ok_or(DropReason::UnsupportedProtocol)?
        }
        Shape::Error => parse::quoted(ctx, packet)?.ok_or(DropReason::UnsupportedProtocol)?,
        Shape::Options => return Err(DropReason::IpOptions),
        Shape::Other if packet.flow.protocol == protocol::SCTP => packet.flow,
        Shape::Discovery | Shape::Other => return Err(DropReason::UnsupportedProtocol),
    };
    let Peer { port_be, .. } = Peer::of_flow(&flow, end);
    let at = |address| Peer { address, port_be };
    if packet.shape == Shape::Error {
        return replace_error(ctx, packet, end, at(old), at(new));
    }
    replace(ctx, packet, end, at(old), at(new))
}

/// Decrements the TTL or hop limit of a packet that this node routes.
#[inline(always)]
pub fn decrement_ttl(ctx: &TcContext, family: Family) -> Result<(), DropReason> {
    let taken = match family {
        Family::V4 => {
            let ip: Ipv4 = read!(ctx, NETWORK);
            let (ttl, protocol) = (ip.ttl, ip.protocol);
            if ttl <= 1 {
                return Err(DropReason::HopLimit);
            }
            let old = u64::from(u16::from_ne_bytes([ttl, protocol]));
            let new = u64::from(u16::from_ne_bytes([ttl - 1, protocol]));
            ctx.l3_csum_replace(Ipv4::CHECKSUM, old, new, 2)
                .and_then(|()| ctx.store(Ipv4::TTL_OFFSET, &(ttl - 1), 0))
        }
        Family::V6 => {
            let ip: Ipv6 = read!(ctx, NETWORK);
            let hop_limit = ip.hop_limit;
            if hop_limit <= 1 {
                return Err(DropReason::HopLimit);
            }
            let flags = u64::from(BPF_F_RECOMPUTE_CSUM);
            ctx.store(Ipv6::HOP_LIMIT, &(hop_limit - 1), flags)
        }
    };
    taken.map_err(|_| DropReason::RewriteFailed)
}

/// [`replace`] for an ICMP error. Changes the address at `end` of the error, and the address and
/// port at the opposite end of the quoted packet.
#[inline(always)]
pub fn replace_error(
    ctx: &TcContext,
    packet: &Packet,
    end: End,
    old: Peer,
    new: Peer,
) -> Result<(), DropReason> {
    replace_quoted(ctx, packet, end, old, new)?;
    try_replace_outer(ctx, packet.family, end, old, new).map_err(|_| DropReason::RewriteFailed)
}

/// Rewrites only the quoted packet, for an error whose reporter is neither end of the flow.
#[inline(always)]
pub fn replace_quoted(
    ctx: &TcContext,
    packet: &Packet,
    end: End,
    old: Peer,
    new: Peer,
) -> Result<(), DropReason> {
    if !packet.family.has(&new.address) {
        return Err(DropReason::FamilyMismatch);
    }
    try_replace_quoted(ctx, packet.family, end, old, new).map_err(|_| DropReason::RewriteFailed)
}

#[inline(always)]
fn try_replace_outer(
    ctx: &TcContext,
    family: Family,
    end: End,
    old: Peer,
    new: Peer,
) -> Result<(), c_long> {
    if family == Family::V6 {
        // Only the ICMPv6 checksum covers the addresses.
        let check = family.transport() + Icmp::CHECKSUM;
        replace_address(ctx, family, check, &old.address, &new.address, 0)?;
    }
    store_address(ctx, family, end, &old, &new, 0)
}

#[inline(always)]
fn try_replace_quoted(
    ctx: &TcContext,
    family: Family,
    end: End,
    old: Peer,
    new: Peer,
) -> Result<(), c_long> {
    let check = family.transport() + Icmp::CHECKSUM;
    // The distance from the error's IP header to the quoted one.
    let quoted = family.quoted_transport() - family.transport();
    let (old_port, new_port) = (u64::from(old.port_be), u64::from(new.port_be));
    ctx.l4_csum_replace(check, old_port, new_port, 2)?;
    let port = match end {
        End::Source => family.quoted_transport() + 2,
        End::Destination => family.quoted_transport(),
    };
    ctx.store(port, &new.port_be, 0)?;
    let other = match (family, end) {
        (Family::V4, End::Source) => Ipv4::DESTINATION,
        (Family::V4, End::Destination) => Ipv4::SOURCE,
        (Family::V6, End::Source) => Ipv6::DESTINATION,
        (Family::V6, End::Destination) => Ipv6::SOURCE,
    };
    if family == Family::V4 {
        let (old, new) = (old.address.v4_word(), new.address.v4_word());
        // The quoted header's checksum cancels the address change, so the ICMP checksum stays.
        let check = Ipv4::CHECKSUM + quoted;
        ctx.l3_csum_replace(check, u64::from(old), u64::from(new), 4)?;
        return ctx.store(other + quoted, &new, 0);
    }
    let difference = checksum::difference(old.address.sum(), new.address.sum());
    ctx.l4_csum_replace(check, 0, u64::from(difference), 0)?;
    ctx.store(other + quoted, &new.address.words, 0)
}

/// Updates a checksum that covers a pseudo header.
#[inline(always)]
fn replace_address(
    ctx: &TcContext,
    family: Family,
    check: usize,
    old: &Address,
    new: &Address,
    flags: u64,
) -> Result<(), c_long> {
    /// `BPF_F_IPV6` of linux/bpf.h. It keeps the device's sum of the whole packet unchanged,
    /// because IPv6 has no header checksum that changes with the address.
    const BPF_F_IPV6: u64 = 1 << 7;
    let flags = flags | u64::from(BPF_F_PSEUDO_HDR);
    if family == Family::V4 {
        let (old, new) = (u64::from(old.v4_word()), u64::from(new.v4_word()));
        return ctx.l4_csum_replace(check, old, new, flags | 4);
    }
    let difference = u64::from(checksum::difference(old.sum(), new.sum()));
    // Kernels before 6.16 reject the flag, unless it was backported.
    ctx.l4_csum_replace(check, 0, difference, flags | BPF_F_IPV6)
        .or_else(|_| ctx.l4_csum_replace(check, 0, difference, flags))
}
