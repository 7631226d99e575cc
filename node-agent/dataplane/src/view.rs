//! Builds the structs of `fairlead-views` from the maps and the desired state.
//!
//! `dataplane/viewer.rs` picks the builder for each view.

mod age;
mod allowed;
pub(crate) mod drops;
pub(crate) mod events;
pub(crate) mod flows;
pub(crate) mod gauges;
pub(crate) mod history;
pub(crate) mod metrics;
mod mode;
pub(crate) mod names;
pub(crate) mod network;
pub(crate) mod policies;
pub(crate) mod route;
pub(crate) mod services;
pub(crate) mod status;
pub(crate) mod trace;
pub(crate) mod vpcs;
