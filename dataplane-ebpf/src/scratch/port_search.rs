//! The state of the search by which [`snat`](crate::snat) allocates a port.

use fairlead_dataplane_common::{FlowEntry, FlowKey};

/// The state of a port search. It is too large for the stack.
#[repr(C)]
pub struct Search {
    /// The start of the search, in jiffies.
    pub now: u64,
    /// The flow as the pod sends it.
    pub flow: FlowKey,
    /// The reply direction, with the port that was tried last.
    pub reply: FlowKey,
    /// The flow whose port is taken over.
    pub before: FlowKey,
    /// The value to insert.
    pub entry: FlowEntry,
    /// The port that was found, or 0.
    pub found_be: u16,
    /// The best port to take over so far. `spare_claim` ranks how much its flow still needs it.
    pub spare_be: u16,
    pub spare_claim: u32,
    /// With `length`, the part of `source_ports` that is searched.
    pub offset: u32,
    pub length: u32,
    /// The round-robin position in that part.
    pub turn: u32,
    pub random: u32,
    pub jiffies_per_second: u32,
    /// Whether the part is the further range, which nat also uses.
    pub is_further: u32,
    /// The first port of the block that is searched in place of `source_ports`, or 0.
    pub block: u32,
}
