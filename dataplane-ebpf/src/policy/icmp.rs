//! Lets rules tell the types of ICMP apart.
//!
//! The type and the code of a request are part of its flow's key, so one allowed type opens no other. Rules see the
//! two as a port. A reply has the key of its request.

use aya_ebpf::helpers::bpf_skb_load_bytes;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{DropReason, FlowKey, protocol};

use crate::fragment;
use crate::frame::read;
use crate::header::{Icmp, Ipv4, NETWORK};
use crate::parse::{Packet, Shape};

/// If the saved flow of `packet` is one of ICMP, adds the type and the code of its request.
#[inline(always)]
pub(super) fn add_type(
    ctx: &TcContext,
    packet: &Packet,
    saved: &mut FlowKey,
) -> Result<(), DropReason> {
    saved.padding[0] = match saved.protocol {
        protocol::ICMP => Icmp::ECHO_REQUEST,
        protocol::ICMPV6 => Icmp::V6_ECHO_REQUEST,
        _ => return Ok(()),
    };
    let offset = match packet.shape {
        // These do not show the request. Pings are the only ones that are large, or that meet errors on their way.
        Shape::Error | Shape::LaterFragment => return Ok(()),
        Shape::FirstFragment => fragment::transport(packet.family),
        Shape::Options => {
            let ip: Ipv4 = read!(ctx, NETWORK);
            NETWORK + 4 * usize::from(ip.version_and_length & 0xf)
        }
        _ => packet.family.transport(),
    };
    let to = saved.padding.as_mut_ptr().cast();
    // SAFETY: the context is the program's own, and `to` has three bytes.
    if unsafe { bpf_skb_load_bytes(ctx.skb.skb.cast(), offset as u32, to, 2) } != 0 {
        return Err(DropReason::Malformed);
    }
    saved.padding[0] = request(saved.protocol, saved.padding[0]);
    Ok(())
}

/// The port by which rules know the saved flow, if it is one of ICMP.
#[inline(always)]
pub(super) fn port_be(saved: &FlowKey) -> Option<u16> {
    let [kind, code, _] = saved.padding;
    matches!(saved.protocol, protocol::ICMP | protocol::ICMPV6)
        .then_some(u16::from_ne_bytes([kind, code]))
}

/// The type of the request that a reply answers. Any other type stays.
#[inline(always)]
fn request(protocol: u8, kind: u8) -> u8 {
    match (protocol == protocol::ICMP, kind) {
        (true, Icmp::ECHO_REPLY) => Icmp::ECHO_REQUEST,
        // Timestamp and information (RFC 792), address mask (RFC 950), extended echo (RFC 8335), node information (RFC 4620).
        (true, 14 | 16 | 18 | 43) | (false, Icmp::V6_ECHO_REPLY | 140 | 161) => kind - 1,
        _ => kind,
    }
}
