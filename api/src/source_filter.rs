//! The names by which nodes report a network that drops packets with foreign source addresses.

/// In a Node's `status.declaredFeatures`: its agent sends source probes, and takes those of other nodes.
pub const PROBES_FEATURE: &str = "SourceProbes";

/// The condition of a Node that has found such a filter. Other Nodes lack it.
pub const FILTERED: &str = "SourcesFiltered";
/// The condition's reason while nat serves every Service that needs it.
pub const FALLS_BACK: &str = "FallsBackToNat";
/// The condition's reason while a Service cannot use nat, and so loses replies.
pub const REPLIES_LOST: &str = "RepliesLost";
