//! Balances pods' packets for a ClusterIP or for a node port of any node.
//!
//! Such packets exist only if no cgroup program translated the socket: it is in a nested network
//! namespace, in a virtual machine's kernel, or in a pod that redirects its own traffic. Or it
//! is a socket of [`sctp`], whose packets also come here for a VIP and from the node itself. They are
//! balanced like packets for a VIP. The backend's node records the flow and the reply comes from the
//! ClusterIP ([`reply`]), so the client's node translates nothing.
//!
//! A pod may be its own backend (*hairpin*). Kernels reject packets from their own address, so the
//! pod sees the ClusterIP as its client. Its reply to that address is translated and delivered back
//! to it.
//!
//! A backend may be a node, as for the cluster's DNS. The pod's own node receives the packet
//! through its stack, and replies are translated by [`host`](crate::host). Other nodes are reached by
//! nat, like external servers. SCTP cannot use nat, and reaches them as a VIP's packets do.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    DropReason, FlowKey, FrontendKey, NODE_LOCAL, PodEntry, ROUTE_NODE_HOST, protocol,
};

use crate::packed::{Pack, Packed, Refusal, Unpack};
use crate::parse::{self, Packet, Shape};
use crate::rewrite::{self, End, Peer};
use crate::scratch::delivery::Delivery;
use crate::scratch::query::{QUERY_ERROR, QUERY_REMOTE};
use crate::stage::{Next, Stage};
use crate::{
    alias, config, forward, fragment, hold, lookup, nat, node_port, pick, receiver, reply, scratch,
    sctp,
};

/// Sends a local pod's packet to a backend of the service that it addresses, beginning with the
/// stage `first`. A stage of another program may remain.
#[inline(always)]
pub fn balance(skb: *mut __sk_buff, pod: &PodEntry, first: Next) -> Result<Next, Refusal> {
    let mut next = Stage::Forward.into();
    if !first.is(Stage::PodForward) {
        next = pick_backend(skb, pod.vpc, 0)?;
    }
    if next.is(Stage::Forward) {
        if first.is(Stage::PickForPolicy) {
            return Ok(Stage::AdmitBackend.into());
        }
        next = send_to_backend(skb, pod.vpc).unpack_skb_refusal()?;
    }
    Ok(match next.stage()? {
        Stage::Deliver if is_for_node()? => {
            deliver_to_node(skb).unpack()?;
            if pod.alias == 0 {
                Next::PASS
            } else {
                alias::translate(skb, true).unpack_skb()?
            }
        }
        Stage::Deliver if is_hairpin()? => deliver_to_sender(skb)?,
        Stage::Deliver => reply::deliver(skb, false).unpack_skb()?,
        Stage::HairpinReply => deliver_hairpin_reply(skb, pod).unpack_skb()?,
        Stage::DeliverError => reply::deliver_error(skb).unpack_skb()?,
        _ => next,
    })
}

/// Sends a remote pod's packet for a port of this node, or the node's own for a ClusterIP, to a backend.
#[inline(always)]
pub fn balance_remote(skb: *mut __sk_buff) -> Result<Next, Refusal> {
    let traits = if hold::is_from_host(skb) {
        0
    } else {
        QUERY_REMOTE
    };
    match pick_backend(skb, 0, traits)? {
        next if next.is(Stage::Forward) => send_to_backend(skb, 0).unpack_skb_refusal(),
        next => Ok(next),
    }
}

/// Runs [`Stage::NodeService`]: sends a packet of the node's own process to a backend.
#[inline(always)]
pub fn balance_for_node(skb: *mut __sk_buff, fits: u32) -> Result<Next, Refusal> {
    sctp::check_turned_round(skb).unpack()?;
    if fits != 0 {
        return Ok(Stage::TooBig.with(fits));
    }
    let mut next = pick_backend(skb, 0, 0)?;
    if next.is(Stage::Forward) {
        next = send_to_backend(skb, 0).unpack_skb_refusal()?;
    }
    if next.is(Stage::Deliver) && is_hairpin()? {
        next = deliver_to_sender(skb)?;
    }
    Ok(next)
}

/// Picks a backend for the packet of a pod in `vpc`, and saves the pick. `traits` are added to the
/// query's.
#[inline(always)]
fn pick_backend(skb: *mut __sk_buff, vpc: u32, traits: u32) -> Result<Next, Refusal> {
    let next = prepare_query(skb, vpc).unpack_skb()?;
    if !next.is(Stage::Resolve) {
        return Ok(next);
    }
    scratch::current_query()?.traits |= traits;
    pick::resolve_saved()
}

