//! Reads the few fields that identify the counters of a whole TCP or UDP packet.
//!
//! This code is inlined into the programs' dispatchers, whose stack frames have no space for
//! [`parse`](crate::parse).

use core::hint::cold_path;

use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::hash::MULTIPLIER;
use fairlead_dataplane_common::history::{Key, SERVES, words_of};
use fairlead_dataplane_common::maps::USUAL_PORT_MIN;
use fairlead_dataplane_common::{Address, protocol};

use super::End;
use crate::frame::{Frame, read};
use crate::header::{ETHERTYPE_IPV4_BE, ETHERTYPE_IPV6_BE, Ipv4, Ipv6, NETWORK, Tcp, Udp};
use crate::parse::Family;
use crate::wire::{double_word, opaque, opaque32, word};

/// Leaves the function unless the condition holds, as it does for most packets.
macro_rules! require {
    ($condition:expr) => {
        if !$condition {
            cold_path();
            return None;
        }
    };
}

const IS_UDP: u64 = 1 << 32;
const IS_SENT: u64 = 1 << 33;
/// A VPC has 24 bits. Interface indexes from 2³⁰ on are those of [queues](crate::bandwidth).
const SCOPE_SHIFT: u32 = 34;

/// One direction of a flow between a pod and a peer. If just one port is ephemeral, it is left out, and the
/// talk stands for all the client's flows to the other port.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub(super) struct Talk {
    peer: [u64; 2],
    /// From the lowest bit on: the source port, the destination port, [`IS_UDP`], [`IS_SENT`], the scope.
    rest: u64,
}

impl Talk {
    /// The talk of a packet at one `end`, or `None` if it has none. Its scope is the `vpc`, or else
    /// the program's interface. Unless `port_be` is 0, it replaces the destination port.
    #[inline(always)]
    pub(super) fn of(ctx: &TcContext, end: End, vpc: Option<&u32>, port_be: u16) -> Option<Self> {
        let Self { peer, rest } = match ctx.ethertype().ok()? {
            ETHERTYPE_IPV4_BE => of_ipv4(ctx, end, port_be)?,
            ETHERTYPE_IPV6_BE => of_ipv6(ctx, end, port_be)?,
            _ => return None,
        };
        let direction = if end == End::Sender { IS_SENT } else { 0 };
        let scope = vpc.map_or_else(|| ctx.ifindex(), |vpc| *vpc);
        // Otherwise the compiler keeps each part in a register of its own, and spills them.
        let rest = opaque(rest | direction | u64::from(scope) << SCOPE_SHIFT);
        Some(Self { peer, rest })
    }

    /// Whether it has both ports.
    #[inline(always)]
    pub(super) fn is_one_flow(&self) -> bool {
        self.rest as u16 != 0 && (self.rest >> u16::BITS) as u16 != 0
    }

    /// The cell's key for the pod behind `interface` if the server has the lower port, and whether the packets
    /// are then the server's. Returns `None` if the ports are too weak a sign.
    #[inline(always)]
    pub(super) fn usual_key(&self, interface: u32) -> Option<(Key, bool)> {
        require!(!self.is_one_flow());
        let is_reply = self.rest as u16 != 0;
        let port = u16::from_be((self.rest | self.rest >> u16::BITS) as u16);
        let protocol = if self.rest & IS_UDP == 0 {
            protocol::TCP
        } else {
            protocol::UDP
        };
        let role = if is_reply == (self.rest & IS_SENT != 0) {
            SERVES
        } else {
            0
        };
        Some((
            Key::new(interface, self.peer, protocol, port, role),
            is_reply,
        ))
    }

    /// Compares without a branch. Returns zero if both are equal.
    #[inline(always)]
    pub(super) fn difference(&self, other: &Self) -> u64 {
        (self.peer[0] ^ other.peer[0]) | (self.peer[1] ^ other.peer[1]) | (self.rest ^ other.rest)
    }

    /// One of `places`, a power of two, by a hash of the talk and `more`. It needs no secret, because a collision
    /// only costs a miss.
    #[inline(always)]
    pub(super) fn place(&self, more: u32, places: u32) -> u32 {
        let peer = self.peer[0] ^ u64::from_be(self.peer[1]) ^ u64::from(more);
        let all = peer.wrapping_mul(MULTIPLIER) ^ self.rest;
        (all.wrapping_mul(MULTIPLIER) >> (u64::BITS - places.ilog2())) as u32
    }
}

