//! Counts other nodes' source probes for the agent. See [`fairlead_dataplane_common::source_probe`].

use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::source_probe::{SourceProbe, Tally};

use crate::frame::Frame;
use crate::header::Udp;
use crate::lookup;
use crate::maps::PROBES;
use crate::parse::Packet;
use crate::wire::OnWire;

// SAFETY: the type has alignment 2 at most and holds only integers.
unsafe impl OnWire for SourceProbe {}

/// The probe in a datagram for VXLAN's port, if it has one. The pointer is in bounds.
#[inline(always)]
pub fn find(ctx: &TcContext, outer: &Packet) -> Option<*mut SourceProbe> {
    let offset = outer.family.transport() + size_of::<Udp>();
    let probe = ctx.header::<SourceProbe>(offset).ok()?;
    // SAFETY: `header` checked the bounds.
    let magic_be = unsafe { (*probe).magic_be };
    (magic_be == SourceProbe::MAGIC.to_be()).then_some(probe)
}

/// Whether a datagram for VXLAN's port is a probe. If so, and if the agent expects it, counts it.
#[inline(always)]
pub fn receive(ctx: &TcContext, outer: &Packet) -> bool {
    let Some(probe) = find(ctx, outer) else {
        return false;
    };
    // SAFETY: the probe is in bounds, and a lookup does not move the packet. The kernel keeps a
    // removed element readable until the program has ended.
    unsafe {
        // Only a foreign probe may come from an address that is no node's.
        if (*probe).kind != SourceProbe::FOREIGN && !lookup::is_node(outer.flow.source) {
            return true;
        }
        if let Some(entry) = PROBES.get_ptr_mut(Tally::key(u32::from_be((*probe).from_be))) {
            let tally = Tally::of_entry(*entry);
            if tally.token == u32::from_be((*probe).token_be) {
                *entry = tally.after((*probe).kind, (*probe).round).entry();
            }
        }
    }
    true
}
