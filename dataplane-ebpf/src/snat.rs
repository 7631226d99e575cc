//! Masquerading: pods reach the outside from an address of their node or of a NAT gateway, and from
//! an allocated port. The default VPC masquerades only IPv4, because its pods' IPv6 addresses are
//! routable.

mod block;
mod port;
mod source;

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::maps::{
    SNAT_PORT_MAX, SNAT_PORT_MIN, SOURCE_PORT_MIN, USUAL_PORT_MIN,
};
use fairlead_dataplane_common::masquerade::{FLOW_UNREPLIED, after_reply, after_request};
use fairlead_dataplane_common::{
    Address, CONFIG_ADDRESSES, DropReason, FlowEntry, FlowKey, ROUTE_PODS, protocol,
};

pub use self::port::Turns;
pub use self::source::uplink_for;
use crate::frame::Frame;
use crate::header::Tcp;
use crate::maps::{SNAT_IN, SNAT_OUT};
use crate::packed::{Pack, Packed};
use crate::parse::{self, Family, Packet, Shape};
use crate::rewrite::{self, End, Peer};
use crate::stage::Next;
use crate::{config, fragment, inter_node, lookup, receiver, reply, vlan};

/// In place of an index into `next_hops`: use an address of the node.
pub const BY_NODE: u32 = u32::MAX;

/// Replaces the source of a pod in `vpc` by the address of element `gateway` of `next_hops`, or by
/// the node's address for [`BY_NODE`].
#[inline(never)]
#[unsafe(export_name = "snat_masquerade")]
pub extern "C" fn masquerade(skb: *mut __sk_buff, vpc: u32, gateway: u32) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::of(ctx, vpc)
        .and_then(|packet| try_masquerade(ctx, &packet, gateway))
        .pack()
}

#[inline(always)]
fn try_masquerade(ctx: &TcContext, packet: &Packet, gateway: u32) -> Result<Next, DropReason> {
    if packet.flow.protocol == protocol::SCTP {
        return Err(DropReason::SctpNeedsPort);
    }
    let flow = match packet.shape {
        Shape::Ports | Shape::EchoRequest => packet.flow,
        Shape::FirstFragment | Shape::LaterFragment => {
            let flow = fragment::flow(ctx, packet)?.ok_or(fragment::unknown(packet))?;
            fragment::record_ports(ctx, packet, &flow)?;
            flow
        }
        Shape::Options => return Err(DropReason::IpOptions),
        Shape::EchoReply | Shape::Error | Shape::Discovery | Shape::Other => {
            return Err(DropReason::UnsupportedProtocol);
        }
    };
    let config = config::get()?;
    let own = match lookup::next_hop(gateway) {
        Some(hop) => hop.address,
        None if packet.family == Family::V4
            && config.has(CONFIG_ADDRESSES)
            && config.own(true).is_v4() =>
        {
            source::of_flow(&flow, ctx.ifindex(), packet.tcp_flags)
        }
        None => config.own(packet.family == Family::V4),
    };
    if own.is_unspecified() {
        return Err(DropReason::NoRoute);
    }
    let node = source_of(ctx, own, &flow, packet.tcp_flags)?;
    rewrite::replace(
        ctx,
        packet,
        End::Source,
        Peer::of_flow(&flow, End::Source),
        node,
    )?;
    Ok(Next::PASS)
}

/// The masqueraded source for `flow`: `own` and the flow's existing or new port.
#[inline(always)]
fn source_of(
    ctx: &TcContext,
    own: Address,
    flow: &FlowKey,
    tcp_flags: u8,
) -> Result<Peer, DropReason> {
    if let Some(entry) = SNAT_OUT.get_ptr_mut(flow) {
        // SAFETY: the kernel keeps a removed element readable until the program has ended. A race
        // between CPUs can only lose a count.
        let (port_be, seen_jiffies) = unsafe {
            reply::record_packet(entry, ctx.length());
            ((*entry).port_be, (*entry).seen_jiffies)
        };
        if keeps_port(own, flow, port_be, seen_jiffies, tcp_flags) {
            return Ok(Peer {
                address: own,
                port_be,
            });
        }
    }
    if tcp_flags & Tcp::RST != 0 || tcp_flags & (Tcp::SYN | Tcp::ACK) == Tcp::SYN | Tcp::ACK {
        // A reset or a reply to a SYN opens no flow, and the peer would not recognise a new port.
        return Err(DropReason::NotTranslated);
    }
    let port_be = port::allocate(&own, flow, ctx.length()) as u16;
    if port_be == 0 {
        return Err(DropReason::SnatExhausted);
    }
    Ok(Peer {
        address: own,
        port_be,
    })
}

