//! Tells how a query's flow is to be tracked, from its traits and its service's flags.

use fairlead_dataplane_common::{
    SERVICE_ALL_TRACKED, SERVICE_DATAGRAMS, SERVICE_EXTERNAL_LOCAL, SERVICE_NAT, SERVICE_SERVERS,
    ServiceEntry, protocol,
};

use crate::header::Tcp;
use crate::scratch::query::{
    QUERY_COLLISION, QUERY_DR, QUERY_ERROR, QUERY_EXTERNAL, QUERY_HANDED_ON, QUERY_POD,
    QUERY_REMOTE, QUERY_SIDE, QUERY_STALE, QUERY_VIP, Query,
};

impl Query {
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
            || self.has(QUERY_SIDE)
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
