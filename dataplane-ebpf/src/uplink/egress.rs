//! TC at an uplink's egress: translates the host's replies to services' clients, routes packets to
//! remote pods, and masquerades packets of local pods.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{
    CONFIG_TRANSLATED, CONFIG_VPCS, DropReason, ROUTE_LOCAL, ROUTE_PODS, ROUTE_SERVICES,
    ROUTE_UNREACHABLE,
};

use crate::frame::{Frame, is_dr_frame, is_forwarded, is_pod_frame, pull};
use crate::maps::UPLINKS;
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Family, HEADERS, Packet};
use crate::stage::{Next, Stage};
use crate::{
    border, config, fib, hold, host, inter_node, lookup, policy, receiver, scratch, sctp, snat,
};

/// Handles a packet that leaves through the uplink.
#[inline(always)]
pub fn send(ctx: &TcContext) -> Result<Next, DropReason> {
    receiver::clear(ctx);
    pull(ctx, HEADERS)?;
    // `inter_node` or `forward` has already addressed these frames.
    if is_pod_frame(ctx)? || is_dr_frame(ctx)? {
        return Ok(Next::PASS);
    }
    let Some(family) = Family::of(ctx.ethertype()?) else {
        return Ok(Next::PASS);
    };
    policy::check_node_egress(ctx.skb.skb)?;
    // The error must quote the packet as its socket sent it, so this comes before any translation.
    let refused = sctp::check_size(ctx, family)?;
    if refused != Next::PASS {
        return Ok(refused);
    }
    let replied = host::send(ctx)?;
    if replied.is(Stage::HairpinReply) {
        return host::return_hairpin(ctx.skb.skb).unpack_skb();
    }
    if replied.is(Stage::Reroute) {
        let next = fib::reroute(ctx.skb.skb).unpack_skb()?;
        if next != Next::PASS {
            return Ok(next);
        }
    }
    match route_egress(ctx.skb.skb).unpack_skb()? {
        next if next.is(Stage::ToUplink) => {
            if is_forwarded(ctx.skb.skb) || is_from_vip() == 0 || border::keeps_source() == 0 {
                snat::masquerade(ctx.skb.skb, 0, snat::BY_NODE).unpack()?;
            }
            border::send_to_uplink(ctx.skb.skb).unpack_skb()
        }
        next if next.is(Stage::Masquerade) => {
            snat::masquerade(ctx.skb.skb, 0, snat::BY_NODE).unpack_skb()
        }
        next if next.is(Stage::PodService) => hold::turn_around(ctx.skb.skb).unpack_skb(),
        next if next.is(Stage::TurnRound) => sctp::turn_round(ctx.skb.skb).unpack_skb(),
        next => next.finish(),
    }
}

/// Routes a packet for a remote pod to its node. A pod's packet to the outside is masqueraded in
/// IPv4 and keeps its source in IPv6.
#[inline(never)]
#[unsafe(export_name = "uplink_route_egress")]
extern "C" fn route_egress(skb: *mut __sk_buff) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::of(ctx, 0)
        .and_then(|packet| try_route_egress(ctx, packet))
        .pack()
}

#[inline(always)]
fn try_route_egress(ctx: &TcContext, mut packet: Packet) -> Result<Next, DropReason> {
    let config = config::get()?;
    let flow = &mut packet.flow;
    if sctp::is_for_service(flow) && !is_forwarded(ctx.skb.skb) {
        return Ok(Stage::TurnRound.into());
    }
    if let Some(route) = lookup::route(flow.vpc, flow.destination) {
        return match route.kind {
            ROUTE_PODS => {
                let node = lookup::node(route.node).ok_or(DropReason::NoRoute)?;
                if node.ifindex == ctx.ifindex()
                    && inter_node::readdress(ctx, config, node, route.vpc)?
                {
                    return Ok(Next::PASS);
                }
                flow.vpc = route.vpc;
                inter_node::send_to_node(ctx, config, node, &packet)
            }
            ROUTE_LOCAL => Err(DropReason::NoEndpoint),
            ROUTE_UNREACHABLE => Err(DropReason::NoRoute),
            // What the host has masqueraded, such as a container's packet, counts as its own.
            ROUTE_SERVICES
                if !is_forwarded(ctx.skb.skb) || lookup::is_here(config, &flow.source) =>
            {
                Ok(Stage::PodService.into())
            }
            _ => Ok(Next::PASS),
        };
    }
    if packet.family == Family::V4 && config.is_pod(&flow.source) {
        return Ok(Stage::Masquerade.into());
    }
    // A local packet for an address that this node announces for tenants' pods must re-enter here.
    // A packet that came from an uplink is bound for a real server.
    if config.has(CONFIG_VPCS | CONFIG_TRANSLATED)
        && !came_by_uplink(ctx)
        && lookup::is_announced(config, flow.destination)
    {
        *scratch::current_flow()? = *flow;
        return Ok(Stage::ToUplink.into());
    }
    Ok(Next::PASS)
}

/// Returns 1 if the saved flow's source is a VIP.
#[inline(never)]
#[unsafe(export_name = "uplink_is_from_vip")]
extern "C" fn is_from_vip() -> u32 {
    let (Ok(config), Ok(flow)) = (config::get(), scratch::current_flow()) else {
        return 0;
    };
    u32::from(config.has(CONFIG_TRANSLATED) && lookup::is_vip(config, 0, flow.source))
}

/// Whether an outgoing packet was forwarded from an uplink.
#[inline(always)]
fn came_by_uplink(ctx: &TcContext) -> bool {
    // SAFETY: the context is the program's own.
    let ifindex = unsafe { (*ctx.skb.skb).ingress_ifindex };
    UPLINKS.get_ptr(ifindex).is_some()
}
