//! Sums records by flow, and summarizes them fairly if they are too many.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::mem;
use std::sync::Arc;

use fairlead_views::history::{Counts, Direction, Flow, Peer, Record, Verdict};
use jiff::Timestamp;

/// All outside addresses together have the share of this many workloads.
const OUTSIDE_SHARES: usize = 8;
/// The summary of a client with more records than this keeps the client, and drops the ports.
const FEW_RECORDS: usize = 16;
/// The summaries of last resort: one for each direction and verdict.
const LAST_SUMMARIES: usize = Direction::ALL.len() * Verdict::ALL.len();

/// The start, end and counts of each flow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally(HashMap<Flow, (Timestamp, Timestamp, Counts)>);

impl Tally {
    pub(crate) fn add(&mut self, record: Record) {
        let empty = (record.since, record.time, Counts::default());
        let (since, time, counts) = self.0.entry(record.flow).or_insert(empty);
        *since = record.since.min(*since);
        *time = record.time.max(*time);
        *counts = counts.plus(record.counts);
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// The records, those with the most packets first.
    pub(crate) fn into_records(self) -> Vec<Record> {
        let records = self
            .0
            .into_iter()
            .map(|(flow, (since, time, counts))| Record {
                since,
                time,
                flow,
                counts,
            });
        let mut records = Vec::from_iter(records);
        records.sort_by_key(|record| Reverse(record.counts.all_packets()));
        records
    }

    /// Reduces the records to `max`, but not below four. No packet is lost: those of the removed records
    /// move to summaries.
    pub(crate) fn limit(&mut self, max: usize) {
        if self.count() <= max {
            return;
        }
        let mut records = by_turns(mem::take(self).into_records());
        let mut of_clients: HashMap<Arc<Peer>, usize> = HashMap::new();
        for record in &records {
            *of_clients.entry(Arc::clone(&record.flow.from)).or_default() += 1;
        }
        let capacity = max.saturating_sub(LAST_SUMMARIES);
        let (others, mut summaries) = (Arc::new(Peer::others()), Self::default());
        for mut record in records.split_off(capacity / 4 * 3) {
            let flow = &mut record.flow;
            match flow.direction {
                Direction::Egress => {
                    flow.to = Arc::clone(&others);
                    (flow.protocol, flow.port) = (None, None);
                }
                Direction::Ingress if of_clients[&flow.from] > FEW_RECORDS => {
                    (flow.protocol, flow.port) = (None, None);
                }
                Direction::Ingress => flow.from = Arc::clone(&others),
            }
            if flow.verdict == Verdict::Allowed {
                flow.policies.clear();
            }
            summaries.add(record);
        }
        records.extend(summaries.into_records());
        for (index, mut record) in records.into_iter().enumerate() {
            if index >= capacity {
                record.flow = Flow {
                    from: Arc::clone(&others),
                    to: Arc::clone(&others),
                    protocol: None,
                    port: None,
                    policies: Vec::new(),
                    ..record.flow
                };
            }
            self.add(record);
        }
    }
}

/// Orders records so that the clients take turns. Each begins with its servers in the cluster, and
/// otherwise keeps its order.
fn by_turns(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_by_key(|record| record.flow.to.is_outside());
    let mut turns: HashMap<Arc<Peer>, usize> = HashMap::new();
    let mut ranked = Vec::from_iter(records.into_iter().map(|record| {
        let turn = turns.entry(Arc::clone(&record.flow.from)).or_default();
        *turn += 1;
        (*turn, record)
    }));
    ranked.sort_by_key(|(turn, _)| *turn);
    let outside = ranked.iter_mut();
    let outside = outside.filter(|(_, record)| record.flow.from.is_outside());
    for (position, (turn, _)) in outside.enumerate() {
        *turn = (*turn).max(1 + position / OUTSIDE_SHARES);
    }
    ranked.sort_by_key(|(turn, _)| *turn);
    ranked.into_iter().map(|(_, record)| record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples::{flow, record};

    #[test]
    fn flood_is_summarized_and_quiet_flows_stay() {
        type Flood = fn(u16) -> Flow;
        fn address(number: u16) -> String {
            format!("2001:db8::{number:x}")
        }
        fn egress(flow: Flow) -> Flow {
            Flow {
                direction: Direction::Egress,
                ..flow
            }
        }
        let floods: [(Flood, &str); 5] = [
            (
                |port| flow("evil", "db", port),
                "shop/deployment/evil > shop/deployment/db None",
            ),
            (
                |port| flow("192.0.2.7", "db", port),
                "192.0.2.7 > shop/deployment/db None",
            ),
            (
                |n| flow(&address(n), "web", 80),
                "others > shop/deployment/web Some(80)",
            ),
            (
                |n| egress(flow("web", &address(n), 443)),
                "shop/deployment/web > others None",
            ),
            (|n| flow(&address(n), "web", n), "others > others None"),
        ];
        let quiet = [flow("web", "db", 5432), egress(flow("web", "cache", 6379))];
        for (flood, expected) in floods {
            let mut tally = Tally::default();
            // Each of the flood's flows has more packets than a quiet one.
            let flood = (1..=1_000).chain(1..=1_000).map(flood);
            flood
                .chain(quiet.clone())
                .for_each(|flow| tally.add(record(flow)));
            tally.limit(100);
            let records = tally.into_records();
            assert!(records.len() <= 100, "{expected}");
            let packets: u64 = records.iter().map(|record| record.counts.packets).sum();
            assert_eq!(packets, 2_002, "{expected}");
            for flow in &quiet {
                assert!(records.contains(&record(flow.clone())), "{expected}");
            }
            let Flow { from, to, port, .. } = &records[0].flow;
            assert_eq!(format!("{from} > {to} {port:?}"), expected);
        }
    }
}
