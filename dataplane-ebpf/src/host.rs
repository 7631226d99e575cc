//! The host's stack as a party: backends in the node's own network, such as pods with `hostNetwork`
//! and the cluster's DNS, and flows that the stack gives to pods.
//!
//! [`reply`] records and translates a request as for any pod, and then passes it to the host's
//! stack. Such a backend has no veth, so its replies are translated where they leave the stack: at
//! an uplink, or at the veth of a local client.
//!
//! A masqueraded local pod has the host's own address, which the stack refuses as a source. The backend therefore sees
//! the VIP as its client (*hairpin*), and [`return_hairpin`] gives the reply back to the masquerading.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    Address, CONFIG_ADDRESSES, DropReason, FlowKey, PodEntry, ROUTE_NODE_HOST, ROUTE_OUTSIDE,
    SOURCES_VPC, protocol,
};

use crate::frame::{FOR_HOST, Frame, MOVED, has_index, is_forwarded, pull, read, replace_index};
use crate::header::{ETHERTYPE_IPV4_BE, Ipv4, Ipv6, NETWORK, Tcp};
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Family, HEADERS, Packet, Shape};
use crate::rewrite::{self, End, Peer};
use crate::stage::{Next, Stage};
use crate::{config, fib, kernel, lookup, reply, sctp};

/// If `next` passes a service's request to the host's stack, moves it to the interface by which the host reaches the
/// client. A strict check of sources (`rp_filter`, or firewalld's for IPv6) would drop it at any other.
#[inline(always)]
pub fn enter(ctx: &TcContext, next: Next) -> Result<Next, DropReason> {
    if next == Next::PASS && has_index(ctx, FOR_HOST) && config::get()?.has(CONFIG_ADDRESSES) {
        move_request(ctx.skb.skb).unpack_skb()
    } else {
        Ok(next)
    }
}

