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
//! reset.
//!
//! `loads` links a service's backends in a ring, grouped by node. The ring includes draining
//! backends.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::cty::c_void;
use aya_ebpf::helpers::bpf_loop;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::flow_limits::window;
use fairlead_dataplane_common::{
    BackendEntry, Config, Counter, DropReason, FLOW_GUESSED, FlowKey, LUT_SLOT_MASK, NODE_LOCAL,
    TrackEntry, hash,
};

use crate::encap::{self, Label};
use crate::header::Tcp;
use crate::maps::{BACKENDS, LOADS, NODE_IDS};
use crate::parse::{self, Packet};
use crate::reply::{self, Delivery};
use crate::stage::{Next, Stage};
use crate::verdict::{Pack, Packed, Unpack};
use crate::{flow_table, kernel, lookup, reset, stats, track};

/// Stands in [`Delivery::balancer`] for a packet that another node returned. No node has this id.
const SENT_BACK: u32 = u32::MAX;

/// The most backends that one walk of the ring visits.
const VISITED_MAX: u32 = 256;

/// The most searches per CPU in one [`window`] of 134 ms. In a flood, further packets go to the
/// guessed backend, which rejects them.
const SEARCHES_PER_WINDOW: u32 = 8_192;

/// Saves a packet that was returned because backend `id` does not know its connection.
#[inline(always)]
pub fn prepare_resume(flow: &FlowKey, id: u32) -> Result<Next, DropReason> {
    let (slot, _) = lookup::named_backend(id).ok_or(DropReason::UnknownBackend)?;
    reply::prepare_remote_delivery(flow, slot, 0, SENT_BACK, Stage::ResumeSearch)
}

/// Continues the search that [`prepare_resume`] saved.
#[inline(always)]
pub fn resume(skb: *mut __sk_buff) -> Result<Next, DropReason> {
    match advance(skb).unpack_skb()? {
        next if next.is(Stage::DeliverFinal) => reply::deliver(skb, false).unpack_skb(),
        next => Ok(next),
    }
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
    let Delivery { flow, balancer, .. } = delivery;
    let is_sent_back = *balancer == SENT_BACK;
    let has_ring = LOADS
        .get(delivery.backend_slot)
        .is_some_and(|load| load.next != 0);
    if !has_ring && !is_sent_back {
        return Ok(Stage::DeliverFinal.into());
    }
    let packet = &parse::of(ctx, flow.vpc)?;
    if !is_sent_back && (packet.tcp_flags & Tcp::RST != 0 || !is_admitted()?) {
        return Ok(Stage::DeliverFinal.into());
    }
    let config = lookup::config()?;
    if *balancer != 0 && !is_sent_back {
        return match successor(refused.node) {
            Successor::Here | Successor::None => Ok(Stage::DeliverFinal.into()),
            Successor::Elsewhere(_) => send_back(ctx, config, packet, *balancer, refused),
        };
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
    if entry.flags & FLOW_GUESSED == 0 || entry.backend != refused.id {
        // The backend is certain, or another packet has already advanced the search.
        let is_sure = entry.flags & FLOW_GUESSED == 0;
        // A CPU that raced with that packet may have left the old backend in the head.
        flow_table::renew_head(key);
        return send(ctx, config, packet, entry.backend_slot, is_sure);
    }
    // A round begins at another node, because the walk never stops at this one.
    let is_first = entry.search & LUT_SLOT_MASK == 0;
    if is_first && refused.node != NODE_LOCAL {
        entry.search |= delivery.backend_slot;
    }
    let has_come_round = !is_first && is_same_node(entry.search & LUT_SLOT_MASK, refused);
    let steps = entry.search >> LUT_SLOT_MASK.count_ones();
    if has_come_round || steps == u32::from(u8::MAX) {
        flow_table::remove(key);
        return give_up(config, flow, is_sent_back);
    }
    entry.search += LUT_SLOT_MASK + 1;
    match successor(refused.node) {
        Successor::Here => {
            let (Delivery { backend_slot, .. }, found) = reply::delivery()?;
            set_backend(key, entry, *backend_slot, found);
            Ok(Stage::DeliverFinal.into())
        }
        Successor::Elsewhere(slot) => {
            let found = BACKENDS.get(slot).ok_or(DropReason::NoBackend)?;
            set_backend(key, entry, slot, found);
            send(ctx, config, packet, slot, false)
        }
        Successor::None => give_up(config, flow, is_sent_back),
    }
}

#[inline(always)]
fn set_backend(key: u64, entry: &mut TrackEntry, slot: u32, backend: &BackendEntry) {
    entry.backend_slot = slot;
    entry.backend = backend.id;
    flow_table::renew_head(key);
}

#[inline(always)]
fn is_same_node(slot: u32, other: &BackendEntry) -> bool {
    BACKENDS
        .get(slot)
        .is_none_or(|backend| backend.node == other.node)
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

#[inline(always)]
fn send_to(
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
    let query = track::current_query()?;
    let now = window(kernel::coarse_ns());
    if query.search_window != now {
        query.search_window = now;
        query.searches = 0;
    }
    query.searches += 1;
    Ok(query.searches <= SEARCHES_PER_WINDOW)
}

/// The next place to look for a connection.
enum Successor {
    /// A local backend knows it, and the pending delivery now names that backend.
    Here,
    /// The backend in this slot is the first of the next node.
    Elsewhere(u32),
    /// There is no other node.
    None,
}

/// Walks the ring from the pending delivery's backend, skipping the other backends of `node`.
/// Checks local backends as it meets them.
#[inline(always)]
fn successor(node: u32) -> Successor {
    match walk(node) {
        0 => Successor::None,
        found if found & IS_HERE != 0 => Successor::Here,
        slot => Successor::Elsewhere(slot),
    }
}

/// Result of [`walk`]: a local backend knows the connection.
const IS_HERE: u32 = 1 << 31;

#[inline(never)]
fn walk(node: u32) -> u32 {
    let Ok((Delivery { backend_slot, .. }, _)) = reply::delivery() else {
        return 0;
    };
    let mut ring = Ring {
        start: *backend_slot,
        slot: *backend_slot,
        node,
        found: 0,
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
    found: u32,
}

/// Visits the next backend. Returns 1 to end the walk.
unsafe extern "C" fn visit(_: u32, ring: *mut Ring) -> i64 {
    // SAFETY: `walk` passes its live `Ring`.
    let ring = unsafe { &mut *ring };
    let Some(load) = LOADS.get(ring.slot) else {
        return 1;
    };
    let slot = load.next;
    if slot == 0 || slot == ring.start {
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
    if backend.node == ring.node {
        return 0;
    }
    ring.found = slot;
    1
}
