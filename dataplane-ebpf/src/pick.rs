//! Picks the backend for a packet or a socket.
//!
//! Usually the flow's hash selects one table element, which names the backend. [`track`] handles
//! all other cases.

use core::hint;
use fairlead_dataplane_common::{
    Address, BACKEND_EMPTY, BackendEntry, Config, DropReason, FRONTEND_EVERY_NODE,
    FRONTEND_EXTERNAL, FRONTEND_NODE_PORT, FlowKey, LUT_EMPTY, LUT_SLOT_MASK, LUT_STATE_MASK,
    NODE_LOCAL, SERVICE_ALL_TRACKED, SERVICE_COOKIES, SERVICE_DATAGRAMS, SERVICE_DESTINATION_HASH,
    SERVICE_EXTERNAL_LOCAL, SERVICE_GUARDED, SERVICE_NAT, SERVICE_NODE_POLICY, SERVICE_QUIC,
    SERVICE_SERVERS, SERVICE_SLOW, SERVICE_SLOW_FOR_SOCKETS, SERVICE_SOURCE_HASH,
    SERVICE_SOURCE_RANGES, ServiceEntry, hash,
};

use crate::found::Found;
use crate::frame::{Frame, is_dr_frame};
use crate::frontend::Frontend;
use crate::maps::{BACKENDS, SERVICES};
use crate::packed::Refusal;
use crate::parse::{Packet, Shape};
use crate::scratch::query::{
    QUERY_DR, QUERY_ERROR, QUERY_EXTERNAL, QUERY_POD, QUERY_QUIC, QUERY_SIDE, QUERY_VIP, QUERY_XDP,
};
use crate::stage::{Next, Stage};
use crate::track::{self, SocketQuery};
use crate::wire::{opaque, opaque32};
use crate::{guard, lookup, quic, recent, reset, scratch};

/// The backend that was picked for a packet.
#[derive(Clone, Copy)]
pub struct Pick {
    /// The service that the packet is for.
    pub service: &'static ServiceEntry,
    /// The backend.
    pub backend: &'static BackendEntry,
    /// The hash of the packet's flow.
    pub hash: u32,
    /// The backend's slot and the flags of the pick.
    pub found: Found,
}

/// The outcome for a packet whose service is known.
pub enum Choice {
    /// The packet goes to a backend.
    Send(Pick),
    /// No backend takes the packet. See [`reset`](crate::reset).
    Refuse,
}

/// How far a [`TableRead`] decides a packet.
pub enum Decision {
    /// The backend is known.
    Found(Found),
    /// The packet needs [`prepare_query`] and [`resolve`].
    Query,
    /// The packet needs [`prepare_query`], [`quic::mark_query`] and [`track::quic::resolve`].
    Quic,
    /// The packet is for a node port, and the node's policies must allow it first. Only TC has their maps.
    Policies,
}

/// The result of hashing a flow and reading one table element. It decides most packets.
pub struct TableRead {
    /// The service that the packet is for.
    pub service: &'static ServiceEntry,
    /// [`hash::wide`] of the packet's flow.
    wide_hash: u64,
    /// The element of the table.
    element: u32,
}

/// Reads the table element for `flow`: the packet's own flow, or the one that an ICMP error is
/// about.
#[inline(always)]
pub fn read_table(
    config: &Config,
    frontend: Frontend,
    flow: &FlowKey,
) -> Result<TableRead, Refusal> {
    let wide_hash = hash::wide(&config.seed, flow);
    let index = ServiceEntry::index(config.bank, frontend.service());
    let service = SERVICES.get(index).ok_or(Refusal::of_service(
        DropReason::NoBackend,
        frontend.service(),
    ))?;
    Ok(TableRead {
        service,
        wide_hash,
        element: element(service.lut_index(hash::narrow(wide_hash))).unwrap_or(LUT_EMPTY),
    })
}

