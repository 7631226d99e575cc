//! TC on an uplink. This file dispatches the stages for received packets, and `egress` handles sent
//! ones.
//!
//! If the uplink has no XDP, or XDP cannot reach a packet's headers, TC does all the work of
//! [`ingress`](crate::ingress).

mod balance;
mod classify;
mod egress;
mod from_node;

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{CONFIG_TRANSLATED, DropReason};

pub use self::egress::send;
use crate::announce::{self, ADVERTISE};
use crate::frame::{Frame, MOVED, has_index, is_dr_frame, is_pod_frame, pull};
use crate::header::{ETHERTYPE_ARP_BE, ETHERTYPE_PROBE_BE};
use crate::packed::{Refusal, Unpack};
use crate::parse::{Family, HEADERS};
use crate::stage::{Next, Stage};
use crate::vlan::{self, Outer};
use crate::{
    border, config, decap, echo, encap, host, nat, offer, options, pick, pod_service, policy,
    probe, receiver, reply, search, second_chance, shortcut, snat,
};

/// The most header bytes that are read on ingress, including outer headers.
const ALL_HEADERS: u32 = encap::OVERHEAD_V6 as u32 + HEADERS;

/// Handles a packet that the uplink received and XDP passed. A stage of another program may remain.
/// If the packet has two VLAN tags, the outer one moves to `outer`.
#[inline(always)]
pub(crate) fn receive(ctx: &TcContext, outer: &mut Outer) -> Result<Next, Refusal> {
    let skb = ctx.skb.skb;
    receiver::clear(ctx);
    pull(ctx, ALL_HEADERS)?;
    if has_index(ctx, MOVED) {
        return Ok(policy::admit_or_defer_from_uplink(ctx, Next::PASS)?);
    }
    let is_pod_frame = is_pod_frame(ctx)?;
    if (is_pod_frame || is_dr_frame(ctx)?) && !classify::is_addressed(ctx)? {
        return Ok(Next::PASS);
    }
    if is_pod_frame {
        shortcut::save_epoch(ctx);
        let next = shortcut::receive(skb).unpack_skb()?;
        if next != Next::PASS {
            return Ok(next);
        }
    }
    if vlan::is_tag(ctx.ethertype()?) {
        *outer = vlan::pop(skb);
        pull(ctx, ALL_HEADERS)?;
        vlan::refuse_hidden(ctx)?;
    }
    if Family::of(ctx.ethertype()?).is_some() {
        let next = route(skb, is_pod_frame)?;
        return Ok(admit(ctx, host::enter(ctx, dispatch(skb, next)?)?)?);
    }
    Ok(match ctx.ethertype()? {
        ETHERTYPE_ARP_BE => announce::arp_skb(skb).unpack_skb()?,
        ETHERTYPE_PROBE_BE => probe::receive_skb(skb).unpack_skb()?,
        _ => Next::PASS,
    })
}

/// Runs the stages that decide where an IP packet goes, in their fixed order.
#[inline(always)]
fn route(skb: *mut __sk_buff, is_pod_frame: bool) -> Result<Next, Refusal> {
    let mut next = if is_pod_frame {
        from_node::receive_pod_frame(skb).unpack_skb()?
    } else {
        from_node::decapsulate(skb).unpack_skb()?
    };
    if next.is(Stage::StripForeign) {
        next = decap::strip_foreign_skb(skb).unpack_skb()?;
    }
    if next.is(Stage::FindFlow) && config::get()?.has(CONFIG_TRANSLATED) {
        border::check_source(skb).unpack()?;
        next = border::enter_vpc(skb).unpack_skb()?;
    }
    if next.is(Stage::FindFlow) {
        next = classify::find_flow(skb).unpack_skb()?;
    } else if next.is(Stage::PodToNode) {
        next = classify::find_flow(skb).unpack_skb()?;
        if next.is(Stage::Balance) {
            next = classify::pod_to_node(skb).unpack_skb()?;
        }
    }
    if next.is(Stage::StripOptions) {
        options::strip(skb).unpack()?;
        next = classify::find_flow(skb).unpack_skb()?;
    }
    if next.is(Stage::Balance) {
        next = balance::pick_backend(skb).unpack_skb_refusal()?;
    }
    if next.is(Stage::NoService) {
        next = classify::without_service(skb).unpack_skb()?;
    }
    if next.is(Stage::Forward) {
        next = forward(skb)?;
    }
    Ok(next)
}

