//! Replies to probes from other nodes, and records their replies for the agent. See
//! [`fairlead_dataplane_common::probe`]. IP packets never reach this code.

use aya_ebpf::bindings::{__sk_buff, xdp_md};
use aya_ebpf::programs::{TcContext, XdpContext};
use fairlead_dataplane_common::{Config, Counter, DropReason, Probe, mac};

use crate::frame::Frame;
use crate::header::{Ethernet, NETWORK};
use crate::maps::PROBES;
use crate::packed::{Pack, Packed};
use crate::wire::OnWire;
use crate::{config, stats};

// SAFETY: the type has alignment 2 at most and holds only integers.
unsafe impl OnWire for Probe {}

/// The multicast bit in the first byte of a MAC address.
const GROUP: u8 = 1;

/// Handles a probe for this node. Passes invalid probes and probes for other nodes.
#[inline(never)]
#[unsafe(export_name = "probe_receive")]
pub extern "C" fn receive(ctx: *mut xdp_md) -> Packed {
    try_receive(&XdpContext::new(ctx)).pack()
}

/// [`receive`] for an skb.
#[inline(never)]
#[unsafe(export_name = "probe_receive_skb")]
pub extern "C" fn receive_skb(skb: *mut __sk_buff) -> Packed {
    try_receive(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_receive<F: Frame>(frame: &F) -> Result<u32, DropReason> {
    let Ok(message) = frame.header::<Probe>(NETWORK) else {
        return Ok(F::PASS);
    };
    let ethernet: *mut Ethernet = frame.header(0)?;
    // SAFETY: `header` checked the bounds, and any bytes are a `Probe`.
    let (probe, source) = unsafe { (*message, (*ethernet).source) };
    let config = config::get()?;
    let from = u32::from_be(probe.from_be);
    // If the network rewrote the source MAC, the probe proves nothing about marked frames.
    let is_marked = mac::words(source) == mac::words(mac::of_node(from));
    if probe.magic_be != Probe::MAGIC.to_be() || probe.to_be != config.node_id.to_be() || !is_marked
    {
        return Ok(F::PASS);
    }
    match u16::from_be(probe.kind_be) {
        // A request gets one unicast reply, so probes cannot amplify traffic.
        Probe::REQUEST if probe.reply_to[0] & GROUP == 0 => {
            // SAFETY: as above.
            unsafe { write_reply(ethernet, message, probe, config) };
            Ok(frame.send_back())
        }
        // Consume the reply. If it passed, the interface would count it as dropped. XDP leaves
        // replies to TC, because they are rare and would cost it a map.
        Probe::REPLY if !F::IS_XDP && is_awaited(from, probe.nonce) => Ok(F::CONSUMED),
        _ => Ok(F::PASS),
    }
}

/// Turns a request into its reply. The reply carries this node's mark, so it proves both
/// directions.
///
/// # Safety
/// `ethernet` and `message` point into a frame, in bounds.
#[inline(always)]
unsafe fn write_reply(ethernet: *mut Ethernet, message: *mut Probe, probe: Probe, config: &Config) {
    // SAFETY: the caller guarantees a valid pointer.
    unsafe {
        Ethernet::readdress(ethernet, probe.reply_to, mac::of_node(config.node_id));
        *message = probe.reply();
    }
    stats::count(Counter::ProbeAnswered);
}

/// Whether a reply matches the last request to node `from`. If so, records it.
#[inline(always)]
fn is_awaited(from: u32, nonce: u32) -> bool {
    let Some(entry) = PROBES.get_ptr_mut(&from) else {
        return false;
    };
    // SAFETY: the pointer is to a live map element. The agent replaces entries and never edits
    // them.
    unsafe {
        if (*entry).nonce != nonce {
            return false;
        }
        (*entry).has_reply = 1;
    }
    stats::count(Counter::ProbeReplyReceived);
    true
}
