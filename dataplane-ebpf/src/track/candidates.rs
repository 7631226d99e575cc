//! The order in which backends get the [offer](crate::offer) of a new flow.

use fairlead_dataplane_common::{
    BACKEND_ACTIVE, BACKEND_OFFERED, BACKEND_SERVER, FORMERS_PER_SLOT, LUT_EMPTY, LUT_SLOT_MASK,
    NODE_LOCAL, ServiceEntry, hash,
};

use super::query_and_service;
use super::table::{former, table_slot};
use crate::lookup;
use crate::maps::BACKENDS;
use crate::scratch::query::{QUERY_COOKIE, QUERY_OFFERED, QUERY_POD, QUERY_SIDE};

/// The step of the slot's current owner. The steps before it are those of its past owners.
pub const CURRENT: u32 = 1 + FORMERS_PER_SLOT;
/// The first step for an undeliverable packet. It tries all owners again, and none may decline.
pub const FALLBACK: u32 = CURRENT + 1;
/// The first step that tries one of the table's following slots.
const FOLLOWING: u32 = 2 * FALLBACK;

/// The slot of the backend that gets the first offer of the query's flow, or [`LUT_EMPTY`] if the
/// scheduler decides. `last` is the client's backend on this node, and `hash` selects its slot.
///
/// A client that has the current owner is offered to the past owners too. A node with an older table
/// may have given it to one of them, and all nodes must end up with the same.
#[inline(never)]
#[unsafe(export_name = "track_first_offer")]
pub(super) extern "C" fn first_offer(hash: u32, last: u32) -> u32 {
    let Some((query, service)) = query_and_service() else {
        return last;
    };
    if service.base_length | service.former_length == 0 {
        return last;
    }
    // Only this node picks for its pods, and the segment that returns a cookie cannot be declined.
    // Nor can a side interface's packet, which is translated.
    if query.has(QUERY_POD | QUERY_COOKIE | QUERY_SIDE)
        || query.is_midway()
        || last != LUT_EMPTY && last != candidate(hash, CURRENT)
    {
        return last;
    }
    for step in 0..CURRENT {
        let slot = candidate(hash, step);
        if may_have_client(slot) {
            query.traits |= QUERY_OFFERED;
            return slot;
        }
    }
    last
}

/// Whether it is worth asking a past owner for a client. A local one has only the clients in this
/// node's own `affinity`.
#[inline(always)]
pub fn may_have_client(slot: u32) -> bool {
    BACKENDS
        .get(slot)
        .is_some_and(|backend| backend.flags & BACKEND_OFFERED != 0 && backend.node != NODE_LOCAL)
}

/// The slot of the backend at one step of the walk for `hash` in the query's service. Returns
/// [`LUT_EMPTY`] if that step has no pod that takes new connections.
#[inline(never)]
#[unsafe(export_name = "track_candidate")]
pub extern "C" fn candidate(hash: u32, step: u32) -> u32 {
    let slot = query_and_service()
        .and_then(|(_, service)| owner(service, hash, step))
        .unwrap_or(LUT_EMPTY);
    match BACKENDS.get(slot) {
        Some(backend) if backend.state == BACKEND_ACTIVE && backend.flags & BACKEND_SERVER == 0 => {
            slot
        }
        _ => LUT_EMPTY,
    }
}

#[inline(always)]
fn owner(service: &ServiceEntry, hash: u32, step: u32) -> Option<u32> {
    if step >= FOLLOWING {
        let position = hash::reduce(hash, service.lut_length) + step - FOLLOWING + 1;
        let index = service.lut_offset + position.checked_rem(service.lut_length)?;
        return Some(lookup::element(index)? & LUT_SLOT_MASK);
    }
    let slot = table_slot(service, hash, false)?;
    let past = match step % FALLBACK {
        CURRENT => return Some(slot.current),
        0 => slot.base,
        age => former(service, hash, FORMERS_PER_SLOT - age),
    };
    (past != slot.current).then_some(past)
}
