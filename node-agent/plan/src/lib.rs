//! Decides what a node's eBPF maps should hold, and in which order to change them.
//!
//! ```text
//! desired   the control plane's state, checked ─┐
//! local     the node's own facts ───────────────┼─► planner, policies ─► actions
//! observed  the current content of the maps ────┘
//! ```
//!
//! [`planner::plan`] covers services, nodes and routes, with the data structures of [`tables`].
//! [`policies::plan`] covers network policies. [`sweep`] decides when flows expire, and [`probing`]
//! decides when to probe other nodes. [`source_probing`] builds the probes that find a filter of source
//! addresses. [`encryption`] plans the peers of WireGuard devices.
//!
//! This crate opens no map, socket or file and reads no clock, so its tests need neither root nor
//! an eBPF toolchain. `fairlead-dataplane` reads the maps and executes the actions.

#![forbid(unsafe_code)]

pub mod action;
pub mod capacity;
pub mod copies;
pub mod desired;
pub mod encryption;
pub mod entries;
#[cfg(any(test, feature = "examples"))]
pub mod examples;
pub mod flow_demand;
pub mod left_out;
pub mod local;
pub mod observed;
pub mod planner;
pub mod policies;
pub mod probing;
pub mod scheduler_flags;
pub mod source_probing;
pub mod sweep;
pub mod tables;

/// An Ethernet address.
pub type Mac = [u8; 6];
