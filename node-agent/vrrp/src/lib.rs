//! Failover of standalone balancers: VRRP decides which machine announces a VIP, and the sync of
//! flows lets that machine continue the others' connections.
//!
//! | modules | job |
//! |---|---|
//! | `failover`, `metrics` | the agent's handle, which puts the routers' decisions into the dataplane |
//! | `router`, `socket` | one virtual router's task and its I/O |
//! | `machine`, `advertisement` | its states and its message, both pure |
//! | `sync` | copies of flow entries, between balancers |
//! | `codec` | the decoders of both protocols, for fuzzing |
//!
//! This crate knows nothing of the standalone file or of services.

#![forbid(unsafe_code)]

mod advertisement;
pub mod codec;
mod failover;
mod machine;
mod metrics;
mod router;
mod settings;
mod socket;
mod sync;

pub use failover::Failover;
pub use metrics::Metrics;
pub use settings::{RouterSettings, SyncSettings, Version};
