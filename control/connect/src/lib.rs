//! The protocols that Kubernetes clients speak for `exec`, `attach`, `port-forward` and logs.
//!
//! A [`Handshake`] picks the protocol from a request's headers. After the HTTP upgrade,
//! [`command::serve`] or [`port_forward::serve`] translates between the connection and streams to
//! the pod's node.
//!
//! Refuses to know: the HTTP server, users, pods, how a stream reaches its node.

#![forbid(unsafe_code)]

mod capacity;
pub mod command;
mod handshake;
mod link;
pub mod messages;
pub mod output;
pub mod port_forward;
mod spdy;
#[cfg(test)]
mod test_client;
mod websocket;

pub use capacity::with_capacity;
pub use handshake::{Handshake, HandshakeError};