impl TableRead {
    /// The pick, unless the packet needs [`prepare_query`] and [`resolve`]. Three kinds do not: a
    /// segment at a stable slot of a plain service, a datagram there whose flow is marked as
    /// [`recent`], and a packet from the middle of a tracked flow. Fails if a [`guard`] drops the packet.
    #[inline(always)]
    pub fn decide<F: Frame>(
        &self,
        frame: &F,
        config: &Config,
        frontend: Frontend,
        packet: &Packet,
        flow: &FlowKey,
    ) -> Result<Decision, Refusal> {
        let flags = tracking_flags(frontend) | SERVICE_DATAGRAMS | SERVICE_NODE_POLICY;
        let obstacles = self.service.flags & (flags | SERVICE_GUARDED | SERVICE_COOKIES)
            | self.element & LUT_STATE_MASK;
        if obstacles == 0 {
            return Ok(Decision::Found(Found::plain(self.element, packet.opens)));
        }
        // The compiler then spills registers from here on, and not for a plain segment.
        hint::cold_path();
        // It would also keep the operands of `obstacles` on the stack.
        let obstacles = opaque32(obstacles);
        if obstacles & (SERVICE_GUARDED | SERVICE_NODE_POLICY | SERVICE_QUIC) != 0 {
            if obstacles & SERVICE_GUARDED != 0 {
                guard::check_service::<F>(config, frontend.service(), packet, &flow.source)?;
                if obstacles == SERVICE_GUARDED {
                    return Ok(Decision::Found(Found::plain(self.element, packet.opens)));
                }
            }
            if obstacles & SERVICE_NODE_POLICY != 0 && frontend.flags() & FRONTEND_EVERY_NODE != 0 {
                return Ok(Decision::Policies);
            }
            if obstacles & SERVICE_QUIC != 0 {
                let found = quic::decide(frame, self.service, obstacles, packet);
                return Ok(found.map_or(Decision::Quic, Decision::Found));
            }
        }
        // Only a SYN in XDP can get a cookie.
        let can_send_cookie = F::IS_XDP && packet.opens;
        let cleared = if can_send_cookie {
            SERVICE_GUARDED
        } else {
            SERVICE_GUARDED | SERVICE_COOKIES
        };
        let obstacles = obstacles & !(cleared | SERVICE_NODE_POLICY);
        let found = self.decide_despite(obstacles, frame, packet, flow);
        Ok(found.map_or(Decision::Query, Decision::Found))
    }

    /// Whether the service may use [cookies](crate::cookie).
    #[inline(always)]
    pub fn has_cookies(&self) -> bool {
        self.service.flags & SERVICE_COOKIES != 0
    }

    /// [`Self::decide`] for a packet that the guards have admitted.
    #[inline(always)]
    fn decide_despite<F: Frame>(
        &self,
        obstacles: u32,
        frame: &F,
        packet: &Packet,
        flow: &FlowKey,
    ) -> Option<Found> {
        if obstacles == 0 {
            Some(Found::plain(self.element, packet.opens))
        } else if obstacles == SERVICE_DATAGRAMS {
            recent::is_marked(opaque(self.wide_hash)).then_some(Found::plain(self.element, false))
        } else if self.is_decided_by_entry(obstacles)
            && packet.is_plain()
            && !is_dr_frame(frame).ok()?
        {
            let bytes = packet.frame_length();
            track::follow_established(frame, opaque(self.wide_hash), flow, self.service, bytes)
        } else {
            None
        }
    }

    /// Whether a flow entry, if there is one, settles all these `obstacles`.
    #[inline(always)]
    fn is_decided_by_entry(&self, obstacles: u32) -> bool {
        const NEEDS_MORE: u32 =
            SERVICE_NAT | SERVICE_SERVERS | SERVICE_SOURCE_RANGES | SERVICE_EXTERNAL_LOCAL;
        const OTHER_HASH: u32 = SERVICE_SOURCE_HASH | SERVICE_DESTINATION_HASH;
        // With another hash, the element is not that of the packet's slot.
        let has_moved = obstacles & LUT_STATE_MASK != 0 && obstacles & OTHER_HASH == 0;
        obstacles & NEEDS_MORE == 0
            && (obstacles & SERVICE_ALL_TRACKED != 0 || has_moved)
            && self.element != LUT_EMPTY
    }
}

