//! Merges flow history. Both ends of a flow between pods count its packets, and the result has them once.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;

use super::OnNode;
use crate::history::{Counts, Direction, History, Peer, Record, Verdict};
use crate::values::NameOrNumber;

/// The traffic from one client to one port of a server with one verdict, in the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MergedFlow {
    /// The start of the first minute with traffic.
    pub since: Timestamp,
    /// The end of the last one.
    pub time: Timestamp,
    /// The client, with its latest labels.
    pub from: Arc<Peer>,
    /// The server, with its latest labels.
    pub to: Arc<Peer>,
    /// `None` in a summary of several protocols.
    pub protocol: Option<NameOrNumber>,
    /// The server's port.
    pub port: Option<u16>,
    /// `Denied` if either end denied the packets, and otherwise `Audited` if either would.
    pub verdict: Verdict,
    /// The client's deciding policies.
    pub egress_policies: BTreeSet<String>,
    /// The server's deciding policies.
    pub ingress_policies: BTreeSet<String>,
    /// The sums.
    #[serde(flatten)]
    pub counts: Counts,
    /// The nodes that counted.
    pub nodes: BTreeSet<String>,
}

/// A record, and the node that has it.
type Seen<'a> = (&'a str, &'a Record);

/// One item for each flow and verdict. Denied flows come first, then audited ones, each by their bytes.
pub fn flow_history(replies: &[OnNode<History>]) -> Vec<MergedFlow> {
    let mut flows: BTreeMap<_, Vec<Seen<'_>>> = BTreeMap::new();
    for OnNode { body, node } in replies {
        for record in &body.records {
            let flow = &record.flow;
            let protocol = flow.protocol.as_ref().map(ToString::to_string);
            let key = (
                flow.from.to_string(),
                flow.to.to_string(),
                protocol,
                flow.port,
            );
            flows.entry(key).or_default().push((node.as_str(), record));
        }
    }
    let mut merged = Vec::new();
    for seen in flows.values() {
        let (allowed, audited, denied) = counts(seen);
        merged.extend(allowed.and_then(|counts| describe(seen, Verdict::Allowed, counts)));
        merged.extend(describe(seen, Verdict::Audited, audited));
        merged.extend(describe(seen, Verdict::Denied, denied));
    }
    merged.sort_by_key(|flow| (flow.verdict, Reverse(flow.counts.all_bytes())));
    merged
}

