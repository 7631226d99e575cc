//! The local pod that receives a packet. The skb's control block (`cb`) names it for the policy
//! check, for shortcuts and for flow events.

use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::bandwidth::POD_LIMITS_INGRESS;
use fairlead_dataplane_common::{DropReason, EndpointEntry, POD_SUBJECT};

use crate::frame::Frame;
use crate::header::Ethernet;
use crate::stage::{Next, Stage};
use crate::vlan;

/// The word of `cb` that holds the host end of the receiver's veth.
const IFINDEX: usize = 0;
/// The word of `cb` that holds the receiver's [`EndpointEntry::flags`].
const FLAGS: usize = 1;

/// Addresses a packet to a local pod. If policies allow it, [`Stage::Admit`] then injects it at the
/// pod's own interface, bypassing the host's stack.
#[inline(always)]
pub fn deliver_to_pod(ctx: &TcContext, endpoint: &EndpointEntry) -> Result<Next, DropReason> {
    vlan::discard(ctx)?;
    let ethernet: *mut Ethernet = ctx.header(0)?;
    // SAFETY: `header` checked the bounds.
    unsafe { (*ethernet).destination = endpoint.mac };
    set(ctx, endpoint.ifindex);
    // SAFETY: as in `set`.
    unsafe { (*ctx.skb.skb).cb[FLAGS] = endpoint.flags.into() };
    Ok(Stage::Admit.into())
}

/// Records that the packet has no receiver yet.
#[inline(always)]
pub fn clear(ctx: &TcContext) {
    set(ctx, 0);
}

/// Records the pod on whose veth the program runs as the receiver.
#[inline(always)]
pub fn set_to_attached_pod(ctx: &TcContext) {
    set(ctx, ctx.ifindex());
}

/// Records the receiver by the host end of its veth.
#[inline(always)]
pub fn set(ctx: &TcContext, ifindex: u32) {
    // SAFETY: the context is the program's own, and `cb` is reserved for programs.
    unsafe { (*ctx.skb.skb).cb[IFINDEX] = ifindex };
}

/// The host end of the receiver's veth, or 0 after [`clear`].
#[inline(always)]
pub fn ifindex(ctx: &TcContext) -> u32 {
    // SAFETY: as in `set`.
    unsafe { (*ctx.skb.skb).cb[IFINDEX] }
}

/// Whether policies apply to the pod that was given to [`deliver_to_pod`].
#[inline(always)]
pub fn is_subject(ctx: &TcContext) -> bool {
    has_any(ctx, POD_SUBJECT)
}

/// Whether packets for that pod go through a queue.
#[inline(always)]
pub fn is_limited(ctx: &TcContext) -> bool {
    has_any(ctx, POD_LIMITS_INGRESS)
}

/// Whether that pod is neither a subject nor limited.
#[inline(always)]
pub fn is_plain(ctx: &TcContext) -> bool {
    !has_any(ctx, POD_SUBJECT | POD_LIMITS_INGRESS)
}

#[inline(always)]
fn has_any(ctx: &TcContext, wanted: u16) -> bool {
    // SAFETY: as in `set`.
    let flags = unsafe { (*ctx.skb.skb).cb[FLAGS] };
    flags & u32::from(wanted) != 0
}
