//! The status of a node, from the control plane and from the node's own agent.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// A node's progress towards its desired state. `/fairlead/v1/status` lists one per node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeProgress {
    /// The node's name.
    pub node: String,
    /// The newest generation that the node should hold.
    pub desired_generation: u64,
    /// The generation in the node's maps. A generation that did not affect the node counts as held.
    pub acknowledged_generation: u64,
    /// Whether the agent has a session with this member.
    pub connected: bool,
    /// When its latest session began, in RFC 3339.
    pub connected_at: String,
    /// The age of the oldest unacknowledged message; 0 if the node is up to date.
    pub lag_ms: u64,
    /// The error from applying the last message; empty after a success.
    pub error: String,
}

/// An agent's report about itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentStatus {
    /// The node's name.
    pub node: String,
    /// The node's cluster-wide id.
    pub node_id: u32,
    /// The node's primary address.
    pub address: IpAddr,
    /// Its address in the other IP family.
    pub other_address: Option<IpAddr>,
    /// The node's pod CIDRs.
    pub pod_ranges: Vec<String>,
    /// The generation in the maps.
    pub generation: u64,
    /// Whether the agent has received a complete state since it started.
    pub synced: bool,
    /// The active copy of the tables, 0 or 1.
    pub bank: usize,
    /// The version of the agent's map layouts.
    pub schema_version: u32,
    /// Another schema version whose programs still handle the packets.
    pub served_by_version: Option<u32>,
    /// The configured locations of programs and maps.
    pub attachments: Attachments,
    /// The uplinks in the maps.
    pub uplinks: Vec<Uplink>,
    /// The XDP state of each uplink, such as `eth0: yes`.
    pub xdp: Vec<String>,
    /// The number of nodes whose next hop has a known MAC address.
    pub nodes_resolved: usize,
    /// Dropped packets, summed over all reasons.
    pub drops: u64,
    /// The fill levels of the maps.
    pub maps: Maps,
    /// The memory of the maps.
    pub maps_bytes: u64,
    /// The virtual routers of a standalone balancer. An agent without any omits the key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vrrp: Vec<VirtualRouter>,
}

/// A VRRP router, and this machine's role in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VirtualRouter {
    /// The interface of the advertisements.
    pub interface: String,
    /// `IPv4` or `IPv6`.
    pub family: String,
    /// The virtual router's id.
    pub router: u8,
    /// `master`, `backup`, or `fault` if an interface keeps this machine from being the master.
    pub role: String,
}

/// The locations where an agent attaches programs and pins maps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attachments {
    /// The names of the uplink interfaces.
    pub uplinks: Vec<String>,
    /// The path of the cgroup that runs the socket programs.
    pub cgroup: String,
    /// The directory in the BPF file system.
    pub pins: String,
}

/// An interface that receives packets for VIPs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Uplink {
    /// The interface index.
    pub interface: u32,
    /// The interface's name, if the agent knows it.
    pub name: Option<String>,
    /// The interface's MAC address.
    pub mac: String,
    /// The MTU in bytes.
    pub mtu: u32,
    /// `yes`, or the reason why XDP does not run, if known.
    pub xdp: Option<String>,
}

/// The fill levels of the maps that limit a cluster's size.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Maps {
    /// Service ports.
    pub services: Usage,
    /// Frontends of all services.
    pub frontends: Usage,
    /// Backends of all services.
    pub backends: Usage,
    /// Slots of all lookup tables.
    pub lut: Usage,
    /// Other nodes and real servers.
    pub nodes: Usage,
    /// Routes of all VPCs.
    pub routes: Usage,
    /// Addresses of local pods.
    pub endpoints: Usage,
}

/// The fill level of one map.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Entries in use.
    pub used: usize,
    /// The maximum number of entries.
    pub capacity: u32,
}
