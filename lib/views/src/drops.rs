//! Dropped packets and the dataplane's other counters.

use serde::{Deserialize, Serialize};

use crate::frame::Frame;
use crate::values::NameOrNumber;

/// The packets that a node dropped for one reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Drops {
    /// The name of the drop reason.
    pub reason: String,
    /// A sentence that explains the reason.
    pub description: String,
    /// All dropped packets, including those in `services`.
    pub packets: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The drops that happened after the packet's service was known.
    pub services: Vec<ServiceDrops>,
    /// The last packet that was dropped without a known service.
    pub last: Option<DroppedPacket>,
}

/// The packets that one service lost for one reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceDrops {
    /// The service's name. `None` if the service has been removed.
    pub service: Option<String>,
    /// The number of dropped packets.
    pub packets: u64,
    /// The last of them.
    pub last: Option<DroppedPacket>,
}

/// A captured packet that a program dropped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DroppedPacket {
    /// The time since the drop. `None` if the agent cannot read the kernel's clock.
    pub age_seconds: Option<u32>,
    /// The interface on which the program ran.
    pub interface: NameOrNumber,
    /// The name of the packet's VPC.
    pub vpc: String,
    /// The pod that has the source address.
    pub source_name: Option<String>,
    /// The pod that has the destination address.
    pub destination_name: Option<String>,
    /// The full length of the frame in bytes.
    pub length: usize,
    /// The captured start of the frame.
    pub frame: Frame,
}

/// The last packet that was dropped for one reason and service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sample {
    /// The packet.
    #[serde(flatten)]
    pub packet: DroppedPacket,
    /// The name of the drop reason.
    pub reason: String,
    /// A sentence that explains the reason.
    pub description: String,
    /// The packet's service, if it was known.
    pub service: Option<String>,
}

/// A dataplane counter of an event other than a drop.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Counter {
    /// The counter's name.
    pub counter: String,
    /// A sentence that explains the counter.
    pub description: String,
    /// The sum over all CPUs.
    pub count: u64,
}
