//! The control plane's questions to agents about Services that sleep. Services are named "namespace/name".

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

/// The kind of the stream whose request is a list of Services, and whose response is [`Uses`].
pub const USE: &str = "sleep-use";
/// The kind of the stream whose request is [`Arrival`]. The response says whether the pods take connections.
pub const ARRIVAL: &str = "sleep-arrival";

/// By Service. One that the node does not know as a sleeper is left out.
pub type Uses = BTreeMap<String, Use>;

/// The traffic that one node has seen of a Service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    /// The time since its last traffic, or since the agent began to watch it.
    pub idle_ms: u64,
    /// Whether one of its pods on the node has a connection.
    pub is_connected: bool,
    /// Whether the node holds its new connections.
    pub holds: bool,
}

/// Asks a node to wait until its maps have the pods of a waking Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// Each is a Service and the address of one of its pods on that node.
    pub endpoints: Vec<(String, IpAddr)>,
    /// Whether to wait for the pods' listeners too. A pod without a probe is ready before its server listens.
    pub needs_listeners: bool,
}
