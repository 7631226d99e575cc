//! HTTP requests from any member to a URL, a Service or a pod's port: for webhooks, proxies and
//! aggregated APIs.
//!
//! Members are not on the pod network and never dial a node. A connection to a pod is therefore a
//! stream through the agent's own connection, which ends at the leader. TLS runs from end to end.
//!
//! ```text
//! Target ─▶ Endpoint::Direct ──────── TCP ─ [HTTP proxy] ───────────────▶ host
//!        └▶ Endpoint::Pod ─▶ [follower ─ relay ─] leader ─ tunnel ─ agent ─▶ pod
//! ```
//!
//! [`Outbound::post_json`] and [`Outbound::fetch`] read a whole response within a deadline.
//! [`Outbound::send`] streams. [`Outbound::dial`] gives a bare connection, for another protocol.
//! All of these trust their target, so an administrator must have chosen it. Whatever a namespaced object names
//! goes through [`Outbound::dial_for`].
//!
//! Refuses to know: users, what a request or a response means.

#![forbid(unsafe_code)]

mod body;
mod endpoint;
mod error;
mod front_proxy;
mod holding;
mod nodes;
mod outbound;
mod pool;
mod reach;
pub mod relay;
mod socket;
mod surroundings;
mod target;
mod tls;

pub use body::{Body, RESPONSE_BYTES_MAX};
pub use endpoint::{Endpoint, PodPort, Port};
pub use error::{Cause, Error};
pub use front_proxy::{FrontProxy, REMOTE_GROUP, REMOTE_USER};
pub use holding::{holding, release_held};
pub use nodes::{Nodes, ask_each, ask_nodes};
pub use outbound::{Config, Outbound};
pub use socket::Socket;
pub use target::{Destination, Target};
pub use tls::{Tls, Trust};
