//! Sends pods' packets from node to node.
//!
//! If probes have shown that such frames arrive, a packet travels unencapsulated as a *pod frame*,
//! whose source MAC names the node and the VPC (see [`mac::PODS_PREFIX`]). Otherwise it travels in
//! VXLAN.

use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{Config, DropReason, NodeEntry, hash, mac, protocol};

use crate::encap::{self, Label};
use crate::frame::{Frame, read};
use crate::header::{Ethernet, NETWORK, Tcp, Udp};
use crate::kernel;
use crate::parse::{Packet, Shape};
use crate::stage::Next;

/// Sends `packet` to `node`, for a pod of the packet's VPC or for that node itself.
#[inline(always)]
pub fn send_to_node(
    ctx: &TcContext,
    config: &Config,
    node: &NodeEntry,
    packet: &Packet,
) -> Result<Next, DropReason> {
    if readdress(ctx, config, node, packet.flow.vpc)? {
        return Ok(kernel::redirect(node.ifindex));
    }
    let hash = hash::flow(&config.seed, &packet.flow);
    let label = Label::node(config, node.id);
    encap::send_skb(ctx, config, node, packet, hash, label)
}

/// If `packet` is too big for the path to `node`, returns the length that would fit.
#[inline(always)]
pub fn exceeded_mtu(
    ctx: &TcContext,
    config: &Config,
    node: &NodeEntry,
    packet: &Packet,
) -> Result<Option<u32>, DropReason> {
    let is_plain = node.takes_frames() && mac::of_pods(config.node_id, packet.flow.vpc).is_some();
    let overhead = if is_plain {
        0
    } else {
        encap::overhead_to(node)
    };
    let length = longest_segment(ctx, packet)? + overhead;
    Ok((overhead < node.mtu && node.mtu < length).then(|| node.mtu - overhead))
}

/// The packet's length on the wire. For a GSO packet this is the length of one full segment.
#[inline(always)]
pub fn longest_segment(ctx: &TcContext, packet: &Packet) -> Result<u32, DropReason> {
    // SAFETY: the context is the program's own.
    let segment = unsafe { (*ctx.skb.skb).gso_size };
    if segment == 0 {
        return Ok(packet.length);
    }
    let transport = packet.family.transport();
    let header = if packet.flow.protocol == protocol::TCP && packet.shape == Shape::Ports {
        let tcp: Tcp = read!(ctx, transport);
        tcp.header_length()
    } else if packet.flow.protocol == protocol::SCTP {
        // SCTP's segments differ in size (`GSO_BY_FRAGS`), and each fits the sender's MTU.
        return Ok(0);
    } else {
        size_of::<Udp>() as u32
    };
    Ok((transport - NETWORK) as u32 + header + segment)
}

/// Turns the frame into a pod frame for `node`. Returns false if it needs VXLAN instead.
#[inline(always)]
pub fn readdress(
    ctx: &TcContext,
    config: &Config,
    node: &NodeEntry,
    vpc: u32,
) -> Result<bool, DropReason> {
    let Some(source) = mac::of_pods(config.node_id, vpc) else {
        return Ok(false);
    };
    if !node.takes_frames() {
        return Ok(false);
    }
    let ethernet: *mut Ethernet = ctx.header(0)?;
    // SAFETY: `header` checked the bounds.
    unsafe { Ethernet::readdress(ethernet, node.mac, source) };
    Ok(true)
}
