//! Session affinity: a client's new connections go to the backend that it used last.

use aya_ebpf::bindings::BPF_ANY;
use fairlead_dataplane_common::{
    Address, AffinityEntry, AffinityKey, BACKEND_ACTIVE, LUT_EMPTY, NODE_LOCAL, ServiceEntry,
};

use crate::kernel;
use crate::maps::{AFFINITY, BACKENDS};

const NS_PER_SECOND: u64 = 1_000_000_000;

/// The slot of the backend that `client` used last. Returns [`LUT_EMPTY`] if the affinity has
/// expired, the backend takes no new connections, or `is_local` is set and the backend is remote.
#[inline(never)]
pub fn last_backend(client: &Address, service: &ServiceEntry, is_local: bool) -> u32 {
    let key = key(client, service);
    let Some(entry) = AFFINITY.get_ptr(&key) else {
        return LUT_EMPTY;
    };
    // SAFETY: the kernel keeps a removed element readable until the program has ended. A concurrent
    // update may tear the copy. Then the backend's id does not match, or the time is slightly old.
    let entry = unsafe { *entry };
    let lasts_ns = u64::from(service.affinity_seconds()) * NS_PER_SECOND;
    if kernel::coarse_ns().saturating_sub(entry.seen_ns) >= lasts_ns {
        return LUT_EMPTY;
    }
    match BACKENDS.get(entry.backend_slot) {
        Some(backend)
            if backend.state == BACKEND_ACTIVE
                && backend.id == entry.backend
                && (!is_local || backend.node == NODE_LOCAL) =>
        {
            entry.backend_slot
        }
        _ => LUT_EMPTY,
    }
}

/// Records a client's backend.
#[inline(never)]
pub fn record(client: &Address, service: &ServiceEntry, backend_slot: u32, backend: u32) {
    let entry = AffinityEntry {
        seen_ns: kernel::coarse_ns(),
        backend,
        backend_slot,
    };
    let key = key(client, service);
    // An LRU map evicts when full. If the insert still fails, the client's next connection gets a
    // new pick.
    let _ = AFFINITY.insert(&key, &entry, u64::from(BPF_ANY));
}

#[inline(always)]
fn key(client: &Address, service: &ServiceEntry) -> AffinityKey {
    AffinityKey {
        client: *client,
        service: service.id,
    }
}
