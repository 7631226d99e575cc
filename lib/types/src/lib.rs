//! The types that the API shares with the store, the planner and the dataplane: ids, the form of a stored object,
//! and the ways to balance a service. Also the pure helpers that all programs share: the [`BackOff`], owners'
//! [`shares`] of a limited thing, and tables for a [`terminal`].
//!
//! Refuses to know: kinds, schemas and JSON. An edit of a kind therefore rebuilds none of those three.

#![forbid(unsafe_code)]

mod back_off;
pub mod balancing;
mod bandwidth;
mod error_chain;
pub mod floods;
pub mod health_check;
mod identity;
mod index;
pub mod quic;
pub mod shares;
mod splice;
mod stamp;
pub mod terminal;

pub use back_off::BackOff;
pub use bandwidth::Bandwidth;
pub use error_chain::error_chain;
pub use identity::{BackendId, Generation, NodeName, Revision, ServiceId, VpcId};
pub use index::{Index, Pairs};
pub use splice::{Splice, SpliceCache};
pub use stamp::RevisionedBytes;
