//! Finds the ports that a flow's sender may use. See [`fairlead_dataplane_common::tenant_ports`].

use fairlead_dataplane_common::tenant_ports::{self, COMMON, NO_BLOCK};
use fairlead_dataplane_common::{EndpointKey, PortTurn, ROUTE_PODS};

use super::port::search;
use crate::lookup;
use crate::maps::{IDENTITIES, PORT_TURNS};

/// Whether the node reserves the ports below those of nat for blocks.
#[inline(always)]
pub(super) fn are_in_use() -> bool {
    let element = PORT_TURNS.get(PortTurn::OF_FURTHER);
    element.is_some_and(|element| element.exhausted_jiffies != 0)
}

/// The first port of the block for the search's flow, [`COMMON`] or [`NO_BLOCK`]. It is a global function, so that the
/// verifier checks the search only once for all its outcomes.
#[inline(never)]
#[unsafe(export_name = "snat_block")]
pub(super) extern "C" fn of_saved_flow() -> u32 {
    if !are_in_use() {
        return COMMON;
    }
    let Some(search) = search() else {
        return NO_BLOCK;
    };
    let (vpc, address) = (search.flow.vpc, search.flow.source);
    // SAFETY: the eight bytes are copied at once.
    if let Some(&identity) = unsafe { IDENTITIES.get(EndpointKey { address, vpc }) } {
        // SAFETY: as above.
        let block = unsafe { IDENTITIES.get(tenant_ports::key(identity)) };
        return block.map_or(COMMON, |block| block[1]);
    }
    // A new pod can send before its gateway's node learns whose it is. A local one is cut off until then.
    match lookup::route(vpc, search.flow.source) {
        Some(route) if route.kind == ROUTE_PODS => NO_BLOCK,
        _ => COMMON,
    }
}
