//! Failover of standalone balancers: VRRP decides which machine announces a VIP, and the sync of
//! flows lets that machine continue the others' connections.
//!
//! | modules | job |
//! |---|---|
//! | `failover`, `metrics` | the agent's handle, which carries out the routers' decisions |
//! | `addresses`, `routes`, `notifier` | give a master its addresses and routes, and tell scripts of its role |
//! | `router`, `socket`, `checks` | one virtual router's task, its I/O, and the scripts and processes that it tracks |
//! | `machine`, `advertisement`, `eligibility`, `status` | its states, its message, its priority and its sync group, all pure |
//! | `sync` | copies of flow entries, between balancers |
//! | `codec` | the decoders of both protocols, for fuzzing |
//!
//! This crate knows nothing of the standalone file or of services.

#![forbid(unsafe_code)]

mod addresses;
mod advertisement;
mod checks;
pub mod codec;
mod eligibility;
mod failover;
mod machine;
mod metrics;
mod notifier;
mod router;
mod routes;
mod settings;
mod socket;
mod status;
mod sync;

pub use addresses::remove_addresses;
pub use failover::Failover;
pub use metrics::Metrics;
pub use settings::{
    Assigned, Check, Group, Notify, Probe, Role, RouterSettings, SyncSettings, Track, Tracked,
    Version, VirtualRoute,
};
