//! Counts the packets that pods send and receive, for flow history.
//! [`fairlead_dataplane_common::history`] describes the table.
//!
//! As for policies, a pod's outgoing packets count before any translation, and its incoming packets
//! after all translation. Counting a packet yields a [`Ticket`], which a shortcut keeps for the
//! flow's later packets. The agent starts a new epoch when it flips the banks.

mod cells;
mod roles;

use core::hint::black_box;

use aya_ebpf::Global;
use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::DropReason;
use fairlead_dataplane_common::history::{DENIED, Key, SERVES};

use self::roles::Ends;
use crate::frame::Frame;
use crate::parse::{self, Family, Packet, Shape};
use crate::{fragment, receiver};

/// The loader sets it, see [`maps::HAS_HISTORY`](fairlead_dataplane_common::maps::HAS_HISTORY).
#[unsafe(no_mangle)]
static HAS_HISTORY: Global<u32> = Global::new(0);

/// A cell's index, and in the lowest bit whether the packets are the server's.
pub type Ticket = u16;
/// A ticket beyond the table.
pub const NO_TICKET: Ticket = Ticket::MAX;

/// The local pod for which a packet counts. The number is the word of the skb's `cb` that holds its ticket.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The pod sends it.
    Sender = 3,
    /// The pod receives it.
    Receiver = 4,
}

impl End {
    #[inline(always)]
    fn interface(self, ctx: &TcContext) -> u32 {
        match self {
            Self::Sender => ctx.ifindex(),
            Self::Receiver => receiver::ifindex(ctx),
        }
    }

    #[inline(always)]
    fn ticket(self, ctx: &TcContext) -> u32 {
        // SAFETY: the context is the program's own, and `cb` is reserved for programs.
        unsafe { (*ctx.skb.skb).cb[self as usize] }
    }

    #[inline(always)]
    fn set_ticket(self, ctx: &TcContext, ticket: u32) {
        // SAFETY: as in `ticket`.
        unsafe { (*ctx.skb.skb).cb[self as usize] = ticket };
    }
}

/// The verdict of a packet that policies let pass. All others are drop reasons.
const ALLOWED: u32 = 0;
/// A result of [`count_plain`] that is no ticket.
const NOT_PLAIN: u32 = u32::MAX;

/// Whether the programs count. The verifier removes the code that this rules out.
#[inline(always)]
fn is_on() -> bool {
    HAS_HISTORY.load() != 0
}

#[inline(always)]
fn verdict<T>(checked: &Result<T, DropReason>) -> u32 {
    match checked {
        Ok(_) => ALLOWED,
        Err(reason) => *reason as u32,
    }
}

/// Counts a packet of the pod on whose veth the program runs, once its policies have `checked` it.
#[inline(always)]
pub fn sent<T>(ctx: &TcContext, checked: &Result<T, DropReason>) {
    count(ctx, End::Sender, verdict(checked));
}

/// Counts a packet for the current [`receiver`], once its policies have `checked` it.
#[inline(always)]
pub fn received<T>(ctx: &TcContext, checked: &Result<T, DropReason>) {
    count(ctx, End::Receiver, verdict(checked));
}

/// The ticket that [`sent`] got for this packet.
#[inline(always)]
pub fn senders_ticket(ctx: &TcContext) -> Ticket {
    End::Sender.ticket(ctx) as Ticket
}

/// The ticket that [`received`] got for this packet.
#[inline(always)]
pub fn receivers_ticket(ctx: &TcContext) -> Ticket {
    End::Receiver.ticket(ctx) as Ticket
}

/// Counts a packet by a ticket of this CPU and epoch.
#[inline(always)]
pub fn count_again(ctx: &TcContext, ticket: Ticket) {
    if is_on()
        && ticket != NO_TICKET
        && let Some(cell) = cells::get(u32::from(ticket) >> 1)
    {
        cells::add(ctx, cell, ticket.into());
    }
}

