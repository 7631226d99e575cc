//! Direct server return on the backend's node. A request's destination changes from the VIP to the
//! pod. The pod's reply gets the VIP as its source and goes straight to the client.
//!
//! The first request records the VIP in `newcomers`. The entry is copied to `replies` once the pod
//! accepts the flow: it sends a segment without SYN or RST, or the datagrams exceed one request and
//! one reply. Both maps evict the least recently used entry. A flood from spoofed sources therefore
//! evicts only newcomers, and open connections survive any idle time.
//!
//! An entry also outlives its connection. It therefore records which ends have closed, so that it is
//! not taken for a later connection from the same port of the client.

use aya_ebpf::bindings::{__sk_buff, BPF_ANY};
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::masquerade::{
    FLOW_ENDED_BY_CLIENT, FLOW_ENDED_BY_SERVER, has_ended,
};
use fairlead_dataplane_common::{
    BackendEntry, Config, DropReason, EndpointEntry, FLOW_OUTSIDE, FlowEntry, FlowKey, ROUTE_LOCAL,
    ROUTE_PODS, ROUTE_SERVICES, mac, protocol,
};

use crate::frame::{FOR_HOST, Frame, replace_index};
use crate::header::Tcp;
use crate::maps::{BACKENDS, NEWCOMERS, REPLIES};
use crate::packed::{Pack, Packed};
use crate::parse::{self, Family, Packet, Shape};
use crate::rewrite::{self, End, Peer};
use crate::scratch::delivery::Delivery;
use crate::stage::{Next, Stage};
use crate::{config, fragment, kernel, lookup, mss, receiver, scratch, wireguard};

/// Saves a pending delivery for `stage`, and returns that stage.
#[inline(always)]
pub fn prepare_delivery(
    flow: &FlowKey,
    backend_slot: u32,
    stage: Stage,
) -> Result<Next, DropReason> {
    prepare_remote_delivery(flow, backend_slot, mac::SECOND_CHANCES_MAX, 0, stage)
}

/// [`prepare_delivery`] for a packet from the node `sender`, which may be forwarded
/// `chances_left` more times.
#[inline(always)]
pub fn prepare_remote_delivery(
    flow: &FlowKey,
    backend_slot: u32,
    chances_left: u32,
    sender: u32,
    stage: Stage,
) -> Result<Next, DropReason> {
    scratch::current_query()?.delivery = Delivery {
        flow: *flow,
        backend_slot,
        chances_left,
        sender,
    };
    Ok(stage.into())
}

/// The pending delivery and its backend.
#[inline(always)]
pub fn delivery() -> Result<(&'static Delivery, &'static BackendEntry), DropReason> {
    let delivery = &scratch::current_query()?.delivery;
    let backend = BACKENDS
        .get(delivery.backend_slot)
        .ok_or(DropReason::NoEndpoint)?;
    Ok((delivery, backend))
}

/// Performs the pending delivery and records the VIP for replies. With `must_be_known`, a segment
/// from the middle of an unknown connection stays unchanged and yields
/// [`Stage::UnknownConnection`].
#[inline(never)]
#[unsafe(export_name = "reply_deliver")]
pub extern "C" fn deliver(skb: *mut __sk_buff, must_be_known: bool) -> Packed {
    let ctx = &TcContext::new(skb);
    try_deliver(ctx, must_be_known).pack()
}

