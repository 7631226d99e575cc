//! The input and the result of a pick, and the per-CPU state that holds them.

use fairlead_dataplane_common::{
    Address, DropReason, FRONTEND_NODE_PORT, FlowKey, LUT_EMPTY, LUT_SLOT_MASK,
    SERVICE_ALL_TRACKED, SERVICE_DATAGRAMS, SERVICE_EXTERNAL_LOCAL, SERVICE_NAT, SERVICE_SERVERS,
    ServiceEntry, TrackEntry, hash, protocol,
};

use crate::header::Tcp;
use crate::reply::Delivery;
use crate::scratch;
use crate::stage::{Next, Stage};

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
const QUERY_COLLISION: u32 = 1 << 4;
/// The flow has an entry that this packet does not follow. A new entry replaces it.
pub(super) const QUERY_STALE: u32 = 1 << 7;
/// The datagram is at a moving slot and has no flow entry, but its flow is not new.
pub(super) const QUERY_RECENT: u32 = 1 << 8;
/// With [`QUERY_POD`]: the pod is on another node, so the external traffic policy applies.
pub const QUERY_REMOTE: u32 = 1 << 9;
/// The packet begins a connection that goes to another node, because of
/// [`SERVICE_LEAVING`](fairlead_dataplane_common::SERVICE_LEAVING).
pub(super) const QUERY_HANDED_ON: u32 = 1 << 10;
/// The segment returns a valid [`cookie`](crate::cookie).
pub const QUERY_COOKIE: u32 = 1 << 11;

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
    pub(super) untracked: u32,
    /// The flow's source under the netmask, if the service has session affinity.
    pub(super) client: Address,
    /// Scratch space for a new flow entry.
    pub(super) entry: TrackEntry,
    /// The pending delivery.
    pub delivery: Delivery,
}

/// The result of a [`Query`]. It fits one register, because a subprogram can return no more and
/// further live values would spill to the stack.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub struct Found(pub(super) u64);

impl Found {
    /// The packet begins a connection or a flow of datagrams.
    pub(super) const BEGINS: u64 = 1 << 24;
    /// Not every node would pick this backend by the table alone.
    pub(super) const IS_PRIVATE: u64 = 1 << 25;
    /// The packet is for a node port.
    const AT_NODE_PORT: u64 = 1 << 26;
    /// The flow got a new entry, and its service has session affinity.
    pub(super) const SETS_AFFINITY: u64 = 1 << 27;
    /// The position of the flow's nat port.
    pub(super) const NAT_PORT_SHIFT: u32 = 32;
    /// The position of the drop reason.
    const REASON_SHIFT: u32 = 48;

    /// The service has no backend, or the connection's backend is gone.
    pub(super) const NO_BACKEND: Self = Self(LUT_EMPTY as u64);

    /// Picks the backend in `backend_slot`. `begins` marks the first packet of a flow.
    #[inline(always)]
    pub fn plain(backend_slot: u32, begins: bool) -> Self {
        Self(u64::from(backend_slot) | if begins { Self::BEGINS } else { 0 })
    }

    /// Wraps the result of [`resolve`](super::resolve).
    #[inline(always)]
    pub fn of(bits: u64) -> Self {
        Self(bits)
    }

    #[inline(always)]
    pub(super) const fn refused(reason: DropReason) -> Self {
        Self((reason as u64) << Self::REASON_SHIFT)
    }

    /// Marks the pick as made at a node port if the frontend's `flags` say so.
    #[inline(always)]
    pub fn at_frontend(self, flags: u32) -> Self {
        const SHIFT: u32 =
            Found::AT_NODE_PORT.trailing_zeros() - FRONTEND_NODE_PORT.trailing_zeros();
        Self(self.0 | u64::from(flags & FRONTEND_NODE_PORT) << SHIFT)
    }

    /// Slot of the backend.
    #[inline(always)]
    pub fn backend_slot(self) -> u32 {
        self.0 as u32 & LUT_SLOT_MASK
    }

    /// Whether the packet begins a connection or a flow of datagrams.
    #[inline(always)]
    pub fn begins(self) -> bool {
        self.0 & Self::BEGINS != 0
    }

    /// Whether every node would make the same pick from the table alone. Only then may the frame go
    /// to another node by dr; otherwise it must name its backend. Other nodes cannot repeat a node
    /// port's pick, because they have no frontend for this node's address.
    #[inline(always)]
    pub fn is_agreed(self) -> bool {
        self.0 & (Self::IS_PRIVATE | Self::AT_NODE_PORT) == 0
    }

    /// Whether the packet is for a node port.
    #[inline(always)]
    pub fn is_at_node_port(self) -> bool {
        self.0 & Self::AT_NODE_PORT != 0
    }

    /// Replaces an empty result by [`no_backend`].
    #[inline(always)]
    pub(super) fn or_no_backend(self, service: &ServiceEntry, is_local: bool) -> Self {
        if self.0 & u64::from(LUT_SLOT_MASK) | self.0 >> Self::REASON_SHIFT == 0 {
            no_backend(service, is_local)
        } else {
            self
        }
    }

    /// The flow's [`TrackEntry::nat_port_be`], or 0 if it has none yet.
    #[inline(always)]
    pub fn nat_port_be(self) -> u16 {
        (self.0 >> Self::NAT_PORT_SHIFT) as u16
    }

