//! The HTTP/1.1 client of all programs, on a connection that the caller has opened.
//!
//! [`send`] makes one request, [`connect`] serves several, [`status`] reads only a reply's status, for health
//! checks, and [`probe`] also reads a redirect. [`tls`] holds the machine's authorities. [`race`] opens a connection to a
//! host with several addresses. [`Proxies`] says which servers are reached through an HTTP [`Proxy`].
//!
//! Refuses to know: a request's deadlines, retries, and what a request means.

#![forbid(unsafe_code)]

mod client;
mod private;
mod probe;
mod proxies;
mod proxy;
mod race;
mod status;
pub mod tls;

pub use client::{Sender, Upgraded, connect, send, upgrade};
pub use private::is_private;
pub use probe::{Redirect, Reply, probe};
pub use proxies::{Detour, Origin, Proxies};
pub use proxy::Proxy;
pub use race::race;
pub use status::status;
