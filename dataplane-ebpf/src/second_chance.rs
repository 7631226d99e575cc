//! Forwards a packet of an unknown connection to the next backend that may own it.
//!
//! After a table slot has moved, a connection may belong to the slot's current owner, its owner in
//! the base table, or a former owner. The balancing node has a flow entry. A node that
//! takes over from a failed one has to guess. If the guessed backend does not know the connection,
//! its node forwards the packet to the next *candidate*.
//!
//! Nodes order the candidates in a cycle: the balancing node's guess, then the others from newest to
//! oldest, then those on silent nodes. The inner source MAC counts the remaining chances. The first
//! node sets the count to the number of candidates minus one, each node decrements it, and at zero
//! the packet stays.
//!
//! Each of these nodes asks all its backends of the service, candidates or not. One candidate thus
//! stands for its whole node, which matters if a slot had more owners than the tables can name.
//!
//! The order differs between nodes while a change spreads, and after an agent has missed one. A
//! packet therefore never goes straight back to the node that passed it on. If the candidates are
//! on three nodes, it reaches them all.
//!
//! A packet may also name a backend that has finished draining, because nodes notice that at
//! different times. Such a packet goes to the first candidate. Without one, this node resets the
//! connection, as the sending node soon would.
//!
//! A connection is known if `replies` or `newcomers` has it. Both maps are pinned, so they survive
//! the agent, and they hold far more entries than there are open connections. If an entry is still
//! evicted, its packets are forwarded needlessly, but only if the slot has another candidate.
//!
//! Services whose tables do not determine the backend use a [`search`] instead.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    BACKEND_EMPTY, BACKEND_SERVER, BACKEND_SILENT, Config, Counter, DropReason, FORMERS_PER_SLOT,
    LUT_EMPTY, LUT_SLOT_MASK, LUT_STABLE, NODE_LOCAL, NODE_SERVER, SERVICE_ALL_TRACKED,
    SERVICE_EXTERNAL_LOCAL, ServiceEntry, hash, protocol,
};

use crate::encap::{self, Label};
use crate::header::Tcp;
use crate::maps::{BACKENDS, SERVICES};
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Packet, Shape};
use crate::scratch::delivery::Delivery;
use crate::stage::{Next, Stage};
use crate::{config, cookie, lookup, reply, reset, search, stats, track};

/// Runs [`Stage::UnknownConnection`]: sends the packet to another backend that may own its
/// connection, or else completes the pending delivery.
#[inline(always)]
pub fn find_owner(ctx: &TcContext) -> Result<Next, DropReason> {
    let skb = ctx.skb.skb;
    let (delivery, _) = reply::delivery()?;
    let is_last_chance = delivery.chances_left == 0;
    if !is_last_chance && cookie::is_returned(ctx) {
        // The connection is new, so no other backend owns it.
        begin_connection();
        return reply::deliver(skb, false).unpack_skb();
    }
    if search::is_known_nearby(delivery) || is_last_chance {
        return reply::deliver(skb, false).unpack_skb();
    }
    let next = match next_candidate() {
        NO_CANDIDATE => search::advance(skb),
        candidate => send_to_candidate(skb, candidate),
    };
    match next.unpack_skb()? {
        next if next.is(Stage::DeliverFinal) => reply::deliver(skb, false).unpack_skb(),
        next => Ok(next),
    }
}

/// Counts the pending delivery's connection, and removes the entries that an ended one with its ports has left.
/// Returns 1 if no delivery is pending.
#[inline(never)]
#[unsafe(export_name = "second_chance_begin_connection")]
extern "C" fn begin_connection() -> u32 {
    reply::delivery().map_or(1, |(delivery, backend)| {
        stats::connection(delivery.backend_slot);
        reply::forget(&reply::reply_key(&delivery.flow, backend));
        0
    })
}