/// Fills in this CPU's [`Query`](scratch::query::Query) for the packet.
#[inline(always)]
pub fn prepare_query<F: Frame>(
    frame: &F,
    config: &Config,
    frontend: Frontend,
    packet: &Packet,
    flow: &FlowKey,
    table: &TableRead,
) -> Result<(), DropReason> {
    let query = scratch::current_query()?;
    let index = ServiceEntry::index(config.bank, frontend.service());
    query.set_flow(flow, table.wide_hash, index);
    query.bytes = packet.frame_length();
    query.traits = traits(frame, frontend, packet)?;
    query.tcp_flags = packet.tcp_flags.into();
    query.ifindex = frame.ifindex();
    Ok(())
}

/// Resolves the query that [`prepare_query`] has filled in.
#[inline(always)]
pub fn resolve(frontend: Frontend) -> Result<Found, Refusal> {
    accept(frontend, Found::of(track::resolve()))
}

/// Fails if the result of a query is a refusal.
#[inline(always)]
pub fn accept(frontend: Frontend, found: Found) -> Result<Found, Refusal> {
    found
        .refusal()
        .map_err(|reason| Refusal::of_service(reason, frontend.service()))?;
    Ok(found)
}

/// Completes the pick that was `found`.
#[inline(always)]
pub fn choose(frontend: Frontend, table: &TableRead, found: Found) -> Choice {
    let Some(backend) = backend(found.backend_slot()) else {
        return Choice::Refuse;
    };
    Choice::Send(Pick {
        service: table.service,
        backend,
        hash: hash::narrow(table.wide_hash),
        found: found.at_frontend(frontend.flags()),
    })
}

/// [`prepare_query`] for a pod's saved flow to a ClusterIP or a node port. Every such flow is
/// tracked: only this node balances it, and it must keep its backend when the table changes.
#[inline(always)]
pub fn prepare_pod_query<F: Frame>(
    frame: &F,
    config: &Config,
    frontend: Frontend,
    packet: &Packet,
) -> Result<(), DropReason> {
    let query = scratch::current_query()?;
    let wide_hash = hash::wide(&config.seed, &query.flow);
    query.key = wide_hash;
    query.hash = hash::narrow(wide_hash);
    query.service_index = ServiceEntry::index(config.bank, frontend.service());
    query.bytes = packet.frame_length();
    query.tcp_flags = packet.tcp_flags.into();
    query.ifindex = frame.ifindex();
    query.traits = QUERY_POD;
    if is_external(frontend) {
        query.traits |= QUERY_EXTERNAL;
    }
    if packet.shape == Shape::Error {
        query.traits |= QUERY_ERROR;
    }
    Ok(())
}

/// Runs [`Stage::Resolve`]: resolves the query, and saves the pick like [`save`].
#[inline(always)]
pub fn resolve_saved() -> Result<Next, Refusal> {
    let query = scratch::current_query()?;
    let found = Found::of(if query.has(QUERY_QUIC) {
        track::quic::resolve()
    } else {
        track::resolve()
    });
    let service_slot = ServiceEntry::slot(query.service_index);
    found
        .refusal()
        .map_err(|reason| Refusal::of_service(reason, service_slot))?;
    if backend(found.backend_slot()).is_none() {
        reset::prepare(service_slot)?;
        return Ok(Stage::Reset.into());
    }
    // A pod's query counts as one at a node port: no real server has the address, so it needs nat.
    query.found = if query.traits & QUERY_VIP == 0 {
        found.at_frontend(FRONTEND_NODE_PORT)
    } else {
        found
    };
    Ok(Stage::Forward.into())
}

/// Whether a frontend has an external address. No traffic policy applies to this node's clients
/// there: the internal policy covers ClusterIPs, and the external policy covers other machines.
#[inline(always)]
fn is_external(frontend: Frontend) -> bool {
    frontend.flags() & FRONTEND_EXTERNAL != 0
}

/// The service flags that force a query at this frontend.
#[inline(always)]
fn tracking_flags(frontend: Frontend) -> u32 {
    const SHIFT: u32 = SERVICE_SERVERS.trailing_zeros() - FRONTEND_NODE_PORT.trailing_zeros();
    SERVICE_SLOW | (frontend.flags() & FRONTEND_NODE_PORT) << SHIFT
}

