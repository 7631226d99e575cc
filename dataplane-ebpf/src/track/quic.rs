//! Resolves a query that [`quic::mark_query`](crate::quic::mark_query) has marked.
//!
//! The connection id overrules a flow entry, because a NAT may give a client the address and port that
//! another has just had. A tracked flow then gets a new entry, which nat and the counts of connections need.

use fairlead_dataplane_common::{
    BACKEND_EMPTY, Counter, LUT_EMPTY, LUT_SLOT_MASK, SERVICE_HOLDS, SERVICE_SOURCE_RANGES,
};

use super::entry::{EntryLookup, follow, is_left_to_tc};
use super::table::TableSlot;
use super::{insert_new, query_and_service, without_entry};
use crate::found::Found;
use crate::maps::BACKENDS;
use crate::scratch::current_query;
use crate::scratch::query::{QUERY_DR, QUERY_VIP, QUIC_UNKNOWN, QUIC_UNROUTABLE};
use crate::{lookup, stats};

/// Returns the bits of a [`Found`], as [`super::resolve`] does.
#[inline(always)]
pub fn resolve() -> u64 {
    let found = match by_server_id() {
        0 => super::resolve(),
        found => found,
    };
    count(found)
}

/// The pick of the backend that the connection id names. Returns 0 to leave the query to [`super::resolve`].
#[inline(never)]
#[unsafe(export_name = "track_quic_by_server_id")]
extern "C" fn by_server_id() -> u64 {
    try_by_server_id().map_or(0, |found| found.0 | Found::IS_PRIVATE)
}

#[inline(always)]
fn try_by_server_id() -> Option<Found> {
    let (query, service) = query_and_service()?;
    let slot = query.quic_server & LUT_SLOT_MASK;
    if slot == LUT_EMPTY || service.flags & SERVICE_HOLDS != 0 {
        return None;
    }
    if service.flags & SERVICE_SOURCE_RANGES != 0
        && query.has(QUERY_VIP)
        && !lookup::is_source_allowed(service.id, &query.flow.source)
    {
        return None;
    }
    if !query.is_tracked(service) || query.has(QUERY_DR) {
        return Some(Found::plain(slot, false));
    }
    match follow(query, service) {
        EntryLookup::To(found) if found.backend_slot() == slot => return Some(found),
        EntryLookup::To(_) => query.mark_stale(),
        EntryLookup::Gone | EntryLookup::Nowhere => {}
    }
    query.untracked = slot;
    without_entry(query, service, &TableSlot::EMPTY).or_else(|| Some(Found(insert_new(slot, slot))))
}

/// Counts the packet if this program sends it to the backend that was `found`. Returns `found`.
#[inline(never)]
#[unsafe(export_name = "track_quic_count")]
extern "C" fn count(found: u64) -> u64 {
    if let (Ok(query), Some(backend)) = (current_query(), BACKENDS.get(Found(found).backend_slot()))
        && query.quic_server != LUT_EMPTY
        && backend.state != BACKEND_EMPTY
        && !is_left_to_tc(query, backend)
    {
        stats::count(match query.quic_server {
            QUIC_UNKNOWN => Counter::QuicUnknownServer,
            QUIC_UNROUTABLE => Counter::QuicUnroutable,
            _ => Counter::QuicRouted,
        });
    }
    found
}