#[inline(always)]
fn try_deliver(ctx: &TcContext, must_be_known: bool) -> Result<Next, DropReason> {
    let (Delivery { flow, .. }, backend) = delivery()?;
    // No frontend has its backend's address. The entry would look like one of the host's stack, which would then route
    // the replies out of their VPC.
    if backend.vpc != 0 && flow.destination.difference(&backend.address) == 0 {
        return Err(DropReason::UnknownBackend);
    }
    if flow.vpc != backend.vpc && is_posing() != 0 {
        return Err(DropReason::NotEncrypted);
    }
    let packet = &parse::with_sctp(ctx, flow.vpc)?;
    if !packet.family.has(&backend.address) {
        return Err(DropReason::FamilyMismatch);
    }
    // A later fragment has no ports and needs no entry.
    let has_ports = packet.shape != Shape::LaterFragment;
    let is_doubted = must_be_known && has_ports && flow.protocol != protocol::UDP && !packet.opens;
    let endpoint = lookup::endpoint(backend.vpc, backend.address);
    if endpoint.is_none() && !lookup::is_host_backend(flow, backend) {
        // A pod ends before the tables lose its backend, and it may have been only a guess.
        return match is_doubted {
            true => Ok(Stage::UnknownConnection.into()),
            false => Err(DropReason::NoEndpoint),
        };
    }
    // In IPv4 a pod's request is masqueraded. It then has the address of a backend on its node's own network.
    if (packet.family == Family::V6 || endpoint.is_none())
        && flow.source == backend.address
        && flow.vpc | backend.vpc == 0
    {
        return Ok(Stage::Hairpin.into());
    }
    if has_ports {
        let reply = reply_key(flow, backend);
        if !is_known(ctx, &reply, flow, packet.tcp_flags, is_doubted) {
            if is_doubted {
                return Ok(Stage::UnknownConnection.into());
            }
            // A reset gets no reply.
            if packet.tcp_flags & Tcp::RST == 0 {
                insert_newcomer(ctx, &reply, flow, backend);
            }
        }
    }
    let pod = Peer {
        address: backend.address,
        port_be: backend.port_be,
    };
    let vip = Peer::of_flow(flow, End::Destination);
    rewrite::replace(ctx, packet, End::Destination, vip, pod)?;
    deliver_to(ctx, endpoint)
}

/// Returns 1 if encryption is in force, and the pending delivery's client has an address of the backend's VPC, although
/// it is outside. Its entry would lead the backend's replies to that address's owner out of the VPC, and in plain.
#[inline(never)]
#[unsafe(export_name = "reply_is_posing")]
extern "C" fn is_posing() -> u32 {
    if config::get().and_then(wireguard::accept_plain).is_ok() {
        return 0;
    }
    let Ok((Delivery { flow, .. }, backend)) = delivery() else {
        return 0;
    };
    match lookup::route(backend.vpc, flow.source) {
        // A peered default VPC's pods are the outside themselves.
        Some(route) if matches!(route.kind, ROUTE_PODS | ROUTE_LOCAL) => u32::from(route.vpc != 0),
        Some(route) => u32::from(route.kind == ROUTE_SERVICES),
        None => 0,
    }
}

/// Delivers a translated packet to a pod, or to the host's stack if the backend has no `endpoint`.
#[inline(always)]
pub fn deliver_to(ctx: &TcContext, endpoint: Option<&EndpointEntry>) -> Result<Next, DropReason> {
    match endpoint {
        Some(endpoint) => receiver::deliver_to_pod(ctx, endpoint),
        None => {
            replace_index(ctx, FOR_HOST);
            Ok(Next::PASS)
        }
    }
}

/// The packets of one request and its reply. A datagram's source may be spoofed, so only a further
/// datagram from the pod confirms the flow.
const REQUEST_AND_REPLY: u64 = 2;

/// The source that a pod's reply must have.
#[derive(Clone, Copy)]
struct ReplySource {
    vip: Peer,
    /// The client's VPC.
    vpc: u32,
}

