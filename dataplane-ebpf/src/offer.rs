//! Finds the backend of a new flow together with the backends' nodes.
//!
//! The balancing node *offers* a flow's first packet to a backend. That backend's node returns the
//! packet in two cases, and the balancing node then moves the flow entry to another backend.
//!
//! - **Declined.** With session affinity, another node may have given the client to a *past owner*
//!   of its slot: the base table's backend or a former owner. A node therefore offers a new flow to
//!   the past owners, oldest first, and last to the current owner. Each node records the clients of
//!   its own backends, and declines any other client for a past owner.
//! - **Undeliverable.** A change reaches the nodes at different times, so the backend's node may not
//!   have the backend yet.
//!
//! The flow entry counts the [steps](candidate) of this walk, so every walk ends.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    DropReason, FLOW_DATAGRAMS, FLOW_OPENING, FLOW_STEP_SHIFT, LUT_EMPTY, LUT_SLOT_MASK,
    NODE_LOCAL, SERVICE_AFFINITY, ServiceEntry, TrackEntry, hash, mac, protocol,
};

use crate::encap::Label;
use crate::maps::{BACKENDS, NODE_IDS, SERVICES};
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Packet, Shape};
use crate::scratch::current_query;
use crate::stage::{Next, Stage};
use crate::track::candidates::{CURRENT, FALLBACK, candidate, may_have_client};
use crate::{config, flow_table, lookup, node_port, reply, search, stats, track};

/// The number of steps, which is the most that a flow entry can count.
const STEPS: u32 = (u8::MAX >> FLOW_STEP_SHIFT) as u32;

/// Above a backend's slot: its node must keep the packet.
const FINAL: u32 = LUT_SLOT_MASK + 1;

/// Whether a packet may be the first of its flow.
#[inline(always)]
pub fn may_be_first(packet: &Packet) -> bool {
    packet.shape == Shape::Ports && (packet.opens || packet.flow.protocol == protocol::UDP)
}

#[inline(always)]
fn service() -> Option<&'static ServiceEntry> {
    SERVICES.get(current_query().ok()?.service_index)
}

/// Saves a first packet from the node `sender` for backend `id`, which is not on this node.
#[inline(always)]
pub fn prepare_unknown(packet: &Packet, id: u32, sender: u32) -> Result<Next, DropReason> {
    current_query()?.named = id;
    reply::prepare_remote_delivery(&packet.flow, LUT_EMPTY, 0, sender, Stage::BackendUnknown)
}

/// Runs one of this module's stages: `Offered`, `BackendUnknown`, `Declined` or `Undeliverable`.
#[inline(always)]
pub fn run(skb: *mut __sk_buff, stage: Next) -> Result<Next, DropReason> {
    if stage.is(Stage::BackendUnknown) {
        return send_back(skb, mac::UNDELIVERABLE_PREFIX.into()).unpack_skb();
    }
    let is_found = find_service() != 0 && find_slot() != 0;
    if stage.is(Stage::Offered) {
        if is_found && accept() == 0 {
            return send_back(skb, mac::SENT_BACK_PREFIX.into()).unpack_skb();
        }
    } else {
        let is_declined = stage.is(Stage::Declined);
        let mut next = LUT_EMPTY;
        if is_found {
            next = advance(if is_declined { 0 } else { FALLBACK });
        }
        if next != LUT_EMPTY {
            record(next & LUT_SLOT_MASK);
        } else if is_declined {
            next = current_query()?.delivery.backend_slot | FINAL;
        } else {
            return Err(DropReason::UnknownBackend);
        }
        let sent = send_on(skb, next).unpack_skb()?;
        if !sent.is(Stage::DeliverFinal) {
            return Ok(sent);
        }
    }
    reply::deliver(skb, false).unpack_skb()
}

