//! Finds the flow of a packet that the uplink received, and sorts the packets that match no
//! frontend.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    CONFIG_ADDRESSES, CONFIG_VPCS, Config, DropReason, FRONTEND_ADDRESS, FRONTEND_HERE, FlowKey,
};

use crate::frame::{Frame, read};
use crate::header::Ethernet;
use crate::packed::{Pack, Packed};
use crate::parse::{self, Family, Packet, Shape};
use crate::stage::{Next, Stage};
use crate::{
    config, fragment, hold, host, lookup, nat, node_port, receiver, replication, scratch, snat,
    wireguard,
};

/// Finds and saves the packet's flow, even if the packet has no ports.
#[inline(never)]
#[unsafe(export_name = "uplink_find_flow")]
pub extern "C" fn find_flow(skb: *mut __sk_buff) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::with_sctp(ctx, 0)
        .and_then(|packet| try_find_flow(ctx, &packet, scratch::current_flow()?))
        .pack()
}

#[inline(always)]
fn try_find_flow(ctx: &TcContext, packet: &Packet, flow: &mut FlowKey) -> Result<Next, DropReason> {
    *flow = packet.flow;
    if packet.shape == Shape::Ports {
        return Ok(Stage::Balance.into());
    }
    if packet.shape == Shape::Discovery {
        return Ok(Stage::Discovery.into());
    }
    let config = config::get()?;
    let role = lookup::address_role(config, packet.flow.vpc, packet.flow.destination);
    let is_vip = role & FRONTEND_ADDRESS != 0;
    let is_for_node = role & FRONTEND_HERE != 0 || config.is_own(&packet.flow.destination);
    let is_in_transit = nat::is_gateway(config)
        && matches!(
            packet.shape,
            Shape::FirstFragment | Shape::LaterFragment | Shape::Error
        );
    if !is_vip && !is_for_node && !is_in_transit {
        return to_pod(ctx, config, &packet.flow);
    }
    match packet.shape {
        Shape::FirstFragment | Shape::LaterFragment => match fragment::flow(ctx, packet)? {
            Some(found) => {
                *flow = found;
                if lookup::external(config, flow).is_some() {
                    fragment::record_ports(ctx, packet, flow)?;
                }
            }
            None if is_vip => return Err(fragment::unknown(packet)),
            None => {}
        },
        Shape::Error if is_vip => {
            *flow = parse::quoted(ctx, packet)?.ok_or(DropReason::ForeignError)?;
            if flow.destination != packet.flow.destination
                || lookup::external(config, flow).is_none()
            {
                return Err(DropReason::ForeignError);
            }
        }
        Shape::Error => {
            // The error may be about a flow that was translated or balanced at the node's address.
            let Ok(Some(quoted)) = parse::quoted(ctx, packet) else {
                return Ok(Next::PASS);
            };
            if quoted.destination == packet.flow.destination {
                *flow = quoted;
            }
        }
        Shape::EchoRequest if is_vip => return Ok(Stage::Echo.into()),
        Shape::Options if is_vip => {
            return match packet.family {
                Family::V4 => Ok(Stage::StripOptions.into()),
                Family::V6 => Err(DropReason::IpOptions),
            };
        }
        _ if is_vip => return Err(DropReason::UnsupportedProtocol),
        _ => {}
    }
    Ok(Stage::Balance.into())
}

/// Classifies a packet that matches no frontend: a reply in a translated flow, a packet for a local
/// pod, or one for the host.
#[inline(never)]
#[unsafe(export_name = "uplink_without_service")]
pub extern "C" fn without_service(skb: *mut __sk_buff) -> Packed {
    try_without_service(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_without_service(ctx: &TcContext) -> Result<Next, DropReason> {
    let config = config::get()?;
    let flow = scratch::current_flow()?;
    if !config.is_own(&flow.destination) {
        return if config.has(CONFIG_ADDRESSES) && snat::is_reply(flow) {
            Ok(Stage::SnatReply.into())
        } else if lookup::is_vip(config, flow.vpc, flow.destination) {
            Err(DropReason::UnknownPort)
        } else if nat::may_be_other_reply(config, flow) {
            nat::prepare_reply(flow).map(|()| Stage::NatReply.into())
        } else {
            to_pod(ctx, config, flow)
        };
    }
    wireguard::accept_for_host(ctx, config, flow)?;
    if nat::is_port(flow.destination_port_be) {
        nat::prepare_reply(flow)?;
        return Ok(Stage::NatReply.into());
    }
    host::receive_directly(ctx, flow)?;
    match Family::of(ctx.ethertype()?) {
        Some(Family::V4) => Ok(Stage::SnatReply.into()),
        Some(Family::V6) if config.has(CONFIG_VPCS) => Ok(Stage::SnatReply.into()),
        _ => Ok(Next::PASS),
    }
}

/// Classifies a remote pod's packet for this node's address, by the saved flow.
#[inline(never)]
#[unsafe(export_name = "uplink_pod_to_node")]
pub extern "C" fn pod_to_node(skb: *mut __sk_buff) -> Packed {
    try_pod_to_node(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_pod_to_node(ctx: &TcContext) -> Result<Next, DropReason> {
    let flow = scratch::current_flow()?;
    let config = config::get()?;
    if node_port::is_local_service(config, flow) {
        return Ok(Stage::PodService.into());
    }
    replication::accept_from_overlay(config, flow)?;
    if nat::is_port(flow.destination_port_be) {
        nat::prepare_reply(flow)?;
        return Ok(Stage::NatReply.into());
    }
    host::receive_directly(ctx, flow)?;
    // This may be a reply to a request for a VIP, from the host or from a masqueraded pod.
    Ok(if snat::in_range(flow.destination_port_be) {
        Stage::SnatReply.into()
    } else {
        Next::PASS
    })
}

/// Delivers an external packet that is addressed to a local pod, such as an IPv6 reply. This
/// bypasses the stack, which may not forward.
///
/// Cluster traffic never arrives in this form. A packet with a source inside the cluster is left to
/// the stack's checks, unless encryption is in force.
#[inline(always)]
fn to_pod(ctx: &TcContext, config: &Config, flow: &FlowKey) -> Result<Next, DropReason> {
    let endpoint = lookup::endpoint(0, flow.destination);
    if endpoint.is_none() && hold::is_from_host(ctx.skb.skb) {
        return Ok(Stage::PodService.into());
    }
    wireguard::accept_bare(config, flow)?;
    let is_from_inside = || lookup::route(0, flow.source).is_some_and(|route| route.is_inside());
    match endpoint {
        Some(endpoint) if !is_from_inside() && is_addressed(ctx)? => {
            receiver::deliver_to_pod(ctx, endpoint)
        }
        _ => Ok(Next::PASS),
    }
}

/// Whether the frame's destination is the receiving uplink's MAC address. A switch floods frames
/// for unknown addresses. Other nodes must leave these to the stack, which drops them.
#[inline(always)]
pub fn is_addressed(ctx: &TcContext) -> Result<bool, DropReason> {
    let ethernet: Ethernet = read!(ctx, 0);
    let uplink = lookup::uplink(ctx.ifindex());
    Ok(uplink.is_none_or(|uplink| uplink.mac == ethernet.destination))
}
