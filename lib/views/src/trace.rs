//! The result of a dry run of one packet through a node's eBPF programs.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::frame::Frame;
use crate::named_enum::named_enum;
use crate::network::RouteLookup;
use crate::services::{BackendState, Scope};

/// One node's trace of a packet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Trace {
    /// The decisions of the programs.
    #[serde(flatten)]
    pub run: Run,
    /// One sentence for each end of the flow that has policies on this node.
    pub policies: Vec<String>,
    /// The route to the destination, if a pod sent the packet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<RouteLookup>,
    /// The node's name.
    pub node: String,
    /// The generation in the node's maps.
    pub generation: u64,
}

/// The decisions of the programs, with the map entries behind them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// The last program's verdict.
    pub verdict: Verdict,
    /// The name of the drop reason.
    pub drop_reason: Option<String>,
    /// Whether this node announces the destination, so that real packets arrive here.
    pub announced_here: bool,
    /// The frontend that matches the destination.
    pub frontend: Option<Frontend>,
    /// The frontend's service.
    pub service: Option<Service>,
    /// The hash that selects the table slot.
    pub hash: u32,
    /// The selected slot. `None` if there is no usable backend.
    pub slot: Option<Slot>,
    /// The packet's effect on the flow table.
    pub flow: FlowChange,
    /// The backend that the programs picked.
    pub backend: Option<Backend>,
    /// The path to that backend.
    pub forwarding: Option<Forwarding>,
    /// The names of the counters that the packet would increment.
    pub counters: Vec<String>,
    /// The programs that ran, in order.
    pub programs: Vec<Program>,
    /// The frame before the first program.
    pub packet: Frame,
    /// The decisions as sentences, in order.
    pub explanation: Vec<Line>,
}

named_enum! {
    /// A program's decision about a packet.
    pub enum Verdict {
        /// XDP passes the packet to TC, or TC passes it to the network stack.
        Pass = "pass",
        /// The program drops the packet.
        Drop = "drop",
        /// The packet leaves through the interface that received it.
        Transmit = "transmit",
        /// The packet goes to another interface.
        Redirect = "redirect",
        /// The packet waits for its sleeping service.
        Hold = "hold",
        /// The program returned an unexpected code.
        Unknown = "unknown",
    }
}

/// The frontend that matches the packet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Frontend {
    /// The packet's destination address.
    pub address: IpAddr,
    /// The packet's destination port.
    pub port: u16,
    /// The kind of address.
    pub scope: Scope,
    /// The frontend's address or prefix.
    pub vip: String,
}

/// The service that handles the packet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Service {
    /// The cluster-wide id.
    pub id: u32,
    /// `namespace/name:port`.
    pub name: Option<String>,
    /// The scheduler, as far as the maps identify it.
    pub scheduler: String,
    /// Whether every flow gets an entry in the flow table.
    pub tracked: bool,
    /// Whether `externalTrafficPolicy` is `Local`.
    pub local_only: bool,
    /// Whether the client is in the service's source ranges, if it has any.
    pub source_allowed: Option<bool>,
}

/// The slot of the lookup table that the hash selects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Slot {
    /// The slot's position in the table.
    pub index: u32,
    /// The number of slots in the table.
    pub length: u32,
    /// Whether the slot is changing its backend.
    pub state: SlotState,
    /// The slot's backend. `None` if it has been removed.
    pub current: Option<Backend>,
    /// The slot's backend before it began to move.
    pub base: Option<Backend>,
    /// For round robin: the slot that the next new flow gets.
    pub turn: Option<u32>,
}

named_enum! {
    /// Whether a slot of a lookup table is changing its backend.
    pub enum SlotState {
        /// The slot has not changed recently.
        Stable = "stable",
        /// Untracked connections still go to the previous backend.
        Moving = "moving",
        /// Only tracked connections still go to a previous backend.
        Settling = "settling",
    }
}

/// The flow's entry in the flow table around the packet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowChange {
    /// The live entry.
    pub before: Option<FlowEntry>,
    /// The entry that the packet would leave.
    pub after: Option<FlowEntry>,
}

/// An entry of the flow table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowEntry {
    /// The backend's id.
    pub backend: u32,
    /// The backend's name.
    pub name: Option<String>,
    /// `opening`, `established`, `closing` or `datagrams`.
    pub state: String,
    /// Whether the node guessed the backend because it missed the start of the connection.
    pub is_guess: bool,
    /// The source port that the node uses in `nat` mode.
    pub nat_port: Option<u16>,
    /// Packets so far.
    pub packets: u64,
    /// Bytes so far.
    pub bytes: u64,
}

/// A backend that a trace mentions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backend {
    /// The cluster-wide id.
    pub id: u32,
    /// The name of the pod or real server.
    pub name: Option<String>,
    /// The backend's own address.
    pub address: IpAddr,
    /// The port on which it listens.
    pub port: u16,
    /// The backend's node, if that is another node.
    pub node: Option<String>,
    /// Whether the backend is on this node.
    pub is_local: bool,
    /// Whether it is a real server outside the cluster.
    pub is_server: bool,
    /// Whether it gets new connections.
    pub state: BackendState,
}

/// The path of the packet to its backend.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Forwarding {
    /// The mode that the outgoing frame shows, such as `dr` or `tun (VXLAN)`.
    pub mode: String,
    /// A sentence that explains `mode`.
    pub reason: String,
    /// The next hop's MAC address, if it is resolved.
    pub neighbour: Option<String>,
}

/// The run of one eBPF program.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Program {
    /// The program's name.
    pub name: String,
    /// The kernel's hash of the instructions that ran, in hexadecimal.
    pub tag: String,
    /// The same hash of the program that handles real packets, if one is attached.
    pub attached_tag: Option<String>,
    /// Whether the two tags are equal.
    pub is_attached: Option<bool>,
    /// The program's decision.
    pub verdict: Verdict,
    /// The name of the drop reason.
    pub drop_reason: Option<String>,
    /// Whether the program modified the frame.
    pub is_frame_changed: bool,
    /// The frame after the program.
    pub frame: Frame,
}

/// One sentence of an explanation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Line {
    /// The topic in one word, such as `slot`.
    pub subject: String,
    /// The sentence.
    pub text: String,
}

impl Line {
    /// Creates a line about `subject`.
    pub fn new(subject: &str, text: impl Into<String>) -> Self {
        Self {
            subject: subject.to_owned(),
            text: text.into(),
        }
    }
}
