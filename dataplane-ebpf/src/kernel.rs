//! Safe wrappers for the BPF helpers that touch no memory of the caller.

use aya_ebpf::bindings::BPF_F_INGRESS;
use aya_ebpf::helpers::{
    bpf_get_prandom_u32, bpf_jiffies64, bpf_ktime_get_coarse_ns, bpf_redirect, bpf_redirect_neigh,
    bpf_redirect_peer,
};
use core::ptr;

use crate::stage::Next;

/// The kernel's tick count.
#[inline(always)]
pub fn jiffies() -> u64 {
    // SAFETY: the helper has no arguments.
    unsafe { bpf_jiffies64() }
}

/// Monotonic time in nanoseconds, as of the last tick.
#[inline(always)]
pub fn coarse_ns() -> u64 {
    // SAFETY: the helper has no arguments.
    unsafe { bpf_ktime_get_coarse_ns() }
}

/// A pseudo-random number.
#[inline(always)]
pub fn random() -> u32 {
    // SAFETY: the helper has no arguments.
    unsafe { bpf_get_prandom_u32() }
}

/// Sends the skb out through an interface, unchanged.
#[inline(always)]
pub fn redirect(ifindex: u32) -> Next {
    // SAFETY: the arguments are plain numbers.
    Next::from_bits(unsafe { bpf_redirect(ifindex, 0) } as u32)
}

/// Injects the skb as if the interface had received it.
#[inline(always)]
pub fn redirect_to_ingress(ifindex: u32) -> Next {
    // SAFETY: the arguments are plain numbers.
    Next::from_bits(unsafe { bpf_redirect(ifindex, u64::from(BPF_F_INGRESS)) } as u32)
}

/// Injects the skb at the other end of a veth pair, bypassing the host's stack.
#[inline(always)]
pub fn redirect_to_peer(ifindex: u32) -> Next {
    // SAFETY: the arguments are plain numbers.
    Next::from_bits(unsafe { bpf_redirect_peer(ifindex, 0) } as u32)
}

/// Sends the skb out through an interface. The kernel routes by the destination in the outermost
/// IP header and resolves the neighbour.
#[inline(always)]
pub fn redirect_by_route(ifindex: u32) -> Next {
    // SAFETY: the helper accepts a null next hop of length 0.
    Next::from_bits(unsafe { bpf_redirect_neigh(ifindex, ptr::null_mut(), 0, 0) } as u32)
}

/// Whether more than 250 jiffies have passed since `seen_jiffies`. That is at least 250 ms, and so
/// longer than most round trips.
#[inline(always)]
pub fn is_quiet_since(seen_jiffies: u64) -> bool {
    // Another CPU may have written a later time.
    jiffies().wrapping_sub(seen_jiffies) as i64 > 250
}