/// Writes the service of the pending delivery to the query. Returns 0 unless the flow is for an
/// external address or a node port.
#[inline(never)]
#[unsafe(export_name = "offer_find_service")]
extern "C" fn find_service() -> u32 {
    let (Ok(config), Ok(query)) = (config::get(), current_query()) else {
        return 0;
    };
    let flow = &query.delivery.flow;
    let frontend = match lookup::external(config, flow) {
        None => node_port::of_other_node(config, flow),
        found => found,
    };
    let Some(frontend) = frontend else {
        return 0;
    };
    query.service_index = ServiceEntry::index(config.bank, frontend.service());
    1
}

/// Writes the pending delivery's key, its client and the hash that selects its slot to the query.
/// Returns 0 for a local pod's flow, because the pod's policies have allowed only the first pick.
#[inline(never)]
#[unsafe(export_name = "offer_find_slot")]
extern "C" fn find_slot() -> u32 {
    let (Ok(config), Ok(query), Some(service)) = (config::get(), current_query(), service()) else {
        return 0;
    };
    let flow = &query.delivery.flow;
    if lookup::endpoint(flow.vpc, flow.source).is_some() {
        return 0;
    }
    query.key = hash::wide(&config.seed, flow);
    query.client = if service.flags & SERVICE_AFFINITY == 0 {
        flow.source
    } else {
        service.affinity_client(&flow.source)
    };
    let (client, of_flow) = (&query.client, hash::narrow(query.key));
    query.hash = track::table_hash(
        config,
        service,
        flow.vpc,
        client,
        &flow.destination,
        of_flow,
    );
    1
}

/// Decides on an offer for a local backend, and records the client. Returns 0 to decline.
#[inline(never)]
#[unsafe(export_name = "offer_accept")]
extern "C" fn accept() -> u32 {
    let Ok(query) = current_query() else {
        return 1;
    };
    if is_old_datagram() != 0 {
        return 1;
    }
    let slot = query.delivery.backend_slot;
    if track::last_backend() != slot && candidate(query.hash, CURRENT) != slot {
        if !(0..CURRENT).any(|step| candidate(query.hash, step) == slot) {
            // The sender knows more about the client than this node's table does.
            return 1;
        }
        if !query.delivery.is_passed_on() {
            return 0;
        }
    }
    track::record_affinity(slot);
    1
}

/// Returns 1 if the pending delivery is a datagram of a flow that its backend has already.
#[inline(never)]
#[unsafe(export_name = "offer_is_old_datagram")]
extern "C" fn is_old_datagram() -> u32 {
    let is_old = reply::delivery().is_ok_and(|(delivery, backend)| {
        delivery.flow.protocol == protocol::UDP && reply::knows(&delivery.flow, backend)
    });
    is_old.into()
}

/// Gives the flow of a returned packet to the next backend, at step `start` or a later one. Returns
/// its slot, perhaps with [`FINAL`], or [`LUT_EMPTY`] if the flow cannot move.
#[inline(never)]
#[unsafe(export_name = "offer_advance")]
extern "C" fn advance(start: u32) -> u32 {
    try_advance(start).unwrap_or(LUT_EMPTY)
}

#[inline(always)]
fn try_advance(start: u32) -> Option<u32> {
    let query = current_query().ok()?;
    // SAFETY: a removed entry stays readable. At worst, racing CPUs try one backend twice.
    let entry: &mut TrackEntry = unsafe { &mut *flow_table::get(&query.key)? };
    // A stray SYN must not move an open connection.
    let is_new = entry.state == FLOW_OPENING || entry.state == FLOW_DATAGRAMS;
    if !is_new || entry.service != service()?.id || entry.flow.difference(&query.delivery.flow) != 0
    {
        return None;
    }
    let (end, is_final) = if start < FALLBACK {
        (FALLBACK, 0)
    } else {
        (STEPS, FINAL)
    };
    let refused = query.delivery.backend_slot;
    if entry.backend_slot != refused {
        // Another packet of the flow has advanced the walk.
        return Some(entry.backend_slot | is_final);
    }
    let found = next_step(start.max((entry.flags >> FLOW_STEP_SHIFT).into()), end);
    if found == LUT_EMPTY {
        return None;
    }
    let (step, slot) = (found >> STEP_SHIFT, found & LUT_SLOT_MASK);
    entry.backend = BACKENDS.get(slot)?.id;
    entry.backend_slot = slot;
    entry.flags =
        entry.flags & !(u8::MAX << FLOW_STEP_SHIFT) | ((step + 1) << FLOW_STEP_SHIFT) as u8;
    flow_table::renew_head(query.key);
    if step == CURRENT {
        // An offer to a past owner was not counted.
        stats::connection(slot);
    }
    Some(slot | is_final)
}

