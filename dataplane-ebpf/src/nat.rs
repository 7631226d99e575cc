//! Full NAT: IPVS's NAT with the source translated too, for networks that drop asymmetric traffic.
//!
//! A request goes to the backend from the node's address and an allocated port. The reply returns
//! to that port and goes to the client from the VIP. If the node is its real servers' gateway, the
//! client's address takes the place of the node's, as in IPVS.
//!
//! - [`request`] and [`reply`] handle the two directions.
//! - [`port`] allocates ports.
//! - [`change`] rewrites packets, and [`error`] rewrites ICMP errors about them.
//! - [`established`] is the fast path, which most packets take.
//!
//! XDP translates both directions if it knows the next hop: the backend's from its node entry, the
//! client's from its last frame. TC handles the rest.

mod change;
mod error;
mod established;
mod ip;
mod port;
mod reply;
mod request;

use fairlead_dataplane_common::maps::{NAT_PORT_MAX, NAT_PORT_MIN};
use fairlead_dataplane_common::{CONFIG_SERVERS_GATEWAY, Config, DropReason, FlowKey};

pub use self::established::{NEEDS_SLOW_PATH, fast_reply_xdp, fast_request_xdp, may_use_fast_path};
pub use self::reply::{reply_skb, reply_xdp};
pub use self::request::{accept_outside_client, send_skb, send_xdp};
use crate::pick::Pick;
use crate::scratch::translation::Translation;
use crate::vlan::Tags;
use crate::{lookup, scratch};

/// Whether `port_be` lies in the range that nat allocates from.
#[inline(always)]
pub fn is_port(port_be: u16) -> bool {
    (NAT_PORT_MIN..=NAT_PORT_MAX).contains(&u16::from_be(port_be))
}

/// Whether real servers route their replies through this node.
#[inline(always)]
pub fn is_gateway(config: &Config) -> bool {
    config.more_flags & CONFIG_SERVERS_GATEWAY != 0
}

/// Whether `flow` may be a reply, although it is not for one of the node's primary addresses.
#[inline(always)]
pub fn may_be_other_reply(config: &Config, flow: &FlowKey) -> bool {
    is_gateway(config)
        || is_port(flow.destination_port_be) && lookup::is_here(config, &flow.destination)
}

/// This CPU's translation.
#[inline(always)]
fn translation() -> Result<&'static mut Translation, DropReason> {
    let scratch = scratch::get().ok_or(DropReason::NoBackend)?;
    // SAFETY: the element is this CPU's own, programs of one CPU do not interleave here, and no
    // caller keeps the reference after it returns.
    Ok(unsafe { &mut (*scratch).translation })
}

/// Saves the VLAN tags of the current XDP frame. The caller must save [`Tags::NONE`] afterwards, so
/// that untagged frames need not touch the map.
#[inline(always)]
pub fn save_tags(tags: Tags) -> Result<(), DropReason> {
    translation()?.tags = tags;
    Ok(())
}

/// Saves a request's flow and backend for [`send_xdp`] or [`send_skb`].
#[inline(always)]
pub fn prepare_request(flow: &FlowKey, pick: &Pick) -> Result<(), DropReason> {
    let translation = translation()?;
    translation.old = *flow;
    translation.backend = *pick.backend;
    translation.backend.port_be = pick.backend.port_for(flow.destination_port_be);
    translation.entry.backend_slot = pick.found.backend_slot();
    translation.hash = pick.hash;
    translation.port_be = pick.found.nat_port_be();
    Ok(())
}

/// Saves the flow of a possible reply for [`reply_xdp`] or [`reply_skb`].
#[inline(always)]
pub fn prepare_reply(flow: &FlowKey) -> Result<(), DropReason> {
    let translation = translation()?;
    translation.old = *flow;
    translation.overhead = 0;
    Ok(())
}