/// Saves a pick for a later stage, which reads it with [`saved`].
#[inline(always)]
pub fn save(config: &Config, frontend: Frontend, pick: &Pick) -> Result<(), DropReason> {
    let query = scratch::current_query()?;
    query.hash = pick.hash;
    query.service_index = ServiceEntry::index(config.bank, frontend.service());
    query.found = pick.found;
    Ok(())
}

/// The service slot and the pick that [`save`] stored.
#[inline(always)]
pub fn saved() -> Result<(u32, Pick), DropReason> {
    let query = scratch::current_query()?;
    let pick = Pick {
        service: SERVICES
            .get(query.service_index)
            .ok_or(DropReason::NoBackend)?,
        backend: backend(query.found.backend_slot()).ok_or(DropReason::NoBackend)?,
        hash: query.hash,
        found: query.found,
    };
    Ok((ServiceEntry::slot(query.service_index), pick))
}

/// The packet's `QUERY_*` flags.
#[inline(always)]
fn traits<F: Frame>(frame: &F, frontend: Frontend, packet: &Packet) -> Result<u32, DropReason> {
    let mut traits = 0;
    if is_dr_frame(frame)? {
        traits |= QUERY_DR;
    }
    if packet.shape == Shape::Error {
        traits |= QUERY_ERROR;
    }
    if frontend.flags() & FRONTEND_NODE_PORT == 0 {
        traits |= QUERY_VIP;
    }
    if F::IS_XDP {
        traits |= QUERY_XDP;
    }
    if frame.is_from_side() {
        traits |= QUERY_SIDE;
    }
    Ok(traits)
}

/// The slot of a local backend for a dr frame, which must not be forwarded again: the picked
/// backend if it is local, otherwise another local backend of the service.
#[inline(always)]
pub fn local(pick: &Pick) -> Result<u32, DropReason> {
    if pick.backend.node == NODE_LOCAL {
        return Ok(pick.found.backend_slot());
    }
    let slot = element(pick.service.local_index(pick.hash)).ok_or(DropReason::NoLocalBackend)?;
    match backend(slot) {
        Some(backend) if backend.node == NODE_LOCAL => Ok(slot & LUT_SLOT_MASK),
        _ => Err(DropReason::NoLocalBackend),
    }
}

/// A local socket that addresses a service.
pub struct SocketClient {
    /// The hash of the socket and its destination.
    pub hash: u32,
    /// The cookie of the socket's network namespace.
    pub netns_cookie: u64,
    /// The service's address.
    pub destination: Address,
    /// Whether the socket connects. Otherwise each datagram gets its own pick.
    pub connects: bool,
}

/// Picks the backend for a socket. Returns its slot and its entry.
#[inline(always)]
pub fn for_socket(
    config: &Config,
    frontend: Frontend,
    client: &SocketClient,
) -> Result<(u32, &'static BackendEntry), Refusal> {
    let refused = |reason| Refusal::of_service(reason, frontend.service());
    let index = ServiceEntry::index(config.bank, frontend.service());
    let service = SERVICES.get(index).ok_or(refused(DropReason::NoBackend))?;
    let mut slot = element(service.lut_index(client.hash)).ok_or(refused(DropReason::NoBackend))?;
    if service.flags & SERVICE_SLOW_FOR_SOCKETS != 0 {
        let cookie = client.netns_cookie;
        let query = SocketQuery {
            client: Address {
                words: [0, 0, (cookie >> 32) as u32, cookie as u32],
            },
            destination: client.destination,
            hash: client.hash,
            service_index: index,
            connects: client.connects.into(),
            is_external: is_external(frontend).into(),
        };
        let found = track::resolve_socket(&query);
        found.refusal().map_err(refused)?;
        slot = found.backend_slot();
    }
    match backend(slot) {
        Some(backend) => Ok((slot & LUT_SLOT_MASK, backend)),
        None => Err(refused(DropReason::NoBackend)),
    }
}

#[inline(always)]
fn element(index: Option<u32>) -> Option<u32> {
    lookup::element(index?)
}

/// The backend that an element of the LUT names.
#[inline(always)]
fn backend(element: u32) -> Option<&'static BackendEntry> {
    BACKENDS
        .get(element & LUT_SLOT_MASK)
        .filter(|backend| backend.state != BACKEND_EMPTY)
}
