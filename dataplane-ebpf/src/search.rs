//! Searches for the backend of a connection that has no flow entry, if no table can tell: the
//! service uses round robin, least load, session affinity or a local traffic policy. The entry may
//! have expired, or this node may have taken over the VIP from another.
//!
//! 1. The balancing node guesses a backend and records the guess in a flow entry.
//! 2. That backend's node checks all its backends of the service. If none knows the connection, it
//!    returns the packet.
//! 3. The balancing node updates the entry and tries the next node.
//!
//! Once a backend is found, later packets follow the entry. If none is found, the client gets a
//! reset. With a local policy, the packet goes to the first guess instead. That backend may still
//! have the connection although `replies` has evicted it, and otherwise sends the reset itself.
//!
//! `loads` links a service's backends in a ring, grouped by node. The ring includes draining
//! backends.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::cty::c_void;
use aya_ebpf::helpers::bpf_loop;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    BackendEntry, Config, Counter, DropReason, FLOW_CLOSING, FLOW_GUESSED, FLOW_MOVABLE, FlowKey,
    LUT_EMPTY, LUT_SLOT_MASK, LoadEntry, NODE_LOCAL, hash,
};

use crate::encap::{self, Label};
use crate::header::Tcp;
use crate::maps::{BACKENDS, LOADS, NODE_IDS};
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Packet};
use crate::scratch::delivery::Delivery;
use crate::stage::{Next, Stage};
use crate::{config, flow_limits, flow_table, lookup, reply, reset, scratch, stats};

/// Stands in [`Delivery::sender`] for a packet that another node returned. No node has this id.
const SENT_BACK: u32 = u32::MAX;

/// The most backends that one walk of the ring visits.
const VISITED_MAX: u32 = 256;

/// The most searches per CPU in one [window](flow_limits::current_window) of 134 ms. In a flood, further packets go to the
/// guessed backend, which rejects them.
const SEARCHES_PER_WINDOW: u32 = 8_192;

/// Saves a packet that the node of backend `id` has returned, for `stage`.
#[inline(always)]
pub fn prepare_resume(flow: &FlowKey, id: u32, stage: Stage) -> Result<Next, DropReason> {
    let (slot, _) = lookup::named_backend(id).ok_or(DropReason::UnknownBackend)?;
    reply::prepare_remote_delivery(flow, slot, 0, SENT_BACK, stage)
}

/// Continues the search that [`prepare_resume`] saved.
#[inline(always)]
pub fn resume(skb: *mut __sk_buff) -> Result<Next, DropReason> {
    match advance(skb).unpack_skb()? {
        next if next.is(Stage::DeliverFinal) => reply::deliver(skb, false).unpack_skb(),
        next => Ok(next),
    }
}

/// Whether another local backend knows the pending delivery's connection, for a service that is not
/// searched. The delivery then names that backend.
#[inline(always)]
pub fn is_known_nearby(delivery: &Delivery) -> bool {
    let load = LOADS.get(delivery.backend_slot);
    load.is_some_and(|load| load.is_in_local_ring()) && walk(NODE_LOCAL, LUT_EMPTY) == IS_HERE
}

