//! The routes that a node announces by BGP, and the state of its sessions.

#![forbid(unsafe_code)]

#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in bgp.proto
mod generated {
    include!("generated/bgp.rs");
}

pub use self::generated::*;
