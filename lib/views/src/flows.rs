//! Entries of the flow tables, and live events about flows.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::named_enum::named_enum;
use crate::values::NameOrNumber;

/// An entry of one of the flow tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Flow {
    /// The fields that identify the flow on its node.
    #[serde(flatten)]
    pub id: FlowId,
    /// The name of the backend's service.
    pub service: Option<String>,
    /// The backend's id, if the flow has a backend.
    pub backend: Option<u32>,
    /// The backend's name.
    pub backend_name: Option<String>,
    /// For tracked flows: `opening`, `established`, `closing` or `datagrams`.
    pub state: Option<String>,
    /// The time since the last packet. `None` if the agent cannot read the kernel's clock.
    pub idle_seconds: Option<u32>,
    /// Packets so far.
    pub packets: u64,
    /// Bytes so far.
    pub bytes: u64,
}

/// The identity of a flow on one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowId {
    /// The table that holds the flow.
    pub kind: FlowKind,
    /// The IP protocol.
    pub protocol: NameOrNumber,
    /// The VNI of the flow's VPC.
    pub vpc: u32,
    /// The client.
    pub from: SocketAddr,
    /// The destination that the client addressed.
    pub to: SocketAddr,
    /// The address that replaces one of the two: the backend's or the node's.
    pub via: Option<SocketAddr>,
}

named_enum! {
    /// The reason why a node keeps an entry for a flow.
    pub enum FlowKind {
        /// The node balances the flow and remembers its backend.
        Tracked = "tracked",
        /// The node hosts the backend pod and translates its replies.
        Service = "service",
        /// The node forwards the flow in `nat` mode.
        Nat = "nat",
        /// A pod reaches the outside with the node's address.
        Masquerade = "masquerade",
    }
}

/// A new flow or a dropped packet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// The time between the event and the reply.
    pub age_ms: u64,
    /// The location of the event: `from pod` or `arriving`.
    pub seen: String,
    /// The name of the VPC.
    pub vpc: String,
    /// The IP protocol.
    pub protocol: NameOrNumber,
    /// The source.
    pub from: SocketAddr,
    /// The pod or node that has the source address.
    pub from_name: Option<String>,
    /// The destination.
    pub to: SocketAddr,
    /// The pod or node that has the destination address.
    pub to_name: Option<String>,
    /// The service that has the destination as a frontend or backend.
    pub service: Option<String>,
    /// The fate of the packet.
    pub verdict: Verdict,
    /// The name of the drop reason.
    pub drop_reason: Option<String>,
}

named_enum! {
    /// The fate of the packet in an [`Event`].
    pub enum Verdict {
        /// The packet went on.
        Forwarded = "forwarded",
        /// A program dropped the packet.
        Dropped = "dropped",
        /// The packet went on, but a policy in audit mode would drop it.
        Audited = "audited",
    }
}

/// Whether the pod filter `wanted` matches the pod `name`. Either may lack the namespace.
pub fn matches_pod(name: &str, wanted: &str) -> bool {
    let qualifies = |long: &str, short: &str| {
        long.strip_suffix(short)
            .is_some_and(|namespace| namespace.ends_with('/'))
    };
    name == wanted || qualifies(name, wanted) || qualifies(wanted, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_matches_with_or_without_its_namespace() {
        for (name, wanted, expected) in [
            ("shop/web-1", "shop/web-1", true),
            ("shop/web-1", "web-1", true),
            ("web-1", "shop/web-1", true),
            ("shop/web-1", "bank/web-1", false),
            ("shop/web-1", "eb-1", false),
        ] {
            assert_eq!(matches_pod(name, wanted), expected, "{name}, {wanted}");
        }
    }
}
