//! The calls between the members of the control plane.

#![forbid(unsafe_code)]

#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in raft.proto
mod generated {
    include!("generated/raft.rs");
}

pub use self::generated::*;