/// The source for `flow`, if it is a pod's reply to a VIP's client. Counts the packet. A packet
/// that `confirms` the flow can promote it to `replies`; a SYN-ACK or a reset does not.
#[inline(always)]
fn vip_of(ctx: &TcContext, flow: &FlowKey, tcp_flags: u8, confirms: bool) -> Option<ReplySource> {
    let (entry, is_newcomer) = match REPLIES.get_ptr_mut(flow) {
        Some(entry) => (entry, false),
        None => (NEWCOMERS.get_ptr_mut(flow)?, true),
    };
    // SAFETY: the kernel keeps a removed element readable until the program has ended. A race
    // between CPUs can only lose a count or a mark.
    let entry = unsafe {
        record_packet(entry, ctx.length());
        &mut *entry
    };
    if tcp_flags & Tcp::RST != 0 {
        entry.marks |= FLOW_ENDED_BY_CLIENT | FLOW_ENDED_BY_SERVER;
    } else if tcp_flags & Tcp::FIN != 0 {
        entry.marks |= FLOW_ENDED_BY_SERVER;
    } else if tcp_flags & Tcp::SYN != 0 && has_ended(entry.marks) {
        // A SYN for the VIP would have cleared the marks, so the client has addressed the backend.
        forget(flow);
        return None;
    }
    let is_accepted = flow.protocol != protocol::UDP || entry.packets > REQUEST_AND_REPLY;
    if is_newcomer && confirms && is_accepted {
        // The entry in `newcomers` is left for eviction.
        let _ = REPLIES.insert(flow, &*entry, u64::from(BPF_ANY));
    }
    Some(reply_source(entry, flow.vpc))
}

#[inline(always)]
fn reply_source(entry: &FlowEntry, vpc: u32) -> ReplySource {
    ReplySource {
        vip: Peer {
            address: entry.address,
            port_be: entry.port_be,
        },
        vpc: if entry.marks & FLOW_OUTSIDE == 0 {
            vpc
        } else {
            0
        },
    }
}

/// Delivers an ICMP error about a packet that a local backend sent from the VIP.
#[inline(never)]
#[unsafe(export_name = "reply_deliver_error")]
pub extern "C" fn deliver_error(skb: *mut __sk_buff) -> Packed {
    try_deliver_error(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_deliver_error(ctx: &TcContext) -> Result<Next, DropReason> {
    let (Delivery { flow, .. }, backend) = delivery()?;
    let packet = &parse::of(ctx, flow.vpc)?;
    if packet.flow.destination != flow.destination {
        return Err(DropReason::ForeignError);
    }
    let endpoint = lookup::endpoint(backend.vpc, backend.address);
    if endpoint.is_none() && !lookup::is_host_backend(flow, backend) {
        return Err(DropReason::NoEndpoint);
    }
    let vip = Peer::of_flow(flow, End::Destination);
    let pod = Peer {
        address: backend.address,
        port_be: backend.port_be,
    };
    rewrite::replace_error(ctx, packet, End::Destination, vip, pod)?;
    deliver_to(ctx, endpoint)
}

/// If the packet is a reply to a VIP's client, makes the VIP its source, moves it to the client's
/// VPC and returns true.
#[inline(always)]
pub fn translate(
    ctx: &TcContext,
    config: &Config,
    packet: &mut Packet,
) -> Result<bool, DropReason> {
    let key = packet.flow;
    let confirms = packet.tcp_flags & (Tcp::SYN | Tcp::RST) == 0;
    let Some(ReplySource { vip, vpc }) = vip_of(ctx, &key, packet.tcp_flags, confirms) else {
        return Ok(false);
    };
    let pod = Peer::of_flow(&key, End::Source);
    rewrite::replace(ctx, packet, End::Source, pod, vip)?;
    packet.flow.source = vip.address;
    packet.flow.source_port_be = vip.port_be;
    packet.flow.vpc = vpc;
    if packet.flow.protocol == protocol::TCP
        && mss::is_syn(ctx, packet.family)?
        && let Some(limit) = mss::limit(config, packet.family)
    {
        mss::clamp_skb(ctx, packet.family, limit.into())?;
    }
    Ok(true)
}

/// [`translate`] for a fragment. Returns the packet's VPC afterwards.
#[inline(never)]
#[unsafe(export_name = "reply_translate_fragment")]
pub extern "C" fn translate_fragment(skb: *mut __sk_buff, vpc: u32) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::of(ctx, vpc)
        .and_then(|packet| try_translate_fragment(ctx, &packet))
        .pack()
}

#[inline(always)]
fn try_translate_fragment(ctx: &TcContext, packet: &Packet) -> Result<u32, DropReason> {
    let Some(flow) = fragment::flow(ctx, packet)? else {
        return Ok(packet.flow.vpc);
    };
    let Some(ReplySource { vip, vpc }) = vip_of(ctx, &flow, 0, true) else {
        return Ok(packet.flow.vpc);
    };
    fragment::record_ports(ctx, packet, &flow)?;
    let pod = Peer::of_flow(&flow, End::Source);
    rewrite::replace(ctx, packet, End::Source, pod, vip)?;
    Ok(vpc)
}

/// [`translate_fragment`] for an ICMP error that the pod sends to a VIP's client.
#[inline(never)]
#[unsafe(export_name = "reply_translate_error")]
pub extern "C" fn translate_error(skb: *mut __sk_buff, vpc: u32) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::of(ctx, vpc)
        .and_then(|packet| try_translate_error(ctx, &packet))
        .pack()
}

