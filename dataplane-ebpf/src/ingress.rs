//! XDP on an uplink: balances packets for VIPs and passes all others.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS};
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::programs::XdpContext;
use core::hint;
use fairlead_dataplane_common::{
    Config, Counter, DropReason, FRONTEND_ADDRESS, FRONTEND_EXTERNAL, FRONTEND_HERE, FlowKey, mac,
    protocol,
};

use crate::announce::{self, ADVERTISE};
use crate::found::Found;
use crate::frame::{is_out_of_reach, read};
use crate::header::{
    ETHERTYPE_ARP_BE, ETHERTYPE_IPV4_BE, ETHERTYPE_IPV6_BE, ETHERTYPE_PROBE_BE, Ethernet,
};
use crate::packed::{Pack, Packed, Refusal, Unpack};
use crate::parse::{self, Family, Packet, Shape};
use crate::pick::{self, Choice, Decision};
use crate::stage::{FORWARDED, XdpStage, xdp_action};
use crate::vlan::{self, Tags};
use crate::{
    config, cookie, decap, echo, forward, fragment, guard, lookup, nat, probe, quic, reset,
    scratch, stats, track, verdict,
};

/// The facts of an Ethernet header. They are read together, because each access checks the frame's bounds again.
#[derive(Clone, Copy)]
struct Link {
    ethertype_be: u16,
    /// The start of the source address, which holds any [mark](mac) of a node.
    mark: u32,
}

impl Link {
    #[inline(always)]
    fn of(ctx: &XdpContext) -> Result<Self, DropReason> {
        let ethernet: Ethernet = read!(ctx, 0);
        Ok(Self {
            ethertype_be: ethernet.ethertype_be,
            mark: mac::words(ethernet.source)[0].into(),
        })
    }

    #[inline(always)]
    fn has_prefix(self, prefix: u16) -> bool {
        self.mark == u32::from(prefix.to_be())
    }
}

/// Sends a packet for a VIP to its backend's node. Passes the packet if it is not for a VIP, the
/// backend is local, or the neighbour is unresolved. Returns the XDP action.
#[inline(always)]
pub fn balance(ctx: &XdpContext) -> u32 {
    let Ok(mut link) = Link::of(ctx) else {
        return verdict::of_xdp(ctx, pass_unreadable(ctx.ctx).unpack_refusal());
    };
    let mut tags = Tags::NONE;
    if link.ethertype_be != ETHERTYPE_IPV4_BE && vlan::is_tag(link.ethertype_be) {
        tags = vlan::strip(ctx.ctx);
        link = match nat::save_tags(tags).and_then(|()| Link::of(ctx)) {
            Ok(link) => link,
            Err(reason) => return verdict::of_xdp(ctx, Err(reason.into())),
        };
    }
    let done = verdict::of_xdp(ctx, balance_untagged(ctx, link));
    if tags == Tags::NONE {
        return xdp_action(done);
    }
    hint::cold_path();
    verdict::of_xdp(ctx, finish_tagged(ctx, tags, done))
}

/// Puts the tags back on a frame that is passed or answered.
#[inline(always)]
fn finish_tagged(ctx: &XdpContext, tags: Tags, done: u32) -> Result<u32, Refusal> {
    nat::save_tags(Tags::NONE)?;
    if done != FORWARDED && done != XDP_DROP && !vlan::restore(ctx.ctx, tags) {
        return Err(DropReason::RewriteFailed.into());
    }
    Ok(xdp_action(done))
}

/// Balances a frame whose VLAN tags were removed. [`FORWARDED`] means that they must stay off.
#[inline(always)]
fn balance_untagged(ctx: &XdpContext, link: Link) -> Result<u32, Refusal> {
    match link.ethertype_be {
        // A pod frame's addresses belong to its VPC and cannot be matched against VIPs.
        ETHERTYPE_IPV4_BE | ETHERTYPE_IPV6_BE if link.has_prefix(mac::PODS_PREFIX) => Ok(XDP_PASS),
        ETHERTYPE_IPV4_BE => match parse::ipv4(ctx, 0) {
            Ok(packet) => dispatch(ctx, link, &packet),
            Err(_) => Ok(pass_unreadable(ctx.ctx).unpack()?),
        },
        ETHERTYPE_IPV6_BE => match parse::ipv6(ctx, 0) {
            Ok(packet) => dispatch(ctx, link, &packet),
            Err(_) => Ok(pass_unreadable(ctx.ctx).unpack()?),
        },
        other => {
            hint::cold_path();
            match other {
                ETHERTYPE_ARP_BE => Ok(announce::arp(ctx.ctx).unpack()?),
                ETHERTYPE_PROBE_BE => Ok(probe::receive(ctx.ctx).unpack()?),
                _ => Ok(XDP_PASS),
            }
        }
    }
}

