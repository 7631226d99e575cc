//! Sums the nodes' records by their ends and port, whatever their verdicts were.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr, sync::Arc};

use fairlead_api::cluster_dns;
use fairlead_views::history::{Direction, Peer, Record};
use jiff::Timestamp;

/// Bounds the memory of a forecast to some tens of megabytes.
const FLOWS_MAX: usize = 20_000;

/// The traffic from one client to one port of a server.
#[derive(Clone, Debug)]
pub(super) struct Flow {
    pub(super) from: Arc<Peer>,
    pub(super) to: Arc<Peer>,
    /// "TCP". `None` in a summary of several protocols and ports.
    pub(super) protocol: Option<String>,
    pub(super) port: Option<u16>,
    /// Whether the server is the node of all its clients. Only a cluster policy can deny such a flow.
    pub(super) is_to_own_node: bool,
    /// The end of the last minute with traffic.
    pub(super) time: Timestamp,
    sent_packets: u64,
    received_packets: u64,
}

impl Flow {
    /// Both ends count a flow between pods, unless a node gave no response.
    pub(super) fn packets(&self) -> u64 {
        self.sent_packets.max(self.received_packets)
    }
}

/// A peer's full name. A node has one address in each family.
type End = (String, Option<IpAddr>);

#[derive(Default)]
pub(super) struct Flows(BTreeMap<(End, End, Option<String>, Option<u16>), Flow>);

impl Flows {
    /// Adds the records of `node`. Returns whether all found space. No policy denies probes or the node's DNS.
    pub(super) fn add(&mut self, node: &str, records: Vec<Record>) -> bool {
        let mut is_whole = true;
        for Record {
            time, flow, counts, ..
        } in records
        {
            let is_to_own_node = flow.is_with_own_node(node);
            if is_to_own_node
                && (flow.direction == Direction::Ingress
                    || flow.port == Some(cluster_dns::NODE_PORT))
            {
                continue;
            }
            let end = |peer: &Peer| (peer.to_string(), peer.address);
            let protocol = flow.protocol.as_ref().map(ToString::to_string);
            let key = (end(&flow.from), end(&flow.to), protocol.clone(), flow.port);
            if self.0.len() >= FLOWS_MAX && !self.0.contains_key(&key) {
                is_whole = false;
                continue;
            }
            let sum = self.0.entry(key).or_insert_with(|| Flow {
                from: Arc::clone(&flow.from),
                to: Arc::clone(&flow.to),
                protocol,
                port: flow.port,
                is_to_own_node,
                time,
                sent_packets: 0,
                received_packets: 0,
            });
            sum.is_to_own_node &= is_to_own_node;
            if time > sum.time {
                (sum.time, sum.from, sum.to) = (time, flow.from, flow.to);
            }
            let packets = match flow.direction {
                Direction::Egress => &mut sum.sent_packets,
                Direction::Ingress => &mut sum.received_packets,
            };
            *packets = packets.saturating_add(counts.all_packets());
        }
        is_whole
    }

    pub(super) fn busiest_first(self) -> Vec<Flow> {
        let mut flows = Vec::from_iter(self.0.into_values());
        flows.sort_by_key(|flow| Reverse(flow.packets()));
        flows
    }
}
