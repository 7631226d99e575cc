//! SCTP (RFC 9260). An association counts as a connection: [`parse::with_sctp`] gives each packet the TCP flags
//! that its first chunk stands for, so flow entries, policies and second chances need no other states.
//!
//! SCTP's CRC32c covers the ports, but no pseudo header. Addresses may therefore change and ports may
//! not, which rules out nat, masquerading and node ports.
//!
//! XDP leaves SCTP to TC. The cgroup programs do not see an SCTP socket connect. A pod's packets for services are balanced at
//! its veth, by [`pod_service`](crate::pod_service). The node's own are turned round at the uplink's
//! egress, and balanced in the same way at its ingress.

use core::hint::cold_path;

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    Address, DropReason, FRONTEND_ADDRESS, FlowKey, FrontendKey, ROUTE_PODS, ROUTE_SERVICES, mac,
    protocol,
};

use crate::frame::{Frame, is_forwarded, read};
use crate::header::{Ethernet, Ipv4, Ipv6, NETWORK, Sctp};
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Family};
use crate::rewrite::{self, End};
use crate::stage::{Next, Stage};
use crate::{config, hold, inter_node, kernel, lookup, wireguard};

/// A packet that has turned round is a pod frame of this node id, which no node has. In place of the VPC it has 0, or
/// the length that would fit if the packet is too big.
const TURNED_ROUND: u32 = 0;

/// Whether `flow` is SCTP for a ClusterIP, or for a VIP of the sender's VPC.
#[inline(always)]
pub fn is_for_service(flow: &FlowKey) -> bool {
    if flow.protocol != protocol::SCTP {
        return false;
    }
    cold_path();
    let [first, second, third, fourth] = flow.destination.words;
    is_service(first, second, third, fourth, flow.vpc)
}

#[inline(never)]
#[unsafe(export_name = "sctp_is_service")]
extern "C" fn is_service(first: u32, second: u32, third: u32, fourth: u32, vpc: u32) -> bool {
    let words = [first, second, third, fourth];
    let address = Address { words };
    if lookup::route(vpc, address).is_some_and(|route| route.kind == ROUTE_SERVICES) {
        return true;
    }
    let Ok(config) = config::get() else {
        return false;
    };
    let entry = lookup::exact(config, &FrontendKey::of_address(vpc, address));
    // If an external IP is another node's address, that node also has ports of its own.
    entry.is_some_and(|entry| entry.flags() & FRONTEND_ADDRESS != 0) && !lookup::is_node(address)
}

