//! The echoes that a node sends for `netctl doctor --network`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::named_enum::named_enum;

/// The most addresses in one query.
pub const ADDRESSES_MAX: usize = 200;

/// Where other nodes can reach a node, and what has become of its own echoes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Paths {
    /// The node's addresses. Tunnels use the first.
    pub addresses: Vec<IpAddr>,
    /// Those of its test pod, which stays for a minute after the last query.
    pub pod_addresses: Vec<IpAddr>,
    /// Why it has no test pod.
    pub pod_error: Option<String>,
    /// One for each address of the query, and for each gateway.
    pub paths: Vec<Path>,
}

/// The way to one address and back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Path {
    /// The two ends.
    pub kind: PathKind,
    /// The far end.
    pub address: IpAddr,
    /// The interface that the node's route names. `None` for pods, and without a route.
    pub interface: Option<String>,
    /// The size of a full IP packet, in bytes.
    pub mtu: u32,
    /// The size of the largest IP packet that was answered. `None` if none was.
    pub largest_bytes: Option<u32>,
    /// For a gateway that answers no echo: whether it answers ARP or neighbour discovery, if the link has those.
    pub is_resolved: Option<bool>,
}

named_enum! {
    /// The ends of a [`Path`].
    #[derive(PartialOrd, Ord)]
    pub enum PathKind {
        /// From the node's test pod to that of another node.
        Pods = "pods",
        /// From the node to another node.
        Node = "node",
        /// From the node to a router that one of its routes names.
        Gateway = "gateway",
    }
}
