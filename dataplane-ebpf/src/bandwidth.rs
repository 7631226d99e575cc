//! Leads a limited pod's packets through its [queues](fairlead_dataplane_common::bandwidth).
//!
//! A qdisc on the pod's own veth would not do: delivery bypasses it, and it sees only one direction.
//! Neither would an ifb device, because the kernel runs no TC program on a packet that returns from one.

use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::PodEntry;
use fairlead_dataplane_common::bandwidth::{
    POD_LIMITS_EGRESS, POD_LIMITS_INGRESS, QUEUED_MARK, egress_queue, ingress_queue, veth_of,
};

use crate::frame::Frame;
use crate::stage::Next;
use crate::{kernel, observe, receiver};

/// Sends a limited pod's packet to its queue. Returns `None` if the pod has no such limit, or if the
/// packet is back from the queue.
#[inline(always)]
pub fn queue_sent(ctx: &TcContext, pod: &PodEntry) -> Option<Next> {
    if pod.flags & POD_LIMITS_EGRESS == 0 {
        return None;
    }
    // SAFETY: the context is the program's own.
    if unsafe { (*ctx.skb.skb).mark } == QUEUED_MARK {
        set_mark(ctx, 0);
        return None;
    }
    observe::postpone();
    Some(kernel::redirect(egress_queue(ctx.ifindex())))
}

/// Redirects an admitted packet into its [`receiver`], or into that pod's queue.
#[inline(always)]
pub fn deliver(ctx: &TcContext) -> Next {
    if receiver::is_limited(ctx) {
        return kernel::redirect(ingress_queue(receiver::ifindex(ctx)));
    }
    kernel::redirect_to_peer(receiver::ifindex(ctx))
}

/// Like [`deliver`], for a packet that the host's stack sends to the `pod` behind this veth.
#[inline(always)]
pub fn deliver_from_host(ctx: &TcContext, pod: Option<&PodEntry>, next: Next) -> Next {
    if pod.is_some_and(|pod| pod.flags & POD_LIMITS_INGRESS != 0) {
        return kernel::redirect(ingress_queue(ctx.ifindex()));
    }
    next
}

/// Forwards a packet that has left a queue, and so arrives at the other end of the pair.
#[inline(always)]
pub fn release(ctx: &TcContext) -> Next {
    let veth = veth_of(ctx.ifindex());
    if ctx.ifindex() == egress_queue(veth) {
        // This redirect would take a mark of the host into the pod.
        set_mark(ctx, 0);
        return kernel::redirect_to_peer(veth);
    }
    set_mark(ctx, QUEUED_MARK);
    kernel::redirect_to_ingress(veth)
}

#[inline(always)]
fn set_mark(ctx: &TcContext, mark: u32) {
    // SAFETY: the context is the program's own, and TC programs may write this field.
    unsafe { (*ctx.skb.skb).mark = mark };
}