#[inline(always)]
fn try_translate_error(ctx: &TcContext, packet: &Packet) -> Result<u32, DropReason> {
    // The reverse of the quoted request is the pod's reply flow.
    let Some(flow) = parse::quoted(ctx, packet)? else {
        return Ok(packet.flow.vpc);
    };
    let Some(ReplySource { vip, vpc }) = vip_of(ctx, &flow, 0, false) else {
        return Ok(packet.flow.vpc);
    };
    let pod = Peer::of_flow(&flow, End::Source);
    if packet.flow.source != pod.address {
        return Err(DropReason::ForeignError);
    }
    rewrite::replace_error(ctx, packet, End::Source, pod, vip)?;
    Ok(vpc)
}

/// Updates an entry's timestamp and counters for one packet.
///
/// # Safety
/// `entry` points to a live map element.
#[inline(always)]
pub unsafe fn record_packet(entry: *mut FlowEntry, bytes: u32) {
    // SAFETY: the caller guarantees a valid pointer.
    unsafe {
        (*entry).seen_jiffies = kernel::jiffies();
        (*entry).packets += 1;
        (*entry).bytes += u64::from(bytes);
    }
}

/// The flow in which `backend` replies to `flow`.
#[inline(always)]
pub fn reply_key(flow: &FlowKey, backend: &BackendEntry) -> FlowKey {
    FlowKey {
        source: backend.address,
        destination: flow.source,
        vpc: backend.vpc,
        source_port_be: backend.port_be,
        destination_port_be: flow.source_port_be,
        protocol: flow.protocol,
        padding: [0; 3],
    }
}

/// Records the source from which `backend` must reply to `flow`.
#[inline(always)]
pub fn record_flow(ctx: &TcContext, flow: &FlowKey, tcp_flags: u8, backend: &BackendEntry) {
    let reply = reply_key(flow, backend);
    if !is_known(ctx, &reply, flow, tcp_flags, false) {
        insert_newcomer(ctx, &reply, flow, backend);
    }
}

/// Removes the entries of a `reply` flow.
#[inline(always)]
pub fn forget(reply: &FlowKey) {
    // A lookup takes no lock, and most flows have no entry.
    if has_entry(reply) {
        let _ = REPLIES.remove(reply);
        let _ = NEWCOMERS.remove(reply);
    }
}

/// Whether a `reply` flow has an entry.
#[inline(always)]
pub fn has_entry(reply: &FlowKey) -> bool {
    REPLIES.get_ptr(reply).is_some() || NEWCOMERS.get_ptr(reply).is_some()
}

/// Whether the client of a `reply` flow has addressed a service, and not the pod itself.
#[inline(always)]
pub fn came_by_service(reply: &FlowKey) -> bool {
    let entry = REPLIES.get_ptr(reply).or_else(|| NEWCOMERS.get_ptr(reply));
    // SAFETY: as in `vip_of`.
    entry.is_some_and(|entry| unsafe { (*entry).address.difference(&reply.source) != 0 })
}

