//! Counts a usual packet without a call, which alone would cost as much as all of this.
//!
//! Such a packet is allowed, is whole TCP or UDP, and has the server at its lower port. An earlier
//! packet has found that [`roles`](super::roles) has nothing to add, and has marked the cell.
//!
//! This code is inlined into the programs' dispatchers, whose stack frames lie below all others and
//! have no space to spare. So it does not use [`parse`](crate::parse), and reads a field again
//! rather than keep it across a lookup.

use core::hint::cold_path;

use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::history::{Cell, Key, SERVES, words_of};
use fairlead_dataplane_common::maps::USUAL_PORT_MIN;
use fairlead_dataplane_common::{Address, protocol};

use super::{End, cells};
use crate::frame::{Frame, read};
use crate::header::{ETHERTYPE_IPV4_BE, ETHERTYPE_IPV6_BE, Ipv4, Ipv6, NETWORK, Tcp, Udp};
use crate::parse::Family;
use crate::wire::{double_word, opaque, word};

/// Leaves the function unless the packet is usual in this respect. Usual packets then take no jump.
macro_rules! require {
    ($condition:expr) => {
        if !$condition {
            cold_path();
            return None;
        }
    };
}

/// Counts a packet at one `end`, saves its ticket and returns its cell. Returns `None` if the packet is
/// not usual.
#[inline(always)]
pub(super) fn count(ctx: &TcContext, end: End) -> Option<&'static Cell> {
    match ctx.ethertype().ok()? {
        ETHERTYPE_IPV4_BE => count_ipv4(ctx, end),
        ETHERTYPE_IPV6_BE => count_ipv6(ctx, end),
        _ => None,
    }
}

#[inline(always)]
fn count_ipv4(ctx: &TcContext, end: End) -> Option<&'static Cell> {
    let header = ctx.header::<Ipv4>(NETWORK).ok()?;
    // SAFETY: `header` checked the bounds, and any bytes are an `Ipv4`.
    let ip = unsafe { *header };
    require!(ip.version_and_length == Ipv4::PLAIN);
    require!(ip.fragment_be & Ipv4::FRAGMENT_BE == 0);
    let length = u16::from_be(ip.total_length_be).into();
    count_transport(ctx, end, Family::V4, ip.protocol, length, || {
        // SAFETY: as above.
        let peer = unsafe {
            match end {
                End::Sender => word::<16, _>(header),
                End::Receiver => word::<12, _>(header),
            }
        };
        words_of(&Address::from_v4_word(peer))
    })
}

#[inline(always)]
fn count_ipv6(ctx: &TcContext, end: End) -> Option<&'static Cell> {
    let header = ctx.header::<Ipv6>(NETWORK).ok()?;
    // SAFETY: `header` checked the bounds, and any bytes are an `Ipv6`.
    let (ip, first_byte) = unsafe { (*header, *header.cast::<u8>()) };
    require!(end == End::Receiver || first_byte >> 4 == 6);
    let length = size_of::<Ipv6>() as u32 + u32::from(u16::from_be(ip.payload_length_be));
    // SAFETY: as above.
    count_transport(ctx, end, Family::V6, ip.next_header, length, || unsafe {
        match end {
            End::Sender => [double_word::<24, _>(header), double_word::<32, _>(header)],
            End::Receiver => [double_word::<8, _>(header), double_word::<16, _>(header)],
        }
    })
}

/// [`count`] for an IP packet of `length` bytes.
#[inline(always)]
fn count_transport(
    ctx: &TcContext,
    end: End,
    family: Family,
    protocol: u8,
    length: u32,
    read_peer: impl Fn() -> [u64; 2],
) -> Option<&'static Cell> {
    let transport = family.transport();
    // A stage or the host's stack has already checked the length of a packet that a pod receives.
    let fits = |header: usize| {
        end == End::Receiver
            || length >= (transport - NETWORK + header) as u32 && ctx.has(NETWORK as u32 + length)
    };
    let (server, port) = if protocol == protocol::TCP {
        require!(fits(size_of::<Tcp>()));
        let tcp: Tcp = read!(ctx, transport, else return None);
        let (source, destination) = ports(tcp.source_be, tcp.destination_be);
        // A cell's mark says nothing about a client's port below `USUAL_PORT_MIN`. The port may have been a
        // server's, and a new connection must then clear its note.
        let is_usual = |client: u16, opening: u8| {
            tcp.flags & (Tcp::SYN | Tcp::RST) == 0
                || tcp.flags & (Tcp::SYN | Tcp::RST | Tcp::ACK) == opening
                    && client >= USUAL_PORT_MIN
        };
        if source > destination {
            require!(is_usual(source, Tcp::SYN));
            (End::Receiver, destination)
        } else {
            require!(source < destination && is_usual(destination, Tcp::SYN | Tcp::ACK));
            (End::Sender, source)
        }
    } else {
        require!(protocol == protocol::UDP && fits(size_of::<Udp>()));
        let udp: Udp = read!(ctx, transport, else return None);
        let (source, destination) = ports(udp.source_be, udp.destination_be);
        match (source >= USUAL_PORT_MIN, destination >= USUAL_PORT_MIN) {
            (true, false) => (End::Receiver, destination),
            (false, true) => (End::Sender, source),
            _ => return None,
        }
    };
    // With a copy for each direction, the role and the counters' place are constants.
    match server {
        End::Sender => count_for(ctx, end, End::Sender, protocol, port, read_peer),
        End::Receiver => count_for(ctx, end, End::Receiver, protocol, port, read_peer),
    }
}

#[inline(always)]
fn count_for(
    ctx: &TcContext,
    end: End,
    server: End,
    protocol: u8,
    port: u16,
    read_peer: impl Fn() -> [u64; 2],
) -> Option<&'static Cell> {
    let role = if server == end { SERVES } else { 0 };
    // Otherwise the compiler keeps each part in a register of its own, and spills them.
    let rest = opaque(Key::new(end.interface(ctx), [0; 2], protocol, port, role).rest);
    let key = || Key {
        peer: read_peer(),
        rest,
    };
    let control = cells::control()?;
    let index = control.index(control.home(&key()));
    let is_reply = u32::from(server == End::Sender);
    end.set_ticket(ctx, index << 1 | is_reply);
    let cell = cells::get(index)?;
    require!(cell.key.difference(&key()) == 0 && cell.is_usual != 0);
    cells::add(ctx, cell, is_reply);
    Some(cell)
}

#[inline(always)]
fn ports(source_be: u16, destination_be: u16) -> (u16, u16) {
    (u16::from_be(source_be), u16::from_be(destination_be))
}
