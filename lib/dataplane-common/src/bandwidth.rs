//! How the programs find the queues that limit a pod's bandwidth.
//!
//! A limited pod has a second veth pair, with both ends on the host. Each end holds the queue of one
//! direction. Their interface indexes follow from that of the pod's veth, so no map is needed.

/// A flag of [`EndpointEntry`](crate::EndpointEntry) and [`PodEntry`](crate::PodEntry): packets for the
/// pod go through its [`ingress_queue`].
pub const POD_LIMITS_INGRESS: u16 = 1 << 8;
/// A flag of [`PodEntry`](crate::PodEntry): the pod's packets go through its [`egress_queue`].
pub const POD_LIMITS_EGRESS: u16 = 1 << 9;

/// The `skb->mark` of a pod's packet that has been through its [`egress_queue`]. The pod cannot set
/// it, because the kernel clears the mark of a packet that leaves a network namespace.
pub const QUEUED_MARK: u32 = 0xfa1e_0001;

/// The kernel numbers interfaces from 1 upwards, and never gets this far.
const QUEUES: u32 = 1 << 30;

/// The interface that queues packets for the pod behind the host's interface `veth`.
#[inline(always)]
pub const fn ingress_queue(veth: u32) -> u32 {
    QUEUES | (veth << 1)
}

/// The interface that queues that pod's own packets. It is the peer of [`ingress_queue`].
#[inline(always)]
pub const fn egress_queue(veth: u32) -> u32 {
    ingress_queue(veth) | 1
}

/// The inverse of [`ingress_queue`] and [`egress_queue`].
#[inline(always)]
pub const fn veth_of(queue: u32) -> u32 {
    (queue & !QUEUES) >> 1
}