/// Injects a packet that the node's own process sends to a service at the uplink's ingress.
#[inline(never)]
#[unsafe(export_name = "sctp_turn_round")]
pub extern "C" fn turn_round(skb: *mut __sk_buff) -> Packed {
    try_turn_round(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_turn_round(ctx: &TcContext) -> Result<Next, DropReason> {
    // If both branches read this, the compiler shares a pointer into the context, which the verifier refuses.
    let ifindex = ctx.ifindex();
    let packet = &parse::of(ctx, 0)?;
    let service = packet.flow.destination;
    if packet.flow.source.difference(&service) != 0 {
        return inject(ctx, ifindex, 0);
    }
    // Equal source and destination mark a hairpin reply: the node is its own backend.
    let own = config::get()?.own(service.is_v4());
    rewrite::replace_only_address(ctx, packet.family, End::Destination, service, own)?;
    let uplink = lookup::uplink(ifindex).ok_or(DropReason::NoRoute)?;
    ctx.set_macs(uplink.mac, uplink.mac)?;
    Ok(kernel::redirect_to_ingress(ifindex))
}

/// Whether SCTP follows the IP header. An ICMP error's saved flow has the protocol of its quote.
#[inline(always)]
fn is_carried(ctx: &TcContext, family: Family) -> Result<bool, DropReason> {
    let carried = match family {
        Family::V4 => {
            let ip: Ipv4 = read!(ctx, NETWORK);
            ip.protocol
        }
        Family::V6 => {
            let ip: Ipv6 = read!(ctx, NETWORK);
            ip.next_header
        }
    };
    Ok(carried == protocol::SCTP)
}

/// Whether the packet is an INIT. The result is arbitrary for a later fragment.
#[inline(always)]
pub fn is_init(ctx: &TcContext) -> Result<bool, DropReason> {
    let Some(family) = Family::of(ctx.ethertype()?) else {
        return Ok(false);
    };
    if !is_carried(ctx, family)? {
        return Ok(false);
    }
    let start: Sctp = read!(ctx, family.transport(), else return Ok(false));
    Ok(u32::from(start.chunk) == Sctp::INIT)
}

/// If the node's own SCTP packet is too big for the tunnel to a pod, turns it round for an ICMP error. Otherwise
/// returns [`Next::PASS`]. SCTP has no MSS by which the pod could have asked for smaller packets.
#[inline(always)]
pub fn check_size(ctx: &TcContext, family: Family) -> Result<Next, DropReason> {
    if !is_carried(ctx, family)? {
        return Ok(Next::PASS);
    }
    cold_path();
    turn_round_if_too_big(ctx.skb.skb).unpack_skb()
}

#[inline(never)]
#[unsafe(export_name = "sctp_turn_round_if_too_big")]
extern "C" fn turn_round_if_too_big(skb: *mut __sk_buff) -> Packed {
    try_turn_round_if_too_big(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_turn_round_if_too_big(ctx: &TcContext) -> Result<Next, DropReason> {
    let packet = &parse::of(ctx, 0)?;
    let route = lookup::route(0, packet.flow.destination).filter(|route| route.kind == ROUTE_PODS);
    let Some(node) = route.and_then(|route| lookup::node(route.node)) else {
        return Ok(Next::PASS);
    };
    match inter_node::exceeded_mtu(ctx, config::get()?, node, packet)? {
        Some(fits) if !is_forwarded(ctx.skb.skb) => inject(ctx, ctx.ifindex(), fits),
        _ => Ok(Next::PASS),
    }
}

#[inline(always)]
fn inject(ctx: &TcContext, ifindex: u32, fits: u32) -> Result<Next, DropReason> {
    let uplink = lookup::uplink(ifindex).ok_or(DropReason::NoRoute)?;
    let mark = mac::of_pods(TURNED_ROUND, fits).ok_or(DropReason::TooBig)?;
    ctx.set_macs(uplink.mac, mark)?;
    wireguard::mark_own(ctx, config::get()?);
    Ok(kernel::redirect_to_ingress(ifindex))
}

/// The stage for a pod frame whose mark has these numbers, and names no other node.
#[inline(always)]
pub fn receive_turned_round(node: u32, fits: u32) -> Result<Next, DropReason> {
    match node {
        TURNED_ROUND => Ok(Stage::NodeService.with(fits)),
        _ => Err(DropReason::UnknownPeer),
    }
}

/// Fails unless the packet is SCTP from this node, as all that turn round are.
#[inline(never)]
#[unsafe(export_name = "sctp_check_turned_round")]
pub extern "C" fn check_turned_round(skb: *mut __sk_buff) -> Packed {
    try_check_turned_round(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_check_turned_round(ctx: &TcContext) -> Result<Next, DropReason> {
    let config = config::get()?;
    wireguard::accept_marked(ctx, config)?;
    let flow = parse::of(ctx, 0)?.flow;
    if flow.protocol == protocol::SCTP && lookup::is_here(config, &flow.source) {
        Ok(Next::PASS)
    } else {
        Err(DropReason::UnknownPeer)
    }
}

/// Sends an ICMP error that is addressed to the sender of the packet that it replaces. After
/// [`turn_round`] or [`hold::turn_around`], that sender is this node.
#[inline(always)]
pub fn send_error_back(ctx: &TcContext) -> Result<Next, DropReason> {
    let ifindex = ctx.ifindex();
    let ethernet: Ethernet = read!(ctx, 0);
    if mac::pods_of(ethernet.destination).is_none_or(|(node, _)| node != TURNED_ROUND)
        && !hold::is_from_host(ctx.skb.skb)
    {
        return Ok(kernel::redirect(ifindex));
    }
    ctx.set_macs(ethernet.source, ethernet.source)?;
    Ok(kernel::redirect_to_ingress(ifindex))
}
