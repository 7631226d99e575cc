//! Counts backends' traffic, and events other than drops.

use fairlead_dataplane_common::Counter;

use crate::header::Tcp;
use crate::maps::{BACKEND_STATS, BACKENDS, COUNTERS, REQUESTS, SERVICE_STATS};

/// Counts a packet of `bytes` for the backend in `slot`, and a connection if the packet `begins`
/// one.
#[inline(always)]
pub fn packet(slot: u32, bytes: u32, begins: bool) {
    if let Some(stats) = BACKEND_STATS.get_ptr_mut(slot) {
        // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
        unsafe {
            (*stats).packets += 1;
            (*stats).bytes += u64::from(bytes);
            (*stats).connections += u64::from(begins);
        }
    }
}

/// Counts a request for the backend in `slot`, if the packet ends one: it has no TCP flags, as a
/// datagram, or it is the last segment of what a TCP client has written.
#[inline(always)]
pub fn request(slot: u32, tcp_flags: u8) {
    if (tcp_flags & Tcp::PSH != 0 || tcp_flags == 0)
        && let Some(requests) = REQUESTS.get_ptr_mut(slot)
    {
        // SAFETY: as above.
        unsafe { *requests += 1 }
    }
}

/// Counts a reply of `bytes` from backend `id`, if that backend still holds `slot`.
#[inline(always)]
pub fn reply(slot: u32, id: u32, bytes: u32) {
    if BACKENDS.get(slot).is_none_or(|backend| backend.id != id) {
        return;
    }
    if let Some(stats) = BACKEND_STATS.get_ptr_mut(slot) {
        // SAFETY: as above.
        unsafe {
            (*stats).replies += 1;
            (*stats).reply_bytes += u64::from(bytes);
        }
    }
}

/// Counts a connection that a socket of this node begins, or that a cookie opens.
#[inline(always)]
pub fn connection(slot: u32) {
    if let Some(stats) = BACKEND_STATS.get_ptr_mut(slot) {
        // SAFETY: the element is this CPU's own. Only a packet program can interrupt this update
        // for the same backend, and that loses at most one count.
        unsafe { (*stats).connections += 1 }
    }
}

/// Counts an event other than a drop.
#[inline(always)]
pub fn count(counter: Counter) {
    if let Some(count) = COUNTERS.get_ptr_mut(counter as u32) {
        // SAFETY: as above.
        unsafe { *count += 1 }
    }
}

/// Counts a reset that was sent for the service in `slot`.
#[inline(always)]
pub fn reset(slot: u32) {
    count(Counter::Reset);
    if let Some(stats) = SERVICE_STATS.get_ptr_mut(slot) {
        // SAFETY: as above.
        unsafe { (*stats).resets += 1 }
    }
}