/// Counts any packet at one `end`, and saves its ticket.
#[inline(always)]
fn count(ctx: &TcContext, end: End, verdict: u32) {
    if !is_on() {
        return;
    }
    let (skb, sends) = (ctx.skb.skb, end == End::Sender);
    let mut ticket = NOT_PLAIN;
    if verdict == ALLOWED {
        ticket = count_plain(skb, end.interface(ctx), sends);
    }
    if ticket == NOT_PLAIN {
        ticket = count_other(skb, end.interface(ctx), sends, verdict);
    }
    end.set_ticket(ctx, ticket);
}

/// [`count`] for an allowed packet of TCP or UDP. Returns [`NOT_PLAIN`] for all others.
#[inline(never)]
#[unsafe(export_name = "history_count_plain")]
extern "C" fn count_plain(skb: *mut __sk_buff, interface: u32, sends: bool) -> u32 {
    let ctx = &TcContext::new(skb);
    let ends = match ctx.ethertype().ok().and_then(Family::of) {
        Some(Family::V4) => plain_ends(parse::ipv4(ctx, 0), interface, sends),
        Some(Family::V6) => plain_ends(parse::ipv6(ctx, 0), interface, sends),
        None => None,
    };
    let Some(ends) = ends else {
        return NOT_PLAIN;
    };
    count_for(ctx, &ends, ends.is_pod_the_server(), 0)
}

#[inline(always)]
fn plain_ends(packet: Result<Packet, DropReason>, interface: u32, sends: bool) -> Option<Ends> {
    let packet = packet.ok().filter(|packet| packet.shape == Shape::Ports)?;
    Some(Ends::of(&packet.flow, &packet, interface, sends))
}

/// [`count`] for any packet. A denied one has the role that policies saw.
#[inline(never)]
#[unsafe(export_name = "history_count_other")]
extern "C" fn count_other(skb: *mut __sk_buff, interface: u32, sends: bool, verdict: u32) -> u32 {
    const INGRESS: u32 = DropReason::PolicyIngress as u32;
    const EGRESS: u32 = DropReason::PolicyEgress as u32;
    const UNKNOWN: u32 = DropReason::PolicyUnknown as u32;
    let ctx = &TcContext::new(skb);
    let ends = match ctx.ethertype().ok().and_then(Family::of) {
        Some(Family::V4) => any_ends(ctx, parse::ipv4(ctx, 0), interface, sends),
        Some(Family::V6) => any_ends(ctx, parse::ipv6(ctx, 0), interface, sends),
        None => None,
    };
    let Some(mut ends) = ends else {
        return NO_TICKET.into();
    };
    ends.complete_ports();
    let serves = match verdict {
        ALLOWED | UNKNOWN => ends.is_pod_the_server(),
        INGRESS => true,
        EGRESS => false,
        _ => return NO_TICKET.into(),
    };
    let flags = if verdict == ALLOWED { 0 } else { DENIED };
    count_for(ctx, &ends, serves, flags)
}

/// An ICMP error belongs to the flow that it quotes.
#[inline(always)]
fn any_ends(
    ctx: &TcContext,
    packet: Result<Packet, DropReason>,
    interface: u32,
    sends: bool,
) -> Option<Ends> {
    let mut packet = packet.ok()?;
    parse::read_sctp(ctx, &mut packet).ok()?;
    let flow = match packet.shape {
        Shape::Discovery => return None,
        Shape::Error => parse::quoted(ctx, &packet).ok()?.unwrap_or(packet.flow),
        Shape::FirstFragment => fragment::first(ctx, &packet).ok()?.unwrap_or(packet.flow),
        _ => packet.flow,
    };
    Some(Ends::of(&flow, &packet, interface, sends))
}

#[inline(always)]
fn count_for(ctx: &TcContext, ends: &Ends, serves: bool, flags: u8) -> u32 {
    let (port, role) = match serves {
        true => (ends.own_port, SERVES),
        false => (ends.peer_port, 0),
    };
    let key = Key::new(ends.interface, ends.peer, ends.protocol, port, flags | role);
    let Some(index) = cells::index_of(&key) else {
        return NO_TICKET.into();
    };
    // Otherwise the compiler drops the mask that shows the verifier the bounds in `cells::add`.
    let ticket = black_box(index << 1 | u32::from(serves == ends.sends));
    if let Some(cell) = cells::get(ticket >> 1) {
        cells::add(ctx, cell, ticket);
    }
    ticket
}