/// Finds the packet's service, and fills in the query for the pick.
#[inline(never)]
#[unsafe(export_name = "pod_service_prepare_query")]
extern "C" fn prepare_query(skb: *mut __sk_buff, vpc: u32) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::with_sctp(ctx, vpc)
        .and_then(|packet| try_prepare_query(ctx, &packet))
        .pack()
}

#[inline(always)]
fn try_prepare_query(ctx: &TcContext, packet: &Packet) -> Result<Next, DropReason> {
    let config = config::get()?;
    if packet.flow.source == packet.flow.destination {
        return Ok(Stage::HairpinReply.into());
    }
    let flow = scratch::current_flow()?;
    *flow = flow_of(ctx, packet)?;
    let key = FrontendKey::new(
        flow.vpc,
        flow.destination,
        flow.protocol,
        flow.destination_port_be,
    );
    let frontend = match lookup::exact(config, &key) {
        None => node_port::of_other_node(config, flow),
        found => found,
    };
    let frontend = frontend.ok_or(DropReason::UnknownPort)?;
    pick::prepare_pod_query(ctx, config, frontend, packet)?;
    Ok(Stage::Resolve.into())
}

/// Performs a pending delivery that goes to the packet's own sender.
#[inline(always)]
pub fn deliver_to_sender(skb: *mut __sk_buff) -> Result<Next, DropReason> {
    rewrite_hairpin_source(skb).unpack()?;
    deliver_hairpin(skb).unpack_skb()
}

/// Whether the pending delivery goes to the packet's own sender.
#[inline(always)]
fn is_hairpin() -> Result<bool, DropReason> {
    let (delivery, backend) = reply::delivery()?;
    Ok(delivery.flow.source == backend.address)
}

/// Whether the pending delivery goes to this node itself.
#[inline(always)]
fn is_for_node() -> Result<bool, DropReason> {
    let (_, backend) = reply::delivery()?;
    Ok(config::get()?.is_own(&backend.address))
}