/// Handles a frame that failed to parse. If the driver put its headers outside the linear data,
/// passes it to TC, which can pull them in. Otherwise drops it.
#[inline(never)]
#[unsafe(export_name = "ingress_pass_unreadable")]
extern "C" fn pass_unreadable(ctx: *mut xdp_md) -> Packed {
    let is_whole = !is_out_of_reach::<{ parse::HEADERS as usize }>(&XdpContext::new(ctx));
    let done = if is_whole {
        Err(DropReason::Malformed)
    } else {
        stats::count(Counter::OutOfReach);
        Ok(XDP_PASS)
    };
    done.pack()
}

/// Handles an IP packet. It is inlined once per family, so that neither pays for the other.
#[inline(always)]
fn dispatch(ctx: &XdpContext, link: Link, packet: &Packet) -> Result<u32, Refusal> {
    let flow = match packet.shape {
        Shape::Ports => packet.flow,
        Shape::Discovery => {
            hint::cold_path();
            return Ok(match announce::discovery(ctx.ctx).unpack()? {
                ADVERTISE => announce::advertise(ctx.ctx).unpack()?,
                action => action,
            });
        }
        Shape::FirstFragment | Shape::LaterFragment => {
            hint::cold_path();
            guard::check_node::<XdpContext>(config::get()?, packet)?;
            let role = fragment_role(ctx.ctx).unpack()?;
            match fragment(ctx.ctx, role).unpack()? {
                result if result == XdpStage::Balance as u32 => {
                    packet.family.narrowed(scratch::current_flow()?)
                }
                action => return Ok(action),
            }
        }
        _ => {
            hint::cold_path();
            guard::check_node::<XdpContext>(config::get()?, packet)?;
            let result = without_ports(ctx.ctx).unpack()?;
            match XdpStage::of(result) {
                Some(XdpStage::Balance) => packet.family.narrowed(scratch::current_flow()?),
                Some(XdpStage::Decapsulate) => return Ok(decap::strip_foreign(ctx.ctx).unpack()?),
                Some(XdpStage::Echo) => return Ok(echo::reply(ctx.ctx).unpack()?),
                None => return Ok(result),
            }
        }
    };
    let config = config::get()?;
    let Some(frontend) = lookup::external(config, &flow) else {
        return Ok(for_node(ctx, config, packet, &flow)?);
    };
    let table = pick::read_table(config, frontend, &flow)?;
    let decision = table.decide(ctx, config, frontend, packet, &flow)?;
    let found = if let Decision::Found(found) = decision {
        found
    } else if let Decision::Policies = decision {
        return Ok(XDP_PASS);
    } else if let Decision::Quic = decision {
        pick::prepare_query(ctx, config, frontend, packet, &flow, &table)?;
        quic::mark_query(ctx, table.service, packet)?;
        pick::accept(frontend, Found::of(track::quic::resolve()))?
    } else {
        // The first node has let a dr frame pass, and its source MAC does not lead to the client.
        if table.has_cookies()
            && packet.opens
            && !link.has_prefix(mac::NODE_PREFIX)
            && cookie::is_due(table.service, frontend.service(), &flow.source)
        {
            return cookie::respond(ctx, packet.family, packet.frame_length())
                .map_err(|reason| Refusal::of_service(reason, frontend.service()));
        }
        pick::prepare_query(ctx, config, frontend, packet, &flow, &table)?;
        if table.has_cookies() {
            if !packet.opens {
                cookie::mark_query(ctx);
            }
        } else if nat::may_use_fast_path(table.service, frontend, packet) {
            match nat::fast_request_xdp(ctx)? {
                nat::NEEDS_SLOW_PATH => {}
                action => return Ok(action),
            }
        }
        pick::resolve(frontend)?
    };
    match pick::choose(frontend, &table, found) {
        // Another node has sent it by dr, so it is for a local backend.
        Choice::Send(_) if link.has_prefix(mac::NODE_PREFIX) => Ok(XDP_PASS),
        Choice::Send(pick) => forward::send_xdp(ctx, config, packet, &flow, &pick)
            .map_err(|reason| Refusal::of_service(reason, frontend.service())),
        Choice::Refuse => {
            reset::prepare(frontend.service())?;
            reset::send_xdp(ctx.ctx).unpack_refusal()
        }
    }
}

/// Handles a packet that matches no frontend. Passes it, unless it is a nat reply or a tunnel
/// packet for this node.
#[inline(always)]
fn for_node(
    ctx: &XdpContext,
    config: &Config,
    packet: &Packet,
    flow: &FlowKey,
) -> Result<u32, DropReason> {
    if decap::is_vxlan(config, flow) {
        return decap::strip_vxlan(ctx.ctx).unpack();
    }
    guard::check_node::<XdpContext>(config, packet)?;
    let mut is_reply = nat::is_port(flow.destination_port_be);
    if !is_reply && !decap::is_gue(flow) || !config.is_own(&flow.destination) {
        if !nat::is_gateway(config) {
            return Ok(XDP_PASS);
        }
        is_reply = true;
    }
    if is_reply {
        nat::prepare_reply(flow)?;
        if packet.is_plain() {
            match nat::fast_reply_xdp(ctx)? {
                nat::NEEDS_SLOW_PATH => {}
                action => return Ok(action),
            }
        }
        nat::reply_xdp(ctx)
    } else {
        decap::strip_foreign(ctx.ctx).unpack()
    }
}

