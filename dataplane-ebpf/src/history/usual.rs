//! Counts a usual packet without a call, which alone would cost as much as all of this.
//!
//! Such a packet is allowed, is whole TCP or UDP, and has the server at its lower port. An earlier
//! packet has found that [`roles`](super::roles) has nothing to add, and has marked the cell.
//!
//! This code is inlined into the programs' dispatchers, whose stack frames lie below all others and
//! have no space to spare. So it does not use [`parse`](crate::parse), and reads a field again
//! rather than keep it across a lookup.

use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::history::{Cell, Key, SERVES, words_of};
use fairlead_dataplane_common::maps::USUAL_PORT_MIN;
use fairlead_dataplane_common::{Address, protocol};

use super::{End, cells};
use crate::frame::{Frame, read};
use crate::header::{Ipv4, Ipv6, NETWORK, Tcp, Udp};
use crate::parse::Family;
use crate::wire::{double_word, opaque, word};

/// Counts a packet at one `end`, saves its ticket and returns its cell. Returns `None` if the packet is
/// not usual.
#[inline(always)]
pub(super) fn count(ctx: &TcContext, end: End) -> Option<&'static Cell> {
    match Family::of(ctx.ethertype().ok()?)? {
        Family::V4 => count_ipv4(ctx, end),
        Family::V6 => count_ipv6(ctx, end),
    }
}

#[inline(always)]
fn count_ipv4(ctx: &TcContext, end: End) -> Option<&'static Cell> {
    let header = ctx.header::<Ipv4>(NETWORK).ok()?;
    // SAFETY: `header` checked the bounds, and any bytes are an `Ipv4`.
    let ip = unsafe { *header };
    if ip.version_and_length != Ipv4::PLAIN || ip.fragment_be & Ipv4::FRAGMENT_BE != 0 {
        return None;
    }
    let length = u16::from_be(ip.total_length_be).into();
    let rest = rest_of_key(ctx, end, Family::V4, ip.protocol, length)?;
    count_for(ctx, end, rest, || {
        // SAFETY: as above.
        let peer = unsafe {
            match end {
                End::Sender => word::<16, _>(header),
                End::Receiver => word::<12, _>(header),
            }
        };
        Some(words_of(&Address::from_v4_word(peer)))
    })
}

#[inline(always)]
fn count_ipv6(ctx: &TcContext, end: End) -> Option<&'static Cell> {
    let header = ctx.header::<Ipv6>(NETWORK).ok()?;
    // SAFETY: `header` checked the bounds, and any bytes are an `Ipv6`.
    let (ip, first_byte) = unsafe { (*header, *header.cast::<u8>()) };
    if end == End::Sender && first_byte >> 4 != 6 {
        return None;
    }
    let length = size_of::<Ipv6>() as u32 + u32::from(u16::from_be(ip.payload_length_be));
    let rest = rest_of_key(ctx, end, Family::V6, ip.next_header, length)?;
    count_for(ctx, end, rest, || {
        // SAFETY: as above.
        Some(unsafe {
            match end {
                End::Sender => [double_word::<24, _>(header), double_word::<32, _>(header)],
                End::Receiver => [double_word::<8, _>(header), double_word::<16, _>(header)],
            }
        })
    })
}

#[inline(always)]
fn count_for(
    ctx: &TcContext,
    end: End,
    rest: u64,
    read_peer: impl Fn() -> Option<[u64; 2]>,
) -> Option<&'static Cell> {
    let control = cells::control()?;
    let peer = read_peer()?;
    let key = Key { peer, rest };
    let index = control.index(control.home(&key));
    let is_reply = key.has(SERVES) == (end == End::Sender);
    end.set_ticket(ctx, index << 1 | u32::from(is_reply));
    let cell = cells::get(index)?;
    let peer = read_peer()?;
    if cell.key.difference(&Key { peer, rest }) != 0 || cell.is_usual == 0 {
        return None;
    }
    cells::add(ctx, cell, end.ticket(ctx));
    Some(cell)
}

/// The [`Key::rest`] of an IP packet of `length` bytes, if its ports are usual.
#[inline(always)]
fn rest_of_key(
    ctx: &TcContext,
    end: End,
    family: Family,
    protocol: u8,
    length: u32,
) -> Option<u64> {
    let transport = family.transport();
    // A stage or the host's stack has already checked the length of a packet that a pod receives.
    let fits = |header: usize| {
        end == End::Receiver
            || length >= (transport - NETWORK + header) as u32 && ctx.has(NETWORK as u32 + length)
    };
    let with_server_at = |port: u16, protocol: u8, server: End| {
        let role = if server == end { SERVES } else { 0 };
        Key::new(0, [0; 2], protocol, port, role).rest
    };
    let service = if protocol == protocol::TCP && fits(size_of::<Tcp>()) {
        let tcp: Tcp = read!(ctx, transport, else return None);
        let (source, destination) = ports(tcp.source_be, tcp.destination_be);
        // A cell's mark says nothing about a client's port below `USUAL_PORT_MIN`. The port may have been a
        // server's, and a new connection must then clear its note.
        let is_usual = |client: u16, opening: u8| {
            tcp.flags & (Tcp::SYN | Tcp::RST) == 0
                || tcp.flags & (Tcp::SYN | Tcp::RST | Tcp::ACK) == opening
                    && client >= USUAL_PORT_MIN
        };
        if source > destination && is_usual(source, Tcp::SYN) {
            with_server_at(destination, protocol::TCP, End::Receiver)
        } else if source < destination && is_usual(destination, Tcp::SYN | Tcp::ACK) {
            with_server_at(source, protocol::TCP, End::Sender)
        } else {
            return None;
        }
    } else if protocol == protocol::UDP && fits(size_of::<Udp>()) {
        let udp: Udp = read!(ctx, transport, else return None);
        let (source, destination) = ports(udp.source_be, udp.destination_be);
        match (source >= USUAL_PORT_MIN, destination >= USUAL_PORT_MIN) {
            (true, false) => with_server_at(destination, protocol::UDP, End::Receiver),
            (false, true) => with_server_at(source, protocol::UDP, End::Sender),
            _ => return None,
        }
    } else {
        return None;
    };
    // Otherwise the compiler keeps each part in a register of its own, and spills them.
    Some(opaque(service | u64::from(end.interface(ctx))))
}

#[inline(always)]
fn ports(source_be: u16, destination_be: u16) -> (u16, u16) {
    (u16::from_be(source_be), u16::from_be(destination_be))
}