/// The position of the step in a result of [`next_step`], above the slot.
const STEP_SHIFT: u32 = LUT_SLOT_MASK.trailing_ones();

/// The first step from `start` and below `end` whose backend is not the one that returned the packet,
/// with the slot of that backend. Returns [`LUT_EMPTY`] if there is none.
#[inline(never)]
#[unsafe(export_name = "offer_next_step")]
extern "C" fn next_step(start: u32, end: u32) -> u32 {
    let Ok(query) = current_query() else {
        return LUT_EMPTY;
    };
    for step in 0..STEPS {
        if step < start || step >= end {
            continue;
        }
        let slot = candidate(query.hash, step);
        if slot != LUT_EMPTY
            && slot != query.delivery.backend_slot
            && (step >= CURRENT || may_have_client(slot))
        {
            return step << STEP_SHIFT | slot;
        }
    }
    LUT_EMPTY
}

/// Records the backend in `slot` for the query's client, if the service has session affinity.
#[inline(always)]
fn record(slot: u32) {
    if service().is_some_and(|service| service.flags & SERVICE_AFFINITY != 0) {
        track::record_affinity(slot);
    }
}

/// Returns the pending delivery to its sender, under the mark with this `prefix`.
#[inline(never)]
#[unsafe(export_name = "offer_send_back")]
extern "C" fn send_back(skb: *mut __sk_buff, prefix: u32) -> Packed {
    try_send_back(&TcContext::new(skb), prefix as u16).pack()
}

#[inline(always)]
fn try_send_back(ctx: &TcContext, prefix: u16) -> Result<Next, DropReason> {
    let config = config::get()?;
    let query = current_query()?;
    // SAFETY: four bytes, which are copied at once.
    let node = unsafe { NODE_IDS.get(query.delivery.sender) }
        .copied()
        .ok_or(DropReason::UnknownPeer)?;
    let id = match BACKENDS.get(query.delivery.backend_slot) {
        Some(backend) if query.delivery.backend_slot != LUT_EMPTY => backend.id,
        _ => query.named,
    };
    let packet = &parse::of(ctx, query.delivery.flow.vpc)?;
    search::send_to(ctx, config, packet, node, Label::marked(config, id, prefix))
}

/// Sends a returned packet to a result of [`advance`]. For a local backend, updates the pending
/// delivery instead.
#[inline(never)]
#[unsafe(export_name = "offer_send_on")]
extern "C" fn send_on(skb: *mut __sk_buff, next: u32) -> Packed {
    try_send_on(&TcContext::new(skb), next).pack()
}

#[inline(always)]
fn try_send_on(ctx: &TcContext, next: u32) -> Result<Next, DropReason> {
    let config = config::get()?;
    let delivery = &mut current_query()?.delivery;
    let slot = next & LUT_SLOT_MASK;
    let backend = BACKENDS.get(slot).ok_or(DropReason::NoBackend)?;
    if backend.node == NODE_LOCAL {
        delivery.backend_slot = slot;
        return Ok(Stage::DeliverFinal.into());
    }
    let prefix = if next & FINAL == 0 {
        mac::NODE_PREFIX
    } else {
        mac::SECOND_CHANCE_PREFIX
    };
    let packet = &parse::of(ctx, delivery.flow.vpc)?;
    let label = Label::marked(config, backend.id, prefix);
    search::send_to(ctx, config, packet, backend.node, label)
}