/// Handles a packet without ports. If it still belongs to a flow, saves that in
/// [`scratch::current_flow`].
///
/// A packet that cannot be balanced passes, unless it is for a VIP. The stack does not know VIPs
/// and would route it back.
#[inline(never)]
#[unsafe(export_name = "ingress_without_ports")]
extern "C" fn without_ports(ctx: *mut xdp_md) -> Packed {
    let ctx = XdpContext::new(ctx);
    parse::of(&ctx, 0)
        .and_then(|packet| try_without_ports(&ctx, &packet, scratch::current_flow()?))
        .pack()
}

#[inline(always)]
fn try_without_ports(
    ctx: &XdpContext,
    packet: &Packet,
    flow: &mut FlowKey,
) -> Result<u32, DropReason> {
    let config = config::get()?;
    let role = lookup::address_role(config, packet.flow.vpc, packet.flow.destination);
    let is_vip = role & FRONTEND_ADDRESS != 0;
    if role & (FRONTEND_ADDRESS | FRONTEND_HERE) == 0 && !config.is_own(&packet.flow.destination) {
        return Ok(XDP_PASS);
    }
    match packet.shape {
        Shape::Error if !is_vip => {
            // The error may be about a nat flow.
            let Ok(Some(quoted)) = parse::quoted(ctx, packet) else {
                return Ok(XDP_PASS);
            };
            if quoted.destination != packet.flow.destination {
                return Ok(XDP_PASS);
            }
            *flow = quoted;
            Ok(XdpStage::Balance as u32)
        }
        Shape::Other
            if !is_vip && matches!(packet.flow.protocol, protocol::IPIP | protocol::IPV6) =>
        {
            Ok(XdpStage::Decapsulate as u32)
        }
        _ if !is_vip => Ok(XDP_PASS),
        Shape::EchoRequest => Ok(XdpStage::Echo as u32),
        Shape::Error => {
            *flow = parse::quoted(ctx, packet)?.ok_or(DropReason::ForeignError)?;
            if flow.destination != packet.flow.destination
                || lookup::external(config, flow).is_none()
            {
                return Err(DropReason::ForeignError);
            }
            Ok(XdpStage::Balance as u32)
        }
        // TC removes IPv4 options.
        Shape::Options if packet.family == Family::V4 => Ok(XDP_PASS),
        Shape::Options => Err(DropReason::IpOptions),
        // TC balances SCTP, so that TCP and UDP share their path with nothing else here.
        Shape::Other if packet.flow.protocol == protocol::SCTP => Ok(XDP_PASS),
        Shape::Ports
        | Shape::FirstFragment
        | Shape::LaterFragment
        | Shape::EchoReply
        | Shape::Discovery
        | Shape::Other => Err(DropReason::UnsupportedProtocol),
    }
}

/// The flags of a fragment's destination. A first fragment for a frontend has [`FRONTEND_EXTERNAL`] too.
///
/// These lookups and those of [`fragment()`] together would take too much stack.
#[inline(never)]
#[unsafe(export_name = "ingress_fragment_role")]
extern "C" fn fragment_role(ctx: *mut xdp_md) -> Packed {
    let ctx = XdpContext::new(ctx);
    parse::of(&ctx, 0)
        .and_then(|packet| try_fragment_role(&ctx, &packet))
        .pack()
}

#[inline(always)]
fn try_fragment_role(ctx: &XdpContext, packet: &Packet) -> Result<u32, DropReason> {
    let config = config::get()?;
    let destination = packet.flow.destination;
    let mut role =
        lookup::address_role(config, 0, destination) & (FRONTEND_ADDRESS | FRONTEND_HERE);
    if config.is_own(&destination) {
        role |= FRONTEND_HERE;
    }
    if role != 0
        && packet.shape == Shape::FirstFragment
        && let Some(flow) = fragment::first(ctx, packet)?
        && lookup::external(config, &flow).is_some()
    {
        role |= FRONTEND_EXTERNAL;
    }
    Ok(role)
}

/// [`without_ports`] for a fragment with this [`fragment_role`]. It belongs to the flow of the first fragment.
#[inline(never)]
#[unsafe(export_name = "ingress_fragment")]
extern "C" fn fragment(ctx: *mut xdp_md, role: u32) -> Packed {
    let ctx = XdpContext::new(ctx);
    parse::of(&ctx, 0)
        .and_then(|packet| try_fragment(&ctx, &packet, role))
        .pack()
}

#[inline(always)]
fn try_fragment(ctx: &XdpContext, packet: &Packet, role: u32) -> Result<u32, DropReason> {
    if role == 0 {
        return Ok(XDP_PASS);
    }
    match fragment::flow(ctx, packet)? {
        Some(found) => {
            let flow = scratch::current_flow()?;
            *flow = found;
            if role & FRONTEND_EXTERNAL != 0 {
                fragment::record_ports(ctx, packet, flow)?;
            }
            Ok(XdpStage::Balance as u32)
        }
        None if role & FRONTEND_ADDRESS != 0 => Err(fragment::unknown(packet)),
        None => Ok(XDP_PASS),
    }
}