/// The allowed packets of one flow, if it has any, its audited ones and its denied ones.
fn counts(seen: &[Seen<'_>]) -> (Option<Counts>, Counts, Counts) {
    let sum = |direction: Direction, verdict: Verdict| {
        let records = seen.iter().map(|(_, record)| *record);
        let records =
            records.filter(|one| (one.flow.direction, one.flow.verdict) == (direction, verdict));
        records.fold(Counts::default(), |sum, record| sum.plus(record.counts))
    };
    let sent = sum(Direction::Egress, Verdict::Allowed);
    let received = sum(Direction::Ingress, Verdict::Allowed);
    let refused = sum(Direction::Ingress, Verdict::Denied);
    // The client's node counts a packet as allowed even if the server's then denies it.
    let passed = Counts {
        packets: sent.packets.saturating_sub(refused.packets),
        bytes: sent.bytes.saturating_sub(refused.bytes),
        ..sent
    };
    // The nodes' minutes differ slightly, so a rest without any reply is no sign that something passed.
    let is_all_refused = refused.packets > 0 && received.packets == 0 && sent.reply_packets == 0;
    // The larger count is right if some nodes of either end gave no reply.
    let allowed = (!is_all_refused).then(|| passed.zip(received, u64::max));
    let [at_client, at_server] =
        [Direction::Egress, Direction::Ingress].map(|end| sum(end, Verdict::Audited));
    // An end that audits a packet is the only one that knows, so its own count of allowed packets holds.
    let allowed = match (at_client.all_packets() > 0, at_server.all_packets() > 0) {
        (false, false) => allowed,
        (true, false) => allowed.map(|_| passed),
        (false, true) => allowed.map(|_| received),
        (true, true) => allowed.map(|_| passed.zip(received, u64::min)),
    };
    let is_audited = at_client.all_packets() + at_server.all_packets() > 0;
    (
        allowed.filter(|counts| !is_audited || counts.all_packets() > 0),
        at_client.zip(at_server, u64::max),
        refused.plus(sum(Direction::Egress, Verdict::Denied)),
    )
}

/// `None` if no record has the verdict.
fn describe(seen: &[Seen<'_>], verdict: Verdict, counts: Counts) -> Option<MergedFlow> {
    let has = |direction, verdict| {
        let mut flows = seen.iter().map(|(_, record)| &record.flow);
        flows.any(|flow| (flow.direction, flow.verdict) == (direction, verdict))
    };
    // The client's node also counts what the server's denies, so its times would suggest a leak.
    let is_timed_by_server = verdict != Verdict::Denied
        && has(Direction::Ingress, Verdict::Denied)
        && has(Direction::Ingress, verdict);
    let mut seen = seen.to_vec();
    seen.retain(|(_, record)| record.flow.verdict == verdict);
    let timed = seen.iter().map(|(_, record)| *record);
    let timed = timed.filter(|one| !is_timed_by_server || one.flow.direction == Direction::Ingress);
    let latest = timed.clone().max_by_key(|record| record.time)?;
    let policies = |direction: Direction| -> BTreeSet<String> {
        let flows = seen.iter().map(|(_, record)| &record.flow);
        let flows = flows.filter(|flow| flow.direction == direction);
        flows.flat_map(|flow| flow.policies.clone()).collect()
    };
    Some(MergedFlow {
        since: timed.map(|record| record.since).min()?,
        time: latest.time,
        from: Arc::clone(&latest.flow.from),
        to: Arc::clone(&latest.flow.to),
        protocol: latest.flow.protocol.clone(),
        port: latest.flow.port,
        verdict,
        egress_policies: policies(Direction::Egress),
        ingress_policies: policies(Direction::Ingress),
        counts,
        nodes: seen.iter().map(|(node, _)| (*node).to_owned()).collect(),
    })
}

#[cfg(test)]
mod tests {
    use Direction::{Egress, Ingress};
    use Verdict::{Allowed, Audited, Denied};

    use super::*;
    use crate::history::Flow;

    /// One node's count of requests and replies.
    type Count = (Direction, Verdict, u64, u64);
    type Merged = (Verdict, u64, u64);

    /// Each count has its position as its time in seconds.
    fn flows(counts: &[Count]) -> Vec<MergedFlow> {
        let replies =
            (0..)
                .zip(counts)
                .map(|(second, &(direction, verdict, packets, reply_packets))| {
                    let record = Record {
                        since: Timestamp::from_second(second).unwrap(),
                        time: Timestamp::from_second(second).unwrap(),
                        flow: Flow {
                            direction,
                            from: Arc::default(),
                            to: Arc::default(),
                            protocol: None,
                            port: Some(80),
                            verdict,
                            policies: Vec::new(),
                        },
                        counts: Counts {
                            packets,
                            reply_packets,
                            ..Counts::default()
                        },
                    };
                    OnNode {
                        body: History {
                            records: vec![record],
                            ..History::default()
                        },
                        node: direction.to_string(),
                    }
                });
        flow_history(&Vec::from_iter(replies))
    }

    fn merge(counts: &[Count]) -> Vec<Merged> {
        flows(counts)
            .into_iter()
            .map(|one| (one.verdict, one.counts.packets, one.counts.reply_packets))
            .collect()
    }

    #[test]
    fn denied_packets_do_not_prolong_an_allowed_flow() {
        let (sent, received) = ((Egress, Allowed, 5, 4), (Ingress, Allowed, 7, 8));
        let span = |counts: &[Count]| {
            let allowed = flows(counts).pop().unwrap();
            [allowed.since, allowed.time].map(Timestamp::as_second)
        };
        let refused = (Ingress, Denied, 3, 0);
        assert_eq!(span(&[sent, received, sent]), [0, 2]);
        assert_eq!(span(&[sent, received, sent, refused]), [1, 1]);
        assert_eq!(span(&[sent, sent, refused]), [0, 1]);
    }

    #[test]
    fn packet_counts_once_under_its_final_verdict() {
        let sent = (Egress, Allowed, 10, 8);
        let cases: [(&[Count], &[Merged]); 10] = [
            (&[sent, (Ingress, Audited, 10, 8)], &[(Audited, 10, 8)]),
            (
                &[(Egress, Audited, 10, 8), (Ingress, Audited, 10, 8)],
                &[(Audited, 10, 8)],
            ),
            (
                &[sent, (Ingress, Allowed, 4, 3), (Ingress, Audited, 6, 5)],
                &[(Audited, 6, 5), (Allowed, 4, 3)],
            ),
            (&[sent], &[(Allowed, 10, 8)]),
            (&[sent, (Ingress, Allowed, 10, 8)], &[(Allowed, 10, 8)]),
            (
                &[sent, sent, (Ingress, Allowed, 20, 16)],
                &[(Allowed, 20, 16)],
            ),
            (&[sent, (Ingress, Allowed, 5, 4)], &[(Allowed, 10, 8)]),
            (
                &[(Egress, Allowed, 4, 0), (Ingress, Denied, 3, 0)],
                &[(Denied, 3, 0)],
            ),
            (
                &[(Egress, Denied, 4, 0), (Ingress, Denied, 3, 0)],
                &[(Denied, 7, 0)],
            ),
            (
                &[sent, (Ingress, Allowed, 7, 8), (Ingress, Denied, 3, 0)],
                &[(Denied, 3, 0), (Allowed, 7, 8)],
            ),
        ];
        for (counts, expected) in cases {
            assert_eq!(merge(counts), expected, "{counts:?}");
        }
    }
}