/// If a `reply` flow has an entry, makes what its client has addressed the source of `key`, and returns true.
#[inline(always)]
pub fn restore_service(reply: &FlowKey, key: &mut FlowKey) -> bool {
    let Some(entry) = REPLIES.get_ptr(reply).or_else(|| NEWCOMERS.get_ptr(reply)) else {
        return false;
    };
    // SAFETY: as in `vip_of`.
    (key.source, key.source_port_be) = unsafe { ((*entry).address, (*entry).port_be) };
    true
}

/// Records that the host's stack has delivered `flow`. The entry names the flow's own destination, and no backend.
#[inline(always)]
pub fn record_from_stack(ctx: &TcContext, flow: &FlowKey, tcp_flags: u8) {
    let reply = flow.reversed();
    if !is_known(ctx, &reply, flow, tcp_flags, false) && tcp_flags & Tcp::RST == 0 {
        insert(ctx, &reply, flow, 0, 0);
    }
}

/// Whether `flow` was delivered to `backend` before, and its connection is not [over](is_over).
#[inline(always)]
pub fn knows(flow: &FlowKey, backend: &BackendEntry) -> bool {
    let reply = reply_key(flow, backend);
    let entry = REPLIES.get_ptr(reply).or_else(|| NEWCOMERS.get_ptr(reply));
    // SAFETY: as in `vip_of`.
    entry.is_some_and(|entry| unsafe { is_for(&*entry, flow) && !is_over(&*entry) })
}

/// Like [`knows`], but takes the reply flow and records the client's packet. A connection that is
/// over still counts, unless the packet `is_doubted`.
#[inline(always)]
fn is_known(
    ctx: &TcContext,
    reply: &FlowKey,
    flow: &FlowKey,
    tcp_flags: u8,
    is_doubted: bool,
) -> bool {
    let replies = REPLIES.get_ptr_mut(reply);
    let Some(entry) = replies.or_else(|| NEWCOMERS.get_ptr_mut(reply)) else {
        return false;
    };
    // SAFETY: as in `vip_of`.
    let entry = unsafe { &mut *entry };
    if !is_for(entry, flow) {
        // The client now uses the same port for another VIP of the same pod.
        let _ = REPLIES.remove(reply);
        return false;
    }
    if is_over(entry) && is_doubted {
        return false;
    }
    if tcp_flags & Tcp::SYN != 0 {
        entry.marks &= !(FLOW_ENDED_BY_CLIENT | FLOW_ENDED_BY_SERVER);
    } else if tcp_flags & (Tcp::FIN | Tcp::RST) != 0 {
        // Anybody can forge a reset, so it ends only the client's half.
        entry.marks |= FLOW_ENDED_BY_CLIENT;
    }
    // SAFETY: as in `vip_of`.
    unsafe { record_packet(entry, ctx.length()) };
    true
}

/// Whether both ends have closed the entry's connection, and its last segments have passed.
#[inline(always)]
fn is_over(entry: &FlowEntry) -> bool {
    has_ended(entry.marks) && kernel::is_quiet_since(entry.seen_jiffies)
}

#[inline(always)]
fn is_for(entry: &FlowEntry, flow: &FlowKey) -> bool {
    entry.address == flow.destination && entry.port_be == flow.destination_port_be
}

#[inline(always)]
fn insert_newcomer(ctx: &TcContext, reply: &FlowKey, flow: &FlowKey, backend: &BackendEntry) {
    let marks = if flow.vpc == backend.vpc {
        0
    } else {
        FLOW_OUTSIDE
    };
    insert(ctx, reply, flow, marks, backend.id);
}

#[inline(always)]
fn insert(ctx: &TcContext, reply: &FlowKey, flow: &FlowKey, marks: u16, backend: u32) {
    let entry = FlowEntry {
        address: flow.destination,
        port_be: flow.destination_port_be,
        marks,
        backend,
        seen_jiffies: kernel::jiffies(),
        packets: 1,
        bytes: u64::from(ctx.length()),
    };
    // An LRU map evicts when full. If the insert still fails, the reply leaves from the pod's own
    // address and the client resets it, as with any lost state.
    let _ = NEWCOMERS.insert(reply, &entry, u64::from(BPF_ANY));
}
