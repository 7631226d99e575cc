//! The stateful schedulers, as IPVS defines them: round robin (`rr`, `wrr`) and least load (`lc`,
//! `wlc`, `sed`, `nq`).

use aya_ebpf::cty::c_void;
use aya_ebpf::helpers::bpf_loop;
use fairlead_dataplane_common::maps::SERVICES_MAX;
use fairlead_dataplane_common::{
    BACKEND_ACTIVE, LEAST_LOAD_BACKENDS_MAX, LUT_EMPTY, LUT_SLOT_MASK, LoadEntry,
    SCHEDULER_LEAST_CONNECTIONS, SCHEDULER_NEVER_QUEUE, SCHEDULER_SHORTEST_EXPECTED_DELAY,
    SERVICE_IN_TURN, SERVICE_LEAST_LOAD, SERVICE_LIMITED, hash,
};

use crate::maps::{BACKENDS, LOADS, SERVICES, TURNS};
use crate::{atomic, lookup};

/// The slot of the next or least loaded backend, or [`LUT_EMPTY`] if there is none. The search
/// starts at `hash`, which spreads ties evenly. If `is_local` is not 0, only local backends count.
///
/// With [`SERVICE_LIMITED`], this also serves schedulers that hash. If the turn or the hash selects
/// a full server, the one with the fewest connections replaces it.
#[inline(never)]
#[unsafe(export_name = "schedule_next")]
pub extern "C" fn next(service_index: u32, hash: u32, is_local: u32) -> u32 {
    let Some(service) = SERVICES.get(service_index) else {
        return LUT_EMPTY;
    };
    let table = if is_local != 0 {
        Region {
            offset: service.lut_offset + service.lut_length,
            length: service.local_length,
        }
    } else {
        Region {
            offset: service.lut_offset,
            length: service.lut_length,
        }
    };
    let limited = service.flags & SERVICE_LIMITED;
    if service.flags & SERVICE_LEAST_LOAD == 0 {
        let slot = if service.flags & SERVICE_IN_TURN != 0 {
            in_turn(&table, service_index % SERVICES_MAX)
        } else {
            element(table.offset + hash::reduce(hash, table.length))
        };
        if limited == 0 || slot != LUT_EMPTY && !LOADS.get(slot).is_some_and(LoadEntry::is_full) {
            return slot;
        }
    }
    least_load(&table, service.scheduler() | limited, hash)
}

/// A part of `lut`.
struct Region {
    offset: u32,
    length: u32,
}

/// Adds a new connection to a backend's load.
#[inline(always)]
pub fn count_connection(backend_slot: u32) {
    if let Some(load) = LOADS.get_ptr_mut(backend_slot) {
        // SAFETY: the pointer is to an aligned word of a live map element.
        unsafe { atomic::fetch_add(&raw mut (*load).connections, 1) };
    }
}

#[inline(always)]
fn in_turn(table: &Region, service_slot: u32) -> u32 {
    let Some(turns) = TURNS.get_ptr_mut(service_slot) else {
        return LUT_EMPTY;
    };
    // SAFETY: a live map element.
    let turn = unsafe { atomic::fetch_add(turns, 1) };
    let Some(turn) = turn.checked_rem(table.length) else {
        return LUT_EMPTY;
    };
    element(table.offset + turn)
}

/// The least loaded of at most [`LEAST_LOAD_BACKENDS_MAX`] consecutive elements, starting at the
/// hash.
#[inline(always)]
fn least_load(table: &Region, scheduler: u32, hash: u32) -> u32 {
    let mut search = Search {
        offset: table.offset,
        length: table.length,
        first: hash::reduce(hash, table.length),
        scheduler,
        best: LUT_EMPTY,
        connections: Cost::WORST.connections,
        weight: Cost::WORST.weight,
    };
    let count = if table.length < LEAST_LOAD_BACKENDS_MAX {
        table.length
    } else {
        LEAST_LOAD_BACKENDS_MAX
    };
    // The verifier checks every branch in every iteration of a plain loop, but a `bpf_loop`
    // callback only once.
    // SAFETY: the callback expects a `Search`, which outlives the call.
    unsafe {
        bpf_loop(
            count,
            consider as *mut c_void,
            (&raw mut search).cast::<c_void>(),
            0,
        );
    }
    search.best
}

/// The state of [`least_load`].
#[repr(C)]
struct Search {
    /// With `weight`, the best [`Cost`] so far. The struct's padding would exceed the stack limit.
    connections: u64,
    weight: u32,
    best: u32,
    offset: u32,
    length: u32,
    first: u32,
    /// The `SCHEDULER_*` formula, with [`SERVICE_LIMITED`] if full servers are skipped.
    scheduler: u32,
}

/// Considers the element `count` positions after the first. Returns 1 if none can be better.
unsafe extern "C" fn consider(count: u32, search: *mut Search) -> i64 {
    // SAFETY: `least_load` passes its live `Search`.
    let search = unsafe { &mut *search };
    let mut position = search.first + count;
    if position >= search.length {
        position -= search.length;
    }
    let slot = element(search.offset + position);
    let Some(load) = LOADS.get(slot) else {
        return 0;
    };
    if slot == LUT_EMPTY || search.scheduler & SERVICE_LIMITED != 0 && load.is_full() {
        return 0;
    }
    let scheduler = search.scheduler & !SERVICE_LIMITED;
    let cost = Cost::of(load, scheduler);
    let is_idle = load.connections | load.elsewhere == 0 && load.weight != 0;
    if scheduler == SCHEDULER_NEVER_QUEUE && is_idle {
        search.best = slot;
        return 1;
    }
    let best = Cost {
        connections: search.connections,
        weight: search.weight,
    };
    if !cost.is_below(&best) {
        return 0;
    }
    search.best = slot;
    search.connections = cost.connections;
    search.weight = cost.weight;
    0
}

/// The backend slot at `index` of the LUT, or [`LUT_EMPTY`] if it takes no new connections.
#[inline(always)]
fn element(index: u32) -> u32 {
    let Some(element) = lookup::element(index) else {
        return LUT_EMPTY;
    };
    let slot = element & LUT_SLOT_MASK;
    match BACKENDS.get(slot) {
        Some(backend) if backend.state == BACKEND_ACTIVE => slot,
        _ => LUT_EMPTY,
    }
}

/// The ratio of connections to weight.
#[derive(Clone, Copy)]
struct Cost {
    connections: u64,
    weight: u32,
}

impl Cost {
    /// Exceeds every cost with a positive weight. Backends of weight 0 are never picked.
    const WORST: Self = Self {
        connections: 1,
        weight: 0,
    };

    #[inline(always)]
    fn of(load: &LoadEntry, scheduler: u32) -> Self {
        let connections = u64::from(load.connections) + u64::from(load.elsewhere);
        match scheduler {
            SCHEDULER_LEAST_CONNECTIONS => Self {
                connections,
                weight: 1,
            },
            SCHEDULER_SHORTEST_EXPECTED_DELAY | SCHEDULER_NEVER_QUEUE => Self {
                connections: connections + 1,
                weight: load.weight,
            },
            _ => Self {
                connections,
                weight: load.weight,
            },
        }
    }

    /// Compares the quotients without dividing.
    #[inline(always)]
    fn is_below(&self, other: &Self) -> bool {
        self.connections * u64::from(other.weight) < other.connections * u64::from(self.weight)
    }
}
