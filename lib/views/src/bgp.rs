//! A node's BGP sessions and the routes that it announces.

use serde::{Deserialize, Serialize};

/// The [`Peer::state`] of a session that works.
pub const ESTABLISHED: &str = "Established";
/// The same for a kernel table that holds all its routes.
pub const WRITTEN: &str = "Written";

/// One peer of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// The BGPPeer's name, or that in a standalone balancer's file.
    pub name: String,
    /// The router's address, or `table 100`. `None` until the router is found.
    pub router: Option<String>,
    /// The node's end of the connection.
    pub local_address: Option<String>,
    /// A state of RFC 4271, such as [`ESTABLISHED`]. A table is [`WRITTEN`] or `Failing`.
    pub state: String,
    /// How long ago the session was last established or lost.
    pub age_seconds: Option<u64>,
    /// The router's AS, while the session is established.
    pub peer_asn: Option<u32>,
    /// The negotiated hold time.
    pub hold_seconds: Option<u32>,
    /// Whether the router keeps the routes while the speaker restarts.
    pub graceful_restart: bool,
    /// `Down`, `Init` or `Up`. `None` without BFD.
    pub bfd: Option<String>,
    /// How often the session was established since the speaker's start.
    pub times_established: u64,
    /// The UPDATE messages sent since then.
    pub updates_sent: u64,
    /// The routes that the router has been sent, or that the table holds.
    pub routes: Vec<Route>,
    /// Why other routes are not announced, one sentence for each reason.
    pub withheld: Vec<String>,
    /// The newest error. It stays after the session has recovered.
    pub last_error: Option<String>,
    /// How long ago it occurred.
    pub last_error_age_seconds: Option<u64>,
}

/// An announced route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Route {
    /// A CIDR.
    pub prefix: String,
    /// The link bandwidth: the number of the node's pods behind a VIP with a local traffic policy.
    pub weight: Option<u32>,
    /// Standard and large communities, including `graceful-shutdown`.
    pub communities: Vec<String>,
    /// If an advertisement sets it.
    pub local_preference: Option<u32>,
    /// The multi-exit discriminator, if an advertisement sets it.
    pub med: Option<u32>,
}

impl Peer {
    /// Whether the routes reach the router or the table.
    pub fn is_up(&self) -> bool {
        [ESTABLISHED, WRITTEN].contains(&self.state.as_str())
    }
}
