//! The HTTP/1.1 client of all programs, on a connection that the caller has opened.
//!
//! [`send`] makes one request, [`connect`] serves several, [`status`] reads only a reply's status, for health
//! checks, and [`probe`] also reads a redirect. [`tls`] holds the machine's authorities.
//!
//! Refuses to know: how to reach a server, deadlines, retries, and what a request means.

#![forbid(unsafe_code)]

mod client;
mod probe;
mod status;
pub mod tls;

pub use client::{Sender, Upgraded, connect, send, upgrade};
pub use probe::{Redirect, Reply, probe};
pub use status::status;