#[inline(always)]
fn of_ipv4(ctx: &TcContext, end: End, port_be: u16) -> Option<Talk> {
    let header = ctx.header::<Ipv4>(NETWORK).ok()?;
    // SAFETY: `header` checked the bounds, and any bytes are an `Ipv4`.
    let ip = unsafe { *header };
    require!(ip.version_and_length == Ipv4::PLAIN);
    require!(ip.fragment_be & Ipv4::FRAGMENT_BE == 0);
    let length = u16::from_be(ip.total_length_be).into();
    let rest = transport(ctx, end, Family::V4, ip.protocol, length, port_be)?;
    // SAFETY: as above.
    let peer = unsafe {
        match end {
            End::Sender => word::<16, _>(header),
            End::Receiver => word::<12, _>(header),
        }
    };
    let peer = words_of(&Address::from_v4_word(peer));
    Some(Talk { peer, rest })
}

#[inline(always)]
fn of_ipv6(ctx: &TcContext, end: End, port_be: u16) -> Option<Talk> {
    let header = ctx.header::<Ipv6>(NETWORK).ok()?;
    // SAFETY: `header` checked the bounds, and any bytes are an `Ipv6`.
    let (ip, first_byte) = unsafe { (*header, *header.cast::<u8>()) };
    require!(end == End::Receiver || first_byte >> 4 == 6);
    let length = size_of::<Ipv6>() as u32 + u32::from(u16::from_be(ip.payload_length_be));
    let rest = transport(ctx, end, Family::V6, ip.next_header, length, port_be)?;
    // SAFETY: as above.
    let peer = unsafe {
        match end {
            End::Sender => [double_word::<24, _>(header), double_word::<32, _>(header)],
            End::Receiver => [double_word::<8, _>(header), double_word::<16, _>(header)],
        }
    };
    Some(Talk { peer, rest })
}

/// The ports and the protocol in [`Talk::rest`], for an IP packet of `length` bytes.
#[inline(always)]
fn transport(
    ctx: &TcContext,
    end: End,
    family: Family,
    protocol: u8,
    length: u32,
    port_be: u16,
) -> Option<u64> {
    let offset = family.transport();
    // A stage or the host's stack has already checked the length of a packet that a pod receives.
    let fits = |header: usize| {
        end == End::Receiver
            || length >= (offset - NETWORK + header) as u32 && ctx.has(NETWORK as u32 + length)
    };
    let translated = |old_be| if port_be == 0 { old_be } else { port_be };
    if protocol == protocol::TCP {
        require!(fits(size_of::<Tcp>()));
        let tcp: Tcp = read!(ctx, offset, else return None);
        return ports(tcp.source_be, translated(tcp.destination_be), tcp.flags);
    }
    // Otherwise the compiler makes one switch of both tests, in which TCP takes a jump.
    require!(opaque32(protocol.into()) == protocol::UDP.into() && fits(size_of::<Udp>()));
    let udp: Udp = read!(ctx, offset, else return None);
    Some(ports(udp.source_be, translated(udp.destination_be), 0)? | IS_UDP)
}

/// Both ports, with 0 for an evident client's. Returns `None` if [`roles`](super::roles) must see the segment.
#[inline(always)]
fn ports(source_be: u16, destination_be: u16, tcp_flags: u8) -> Option<u64> {
    const { assert!(USUAL_PORT_MIN == 1 << 15) };
    let is_ephemeral = |port_be: u16| port_be & USUAL_PORT_MIN.to_be() != 0;
    let (source, destination) = (u64::from(source_be), u64::from(destination_be) << u16::BITS);
    let is_midway = tcp_flags & (Tcp::SYN | Tcp::RST) == 0;
    let only = |server: u64, opening: u8| {
        require!(server != 0);
        require!(is_midway || tcp_flags & (Tcp::SYN | Tcp::RST | Tcp::ACK) == opening);
        Some(server)
    };
    match (is_ephemeral(source_be), is_ephemeral(destination_be)) {
        (true, false) => only(destination, Tcp::SYN),
        (false, true) => only(source, Tcp::SYN | Tcp::ACK),
        _ => (is_midway && source != 0 && destination != 0).then_some(source | destination),
    }
}
