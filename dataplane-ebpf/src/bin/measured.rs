//! The packet path, wrapped for the benchmark.
//!
//! `BPF_PROG_TEST_RUN` with a repeat count feeds a program its own output, so each wrapper restores
//! the frame. `xdp_measured` is the cheapest, but undoes only dr and VXLAN over IPv4.
//! `xdp_rewritten` undoes any change.

#![no_std]
#![no_main]

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_TX};
use aya_ebpf::macros::{map, xdp};
use aya_ebpf::maps::Array;
use aya_ebpf::programs::XdpContext;
use fairlead_dataplane_common::traffic::Whole;
use fairlead_dataplane_ebpf::{ingress, measure};

/// The frame that `xdp_rewritten` runs on.
#[map(name = "whole")]
static WHOLE: Array<Whole> = Array::with_max_entries(1, 0);

/// Measures the cost of running an empty program.
#[xdp]
pub fn xdp_floor(_ctx: XdpContext) -> u32 {
    XDP_DROP
}

/// Measures an empty program plus [`measure::next_flow`].
#[xdp]
pub fn xdp_floor_flows(ctx: XdpContext) -> u32 {
    measure::next_flow(&ctx);
    XDP_DROP
}

/// Measures the cost of restoring a frame whose length did not change.
#[xdp]
pub fn xdp_floor_rewritten(ctx: XdpContext) -> u32 {
    put_back(&ctx, XDP_DROP)
}

/// Runs `xdp_ingress` and restores the frame if it was forwarded.
#[xdp]
#[inline]
pub fn xdp_measured(ctx: XdpContext) -> u32 {
    let action = ingress::balance(&ctx);
    if action == XDP_TX && measure::restore(&ctx).is_err() {
        return XDP_DROP;
    }
    action
}

/// Like `xdp_measured`, but cycles through 65,536 flows.
#[xdp]
#[inline]
pub fn xdp_measured_flows(ctx: XdpContext) -> u32 {
    measure::next_flow(&ctx);
    let action = ingress::balance(&ctx);
    if action == XDP_TX && measure::restore(&ctx).is_err() {
        return XDP_DROP;
    }
    action
}

/// Like `xdp_measured`, but cycles through 65,536 sources.
#[xdp]
#[inline]
pub fn xdp_measured_sources(ctx: XdpContext) -> u32 {
    measure::next_source(&ctx);
    let action = ingress::balance(&ctx);
    if action == XDP_TX && measure::restore(&ctx).is_err() {
        return XDP_DROP;
    }
    action
}

/// Runs `xdp_ingress` and restores the frame after any change.
#[xdp]
#[inline]
pub fn xdp_rewritten(ctx: XdpContext) -> u32 {
    let action = ingress::balance(&ctx);
    put_back(&ctx, action)
}

#[inline(always)]
fn put_back(ctx: &XdpContext, action: u32) -> u32 {
    match WHOLE.get(0) {
        Some(whole) if measure::put_back(ctx, whole).is_ok() => action,
        _ => XDP_DROP,
    }
}

#[cfg(not(test))]
#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";