/// Addresses a packet to this node.
#[inline(never)]
#[unsafe(export_name = "pod_service_deliver_to_node")]
extern "C" fn deliver_to_node(skb: *mut __sk_buff) -> Packed {
    try_deliver_to_node(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_deliver_to_node(ctx: &TcContext) -> Result<Next, DropReason> {
    let (Delivery { flow, .. }, backend) = reply::delivery()?;
    let packet = &parse::with_sctp(ctx, flow.vpc)?;
    reply::record_flow(ctx, flow, packet.tcp_flags, backend);
    let service = Peer::of_flow(flow, End::Destination);
    let node = Peer {
        address: backend.address,
        port_be: backend.port_be,
    };
    rewrite::replace(ctx, packet, End::Destination, service, node)?;
    Ok(Next::PASS)
}

/// Replaces the source of a hairpin request by the service's address.
#[inline(never)]
#[unsafe(export_name = "pod_service_rewrite_hairpin_source")]
extern "C" fn rewrite_hairpin_source(skb: *mut __sk_buff) -> Packed {
    try_rewrite_hairpin_source(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_rewrite_hairpin_source(ctx: &TcContext) -> Result<Next, DropReason> {
    let (Delivery { flow, .. }, _) = reply::delivery()?;
    let packet = &parse::of(ctx, flow.vpc)?;
    let client = Peer::of_flow(flow, End::Source);
    let seen = Peer {
        address: flow.destination,
        ..client
    };
    rewrite::replace(ctx, packet, End::Source, client, seen)?;
    Ok(Next::PASS)
}

/// Delivers a hairpin request. It is separate from [`rewrite_hairpin_source`], because the verifier
/// would check every combination of paths through the two rewrites.
#[inline(never)]
#[unsafe(export_name = "pod_service_deliver_hairpin")]
extern "C" fn deliver_hairpin(skb: *mut __sk_buff) -> Packed {
    try_deliver_hairpin(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_deliver_hairpin(ctx: &TcContext) -> Result<Next, DropReason> {
    let (Delivery { flow, .. }, backend) = reply::delivery()?;
    let packet = &parse::with_sctp(ctx, flow.vpc)?;
    let endpoint = lookup::endpoint(flow.vpc, backend.address);
    if endpoint.is_none() && !lookup::is_host_backend(flow, backend) {
        return Err(DropReason::NoEndpoint);
    }
    let service = Peer::of_flow(flow, End::Destination);
    let seen = FlowKey {
        source: service.address,
        ..*flow
    };
    reply::record_flow(ctx, &seen, packet.tcp_flags, backend);
    let pod = Peer {
        address: backend.address,
        port_be: backend.port_be,
    };
    rewrite::replace(ctx, packet, End::Destination, service, pod)?;
    reply::deliver_to(ctx, endpoint)
}

/// Delivers a pod's reply to its own hairpin request.
#[inline(never)]
fn deliver_hairpin_reply(skb: *mut __sk_buff, pod: &PodEntry) -> Packed {
    try_deliver_hairpin_reply(&TcContext::new(skb), pod).pack()
}

#[inline(always)]
fn try_deliver_hairpin_reply(ctx: &TcContext, pod: &PodEntry) -> Result<Next, DropReason> {
    let packet = &parse::with_sctp(ctx, pod.vpc)?;
    let [first, second] = &pod.addresses;
    let own = if packet.family.has(first) {
        first
    } else {
        second
    };
    let endpoint = lookup::endpoint(pod.vpc, *own).ok_or(DropReason::NoEndpoint)?;
    let flow = match packet.shape {
        Shape::Ports => packet.flow,
        Shape::FirstFragment => fragment::first(ctx, packet)?.ok_or(fragment::unknown(packet))?,
        // A later fragment has no ports to rewrite.
        Shape::LaterFragment => packet.flow,
        _ => return Err(DropReason::UnsupportedProtocol),
    };
    let seen = Peer::of_flow(&flow, End::Destination);
    let client = Peer {
        address: *own,
        port_be: seen.port_be,
    };
    rewrite::replace(ctx, packet, End::Destination, seen, client)?;
    receiver::deliver_to_pod(ctx, endpoint)
}

/// The packet's flow, even if the packet has no ports.
#[inline(always)]
fn flow_of(ctx: &TcContext, packet: &Packet) -> Result<FlowKey, DropReason> {
    match packet.shape {
        Shape::Ports => Ok(packet.flow),
        Shape::FirstFragment | Shape::LaterFragment => {
            let flow = fragment::flow(ctx, packet)?.ok_or(fragment::unknown(packet))?;
            fragment::record_ports(ctx, packet, &flow)?;
            Ok(flow)
        }
        Shape::Error => match parse::quoted(ctx, packet)? {
            Some(flow) if flow.destination == packet.flow.destination => Ok(flow),
            _ => Err(DropReason::ForeignError),
        },
        Shape::Options => Err(DropReason::IpOptions),
        _ => Err(DropReason::UnsupportedProtocol),
    }
}

/// Sends the packet to the saved pick. It is separate from [`prepare_query`], because each needs a
/// large stack frame.
#[inline(never)]
#[unsafe(export_name = "pod_service_send_to_backend")]
extern "C" fn send_to_backend(skb: *mut __sk_buff, vpc: u32) -> Packed {
    try_send_to_backend(&TcContext::new(skb), vpc).pack()
}

#[inline(always)]
fn try_send_to_backend(ctx: &TcContext, vpc: u32) -> Result<Next, Refusal> {
    let config = config::get()?;
    let (service_slot, pick) = pick::saved()?;
    // A real server may have this node's address, as a member of the control plane often does.
    if pick.backend.node != NODE_LOCAL
        && config.is_own(&pick.backend.address)
        && scratch::current_query()?.traits & QUERY_ERROR == 0
    {
        let (flow, slot) = (scratch::current_flow()?, pick.found.backend_slot());
        return Ok(reply::prepare_delivery(flow, slot, Stage::Deliver)?);
    }
    if pick.backend.node != NODE_LOCAL
        && let Some(route) = lookup::route(0, pick.backend.address)
        && route.kind == ROUTE_NODE_HOST
        && scratch::current_flow()?.protocol != protocol::SCTP
    {
        nat::prepare_request(scratch::current_flow()?, &pick)?;
        return Ok(Stage::NatRequest.into());
    }
    parse::of(ctx, vpc)
        .and_then(|packet| forward::send_skb(ctx, config, &packet, scratch::current_flow()?, &pick))
        .map_err(|reason| Refusal::of_service(reason, service_slot))
}