/// Whether `flow` still owns `port_be`. If so, updates the reply entry with the time and the TCP
/// flags.
///
/// A long-idle flow may have lost its port, see [`port`]. The two directions are evicted
/// independently, so a missing reply entry is restored.
#[inline(always)]
fn keeps_port(
    own: Address,
    flow: &FlowKey,
    port_be: u16,
    seen_jiffies: u64,
    tcp_flags: u8,
) -> bool {
    let key = reply_key(own, flow, port_be);
    let Some(entry) = SNAT_IN.get_ptr_mut(&key) else {
        return port::restore(&own, flow, port_be) != 0;
    };
    // SAFETY: as in `source_of`.
    let entry = unsafe { &mut *entry };
    let other = entry.address.difference(&flow.source)
        | u32::from(entry.port_be ^ flow.source_port_be)
        | entry.backend ^ flow.vpc;
    if other != 0 {
        return false;
    }
    entry.seen_jiffies = seen_jiffies;
    if tcp_flags & (Tcp::SYN | Tcp::FIN | Tcp::RST) != 0 {
        entry.marks = after_request(entry.marks, tcp_flags);
    }
    true
}

/// Restores the pod as the destination of a reply, and sends the reply to it. A packet of no
/// masqueraded flow passes to the host.
#[inline(never)]
#[unsafe(export_name = "snat_translate_reply")]
pub extern "C" fn translate_reply(skb: *mut __sk_buff) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::of(ctx, 0)
        .and_then(|packet| try_translate_reply(ctx, packet))
        .pack()
}

#[inline(always)]
fn try_translate_reply(ctx: &TcContext, mut packet: Packet) -> Result<Next, DropReason> {
    let flow = match packet.shape {
        Shape::Ports | Shape::EchoReply => packet.flow,
        Shape::FirstFragment | Shape::LaterFragment => match fragment::flow(ctx, &packet)? {
            Some(flow) => flow,
            None => return Ok(Next::PASS),
        },
        Shape::EchoRequest | Shape::Error | Shape::Discovery | Shape::Other | Shape::Options => {
            return Ok(Next::PASS);
        }
    };
    if !in_range(flow.destination_port_be) {
        return Ok(Next::PASS);
    }
    let Some(entry) = SNAT_IN.get_ptr_mut(&flow) else {
        return Ok(Next::PASS);
    };
    // SAFETY: as in `source_of`.
    let (pod, vpc) = unsafe {
        reply::record_packet(entry, ctx.length());
        let marks = (*entry).marks;
        if marks & FLOW_UNREPLIED != 0 || packet.tcp_flags & (Tcp::FIN | Tcp::RST) != 0 {
            (*entry).marks = after_reply(marks, packet.tcp_flags);
        }
        let pod = Peer {
            address: (*entry).address,
            port_be: (*entry).port_be,
        };
        (pod, (*entry).backend)
    };
    if packet.shape == Shape::FirstFragment {
        fragment::record_ports(ctx, &packet, &flow)?;
    }
    let node = Peer::of_flow(&flow, End::Destination);
    rewrite::replace(ctx, &packet, End::Destination, node, pod)?;
    if let Some(endpoint) = lookup::endpoint(vpc, pod.address) {
        return receiver::deliver_to_pod(ctx, endpoint);
    }
    let config = config::get()?;
    if vpc == 0 && config.is_own(&pod.address) {
        // The client is a host process that used an address which this node announces.
        return Ok(Next::PASS);
    }
    // The client is a remote pod that used this node's gateway.
    let route = lookup::route(vpc, pod.address).filter(|route| route.kind == ROUTE_PODS);
    let node = route.and_then(|route| lookup::node(route.node));
    packet.flow.vpc = vpc;
    vlan::discard(ctx)?;
    inter_node::send_to_node(ctx, config, node.ok_or(DropReason::NoEndpoint)?, &packet)
}

/// The reply direction of `flow` after it is masqueraded to `own` and `port_be`.
#[inline(always)]
fn reply_key(own: Address, flow: &FlowKey, port_be: u16) -> FlowKey {
    let mut key = FlowKey {
        source: flow.destination,
        destination: own,
        vpc: 0,
        source_port_be: flow.destination_port_be,
        destination_port_be: 0,
        protocol: flow.protocol,
        padding: [0; 3],
    };
    set_port(&mut key, port_be);
    key
}

/// Sets the allocated port in a reply key. An echo has its identifier in both ports.
#[inline(always)]
fn set_port(key: &mut FlowKey, port_be: u16) {
    key.destination_port_be = port_be;
    if matches!(key.protocol, protocol::ICMP | protocol::ICMPV6) {
        key.source_port_be = port_be;
    }
}

/// Whether masquerading may have allocated this port.
#[inline(always)]
pub fn in_range(port_be: u16) -> bool {
    // The range needs no upper check.
    const _: () = assert!(SNAT_PORT_MAX == u16::MAX);
    let port = u16::from_be(port_be);
    port >= SNAT_PORT_MIN || port >= SOURCE_PORT_MIN && port::may_be_given(port, USUAL_PORT_MIN)
}

/// Whether `flow`, which is addressed to the node, is the reply direction of a masqueraded flow.
#[inline(always)]
pub fn is_reply(flow: &FlowKey) -> bool {
    in_range(flow.destination_port_be) && SNAT_IN.get_ptr(flow).is_some()
}

const EMPTY: FlowEntry = FlowEntry {
    address: Address::UNSPECIFIED,
    port_be: 0,
    marks: 0,
    backend: 0,
    seen_jiffies: 0,
    packets: 0,
    bytes: 0,
};