/// Saves a packet from `sender` whose backend is not on this node. Only a segment from the middle of
/// a connection can belong to another backend, so any other packet is dropped.
#[inline(always)]
pub fn prepare_redirect(
    config: &Config,
    packet: &Packet,
    chances_left: u32,
    sender: u32,
) -> Result<Next, DropReason> {
    let flow = &packet.flow;
    let is_midway = packet.shape == Shape::Ports
        && flow.protocol != protocol::UDP
        && !packet.opens
        && packet.tcp_flags & Tcp::RST == 0;
    if !is_midway {
        return Err(DropReason::UnknownBackend);
    }
    let frontend = lookup::external(config, flow).ok_or(DropReason::UnknownBackend)?;
    // With a local policy, the sender's guess may have gone while the connection's backend lives.
    // The sender will search again for the retransmission.
    let service = SERVICES.get(ServiceEntry::index(config.bank, frontend.service()));
    if service.is_some_and(|service| service.flags & SERVICE_EXTERNAL_LOCAL != 0) {
        return Err(DropReason::UnknownBackend);
    }
    reset::prepare(frontend.service())?;
    reply::prepare_remote_delivery(flow, LUT_EMPTY, chances_left, sender, Stage::BackendGone)
}

/// Sends the packet that [`prepare_redirect`] saved to a candidate, or resets the connection.
#[inline(always)]
pub fn redirect(ctx: &TcContext) -> Result<Next, DropReason> {
    if cookie::is_returned(ctx) {
        // This node may be about to learn of the backend.
        return Err(DropReason::UnknownBackend);
    }
    let skb = ctx.skb.skb;
    match next_candidate() {
        NO_CANDIDATE => {}
        candidate => match send_to_candidate(skb, candidate).unpack_skb()? {
            next if next.is(Stage::DeliverFinal) => {}
            next => return Ok(next),
        },
    }
    match reply::delivery()? {
        (Delivery { backend_slot, .. }, _) if *backend_slot != LUT_EMPTY => {
            reply::deliver(skb, false).unpack_skb()
        }
        _ => Ok(Stage::ResetByRoute.into()),
    }
}

/// Result of [`next_candidate`]: no other backend may own the connection.
const NO_CANDIDATE: u32 = LUT_EMPTY;

/// The position of the remaining chances in a result of [`next_candidate`], above the slot.
const CHANCES_SHIFT: u32 = LUT_SLOT_MASK.trailing_ones();

/// Sends the packet to a result of [`next_candidate`]. For a local candidate, updates the pending
/// delivery instead.
#[inline(never)]
#[unsafe(export_name = "second_chance_send_to_candidate")]
extern "C" fn send_to_candidate(skb: *mut __sk_buff, candidate: u32) -> Packed {
    try_send_to_candidate(&TcContext::new(skb), candidate).pack()
}

#[inline(always)]
fn try_send_to_candidate(ctx: &TcContext, candidate: u32) -> Result<Next, DropReason> {
    let slot = candidate & LUT_SLOT_MASK;
    let config = config::get()?;
    let (Delivery { flow, .. }, _) = reply::delivery()?;
    let other = BACKENDS.get(slot).ok_or(DropReason::NoBackend)?;
    if other.node == NODE_LOCAL {
        return reply::prepare_delivery(&{ *flow }, slot, Stage::DeliverFinal);
    }
    let node = match lookup::node(other.node) {
        Some(node) if node.flags & NODE_SERVER == 0 => node,
        _ => return Ok(Stage::DeliverFinal.into()),
    };
    stats::count(Counter::SecondChance);
    let packet = parse::of(ctx, flow.vpc)?;
    let label = Label::second_chance(config, other.id, candidate >> CHANCES_SHIFT);
    let hash = hash::flow(&config.seed, flow);
    encap::send_skb(ctx, config, node, &packet, hash, label)
}

/// The maximum number of candidates.
const CANDIDATES_MAX: u32 = 2 + FORMERS_PER_SLOT;

/// The position of a candidate's rank, above its slot. Silent candidates rank after all others.
const RANK_SHIFT: u32 = CHANCES_SHIFT;
const RANK_OF_SILENT: u32 = CANDIDATES_MAX;

/// The slot of the candidate after the pending delivery's backend, with the chances that then
/// remain, or [`NO_CANDIDATE`].
#[inline(never)]
#[unsafe(export_name = "second_chance_next_candidate")]
extern "C" fn next_candidate() -> u32 {
    find_next().unwrap_or(NO_CANDIDATE)
}

