//! Looks up a hash in a service's table, base table and former owners.

use fairlead_dataplane_common::{
    Address, BACKEND_EMPTY, BACKEND_SILENT, Config, LUT_EMPTY, LUT_MOVING, LUT_SLOT_MASK,
    LUT_STABLE, LUT_STATE_MASK, NODE_LOCAL, SERVICE_AFFINITY, SERVICE_DESTINATION_HASH,
    SERVICE_SOURCE_HASH, ServiceEntry, hash,
};

use crate::lookup;
use crate::maps::BACKENDS;

/// The owners and the state of a table slot.
pub struct TableSlot {
    /// The backend slot of the current owner.
    pub current: u32,
    /// The backend slot of the base table's owner. [`LUT_EMPTY`] if it is gone or the slot is
    /// stable.
    pub base: u32,
    /// Its state: [`LUT_STABLE`], [`LUT_MOVING`] or `LUT_SETTLING`.
    pub state: u32,
}

impl TableSlot {
    /// A slot without an owner.
    pub const EMPTY: Self = Self {
        current: LUT_EMPTY,
        base: LUT_EMPTY,
        state: LUT_STABLE,
    };
}

/// The hash that selects the table slot: of the source, of the destination, or `of_flow`.
#[inline(always)]
pub fn table_hash(
    config: &Config,
    service: &ServiceEntry,
    vpc: u32,
    source: &Address,
    destination: &Address,
    of_flow: u32,
) -> u32 {
    if service.flags & (SERVICE_SOURCE_HASH | SERVICE_AFFINITY) != 0 {
        hash::source(&config.seed, vpc, source)
    } else if service.flags & SERVICE_DESTINATION_HASH != 0 {
        hash::destination(&config.seed, vpc, destination)
    } else {
        of_flow
    }
}

/// The table slot for a hash. With `is_local`, uses the list of local backends instead.
#[inline(always)]
pub fn table_slot(service: &ServiceEntry, hash: u32, is_local: bool) -> Option<TableSlot> {
    let index = if is_local {
        service.local_index(hash)?
    } else {
        service.lut_index(hash)?
    };
    let element = lookup::element(index)?;
    let state = element & LUT_STATE_MASK;
    let base = if state == LUT_STABLE {
        LUT_EMPTY
    } else {
        base(service, hash)
    };
    Some(TableSlot {
        current: element & LUT_SLOT_MASK,
        base,
        state,
    })
}

/// The backend slot for a hash in the base table, or [`LUT_EMPTY`] if that backend is gone.
#[inline(always)]
fn base(service: &ServiceEntry, hash: u32) -> u32 {
    owner(service.base_index(hash))
}

/// The backend slot of a hash's former owner at `rank`, or [`LUT_EMPTY`] if there is none.
#[inline(always)]
pub fn former(service: &ServiceEntry, hash: u32, rank: u32) -> u32 {
    owner(service.former_index(hash, rank))
}

/// Slot of the backend that an element of the LUT names, [`LUT_EMPTY`] if it is gone.
#[inline(always)]
fn owner(index: Option<u32>) -> u32 {
    let Some(element) = index.and_then(lookup::element) else {
        return LUT_EMPTY;
    };
    let slot = element & LUT_SLOT_MASK;
    match BACKENDS.get(slot) {
        Some(backend) if backend.state != BACKEND_EMPTY => slot,
        _ => LUT_EMPTY,
    }
}

/// The presumed backend of a connection without a flow entry. At a moving slot this is the base
/// table's owner. If that backend is silent and the current owner is not, the current owner comes
/// first, and its node gives unknown connections a second chance.
#[inline(always)]
pub fn presumed(slot: &TableSlot) -> u32 {
    if slot.state != LUT_MOVING
        || slot.base == LUT_EMPTY
        || is_silent(slot.base) && !is_silent(slot.current)
    {
        slot.current
    } else {
        slot.base
    }
}

/// Whether a slot holds a backend of this node.
#[inline(always)]
pub(super) fn is_here(backend_slot: u32) -> bool {
    let backend = BACKENDS.get(backend_slot);
    backend.is_some_and(|backend| backend.state != BACKEND_EMPTY && backend.node == NODE_LOCAL)
}

/// Whether a slot holds a backend whose node has fallen silent.
#[inline(always)]
fn is_silent(backend_slot: u32) -> bool {
    let backend = BACKENDS.get(backend_slot);
    backend.is_some_and(|backend| backend.flags & BACKEND_SILENT != 0)
}
