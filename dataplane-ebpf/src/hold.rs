//! Keeps the SYNs and datagrams of a sleeping service in `held`, where other services would refuse them.
//!
//! The agent asks the control plane to wake the service. It then runs [`release`] on each frame, which enters again
//! at the hook where it came in. A frame thus meets the guards and the policies like any other.

use aya_ebpf::bindings::{__sk_buff, BPF_F_INGRESS, BPF_NOEXIST, TC_ACT_SHOT};
use aya_ebpf::helpers::{bpf_clone_redirect, bpf_ktime_get_ns};
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::hold::{
    FRAME_MAX, HeldKey, HeldPacket, MARK_FROM_HOST, PER_SERVICE_MAX,
};
use fairlead_dataplane_common::{
    Counter, DropReason, SERVICE_COOKIES, SERVICE_HOLDS, ServiceEntry, hash, protocol,
};

use crate::frame::{Frame, is_checksum_offloaded, is_segmented_later, read};
use crate::header::Tcp;
use crate::maps::{HELD, HELD_COUNTS, SERVICES, WAKES};
use crate::packed::{Pack, Packed, Refusal};
use crate::parse::{self, Packet, Shape};
use crate::stage::{Next, Stage};
use crate::vlan::Outer;
use crate::{atomic, config, kernel, lookup, scratch, stats, verdict};

/// The offset of the checksum in a UDP header.
const UDP_CHECKSUM: usize = 6;

/// The service of [`reset::prepare`](crate::reset::prepare), if it holds packets.
#[inline(always)]
pub fn sleeping_service() -> Option<&'static ServiceEntry> {
    let slot = ServiceEntry::slot(scratch::current_query().ok()?.service_index);
    flagged(slot, SERVICE_HOLDS)
}

/// The service in `slot`, if it has `flag` in either bank. The banks may have flipped since the pick that found no backend.
#[inline(always)]
pub fn flagged(slot: u32, flag: u32) -> Option<&'static ServiceEntry> {
    let in_bank = |bank| {
        SERVICES
            .get(ServiceEntry::index(bank, slot))
            .filter(|service| service.flags & flag != 0)
    };
    in_bank(0).or_else(|| in_bank(1))
}

/// Holds a packet that is about to be refused, if its service sleeps. Otherwise [`Stage::Reset`] remains.
#[inline(never)]
#[unsafe(export_name = "hold_keep")]
pub extern "C" fn keep(skb: *mut __sk_buff, outer: u64) -> Packed {
    let ctx = &TcContext::new(skb);
    let (Some(service), Ok(query)) = (sleeping_service(), scratch::current_query()) else {
        return Ok::<Next, Refusal>(Stage::Reset.into()).pack();
    };
    let slot = ServiceEntry::slot(query.service_index);
    parse::of(ctx, 0)
        .and_then(|packet| try_keep(ctx, &packet, service, Outer::of_number(outer)))
        .map_err(|reason| Refusal::of_service(reason, slot))
        .pack()
}

#[inline(always)]
fn try_keep(
    ctx: &TcContext,
    packet: &Packet,
    service: &ServiceEntry,
    outer: Outer,
) -> Result<Next, DropReason> {
    let tag = if packet.shape == Shape::Error {
        return Ok(Stage::Reset.into());
    } else if packet.flow.protocol == protocol::TCP {
        // With cookies, the segment after the SYN opens the connection.
        let may_open = service.flags & SERVICE_COOKIES != 0;
        // A retransmitted SYN may take another path. The node of the first may deliver it while this one still holds.
        let is_waking = HELD_COUNTS.get_ptr(&service.id).is_some();
        let waits = packet.opens || packet.tcp_flags & Tcp::RST == 0 && (may_open || is_waking);
        if packet.shape != Shape::Ports || !waits {
            return Ok(Stage::Reset.into());
        }
        let tcp: Tcp = read!(ctx, packet.family.transport());
        hash::wide(&config::get()?.seed, &packet.flow)
            ^ u64::from(tcp.sequence) << 8
            ^ u64::from(packet.tcp_flags & (Tcp::PSH | Tcp::SYN))
    } else {
        u64::from(kernel::random()) << 32 | u64::from(kernel::random())
    };
    let key = HeldKey {
        tag,
        service: service.id,
        padding: 0,
    };
    let count = ask_to_wake(&key.service).ok_or(DropReason::HoldFull)?;
    if HELD.get_ptr(&key).is_some() {
        stats::count(Counter::HeldAlready);
        return Ok(Stage::Done.with(TcContext::CONSUMED));
    }
    // SAFETY: the pointer is to a live map element.
    if unsafe { *count } >= PER_SERVICE_MAX {
        return Err(DropReason::HoldFull);
    }
    let held = copy(ctx, packet, outer)?;
    HELD.insert(&key, held, u64::from(BPF_NOEXIST))
        .map_err(|_| DropReason::HoldFull)?;
    // SAFETY: as above, and the word is aligned.
    unsafe { atomic::fetch_add(count, 1) };
    // The agent may have emptied the maps since `ask_to_wake`.
    let _ = WAKES.output::<u32>(&key.service, 0);
    stats::count(Counter::Held);
    Ok(Stage::Done.with(TcContext::CONSUMED))
}

