//! The HTTP/1.1 client of all programs, on a connection that the caller has opened.
//!
//! [`send`] makes one request, [`connect`] serves several, and [`status`] reads only a reply's status, for probes and
//! health checks. [`tls`] holds the machine's authorities.
//!
//! Refuses to know: how to reach a server, deadlines, retries, and what a request means.

#![forbid(unsafe_code)]

mod client;
mod status;
pub mod tls;

pub use client::{Sender, Upgraded, connect, send, upgrade};
pub use status::status;