    /// Fails with the drop reason, if the result holds one.
    #[inline(always)]
    pub fn refusal(self) -> Result<(), DropReason> {
        match (self.0 >> Self::REASON_SHIFT) as u32 {
            0 => Ok(()),
            Self::NO_LOCAL_BACKEND => Err(DropReason::NoLocalBackend),
            Self::SOURCE_NOT_ALLOWED => Err(DropReason::SourceNotAllowed),
            Self::NAT_EXHAUSTED => Err(DropReason::NatExhausted),
            Self::SERVERS_FULL => Err(DropReason::ServersFull),
            _ => Err(DropReason::NoBackend),
        }
    }

    const NO_LOCAL_BACKEND: u32 = DropReason::NoLocalBackend as u32;
    const SOURCE_NOT_ALLOWED: u32 = DropReason::SourceNotAllowed as u32;
    const SERVERS_FULL: u32 = DropReason::ServersFull as u32;
    const NAT_EXHAUSTED: u32 = DropReason::NatExhausted as u32;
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

    #[inline(always)]
    pub(super) fn has(&self, one: u32) -> bool {
        self.traits & one != 0
    }

    /// Whether the packet begins a connection.
    #[inline(always)]
    pub(super) fn opens(&self) -> bool {
        self.tcp_flags as u8 & (Tcp::SYN | Tcp::ACK) == Tcp::SYN
    }

    /// Whether the packet comes from the middle of a connection, whose start this node may have
    /// missed.
    #[inline(always)]
    pub(super) fn is_midway(&self) -> bool {
        self.flow.protocol != protocol::UDP && !self.opens()
    }

    /// Whether the flow is tracked regardless of its slot's state.
    #[inline(always)]
    pub(super) fn is_tracked(&self, service: &ServiceEntry) -> bool {
        service.flags & SERVICE_ALL_TRACKED != 0
            || self.has(QUERY_POD | QUERY_HANDED_ON)
            || self.may_be_translated(service)
    }

    /// Whether the flow leaves a mark in the filter of [`recent`](crate::recent) flows.
    #[inline(always)]
    pub(super) fn is_filtered(&self, service: &ServiceEntry) -> bool {
        service.flags & SERVICE_DATAGRAMS != 0 && !self.is_tracked(service)
    }

    /// Whether only local backends count. The pick then uses the list that follows the table.
    #[inline(always)]
    pub(super) fn is_local(&self, service: &ServiceEntry) -> bool {
        if self.traits & (QUERY_POD | QUERY_REMOTE) == QUERY_POD {
            service.keeps_inside(self.has(QUERY_EXTERNAL))
        } else {
            service.flags & SERVICE_EXTERNAL_LOCAL != 0 && !self.has(QUERY_HANDED_ON)
        }
    }

    /// Whether the connection may belong to another node although its service has a local policy:
    /// it began before its VIP moved here, or it was [handed on](QUERY_HANDED_ON).
    #[inline(always)]
    pub(super) fn may_be_remote(&self, service: &ServiceEntry) -> bool {
        service.flags & SERVICE_EXTERNAL_LOCAL != 0
            && self.traits & (QUERY_VIP | QUERY_DR) == QUERY_VIP
            && self.flow.protocol != protocol::UDP
    }

    /// Whether the packet may reach its backend by nat. See [`SERVICE_SERVERS`].
    #[inline(always)]
    pub(super) fn may_be_translated(&self, service: &ServiceEntry) -> bool {
        service.flags & SERVICE_NAT != 0
            || service.flags & SERVICE_SERVERS != 0 && !self.has(QUERY_VIP)
    }

    /// Records that the key belongs to another flow, whose entry must be neither followed nor
    /// replaced.
    #[inline(always)]
    pub(super) fn mark_collision(&mut self) {
        self.traits |= QUERY_COLLISION;
    }

    /// See [`QUERY_STALE`].
    #[inline(always)]
    pub(super) fn mark_stale(&mut self) {
        self.traits |= QUERY_STALE;
    }

    /// Whether the packet may create a flow entry. ICMP errors, resets and colliding flows may not.
    #[inline(always)]
    pub(super) fn may_track(&self) -> bool {
        !self.has(QUERY_ERROR | QUERY_COLLISION) && self.tcp_flags as u8 & Tcp::RST == 0
    }
}

/// This CPU's query.
#[inline(always)]
pub fn current_query() -> Result<&'static mut Query, DropReason> {
    let scratch = scratch::get().ok_or(DropReason::NoBackend)?;
    // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
    Ok(unsafe { &mut (*scratch).query })
}

/// The *saved flow*: the flow of this CPU's query. Stages pass it to each other here, to save
/// stack.
#[inline(always)]
pub fn current_flow() -> Result<&'static mut FlowKey, DropReason> {
    Ok(&mut current_query()?.flow)
}

/// Saves a packet's flow for `stage`, and returns that stage.
#[inline(always)]
pub fn save_flow(flow: &FlowKey, stage: Stage) -> Result<Next, DropReason> {
    *current_flow()? = *flow;
    Ok(stage.into())
}

/// The result for a service without a usable backend. If only local backends count and other nodes
/// have some, the packet is dropped without a reset.
#[inline(always)]
pub(super) fn no_backend(service: &ServiceEntry, is_local: bool) -> Found {
    if is_local && service.lut_length != 0 {
        Found::refused(DropReason::NoLocalBackend)
    } else {
        Found::NO_BACKEND
    }
}
