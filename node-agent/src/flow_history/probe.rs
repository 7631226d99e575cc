//! Tells the agent's own probes of the pod network from the pods' traffic.

use std::net::IpAddr;

use fairlead_api::cluster_dns;
use fairlead_views::history::{Counts, Flow, Verdict};

/// The size of a SYN with Linux's options, in IPv4 and Ethernet. Other segments without data are smaller.
const SYN_BYTES: u64 = 74;

/// The size of an empty datagram, in IPv4 and Ethernet.
const DATAGRAM_BYTES: u64 = 42;

/// What IPv6 adds to either.
const IPV6_BYTES: u64 = 20;

/// Whether `counts` hold only the packets of `Node::watch_network` and `Node::watch_firewall`, which go from a pod to
/// the DNS port at `node` and carry no data.
pub(super) fn is_probe(flow: &Flow, counts: &Counts, node: IpAddr) -> bool {
    let empty = match flow.protocol.as_ref().map(ToString::to_string).as_deref() {
        Some("TCP") => SYN_BYTES,
        Some("UDP") => DATAGRAM_BYTES,
        _ => return false,
    };
    let empty = empty + if node.is_ipv4() { 0 } else { IPV6_BYTES };
    flow.to.address == Some(node)
        && flow.port == Some(cluster_dns::NODE_PORT)
        && flow.verdict == Verdict::Allowed
        && counts.all_bytes() <= counts.all_packets() * empty
}

#[cfg(test)]
mod tests {
    use fairlead_views::history::Record;
    use serde_json::json;

    use super::*;

    #[test]
    fn probe_is_told_from_a_pods_own_traffic() {
        for (to, protocol, port, bytes, expected) in [
            ("192.0.2.1", "TCP", 6453, 272, true),
            ("192.0.2.1", "TCP", 6453, 330, false),
            ("192.0.2.1", "UDP", 6453, 272, false),
            ("192.0.2.1", "UDP", 6453, 112, true),
            ("192.0.2.1", "TCP", 22, 272, false),
            ("192.0.2.2", "TCP", 6453, 272, false),
        ] {
            let record = json!({
                "since": "2026-01-01T00:00:00Z", "time": "2026-01-01T00:01:00Z", "direction": "egress",
                "from": {"name": "pod/idle"}, "to": {"name": "node/n", "address": to},
                "protocol": protocol, "port": port, "verdict": "allowed", "policies": [],
                "packets": 4, "bytes": bytes, "replyPackets": 2, "replyBytes": 140,
            });
            let record: Record = serde_json::from_value(record).unwrap();
            let found = is_probe(&record.flow, &record.counts, [192, 0, 2, 1].into());
            assert_eq!(found, expected, "{record:?}");
        }
    }
}
