//! TC on the host end of a pod's veth: handles the packets that the pod sends.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::bandwidth::POD_LIMITS_EGRESS;
use fairlead_dataplane_common::{
    Address, CONFIG_ADDRESSES, CONFIG_TRANSLATED, CONFIG_VPCS, Config, DropReason, FlowKey,
    PodEntry, ROUTE_GATEWAY, ROUTE_LOCAL, ROUTE_NEXT_HOPS, ROUTE_NODE_HOST, ROUTE_OUTSIDE,
    ROUTE_PODS, ROUTE_SERVICES,
};

use crate::frame::{Frame, leave_to_stack, pull};
use crate::header::{ETHERTYPE_ARP_BE, ETHERTYPE_IPV4_BE, ETHERTYPE_IPV6_BE};
use crate::packed::{Pack, Packed, Refusal, Unpack};
use crate::parse::{self, Family, HEADERS, Packet, Shape};
use crate::stage::{Next, Stage};
use crate::{
    alias, bandwidth, border, config, fib, hop, inter_node, kernel, lookup, mss, node_port,
    pod_service, policy, receiver, reply, scratch, sctp, shortcut, snat, source_ranges,
};

/// ff02::16.
const ALL_MLD_ROUTERS: Address =
    Address::from_bytes([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x16]);

/// Handles a packet that a pod sends. Drops a spoofed source, gives a reply to a VIP's client the
/// VIP as its source, and routes the packet to a local pod, another node, the host or the outside.
/// A stage of another program may remain.
#[inline(always)]
pub fn send(ctx: &TcContext) -> Result<Next, DropReason> {
    pull(ctx, HEADERS)?;
    match ctx.ethertype()? {
        ETHERTYPE_IPV4_BE | ETHERTYPE_IPV6_BE => {}
        ETHERTYPE_ARP_BE => return Ok(Next::PASS),
        _ => return Err(DropReason::UnsupportedFamily),
    }
    let skb = ctx.skb.skb;
    shortcut::save_epoch(ctx);
    let next = shortcut::send(skb).unpack_skb()?;
    if next != Next::PASS {
        return Ok(next);
    }
    let pod = lookup::pod(ctx.ifindex()).ok_or(DropReason::Spoofed)?;
    if let Some(queued) = bandwidth::queue_sent(ctx, pod) {
        return Ok(queued);
    }
    if policy::check_pod_egress(ctx, pod)?.is(Stage::PickForPolicy) {
        // The policy's check has covered the source.
        return Ok(Stage::PickForPolicy.into());
    }
    source_ranges::check_pod(ctx, pod)?;
    let mut next = check_and_route(skb, pod).unpack_skb()?;
    if next.is(Stage::ReplyFragment) {
        let vpc = reply::translate_fragment(skb, pod.vpc).unpack()?;
        next = route_translated(skb, vpc).unpack_skb()?;
    } else if next.is(Stage::ReplyError) {
        let vpc = reply::translate_error(skb, pod.vpc).unpack()?;
        next = route_translated(skb, vpc).unpack_skb()?;
    }
    if next.is(Stage::NextHop) {
        next = hop::forward(skb, false)?;
    }
    let next = match next.stage()? {
        Stage::ToStack => {
            leave_to_stack(ctx);
            return Ok(Next::PASS);
        }
        Stage::LeaveVpc => leave_vpc(skb, pod)?,
        Stage::SnatReply => snat::translate_reply(skb).unpack_skb()?,
        Stage::NodePortReply => node_port::send_reply(skb).unpack_skb()?,
        _ => next,
    };
    if next == Next::PASS {
        return fib::forward(skb, pod).unpack_skb();
    }
    if !next.is(Stage::Admit) && !next.is(Stage::AdmitFlow) {
        return Ok(next);
    }
    let action = policy::admit(ctx, false)?;
    if next.is(Stage::AdmitFlow) {
        shortcut::record_pod_to_pod(skb);
    }
    Ok(action)
}

/// Whether `pod` may use the source of the saved flow.
#[inline(never)]
pub(crate) fn may_send_saved_flow(pod: &PodEntry) -> bool {
    scratch::current_flow().is_ok_and(|FlowKey { source, .. }| {
        pod.owns(source) || lookup::is_router(pod.vpc, *pod.address(source.is_v4()))
    })
}