#[inline(never)]
#[unsafe(export_name = "host_move_request")]
extern "C" fn move_request(skb: *mut __sk_buff) -> Packed {
    try_move_request(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_move_request(ctx: &TcContext) -> Result<Next, DropReason> {
    // SAFETY: the context is the program's own.
    let is_tagged = unsafe { (*ctx.skb.skb).vlan_present != 0 };
    // A tagged frame is left to its VLAN's interface.
    if is_tagged {
        return Ok(Next::PASS);
    }
    let client = if ctx.ethertype()? == ETHERTYPE_IPV4_BE {
        let ip: Ipv4 = read!(ctx, NETWORK);
        Address::from_v4_word(ip.source)
    } else {
        let ip: *mut Ipv6 = ctx.header(NETWORK)?;
        // SAFETY: `header` checked the bounds.
        let (words, _) = unsafe { Ipv6::addresses(ip) };
        Address { words }
    };
    if lookup::route(0, client).is_some_and(|route| route.kind != ROUTE_OUTSIDE) {
        return Ok(Next::PASS);
    }
    let ifindex = if client.is_v4() {
        let usual = config::get()?.uplink_ifindex;
        lookup::route(SOURCES_VPC, client).map_or(usual, |way| way.vpc)
    } else {
        fib::interface_to_v6(ctx, &client)
    };
    if ifindex == ctx.ifindex() {
        return Ok(Next::PASS);
    }
    let Some(interface) = lookup::uplink(ifindex) else {
        return Ok(Next::PASS);
    };
    ctx.set_macs(interface.mac, interface.mac)?;
    replace_index(ctx, MOVED);
    Ok(kernel::redirect_to_ingress(ifindex))
}

/// Handles a packet whose `flow` addresses the host itself and no service. If it may begin a flow,
/// removes the entry that an earlier flow from the same port has left by way of a service.
#[inline(always)]
pub fn receive_directly(ctx: &TcContext, flow: &FlowKey) -> Result<(), DropReason> {
    let may_begin = match flow.protocol {
        protocol::TCP => has_syn(ctx)?,
        other => other == protocol::UDP || parse::is_sctp(other) && sctp::is_init(ctx)?,
    };
    if may_begin {
        reply::forget(&flow.reversed());
    }
    Ok(())
}

/// Whether a TCP packet has the flag SYN. The result is arbitrary if the packet shows no ports.
#[inline(always)]
fn has_syn(ctx: &TcContext) -> Result<bool, DropReason> {
    let Some(family) = Family::of(ctx.ethertype()?) else {
        return Ok(false);
    };
    let tcp: Tcp = read!(ctx, family.transport(), else return Ok(false));
    Ok(tcp.flags & Tcp::SYN != 0)
}

/// Notes a flow that the host's stack gives to `pod` from an address outside the node and the cluster. The stack has
/// forwarded it, or a firewall rule has changed its source. The replies must pass its connection tracking too.
#[inline(always)]
pub fn note_foreign_source(ctx: &TcContext, pod: Option<&PodEntry>) {
    if pod.is_some_and(|pod| pod.vpc == 0) {
        note_source(ctx.skb.skb);
    }
}

#[inline(never)]
#[unsafe(export_name = "host_note_source")]
extern "C" fn note_source(skb: *mut __sk_buff) -> Packed {
    try_note_source(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_note_source(ctx: &TcContext) -> Result<Next, DropReason> {
    pull(ctx, HEADERS)?;
    let packet = &parse::with_sctp(ctx, 0)?;
    let flow = &packet.flow;
    if packet.shape == Shape::Ports
        && !lookup::is_here(config::get()?, &flow.source)
        && lookup::route(0, flow.source)
            .is_none_or(|route| !route.is_inside() && route.kind != ROUTE_NODE_HOST)
    {
        reply::record_from_stack(ctx, flow, packet.tcp_flags);
    }
    Ok(Next::PASS)
}

/// If the host's stack replies to a service's client, restores the service's address as the source. Returns
/// [`Stage::Reroute`] if the host's rules may choose another interface for that address, and [`Stage::HairpinReply`]
/// if the client has that address too.
#[inline(always)]
pub fn send(ctx: &TcContext) -> Result<Next, DropReason> {
    let skb = ctx.skb.skb;
    let is_forwarded = is_forwarded(skb);
    pull(ctx, HEADERS)?;
    if is_forwarded || Family::of(ctx.ethertype()?).is_none() {
        return Ok(Next::PASS);
    }
    // A fragment or an error that cannot be read is no reply, and leaves unchanged.
    let next = translate_reply(skb).unpack_skb()?;
    if next.is(Stage::ReplyFragment) {
        reply::translate_fragment(skb, 0);
    } else if next.is(Stage::ReplyError) {
        reply::translate_error(skb, 0);
    } else {
        return Ok(next);
    }
    Ok(Next::PASS)
}

/// Runs [`Stage::HairpinReply`] at an uplink: addresses the reply to the node, and injects it at the ingress.
#[inline(never)]
#[unsafe(export_name = "host_return_hairpin")]
pub extern "C" fn return_hairpin(skb: *mut __sk_buff) -> Packed {
    try_return_hairpin(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_return_hairpin(ctx: &TcContext) -> Result<Next, DropReason> {
    let ifindex = ctx.ifindex();
    let packet = &parse::of(ctx, 0)?;
    let seen = Peer::of_flow(&packet.flow, End::Destination);
    let client = Peer {
        address: config::get()?.own(packet.family == Family::V4),
        ..seen
    };
    rewrite::replace(ctx, packet, End::Destination, seen, client)?;
    let uplink = lookup::uplink(ifindex).ok_or(DropReason::NoRoute)?;
    ctx.set_macs(uplink.mac, uplink.mac)?;
    Ok(kernel::redirect_to_ingress(ifindex))
}

/// [`send`] at a pod's veth, where the packet's way is settled.
#[inline(always)]
pub fn send_to_pod(ctx: &TcContext) -> Result<Next, DropReason> {
    send(ctx).map(|_| Next::PASS)
}

/// Translates a reply with ports. Leaves fragments and ICMP errors to their own stages.
#[inline(never)]
#[unsafe(export_name = "host_translate_reply")]
extern "C" fn translate_reply(skb: *mut __sk_buff) -> Packed {
    let ctx = &TcContext::new(skb);
    // Nodes are in the default network.
    parse::with_sctp(ctx, 0)
        .and_then(|packet| try_translate_reply(ctx, packet))
        .pack()
}

#[inline(always)]
fn try_translate_reply(ctx: &TcContext, mut packet: Packet) -> Result<Next, DropReason> {
    let config = config::get()?;
    if !config.is_own(&packet.flow.source) {
        return Ok(Next::PASS);
    }
    match packet.shape {
        Shape::Ports => {
            if !reply::translate(ctx, config, &mut packet)? {
                return Ok(Next::PASS);
            }
            let flow = &packet.flow;
            // SCTP turns round with the node's other packets for services.
            let is_hairpin = flow.source == flow.destination && flow.protocol != protocol::SCTP;
            Ok(if is_hairpin {
                Stage::HairpinReply.into()
            } else if config.has(CONFIG_ADDRESSES) {
                Stage::Reroute.into()
            } else {
                Next::PASS
            })
        }
        Shape::FirstFragment | Shape::LaterFragment => Ok(Stage::ReplyFragment.into()),
        Shape::Error => Ok(Stage::ReplyError.into()),
        _ => Ok(Next::PASS),
    }
}
