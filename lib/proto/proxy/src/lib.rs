//! The state of a node's proxy, and the messages between agent and proxy.

#![forbid(unsafe_code)]

#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in proxy.proto
mod generated {
    include!("generated/proxy.rs");
}

mod rebuff;

use std::ops::RangeInclusive;

pub use self::{
    generated::*,
    rebuff::{Rebuff, is_public},
};

/// The node ports of proxies' listeners. They need no privilege, and lie below the ports of masquerading, nat, Services
/// and the kernel's ephemeral range.
pub const LISTENER_PORTS: RangeInclusive<u16> = 1_025..=2_047;

/// The statuses that point to a route's settings, in the order of [`RouteTraffic::telling`].
pub const TELLING_STATUSES: [u16; 5] = [400, 404, 413, 429, 504];

/// What the proxy knows of a request that went wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// No connection to the endpoint came about.
    Unreachable,
    /// The TLS handshake with the endpoint failed.
    Handshake,
    /// The endpoint closed the connection, or did not answer in the route's protocol.
    Unreadable,
    /// The authentication server gave no response.
    AuthSilent,
    /// The authentication server's status neither admits nor refuses.
    AuthStatus,
    /// The source ranges refused a client whose address is not public.
    NotAdmitted,
    /// The endpoint got gRPC over HTTP/1, and did not answer with gRPC.
    GrpcAsHttp1,
    /// The endpoint redirected to the URL that was asked for.
    PodLoop,
    /// The route redirected to the URL that was asked for.
    RouteLoop,
    /// The page for signing in demands that the client signs in.
    SignInLoop,
    /// An untrusted peer said that the request began as HTTPS, and was redirected to HTTPS.
    SchemeLoop,
}

impl Mishap {
    /// In the order of [`RouteTraffic::mishaps`], so a new one goes to the end.
    pub const ALL: [Self; 11] = [
        Self::Unreachable,
        Self::Handshake,
        Self::Unreadable,
        Self::AuthSilent,
        Self::AuthStatus,
        Self::NotAdmitted,
        Self::GrpcAsHttp1,
        Self::PodLoop,
        Self::RouteLoop,
        Self::SignInLoop,
        Self::SchemeLoop,
    ];

    /// Its name in a node's vitals.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Whether its response has a status of 500 or above.
    pub fn is_server_error(self) -> bool {
        (self as usize) <= (Self::AuthStatus as usize)
    }
}