/// Runs [`Stage::Forward`] for an unencapsulated packet.
#[inline(always)]
fn forward(skb: *mut __sk_buff) -> Result<Next, Refusal> {
    let next = balance::send_to_backend(skb).unpack_skb_refusal()?;
    if next.is(Stage::NatRequest) {
        nat::accept_outside_client()?;
    }
    Ok(next)
}

/// Runs the stage that [`route`] chose, unless it belongs to another program.
#[inline(always)]
fn dispatch(skb: *mut __sk_buff, next: Next) -> Result<Next, DropReason> {
    Ok(match next.stage()? {
        Stage::Deliver => reply::deliver(skb, true).unpack_skb()?,
        Stage::DeliverFinal => reply::deliver(skb, false).unpack_skb()?,
        Stage::DeliverError => reply::deliver_error(skb).unpack_skb()?,
        Stage::SnatReply => snat::translate_reply(skb).unpack_skb()?,
        Stage::GatewayReply => match snat::translate_reply(skb).unpack_skb()? {
            Next::PASS => return Err(DropReason::NotTranslated),
            next => next,
        },
        Stage::Echo => echo::reply_skb(skb).unpack_skb()?,
        Stage::Discovery => match announce::discovery_skb(skb).unpack()? {
            ADVERTISE => announce::advertise_skb(skb).unpack_skb()?,
            action => Stage::Done.with(action),
        },
        _ => next,
    })
}

/// Admits a packet if no policy selects its receiver, and records a shortcut if the flow may take
/// one.
#[inline(always)]
fn admit(ctx: &TcContext, next: Next) -> Result<Next, DropReason> {
    let may_cache = next.is(Stage::AdmitFlow) && !receiver::is_subject(ctx);
    let next = if may_cache { Stage::Admit.into() } else { next };
    let next = policy::admit_or_defer_from_uplink(ctx, next)?;
    if may_cache {
        shortcut::record_node_to_pod(ctx.skb.skb);
    }
    Ok(next)
}

/// Continues with a received packet in `tc_balance`, which has the flow table and the schedulers.
#[inline(always)]
pub(crate) fn track(ctx: &TcContext, mut next: Next) -> Result<Next, Refusal> {
    let skb = ctx.skb.skb;
    let has_query = next.is(Stage::Resolve);
    if next.is(Stage::PodService) {
        next = pod_service::balance_remote(skb)?;
    } else if next.is(Stage::NodeService) {
        next = pod_service::balance_for_node(skb, next.argument())?;
    } else if next.is(Stage::Resolve) {
        next = pick::resolve_saved()?;
        if next.is(Stage::Forward) {
            next = forward(skb)?;
        }
    }
    if next.is(Stage::Deliver) {
        next = reply::deliver(skb, true).unpack_skb()?;
        if has_query && next.is(Stage::UnknownConnection) {
            crate::track::record_guess();
        }
    }
    let next = match next.stage()? {
        Stage::DeliverError => reply::deliver_error(skb).unpack_skb()?,
        Stage::UnknownConnection => second_chance::find_owner(ctx)?,
        Stage::BackendGone => second_chance::redirect(ctx)?,
        Stage::ResumeSearch => search::resume(skb)?,
        Stage::Offered | Stage::BackendUnknown | Stage::Declined | Stage::Undeliverable => {
            offer::run(skb, next)?
        }
        _ => next,
    };
    let next = if next.is(Stage::Hairpin) {
        pod_service::deliver_to_sender(skb)?
    } else {
        next
    };
    let next = host::enter(ctx, next)?;
    Ok(policy::admit_or_defer_from_uplink(ctx, next)?)
}
