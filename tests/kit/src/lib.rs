//! Tools for the tests of all crates: one way to wait, and one HTTP server.
//!
//! Refuses to know the product. It depends on no other crate of the workspace, so any crate's tests can use it.

#![forbid(unsafe_code)]

mod deadline;
#[cfg(feature = "server")]
mod server;

pub use self::deadline::{Deadline, SLOWNESS, slowed};
#[cfg(feature = "server")]
pub use self::server::{Call, ClientChain, Listener, Reply, STALL, Server, reply};
