//! Per-CPU space for the state of the current packet, which is too large for the stack.
//!
//! All of it is one map element, because a program may use only so many maps. The map is not
//! pinned: no flow's state outlives a packet here. Socket programs must not use it, because a
//! packet program may interrupt them.

use aya_ebpf::macros::map;
use aya_ebpf::maps::PerCpuArray;
use fairlead_dataplane_common::FlowEvent;
use fairlead_dataplane_common::hold::HeldPacket;

use crate::{cookie, nat, policy, prefix, snat, tail, track};

/// Each field belongs to the module of its type, which alone makes references to it.
#[repr(C)]
pub(crate) struct Scratch {
    pub query: track::Query,
    pub translation: nat::Translation,
    pub handover: tail::Handover,
    pub prefix_query: prefix::Query,
    pub port_search: snat::Search,
    pub inquiry: policy::Inquiry,
    /// A pod's packet for [`observe`](crate::observe), until its verdict is known.
    pub event: FlowEvent,
    /// The jiffy, the service and the reason of the last drop, for [`verdict`](crate::verdict).
    pub last_drop: u64,
    pub cookie: cookie::Cache,
    /// The next entry of `held`, for [`hold`](crate::hold).
    pub held: HeldPacket,
}

#[map(name = "scratch")]
static SCRATCH: PerCpuArray<Scratch> = PerCpuArray::with_max_entries(1, 0);

/// This CPU's element. It always exists, but the verifier requires the check.
#[inline(always)]
pub(crate) fn get() -> Option<*mut Scratch> {
    SCRATCH.get_ptr_mut(0)
}