/// Continues with a local pod's packet for a service, in `tc_balance`.
#[inline(always)]
pub fn send_to_service(ctx: &TcContext, first: Next) -> Result<Next, Refusal> {
    let pod = lookup::pod(ctx.ifindex()).ok_or(DropReason::Spoofed)?;
    match pod_service::balance(ctx.skb.skb, pod, first)? {
        Next::PASS => Ok(fib::forward(ctx.skb.skb, pod).unpack_skb()?),
        next => Ok(policy::admit_or_defer(ctx, next)),
    }
}

/// Sends a packet out of the pod's VPC, with a source address that is valid there.
#[inline(always)]
fn leave_vpc(skb: *mut __sk_buff, pod: &PodEntry) -> Result<Next, DropReason> {
    match border::leave_vpc(skb).unpack_skb()? {
        next if next.is(Stage::ToHost) => return alias::translate(skb, true).unpack_skb(),
        next if next.is(Stage::SnatReply) => return snat::translate_reply(skb).unpack_skb(),
        next if next.is(Stage::Masquerade) => {
            let vpc = scratch::current_flow()?.vpc;
            // Only a service's reply has a source that its pod may not use.
            if vpc != 0 || may_send_saved_flow(pod) || border::keeps_source() == 0 {
                snat::masquerade(skb, vpc, snat::BY_NODE).unpack()?;
            }
        }
        next if next.is(Stage::ToUplink) => {}
        next => return Ok(next),
    }
    border::send_to_uplink(skb).unpack_skb()
}

/// Checks the source, translates a reply to a VIP's client, and routes the packet. Leaves fragments
/// and ICMP errors to their own stages.
#[inline(never)]
fn check_and_route(skb: *mut __sk_buff, pod: &PodEntry) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::with_sctp(ctx, pod.vpc)
        .and_then(|packet| try_check_and_route(ctx, pod, packet))
        .pack()
}

#[inline(always)]
fn try_check_and_route(
    ctx: &TcContext,
    pod: &PodEntry,
    mut packet: Packet,
) -> Result<Next, DropReason> {
    if packet.family == Family::V6 {
        if !pod.has_ipv6() {
            return Err(DropReason::UnsupportedFamily);
        }
        // Link-scoped messages go to the host and no further.
        if packet.shape == Shape::Discovery || is_membership_report(&packet) {
            return Ok(Next::PASS);
        }
    }
    let is_own = pod.owns(&packet.flow.source);
    if !is_own && !lookup::is_router(pod.vpc, *pod.address(packet.family == Family::V4)) {
        return Err(DropReason::Spoofed);
    }
    let config = config::get()?;
    let is_as_sent = match packet.shape {
        Shape::Ports => !reply::translate(ctx, config, &mut packet)?,
        Shape::FirstFragment | Shape::LaterFragment => return Ok(Stage::ReplyFragment.into()),
        Shape::Error => return Ok(Stage::ReplyError.into()),
        _ => true,
    };
    // Only the entry of a flow from the stack leaves the source as it is.
    if !is_as_sent && pod.owns(&packet.flow.source) {
        return Ok(Stage::ToStack.into());
    }
    // A shortcut would lead past the pod's queue.
    let may_cache =
        is_as_sent && shortcut::applies_to(&packet) && pod.flags & POD_LIMITS_EGRESS == 0;
    route(ctx, config, packet, may_cache)
}

/// Routes a fragment or an ICMP error that has its final source.
#[inline(never)]
#[unsafe(export_name = "pod_route_translated")]
extern "C" fn route_translated(skb: *mut __sk_buff, vpc: u32) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::of(ctx, vpc)
        .and_then(|packet| route(ctx, config::get()?, packet, false))
        .pack()
}

