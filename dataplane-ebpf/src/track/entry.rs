//! Reads and writes the flow entries that picks follow.

use fairlead_dataplane_common::flow_table::FlowHead;
use fairlead_dataplane_common::{
    BACKEND_ACTIVE, BACKEND_EMPTY, BACKEND_SILENT, BackendEntry, ClientPath, FLOW_CLOSING,
    FLOW_DATAGRAMS, FLOW_ESTABLISHED, FLOW_GUESSED, FLOW_MOVABLE, FLOW_OPENING, FlowKey,
    LUT_SLOT_MASK, NODE_LOCAL, SERVICE_EXTERNAL_LOCAL, SERVICE_SOURCE_RANGES, ServiceEntry,
    TrackEntry, protocol,
};

use crate::found::Found;
use crate::frame::Frame;
use crate::header::Tcp;
use crate::maps::BACKENDS;
use crate::scratch::query::{QUERY_ERROR, QUERY_POD, QUERY_STALE, QUERY_XDP, Query};
use crate::wire::opaque;
use crate::{flow_table, kernel, lookup};

/// The result of looking up a flow entry.
pub(super) enum EntryLookup {
    /// The entry names this backend.
    To(Found),
    /// The entry's backend is gone, so the connection is lost.
    Gone,
    /// No entry applies to this packet.
    Nowhere,
}

/// [`follow`] for the common case at an uplink, without a query: a [plain](crate::parse::Packet::is_plain)
/// packet of `bytes` that the flow's head can decide and count. Returns `None` for any other.
#[inline(always)]
pub fn follow_established<F: Frame>(
    frame: &F,
    key: u64,
    flow: &FlowKey,
    service: &ServiceEntry,
    bytes: u32,
) -> Option<Found> {
    // SAFETY: as in `follow`.
    let head = unsafe { &mut *flow_table::head(key)? };
    let slot = head.backend_slot();
    let backend = BACKENDS.get(slot)?;
    let now = kernel::jiffies();
    let mut flow = *flow;
    if !flow.source.is_v4() {
        // The compiler would keep this half of the address from the flow's hash, on a stack that is full.
        flow.source.words[0] = opaque(flow.source.words[0].into()) as u32;
    }
    let fingerprint = FlowHead::fingerprint(key, &flow, service.id, backend.id);
    // Only the cell knows whether the flow should leave a silent backend.
    let is_sure = backend.state != BACKEND_EMPTY && backend.flags & BACKEND_SILENT == 0;
    if !is_sure || !head.takes(fingerprint, now) {
        return None;
    }
    if !F::IS_XDP || is_sent_by_xdp(backend, || frame.ifindex()) {
        head.count(bytes, now);
    }
    let found = Found::plain(slot, false);
    Some(Found(found.0 | Found::IS_PRIVATE))
}

/// The backend of `entry`, if the entry is that of `flow` and [`follow`] would not doubt it.
#[inline(always)]
pub fn sure_backend(
    entry: &TrackEntry,
    flow: &FlowKey,
    service: &ServiceEntry,
) -> Option<&'static BackendEntry> {
    let backend = BACKENDS.get(entry.backend_slot)?;
    let difference =
        entry.flow.difference(flow) | entry.service ^ service.id | entry.backend ^ backend.id;
    let is_sure = difference == 0 && backend.state != BACKEND_EMPTY && !is_doubted(entry, backend);
    is_sure.then_some(backend)
}

/// Whether the entry is a guess whose backend may be dead. An entry made from a SYN is no guess.
#[inline(always)]
fn is_doubted(entry: &TrackEntry, backend: &BackendEntry) -> bool {
    entry.flags & FLOW_GUESSED != 0 && backend.flags & BACKEND_SILENT != 0
}

#[inline(always)]
pub(super) fn follow(query: &mut Query, service: &ServiceEntry) -> EntryLookup {
    let Some(entry) = flow_table::get(&query.key) else {
        return EntryLookup::Nowhere;
    };
    // SAFETY: a removed entry stays readable. A race between CPUs may lose a count or a state
    // change, which the next packet repeats.
    let entry = unsafe { &mut *entry };
    if entry.flow.difference(&query.flow) != 0 {
        query.mark_collision();
        return EntryLookup::Nowhere;
    }
    if entry.service != service.id {
        return forget(query);
    }
    let is_movable = query.may_be_remote(service) && !query.has(QUERY_ERROR);
    let backend = match BACKENDS.get(entry.backend_slot) {
        Some(backend) if backend.state != BACKEND_EMPTY && backend.id == entry.backend => backend,
        // The entry may name another backend of the connection's node, or be that of an earlier
        // connection. Search again.
        _ if is_movable => {
            flow_table::remove(query.key);
            return EntryLookup::Nowhere;
        }
        // Second chances do not correct a wrong guess, so the connection may live on another candidate.
        _ if entry.flags & FLOW_GUESSED != 0 && !query.is_tracked(service) => return forget(query),
        _ => return gone(query),
    };
    // A retransmitted SYN follows the entry. A SYN that reuses an old connection's ports gets a new
    // pick. If the VIP was elsewhere meanwhile, this node has missed the old connection's end.
    let is_old = entry.state == FLOW_CLOSING || is_movable && entry.state != FLOW_OPENING;
    if query.opens() && (is_old || backend.state != BACKEND_ACTIVE) {
        return forget(query);
    }
    if is_movable {
        entry.flags |= FLOW_MOVABLE;
        if kernel::is_quiet_since(entry.seen_jiffies) {
            // An earlier connection's search may have left its position.
            entry.search = 0;
        }
    }
    if is_doubted(entry, backend) {
        query.mark_stale();
        return EntryLookup::Nowhere;
    }
    let mut begins = query.opens();
    if !query.has(QUERY_ERROR) && !is_left_to_tc(query, backend) {
        begins |= entry.state == FLOW_DATAGRAMS && entry.packets == 0;
        record_packet(entry, query);
    }
    if entry.state != FLOW_OPENING && entry.packets != 0 && uses_head(query, service) {
        flow_table::renew_head(query.key);
    }
    let mut found = Found::plain(entry.backend_slot & LUT_SLOT_MASK, begins);
    found.0 |= u64::from(entry.nat_port_be) << Found::NAT_PORT_SHIFT;
    EntryLookup::To(found)
}