/// Sends a packet to the next backend that may know its connection. Returns [`Stage::DeliverFinal`]
/// if the packet stays on this node; the pending delivery then names its backend.
#[inline(never)]
#[unsafe(export_name = "search_advance")]
pub extern "C" fn advance(skb: *mut __sk_buff) -> Packed {
    try_advance(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_advance(ctx: &TcContext) -> Result<Next, DropReason> {
    let (delivery, refused) = reply::delivery()?;
    let Delivery { flow, sender, .. } = delivery;
    let is_sent_back = *sender == SENT_BACK;
    let has_ring = LOADS
        .get(delivery.backend_slot)
        .is_some_and(|load| load.is_searched());
    if !has_ring && !is_sent_back {
        return Ok(Stage::DeliverFinal.into());
    }
    let packet = &parse::of(ctx, flow.vpc)?;
    if !is_sent_back && packet.tcp_flags & Tcp::RST != 0 {
        return Ok(Stage::DeliverFinal.into());
    }
    let config = config::get()?;
    if *sender != 0 && !delivery.is_passed_on() {
        // The balancing node names any backend of this node, for as long as the connection lasts. So
        // the limit must not apply to a packet that another local backend knows.
        return match successor(refused.node, LUT_EMPTY) {
            Successor::Elsewhere(_) if is_admitted()? => {
                send_back(ctx, config, packet, *sender, refused)
            }
            _ => Ok(Stage::DeliverFinal.into()),
        };
    }
    if !is_sent_back && !is_admitted()? {
        return Ok(Stage::DeliverFinal.into());
    }
    let key = hash::wide(&config.seed, flow);
    let entry = flow_table::get(&key).and_then(|entry| {
        // SAFETY: a removed entry stays readable. At worst, racing CPUs try one node twice.
        let entry = unsafe { &mut *entry };
        (entry.flow.difference(flow) == 0).then_some(entry)
    });
    let Some(entry) = entry else {
        return give_up(config, flow, is_sent_back);
    };
    let mut is_sure = entry.flags & (FLOW_GUESSED | FLOW_MOVABLE) == 0;
    if is_sure || entry.backend != refused.id {
        // The backend is certain, or another packet has already advanced the search. A CPU that
        // raced with that packet may have left the old backend in the head.
        flow_table::renew_head(key);
        return send(ctx, config, packet, entry.backend_slot, is_sure);
    }
    if entry.search == 0 {
        entry.search = delivery.backend_slot;
    }
    let first = entry.search & LUT_SLOT_MASK;
    let has_steps_left = entry.search >> LUT_SLOT_MASK.count_ones() < u32::from(u8::MAX);
    let slot = match successor(refused.node, first) {
        Successor::Here => {
            entry.search = 0;
            reply::delivery()?.0.backend_slot
        }
        Successor::Elsewhere(slot) if has_steps_left => {
            entry.search += LUT_SLOT_MASK + 1;
            slot
        }
        Successor::First if entry.flags & FLOW_MOVABLE != 0 => {
            (entry.search, is_sure) = (0, true);
            if entry.flags & FLOW_GUESSED != 0 {
                // The connection most likely does not exist, so its entry should expire soon.
                entry.state = FLOW_CLOSING;
            }
            first
        }
        Successor::Elsewhere(_) | Successor::First | Successor::None => {
            if is_sent_back {
                flow_table::remove(key);
            }
            return give_up(config, flow, is_sent_back);
        }
    };
    entry.backend = BACKENDS.get(slot).ok_or(DropReason::NoBackend)?.id;
    entry.backend_slot = slot;
    flow_table::renew_head(key);
    send(ctx, config, packet, slot, is_sure)
}

/// Ends a failed search. A returned packet gets a reset. Any other goes to its local backend, which
/// resets the connection itself.
#[inline(always)]
fn give_up(config: &Config, flow: &FlowKey, is_sent_back: bool) -> Result<Next, DropReason> {
    if !is_sent_back {
        return Ok(Stage::DeliverFinal.into());
    }
    let frontend = lookup::external(config, flow).ok_or(DropReason::UnknownPort)?;
    reset::prepare(frontend.service())?;
    Ok(Stage::ResetByRoute.into())
}

/// Sends a packet to the backend in `slot`. With `is_sure`, that backend's node must keep it.
#[inline(always)]
fn send(
    ctx: &TcContext,
    config: &Config,
    packet: &Packet,
    slot: u32,
    is_sure: bool,
) -> Result<Next, DropReason> {
    let backend = BACKENDS.get(slot).ok_or(DropReason::NoBackend)?;
    if backend.node == NODE_LOCAL {
        let (Delivery { flow, .. }, _) = reply::delivery()?;
        return reply::prepare_delivery(&{ *flow }, slot, Stage::DeliverFinal);
    }
    let label = if is_sure {
        Label::second_chance(config, backend.id, 0)
    } else {
        Label::backend(config, backend.id)
    };
    send_to(ctx, config, packet, backend.node, label)
}

/// Returns a packet to the node `balancer`, because no local backend knows its connection.
#[inline(always)]
fn send_back(
    ctx: &TcContext,
    config: &Config,
    packet: &Packet,
    balancer: u32,
    refused: &BackendEntry,
) -> Result<Next, DropReason> {
    // SAFETY: four bytes, which are copied at once.
    let slot = unsafe { NODE_IDS.get(balancer) }
        .copied()
        .ok_or(DropReason::UnknownPeer)?;
    let label = Label::sent_back(config, refused.id);
    send_to(ctx, config, packet, slot, label)
}

/// Sends a packet that was not delivered at its first attempt to the node in slot `node`.
#[inline(always)]
pub fn send_to(
    ctx: &TcContext,
    config: &Config,
    packet: &Packet,
    node: u32,
    label: Label,
) -> Result<Next, DropReason> {
    let node = lookup::node(node).ok_or(DropReason::NoBackend)?;
    stats::count(Counter::SecondChance);
    let hash = hash::flow(&config.seed, &packet.flow);
    encap::send_skb(ctx, config, node, packet, hash, label)
}

/// Counts a search, and checks this CPU's limit for the current window.
#[inline(always)]
fn is_admitted() -> Result<bool, DropReason> {
    let query = scratch::current_query()?;
    let now = flow_limits::current_window();
    if query.search_window != now {
        query.search_window = now;
        query.searches = 0;
    }
    query.searches += 1;
    Ok(query.searches <= SEARCHES_PER_WINDOW)
}

/// The next location to look for a connection.
enum Successor {
    /// A local backend knows it, and the pending delivery now names that backend.
    Here,
    /// The backend in this slot is the first of the next node.
    Elsewhere(u32),
    /// All nodes have been asked, and the search is back at its first backend.
    First,
    /// There is no other node.
    None,
}

/// Walks the ring from the pending delivery's backend, skipping the other backends of `node`. Any
/// local backend that knows the connection takes precedence. `first` is the slot at which the search
/// began, or [`LUT_EMPTY`].
#[inline(always)]
fn successor(node: u32, first: u32) -> Successor {
    match walk(node, first) {
        LUT_EMPTY => Successor::None,
        IS_HERE => Successor::Here,
        IS_FIRST => Successor::First,
        slot => Successor::Elsewhere(slot),
    }
}

/// The results of [`walk`] for [`Successor::Here`] and [`Successor::First`].
const IS_HERE: u32 = LUT_SLOT_MASK + 1;
const IS_FIRST: u32 = LUT_SLOT_MASK + 2;

#[inline(never)]
#[unsafe(export_name = "search_walk")]
extern "C" fn walk(node: u32, first: u32) -> u32 {
    let Ok((Delivery { backend_slot, .. }, _)) = reply::delivery() else {
        return LUT_EMPTY;
    };
    let mut ring = Ring {
        start: *backend_slot,
        slot: *backend_slot,
        node,
        first,
        found: LUT_EMPTY,
    };
    // SAFETY: the callback expects a `Ring`, which outlives the call.
    unsafe {
        bpf_loop(
            VISITED_MAX,
            visit as *mut c_void,
            (&raw mut ring).cast::<c_void>(),
            0,
        );
    }
    ring.found
}

/// The state of [`walk`].
#[repr(C)]
struct Ring {
    start: u32,
    slot: u32,
    node: u32,
    first: u32,
    found: u32,
}

/// Visits the next backend. Returns 1 to end the walk.
unsafe extern "C" fn visit(_: u32, ring: *mut Ring) -> i64 {
    // SAFETY: `walk` passes its live `Ring`.
    let ring = unsafe { &mut *ring };
    let Some(load) = LOADS.get(ring.slot) else {
        return 1;
    };
    let slot = load.next & !LoadEntry::LOCAL_RING;
    if slot == LUT_EMPTY {
        return 1;
    }
    if slot == ring.first && ring.found == LUT_EMPTY {
        ring.found = IS_FIRST;
    }
    if slot == ring.start {
        return 1;
    }
    let (Some(backend), Ok((Delivery { flow, .. }, _))) = (BACKENDS.get(slot), reply::delivery())
    else {
        return 1;
    };
    ring.slot = slot;
    if backend.node == NODE_LOCAL {
        if !reply::knows(flow, backend) {
            return 0;
        }
        ring.found = IS_HERE;
        let _ = reply::prepare_delivery(&{ *flow }, slot, Stage::DeliverFinal);
        return 1;
    }
    if backend.node != ring.node && ring.found == LUT_EMPTY {
        ring.found = slot;
    }
    0
}
