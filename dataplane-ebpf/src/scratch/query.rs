//! The current packet's flow, and the other inputs of its pick.

use fairlead_dataplane_common::{Address, FlowKey, LUT_SLOT_MASK, TrackEntry, hash};

use super::delivery::Delivery;
use crate::found::Found;

/// The packet is an ICMP error about the flow. It follows the flow entry without changing it.
pub const QUERY_ERROR: u32 = 1;
/// The destination is a VIP rather than a node port, so source ranges apply.
pub const QUERY_VIP: u32 = 1 << 1;
/// The query comes from XDP. If XDP cannot send the packet, TC repeats the query.
pub const QUERY_XDP: u32 = 1 << 2;
/// The packet is a dr frame. Another node has already picked, so only the table counts.
pub const QUERY_DR: u32 = 1 << 3;

/// A pod sent the packet to a ClusterIP or a node port.
pub const QUERY_POD: u32 = 1 << 5;
/// With [`QUERY_POD`]: the destination is a node port, so the internal traffic policy does not apply.
pub const QUERY_EXTERNAL: u32 = 1 << 6;
/// Another flow's entry has the same key.
pub const QUERY_COLLISION: u32 = 1 << 4;
/// The flow has an entry that this packet does not follow. A new entry replaces it.
pub const QUERY_STALE: u32 = 1 << 7;
/// The datagram is at a moving slot and has no flow entry, but its flow is not new.
pub const QUERY_RECENT: u32 = 1 << 8;
/// With [`QUERY_POD`]: the pod is on another node, so the external traffic policy applies.
pub const QUERY_REMOTE: u32 = 1 << 9;
/// The packet begins a connection that goes to another node, because of
/// [`SERVICE_LEAVING`](fairlead_dataplane_common::SERVICE_LEAVING).
pub const QUERY_HANDED_ON: u32 = 1 << 10;
/// The segment returns a valid [`cookie`](crate::cookie).
pub const QUERY_COOKIE: u32 = 1 << 11;
/// The pick is an [`offer`](crate::offer) to a past owner of the client's slot.
pub const QUERY_OFFERED: u32 = 1 << 12;
/// The service routes by QUIC's connection ids, and [`Query::quic_server`] is set.
pub const QUERY_QUIC: u32 = 1 << 13;
/// The packet [came by a side interface](crate::frame::Frame::is_from_side), so it reaches a remote backend by nat.
pub const QUERY_SIDE: u32 = 1 << 15;

/// As [`Query::quic_server`]: no backend has the packet's server id.
pub const QUIC_UNKNOWN: u32 = LUT_SLOT_MASK + 1;
/// As [`Query::quic_server`]: the packet has no connection id of the service's format.
pub const QUIC_UNROUTABLE: u32 = 2 * QUIC_UNKNOWN;

/// The current packet's flow and, later, its backend. It is too large for the stack.
#[repr(C)]
pub struct Query {
    /// [`hash::wide`] of the flow: its key in the flow table.
    pub key: u64,
    /// The flow, client → VIP.
    pub flow: FlowKey,
    /// [`hash::narrow`] of the key.
    pub hash: u32,
    /// The service's index in `services`.
    pub service_index: u32,
    /// The frame's length.
    pub bytes: u32,
    /// `QUERY_*`.
    pub traits: u32,
    /// The flags of its TCP header, 0 if it has none.
    pub tcp_flags: u32,
    /// The interface that the packet came in by.
    pub ifindex: u32,
    /// The pick, for a later stage. See [`pick::save`](crate::pick::save).
    pub found: Found,
    /// The time window to which `searches` applies. See [`search`](crate::search).
    pub search_window: u32,
    pub searches: u32,
    /// The slot of the backend that the flow's packets reach without a flow entry.
    pub untracked: u32,
    /// The flow's source under the netmask, if the service has session affinity.
    pub client: Address,
    /// Scratch space for a new flow entry.
    pub entry: TrackEntry,
    /// The pending delivery.
    pub delivery: Delivery,
    /// The id of the pending delivery's backend, if it has no slot on this node.
    pub named: u32,
    /// The slot of the backend that a [QUIC](crate::quic) packet names, [`QUIC_UNKNOWN`] or
    /// [`QUIC_UNROUTABLE`]. 0 for a kind of packet that names none.
    pub quic_server: u32,
}

impl Query {
    /// Starts a new query. All other fields keep their old values.
    #[inline(always)]
    pub fn set_flow(&mut self, flow: &FlowKey, wide_hash: u64, service_index: u32) {
        self.flow = *flow;
        self.key = wide_hash;
        self.hash = hash::narrow(wide_hash);
        self.service_index = service_index;
    }

    /// Whether `traits` has any bit of `one`.
    #[inline(always)]
    pub fn has(&self, one: u32) -> bool {
        self.traits & one != 0
    }
}