#[inline(always)]
fn find_next() -> Option<u32> {
    let (delivery, _) = reply::delivery().ok()?;
    let flow = &delivery.flow;
    let config = config::get().ok()?;
    let frontend = lookup::external(config, flow)?;
    let index = ServiceEntry::index(config.bank, frontend.service());
    let service = SERVICES.get(index)?;
    let (source, destination) = (&flow.source, &flow.destination);
    let of_flow = hash::flow(&config.seed, flow);
    let hash = track::table_hash(config, service, flow.vpc, source, destination, of_flow);
    let is_local = service.flags & SERVICE_EXTERNAL_LOCAL != 0;
    let slot = track::table_slot(service, hash, is_local)?;
    // A wrong guess in another node's flow entry outlasts the slot's history on this one.
    let is_stray = delivery.sender != 0
        && delivery.backend_slot != slot.current
        && delivery.backend_slot != LUT_EMPTY
        && service.flags & (SERVICE_ALL_TRACKED | SERVICE_EXTERNAL_LOCAL) == 0;
    if slot.state == LUT_STABLE && service.former_length == 0 && !is_stray {
        return None;
    }
    let first = track::presumed(&slot);
    let second = if first == slot.current {
        slot.base
    } else {
        slot.current
    };
    let mut ranking = [NO_CANDIDATE; CANDIDATES_MAX as usize];
    // The rank of the backend that was tried. It has none if it is gone, or if it only stood in for a dr
    // frame's pick on another node. The first candidate is then next.
    let mut own = u32::MAX;
    let mut others = 0;
    for (rank, ranked) in (0..CANDIDATES_MAX).zip(&mut ranking) {
        let candidate = match rank {
            0 => first,
            1 => second,
            _ => track::former(service, hash, rank - 2),
        };
        if rank > 0 && candidate == first || rank > 1 && candidate == second {
            continue;
        }
        let seen = classify(candidate, rank);
        match seen >> ROLE_SHIFT {
            TRIED => own = seen as u32,
            ELSEWHERE => {
                *ranked = seen as u32;
                others += 1;
            }
            KNOWS => return Some(candidate),
            _ => {}
        }
    }
    // With a local policy, each node has candidates of its own. A search asks the other nodes.
    if is_local {
        return None;
    }
    let chances = if delivery.chances_left < others {
        delivery.chances_left
    } else {
        others
    };
    if chances == 0 {
        return None;
    }
    let (mut after, mut lowest) = (u32::MAX, u32::MAX);
    for ranked in ranking {
        if ranked == NO_CANDIDATE {
            continue;
        }
        if ranked > own && ranked < after {
            after = ranked;
        }
        if ranked < lowest {
            lowest = ranked;
        }
    }
    let next = if after == u32::MAX { lowest } else { after };
    Some(next & LUT_SLOT_MASK | (chances - 1) << CHANCES_SHIFT)
}

/// The position of the role in a result of [`classify`], above the rank.
const ROLE_SHIFT: u32 = 32;
/// The candidate is the backend that was just tried.
const TRIED: u64 = 1;
/// The candidate is on another node.
const ELSEWHERE: u64 = 2;
/// The candidate is local and knows the connection.
const KNOWS: u64 = 3;

/// The role, rank and slot of the backend in slot `candidate`, or 0 if it is ruled out.
#[inline(never)]
#[unsafe(export_name = "second_chance_classify")]
extern "C" fn classify(candidate: u32, rank: u32) -> u64 {
    let (Ok((delivery, tried)), Some(backend)) = (reply::delivery(), BACKENDS.get(candidate))
    else {
        return 0;
    };
    // Real servers do not understand the marks in MAC addresses.
    if backend.state == BACKEND_EMPTY || backend.flags & BACKEND_SERVER != 0 {
        return 0;
    }
    let rank = if backend.flags & BACKEND_SILENT != 0 {
        RANK_OF_SILENT + rank
    } else {
        rank
    };
    let role = if backend.id == tried.id {
        TRIED
    } else if backend.node != NODE_LOCAL {
        let is_sender = lookup::node(backend.node).is_some_and(|node| node.id == delivery.sender);
        if is_sender && delivery.is_passed_on() {
            return 0;
        }
        ELSEWHERE
    } else if reply::knows(&delivery.flow, backend) {
        KNOWS
    } else {
        return 0;
    };
    role << ROLE_SHIFT | u64::from(rank << RANK_SHIFT | candidate)
}