/// Whether the flow's next packets may come to [`follow_established`].
#[inline(always)]
fn uses_head(query: &Query, service: &ServiceEntry) -> bool {
    !query.has(QUERY_POD)
        && service.flags & (SERVICE_SOURCE_RANGES | SERVICE_EXTERNAL_LOCAL) == 0
        && !query.may_be_translated(service)
}

/// Handles a packet whose entry names a removed backend. The entry stays until a sweep, because the
/// reset may be lost and the next segment needs one too.
#[inline(always)]
fn gone(query: &mut Query) -> EntryLookup {
    // SCTP gets no reset from here. Another backend answers its packet with an ABORT.
    if query.has(QUERY_ERROR) || !query.is_midway() || query.flow.protocol == protocol::SCTP {
        return forget(query);
    }
    if query.tcp_flags as u8 & Tcp::RST != 0 {
        // The client has aborted the connection.
        flow_table::remove(query.key);
    }
    EntryLookup::Gone
}

/// Removes a stale entry if the packet starts a new flow on the same ports. The new flow may be
/// untracked, as at a settling slot, and must not follow the old entry.
#[inline(always)]
fn forget(query: &mut Query) -> EntryLookup {
    if query.may_track() && !query.is_midway() {
        flow_table::remove(query.key);
    } else {
        query.mark_stale();
    }
    EntryLookup::Nowhere
}

/// Updates an entry's state, timestamp and counters for one packet.
#[inline(always)]
pub fn record_packet(entry: &mut TrackEntry, query: &Query) {
    let flags = query.tcp_flags as u8;
    if flags & (Tcp::FIN | Tcp::RST) != 0 {
        entry.state = FLOW_CLOSING;
    } else if entry.state == FLOW_OPENING && query.is_midway() {
        entry.state = FLOW_ESTABLISHED;
    }
    entry.seen_jiffies = kernel::jiffies();
    entry.packets += 1;
    entry.bytes += u64::from(query.bytes);
}

/// Inserts a flow entry. Returns false if the table is full.
#[inline(always)]
pub(super) fn insert(
    query: &mut Query,
    service: &ServiceEntry,
    backend_slot: u32,
    backend: &BackendEntry,
) -> bool {
    let state = if query.flow.protocol == protocol::UDP {
        FLOW_DATAGRAMS
    } else if query.opens() {
        FLOW_OPENING
    } else if query.tcp_flags as u8 & Tcp::FIN != 0 {
        FLOW_CLOSING
    } else {
        FLOW_ESTABLISHED
    };
    let is_counted = !is_left_to_tc(query, backend);
    let mut flags = if query.is_midway() { FLOW_GUESSED } else { 0 };
    if query.may_be_remote(service) {
        flags |= FLOW_MOVABLE;
    }
    query.entry = TrackEntry {
        backend: backend.id,
        backend_slot,
        service: service.id,
        state,
        flags,
        nat_port_be: 0,
        seen_jiffies: kernel::jiffies(),
        packets: is_counted.into(),
        bytes: if is_counted { query.bytes.into() } else { 0 },
        client_path: ClientPath::default(),
        flow: FlowKey::default(),
        search: 0,
    };
    // As a field above, the flow would be copied through the stack.
    query.entry.flow = query.flow;
    if query.has(QUERY_STALE) {
        flow_table::remove_inline(query.key);
    }
    flow_table::insert(&query.key, &query.entry, query.service_index)
}

/// Whether XDP will pass the packet to TC, which then counts it.
#[inline(always)]
pub(super) fn is_left_to_tc(query: &Query, backend: &BackendEntry) -> bool {
    query.has(QUERY_XDP) && !is_sent_by_xdp(backend, || query.ifindex)
}

/// Whether XDP itself can send a packet that came in by `ifindex` to `backend`.
#[inline(always)]
pub fn is_sent_by_xdp(backend: &BackendEntry, ifindex: impl FnOnce() -> u32) -> bool {
    backend.node != NODE_LOCAL
        && lookup::node(backend.node).is_some_and(|node| node.takes_from(ifindex))
}
