use crate::FlowKey;

/// A pod has sent the packet.
pub const OBSERVED_FROM_POD: u32 = 1;
/// The packet arrived at the node, for a local pod or to be forwarded.
pub const OBSERVED_AT_UPLINK: u32 = 2;
/// The packet has passed, but a policy in audit mode would drop it for [`FlowEvent::reason`].
pub const OBSERVED_IN_AUDIT: u32 = 3;

/// Reports a packet to an observer. The programs report the first packet of a connection, packets
/// of connectionless protocols, and drops.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct FlowEvent {
    /// `bpf_ktime_get_coarse_ns` of the packet.
    pub seen_ns: u64,
    /// The flow as the program saw it. For a packet that arrived at the node, the flow as the pod
    /// sees it.
    pub flow: FlowKey,
    /// The [`DropReason`](crate::DropReason), or 0 if the packet was not dropped.
    pub reason: u32,
    /// [`OBSERVED_FROM_POD`], [`OBSERVED_AT_UPLINK`] or [`OBSERVED_IN_AUDIT`].
    pub hook: u32,
    /// The receiving interface.
    pub ifindex: u32,
}
map_struct!(FlowEvent, 64);
