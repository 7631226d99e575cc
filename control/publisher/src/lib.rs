//! The publisher: what each node should run and forward, compiled from the cluster's objects and
//! kept current on every node over the one connection its agent dials.
//!
//! A compiled state has a generation, the store's revision it was compiled at. An agent gets the
//! whole state when it connects and changes from then on, and acknowledges what is in its maps;
//! so the control plane knows which node forwards by which state. What agents report comes back
//! the same way and is written to the store here.
//!
//! Refuses to know: how nodes pick a backend, what a map looks like, who may join.

#![forbid(unsafe_code)]

mod abilities;
mod addresses;
mod announcements;
mod balancing;
mod compile;
mod config;
mod delta;
mod departures;
mod digest;
mod identities;
mod liveness;
mod loads;
mod names;
mod networks;
mod nodes;
mod peer;
mod policies;
mod progress;
mod protocol;
mod publisher;
mod references;
mod reports;
mod service;
mod session;
mod set_aside;
mod shared;
mod silence;
mod state;
mod term;
mod tokens;
mod tunnel;
mod update;

pub use config::Config;
pub use publisher::{Publisher, WaitError};
pub use service::{Enrollment, NodeService};
pub use tunnel::OpenError;
