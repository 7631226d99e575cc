//! Packet changes that only the benchmark makes. See `bin/measured.rs`.

use aya_ebpf::helpers::bpf_xdp_adjust_head;
use aya_ebpf::programs::XdpContext;
use fairlead_dataplane_common::traffic::Whole;
use fairlead_dataplane_common::{DropReason, mac};

use crate::encap;
use crate::frame::{Frame, is_dr_frame};
use crate::header::{Ethernet, NETWORK, Udp};
use crate::parse::Family;
use crate::wire::OnWire;

/// The header words that [`put_back`] writes. They are as few as possible, because the writes are
/// measured too.
#[derive(Clone, Copy)]
#[repr(C, packed(2))]
struct Headers<const WORDS: usize>([u64; WORDS]);

// SAFETY: the type has alignment 2 at most and holds only integers.
unsafe impl<const WORDS: usize> OnWire for Headers<WORDS> {}

/// Increments the source port of a TCP or UDP packet, so the frame itself serves as the flow
/// counter. The checksum is not updated, because the path never reads it.
#[inline(always)]
pub fn next_flow(ctx: &XdpContext) {
    let Ok(ethernet) = ctx.header::<Ethernet>(0) else {
        return;
    };
    // SAFETY: `header` checked the bounds.
    let Some(family) = Family::of(unsafe { (*ethernet).ethertype_be }) else {
        return;
    };
    // TCP and UDP have their ports at the same offset.
    if let Ok(udp) = ctx.header::<Udp>(family.transport()) {
        // SAFETY: as above.
        unsafe { (*udp).source_be = (*udp).source_be.wrapping_add(1) };
    }
}

/// Two bytes of a source address.
#[derive(Clone, Copy)]
#[repr(transparent)]
struct SourcePart(u16);

// SAFETY: the type has alignment 2 and holds only an integer.
unsafe impl OnWire for SourcePart {}

/// Steps through all values of the first 16 bits of an IPv4 source, or the second 16 bits of an IPv6 source. The steps
/// are wide, so no prefetcher foresees the lookups.
#[inline(always)]
pub fn next_source(ctx: &XdpContext) {
    let offset = match ctx.ethertype().map(Family::of) {
        Ok(Some(Family::V4)) => NETWORK + 12,
        _ => NETWORK + 10,
    };
    if let Ok(part) = ctx.header::<SourcePart>(offset) {
        // SAFETY: `header` checked the bounds.
        unsafe { (*part).0 = (*part).0.wrapping_add(0x9e37) };
    }
}

/// Undoes dr or VXLAN over IPv4, except for the MAC addresses. This is the least work that makes
/// the next run take the same path.
#[inline(always)]
pub fn restore(ctx: &XdpContext) -> Result<(), DropReason> {
    /// A source that carries no node's mark.
    const SOURCE: [u8; 6] = [0x02, 0, 0, 0, 0, 0x01];
    let is_dr = is_dr_frame(ctx)?;
    // SAFETY: the context is the program's own.
    if !is_dr && unsafe { bpf_xdp_adjust_head(ctx.ctx, encap::OVERHEAD_V4 as i32) } != 0 {
        return Err(DropReason::EncapsulationFailed);
    }
    let ethernet: *mut Ethernet = ctx.header(0)?;
    // SAFETY: `header` checked the bounds.
    unsafe { *(&raw mut (*ethernet).source).cast() = mac::words(SOURCE) };
    Ok(())
}

/// Undoes any change: restores the frame's length and rewrites its headers from `whole`.
#[inline(always)]
pub fn put_back(ctx: &XdpContext, whole: &Whole) -> Result<(), DropReason> {
    // Measured frames are small and entirely linear.
    let added = (ctx.end() - ctx.start()) as i32 - whole.length as i32;
    // SAFETY: the context is the program's own.
    if added != 0 && unsafe { bpf_xdp_adjust_head(ctx.ctx, added) } != 0 {
        return Err(DropReason::EncapsulationFailed);
    }
    if whole.length as usize >= Whole::LONG {
        write::<{ Whole::LONG / 8 }>(ctx, whole)
    } else {
        write::<{ Whole::SHORT / 8 }>(ctx, whole)
    }
}

#[inline(always)]
fn write<const WORDS: usize>(ctx: &XdpContext, whole: &Whole) -> Result<(), DropReason> {
    let headers: *mut Headers<WORDS> = ctx.header(0)?;
    for (index, word) in whole.headers.iter().take(WORDS).enumerate() {
        // SAFETY: `header` checked the bounds. The frame is aligned, because it again starts 256
        // bytes into a page (`bpf_prog_test_run_xdp` in net/bpf/test_run.c).
        unsafe { headers.cast::<u64>().add(index).write(*word) };
    }
    Ok(())
}
