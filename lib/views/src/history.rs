//! Flow history: the traffic of pods over the last day, summed by workloads and port.

mod filter;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::named_enum::named_enum;
use crate::values::NameOrNumber;

pub use filter::{Filter, Selector};

/// The folder of a node's exported records. It lies beside the folder of the containers' logs.
pub const EXPORT_FOLDER: &str = "fairlead-flows";
/// The file in [`EXPORT_FOLDER`], with one [`Exported`] on each line. A full file is renamed to `flows.log.1`.
pub const EXPORT_FILE: &str = "flows.log";

/// One node's reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// The sums over the time that was asked for.
    pub records: Vec<Record>,
    /// The packets of that time that are in no record, whatever the filter, because the node's table was full.
    pub lost_packets: u64,
    /// The packets of that time that are in [summaries](Flow::is_summary), whatever the filter.
    pub summarized_packets: u64,
    /// The packets of that time in summaries that [name neither end](Flow::is_nameless), whatever the filter.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub nameless_packets: u64,
    /// The files that the node could not read to their end, each with the reason.
    pub unreadable: Vec<String>,
}

/// The traffic of one [`Flow`], as one of its ends saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The start of the first minute with traffic.
    pub since: Timestamp,
    /// The end of the last one.
    pub time: Timestamp,
    /// The fields by which traffic is summed.
    #[serde(flatten)]
    pub flow: Flow,
    /// The sums.
    #[serde(flatten)]
    pub counts: Counts,
}

/// A line of [`EXPORT_FILE`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Exported<'a> {
    /// The node that counted.
    pub node: &'a str,
    /// The namespace of the pods at which it counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<&'a str>,
    /// One minute's record.
    #[serde(flatten)]
    pub record: &'a Record,
}

/// All connections from one client to one port of a server that had the same verdict.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Flow {
    /// The end at which the packets were counted.
    pub direction: Direction,
    /// The client.
    pub from: Arc<Peer>,
    /// The server.
    pub to: Arc<Peer>,
    /// The IP protocol. `None` in a summary of several.
    pub protocol: Option<NameOrNumber>,
    /// The server's port. `None` in a summary of several, and for protocols without ports.
    pub port: Option<u16>,
    /// The decision at the counting end.
    pub verdict: Verdict,
    /// The policies that decide on the flow. If it is denied for want of a rule, those that isolate the pod.
    pub policies: Vec<String>,
}

named_enum! {
    /// The end of a [`Flow`] at which its packets were counted.
    #[derive(PartialOrd, Ord)]
    pub enum Direction {
        /// The client's pods.
        Egress = "egress",
        /// The server's pods.
        Ingress = "ingress",
    }
}

named_enum! {
    /// The decision of network policies.
    #[derive(PartialOrd, Ord)]
    pub enum Verdict {
        /// A policy dropped the packets, or the pod's policies were not known yet.
        Denied = "denied",
        /// The packets passed, but a policy in audit mode would drop them.
        Audited = "audited",
        /// The packets passed.
        Allowed = "allowed",
    }
}

/// A client or a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// The namespace of a workload or a Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// `KIND/NAME` in lower case, such as `deployment/web` or `node/n1`; else an address, or [`Peer::OTHERS`].
    pub name: String,
    /// The address of anything but a workload or a Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// The labels of a workload's pods, without those that differ between its pods or revisions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The labels of a workload's namespace.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub namespace_labels: BTreeMap<String, String>,
}

/// Packets, and their bytes from the Ethernet header on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Counts {
    /// From the client.
    pub packets: u64,
    /// From the client.
    pub bytes: u64,
    /// From the server.
    pub reply_packets: u64,
    /// From the server.
    pub reply_bytes: u64,
}

impl Flow {
    /// Whether it combines several ports or peers, because a node had too many flows.
    pub fn is_summary(&self) -> bool {
        self.protocol.is_none() || self.from.name == Peer::OTHERS || self.to.name == Peer::OTHERS
    }

    /// Whether it is a summary of last resort, which may hide the flows of any namespace.
    pub fn is_nameless(&self) -> bool {
        self.from.name == Peer::OTHERS && self.to.name == Peer::OTHERS
    }

    /// Whether one end is `node`, which counted the flow. No NetworkPolicy denies such a flow.
    pub fn is_with_own_node(&self, node: &str) -> bool {
        let is_node =
            |peer: &Peer| peer.namespace.is_none() && peer.name.strip_prefix("node/") == Some(node);
        is_node(&self.from) || is_node(&self.to)
    }

    /// The end at which the packets were counted.
    pub fn own(&self) -> &Peer {
        match self.direction {
            Direction::Egress => &self.from,
            Direction::Ingress => &self.to,
        }
    }
}

impl Peer {
    /// The name of the peers that a summary combines.
    pub const OTHERS: &str = "others";

    /// The peers that a summary combines.
    pub fn others() -> Self {
        Self {
            name: Self::OTHERS.to_owned(),
            ..Self::default()
        }
    }

    /// An address that belongs to nothing in the cluster.
    pub fn outside(address: IpAddr) -> Self {
        Self {
            name: address.to_string(),
            address: Some(address),
            ..Self::default()
        }
    }

    /// Whether this is a peer of [`Self::outside`].
    pub fn is_outside(&self) -> bool {
        self.address.is_some() && !self.name.contains('/')
    }
}

/// Leaves out the labels, which seldom tell peers of one name apart. A query hashes millions of peers.
impl Hash for Peer {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.namespace, &self.name).hash(state);
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{namespace}/{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl Counts {
    /// Combines each count with its counterpart in `other`.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            packets: combine(self.packets, other.packets),
            bytes: combine(self.bytes, other.bytes),
            reply_packets: combine(self.reply_packets, other.reply_packets),
            reply_bytes: combine(self.reply_bytes, other.reply_bytes),
        }
    }

    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        self.zip(other, u64::saturating_add)
    }

    /// The packets of both directions.
    pub fn all_packets(self) -> u64 {
        self.packets.saturating_add(self.reply_packets)
    }

    /// The bytes of both directions.
    pub fn all_bytes(self) -> u64 {
        self.bytes.saturating_add(self.reply_bytes)
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}
