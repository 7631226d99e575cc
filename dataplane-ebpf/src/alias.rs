//! Traffic between tenants' pods and the processes of their node.
//!
//! On the host, a tenant's address is unknown or belongs to another pod. Processes therefore use
//! the pod's [alias](fairlead_dataplane_common::alias()). The programs on the host end of the veth
//! swap address and alias in both directions, without any state. What the host forwards must not enter a VPC this way.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{DropReason, PodEntry, alias};

use crate::frame::{Frame, is_forwarded, pull};
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Family, HEADERS};
use crate::rewrite::{self, End};
use crate::stage::Next;
use crate::{config, lookup};

/// Replaces the alias in a packet that the host's stack sends to a pod.
#[inline(always)]
pub fn receive(ctx: &TcContext, pod: Option<&PodEntry>) -> Result<Next, DropReason> {
    if pod.is_none_or(|pod| pod.alias == 0) {
        return Ok(Next::PASS);
    }
    pull(ctx, HEADERS)?;
    if Family::of(ctx.ethertype()?).is_none() {
        return Ok(Next::PASS);
    }
    translate(ctx.skb.skb, false).unpack_skb()
}

/// If the veth's pod `sends` the packet, replaces its address by its alias. Otherwise replaces the
/// alias by the address.
#[inline(never)]
#[unsafe(export_name = "alias_translate")]
pub extern "C" fn translate(skb: *mut __sk_buff, sends: bool) -> Packed {
    try_translate(&TcContext::new(skb), sends).pack()
}

#[inline(always)]
fn try_translate(ctx: &TcContext, sends: bool) -> Result<Next, DropReason> {
    let pod = lookup::pod(ctx.ifindex()).ok_or(DropReason::Spoofed)?;
    let packet = &parse::of(ctx, pod.vpc)?;
    let is_v4 = packet.family == Family::V4;
    let (own, alias) = (*pod.address(is_v4), alias(pod.alias, is_v4));
    if sends {
        rewrite::change_address(ctx, packet, End::Source, own, alias)?;
    } else if packet.flow.destination == alias {
        // The replies from a port that Docker publishes are forwarded, with the node's address.
        if is_forwarded(ctx.skb.skb) && !config::get()?.is_own(&packet.flow.source) {
            return Err(DropReason::NoRoute);
        }
        rewrite::change_address(ctx, packet, End::Destination, alias, own)?;
    }
    Ok(Next::PASS)
}