/// Routes a pod's packet. If `may_cache`, later packets of the flow may take a [`shortcut`].
#[inline(always)]
fn route(
    ctx: &TcContext,
    config: &Config,
    mut packet: Packet,
    may_cache: bool,
) -> Result<Next, DropReason> {
    let flow = &mut packet.flow;
    // A pod reaches its own node regardless of routes, because DNS and probes depend on it.
    if config.is_own(&flow.destination) {
        // Equal source and destination mark a hairpin reply.
        let is_service = flow.vpc == 0 && node_port::is_local_service(config, flow);
        return if is_service || flow.source == flow.destination {
            Ok(Stage::PodService.into())
        } else {
            without_route(config, flow)
        };
    }
    if sctp::is_for_service(flow) {
        return Ok(Stage::PodService.into());
    }
    let Some(route) = lookup::route(flow.vpc, flow.destination) else {
        // A hairpin reply, to a request for a further address of another node.
        if flow.source == flow.destination {
            return Ok(Stage::PodService.into());
        }
        return without_route(config, flow);
    };
    match route.kind {
        ROUTE_LOCAL => {
            let endpoint =
                lookup::endpoint(route.vpc, flow.destination).ok_or(DropReason::NoEndpoint)?;
            let next = receiver::deliver_to_pod(ctx, endpoint)?;
            Ok(if may_cache {
                Stage::AdmitFlow.into()
            } else {
                next
            })
        }
        // Sockets are translated on connect, so this one is in a network nested in the pod.
        ROUTE_NODE_HOST
            if flow.source == flow.destination || node_port::is_remote_service(config, flow) =>
        {
            Ok(Stage::PodService.into())
        }
        ROUTE_PODS | ROUTE_NODE_HOST => {
            flow.vpc = route.vpc;
            let node = lookup::node(route.node).ok_or(DropReason::NoRoute)?;
            if let Some(fits) = inter_node::exceeded_mtu(ctx, config, node, &packet)? {
                return Ok(Stage::TooBig.with(fits));
            }
            mss::clamp_for(ctx, node, &packet)?;
            if may_cache {
                shortcut::record_pod_to_node(ctx.skb.skb, route.node, route.vpc);
            }
            inter_node::send_to_node(ctx, config, node, &packet)
        }
        // A reply from a node port must leave where the request came in.
        ROUTE_NEXT_HOPS | ROUTE_GATEWAY if lookup::is_here(config, &flow.source) => {
            without_route(config, flow)
        }
        ROUTE_NEXT_HOPS | ROUTE_GATEWAY => scratch::save_flow(flow, Stage::NextHop),
        ROUTE_OUTSIDE => Ok(Next::PASS),
        ROUTE_SERVICES => Ok(Stage::PodService.into()),
        _ => Err(DropReason::NoRoute),
    }
}

/// Handles a packet that has no route in its VPC.
#[inline(always)]
fn without_route(config: &Config, flow: &FlowKey) -> Result<Next, DropReason> {
    let is_for_here = lookup::is_here(config, &flow.destination);
    if !is_for_here && lookup::is_here(config, &flow.source) {
        // This is a reply to a node port's client. The stack rejects incoming packets with a local
        // source (`fib_validate_source` in net/ipv4/fib_frontend.c).
        if config.has(CONFIG_ADDRESSES) {
            return scratch::save_flow(flow, Stage::NodePortReply);
        }
        return Ok(kernel::redirect_by_route(config.uplink_ifindex));
    }
    if is_for_here && flow.vpc == 0 && node_port::is_local_service(config, flow) {
        return Ok(Stage::PodService.into());
    }
    // This may be a reply to a masqueraded pod whose request came back through another node.
    let may_be_reply = is_for_here && snat::in_range(flow.destination_port_be);
    if flow.vpc == 0 && !may_be_reply && !config.has(CONFIG_VPCS | CONFIG_TRANSLATED) {
        return Ok(Next::PASS);
    }
    if flow.vpc == 0 && (config.is_own(&flow.destination) || may_be_reply && snat::is_reply(flow)) {
        // The client may be a masqueraded local pod. If it addressed this pod's floating address,
        // the reply must come from that address.
        let is_floating_reply = config.has(CONFIG_TRANSLATED) && border::is_floating_reply(flow);
        if !is_floating_reply {
            return Ok(Stage::SnatReply.into());
        }
    }
    scratch::save_flow(flow, Stage::LeaveVpc)
}

/// Whether the packet is an MLD report (RFC 3810 §5.2.14). It has a hop-by-hop option and comes
/// from `::`, because the pod has no link-local address.
#[inline(always)]
fn is_membership_report(packet: &Packet) -> bool {
    packet.shape == Shape::Options && packet.flow.destination == ALL_MLD_ROUTERS
}
