//! The node's parameters, which the agent sets.

use aya_ebpf::Global;
use core::hint::cold_path;
use fairlead_dataplane_common::maps::FLOW_CAPACITY_DEFAULT;
use fairlead_dataplane_common::{Config, DropReason};

use crate::maps::CONFIG;
use crate::wire::opaque;

/// The node's parameters. The element always exists, but the verifier requires the check.
#[inline(always)]
pub fn get() -> Result<&'static Config, DropReason> {
    CONFIG.get(0).ok_or_else(|| {
        cold_path();
        // Were this branch empty, the compiler would put the reason on the stack before it, for every packet.
        opaque(0);
        DropReason::NoBackend
    })
}

/// The loader sets it, see [`maps::FLOW_CAPACITY`](fairlead_dataplane_common::maps::FLOW_CAPACITY).
#[unsafe(no_mangle)]
static FLOW_CAPACITY: Global<u32> = Global::new(FLOW_CAPACITY_DEFAULT);

/// The number of cells in the flow table.
#[inline(always)]
pub fn flow_capacity() -> u32 {
    FLOW_CAPACITY.load()
}

/// The loader sets it, see [`maps::FORMER_CAPACITY`](fairlead_dataplane_common::maps::FORMER_CAPACITY).
#[unsafe(no_mangle)]
static FORMER_CAPACITY: Global<u32> = Global::new(0);

/// The number of cells in the former flow table, or 0 if there is none.
#[inline(always)]
pub fn former_capacity() -> u32 {
    FORMER_CAPACITY.load()
}

/// The loader sets it, see [`maps::NAT_CAPACITY`](fairlead_dataplane_common::maps::NAT_CAPACITY).
#[unsafe(no_mangle)]
static NAT_CAPACITY: Global<u32> = Global::new(u32::MAX);

/// The number of entries of which a nat service may take its share.
#[inline(always)]
pub fn nat_capacity() -> u32 {
    NAT_CAPACITY.load()
}