/// The service's element of `held_counts`. It wakes the service even if the packet cannot be held.
#[inline(always)]
fn ask_to_wake(service: &u32) -> Option<*mut u32> {
    HELD_COUNTS.get_ptr_mut(service).or_else(|| {
        // `&0` would go into a section of constants, which counts as one more map.
        let none = 0;
        let _ = HELD_COUNTS.insert(service, &none, u64::from(BPF_NOEXIST));
        let _ = WAKES.output::<u32>(service, 0);
        HELD_COUNTS.get_ptr_mut(service)
    })
}

/// Copies the packet to this CPU's scratch space.
#[inline(always)]
fn copy(ctx: &TcContext, packet: &Packet, outer: Outer) -> Result<&'static HeldPacket, DropReason> {
    if ctx.length() > FRAME_MAX as u32 || is_segmented_later(ctx) {
        return Err(DropReason::HoldTooLarge);
    }
    let scratch = scratch::get().ok_or(DropReason::HoldFull)?;
    // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
    let held = unsafe { &mut (*scratch).held };
    held.length = Frame::load(ctx, &mut held.frame);
    held.ifindex = ctx.ifindex();
    held.tags[0] = [(outer.number() >> 16) as u16, outer.number() as u16];
    held.tags[1] = [0, 0];
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own, and the helper has no arguments.
    unsafe {
        held.since_ns = bpf_ktime_get_ns();
        held.mark = (*skb).mark;
        if (*skb).vlan_present != 0 {
            held.tags[1] = [(*skb).vlan_proto as u16, (*skb).vlan_tci as u16];
        }
    }
    let transport = packet.family.transport();
    held.transport = transport as u16;
    held.open_checksum = 0;
    let checksum = match (packet.shape, packet.flow.protocol) {
        (Shape::Ports, protocol::TCP) => transport + Tcp::CHECKSUM,
        (Shape::Ports, protocol::UDP) => transport + UDP_CHECKSUM,
        _ => return Ok(held),
    };
    if is_checksum_offloaded(ctx, checksum)? {
        held.open_checksum = checksum as u16;
    }
    Ok(held)
}

/// Runs on a frame that the agent passes in. `cb[0]` is the interface that should receive it. If that is 0, the frame
/// has waited too long for the service in the slot `cb[1]`.
#[inline(always)]
pub fn release(ctx: &TcContext) -> i32 {
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own.
    let (ifindex, slot) = unsafe { ((*skb).cb[0], (*skb).cb[1]) };
    if ifindex == 0 {
        let refusal = Refusal::of_service(DropReason::HoldExpired, ServiceEntry::slot(slot));
        return verdict::of_skb(ctx, Err(refusal));
    }
    // A test run ignores the program's action, but a clone is really sent.
    // SAFETY: as above.
    if unsafe { bpf_clone_redirect(skb, ifindex, u64::from(BPF_F_INGRESS)) } != 0 {
        // The pod that sent it has gone.
        return TC_ACT_SHOT;
    }
    stats::count(Counter::HeldDelivered);
    TcContext::CONSUMED as i32
}

/// Sends a packet from one of the node's addresses for a ClusterIP to the uplink's ingress, which balances it.
#[inline(never)]
#[unsafe(export_name = "hold_turn_around")]
pub extern "C" fn turn_around(skb: *mut __sk_buff) -> Packed {
    try_turn_around(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_turn_around(ctx: &TcContext) -> Result<Next, DropReason> {
    let skb = ctx.skb.skb;
    let uplink = lookup::uplink(ctx.ifindex()).ok_or(DropReason::NoRoute)?;
    ctx.set_macs(uplink.mac, uplink.mac)?;
    // SAFETY: the context is the program's own.
    unsafe { (*skb).mark = MARK_FROM_HOST };
    Ok(kernel::redirect_to_ingress(ctx.ifindex()))
}

/// Whether the packet has come by [`turn_around`].
#[inline(always)]
pub(crate) fn is_from_host(skb: *mut __sk_buff) -> bool {
    // SAFETY: the context is the program's own.
    unsafe { (*skb).mark == MARK_FROM_HOST }
}
