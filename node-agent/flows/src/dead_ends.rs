//! The connections that pods keep trying in vain, known by the sizes of their packets.

use std::collections::HashMap;

use fairlead_views::NameOrNumber;
use fairlead_views::history::{Counts, Direction, Flow, Verdict};
use fairlead_views::vitals::DeadEnd;

use crate::denials::end;

/// A client that restarts in a loop doubles its pauses, up to 5 minutes.
const LINGER_MIN_S: i64 = 40;
const LINGER_MAX_S: i64 = 330;
/// A server may start a little after its client.
const REPEATED_S: i64 = 20;
const KEPT_MAX: usize = 256;
/// So that one that scans hides no other.
const PER_CLIENT_MAX: usize = 4;
/// A SYN with Linux's options, and a bare reset, in IPv4 and Ethernet.
const SYN_BYTES: u64 = 74;
const RESET_BYTES: u64 = 54;
const IPV6_BYTES: u64 = 20;

/// Each with the last second of an attempt.
#[derive(Debug, Default)]
pub(crate) struct DeadEnds(HashMap<Flow, (DeadEnd, i64)>);

impl DeadEnds {
    /// Takes the flows of one drain.
    pub(crate) fn add(&mut self, flows: &[(Flow, Counts)], now_s: i64) {
        self.0.retain(|_, (it, last_s)| {
            now_s - *last_s <= (2 * (*last_s - it.since_s)).clamp(LINGER_MIN_S, LINGER_MAX_S)
        });
        let own = flows.iter().filter(|(flow, _)| {
            flow.direction == Direction::Egress && flow.verdict != Verdict::Denied
        });
        for (flow, counts) in own.clone() {
            if let Some(is_refused) = failure(flow, *counts) {
                self.fail(flow, is_refused, now_s);
            }
        }
        if !self.0.is_empty() {
            for (flow, _) in own.filter(|(flow, counts)| has_worked(flow, *counts)) {
                self.0.remove(flow);
            }
        }
    }

    /// The oldest come first.
    pub(crate) fn list(&self) -> Vec<DeadEnd> {
        let all = self.0.values();
        let repeated = all.filter(|(it, last_s)| last_s - it.since_s >= REPEATED_S);
        let mut all = Vec::from_iter(repeated.map(|(it, _)| it.clone()));
        all.sort_by_cached_key(|it| {
            (
                it.since_s,
                it.client.name.clone(),
                it.server.name.clone(),
                it.port,
            )
        });
        all
    }

    fn fail(&mut self, flow: &Flow, is_refused: bool, now_s: i64) {
        if let Some((known, last_s)) = self.0.get_mut(flow) {
            (known.is_refused, *last_s) = (is_refused, now_s);
            return;
        }
        let alike = || self.0.keys().filter(|it| it.from == flow.from).count();
        let is_full = self.0.len() >= KEPT_MAX || alike() >= PER_CLIENT_MAX;
        if let Some(port) = flow.port.filter(|_| !is_full && !flow.is_summary()) {
            let new = DeadEnd {
                client: end(&flow.from),
                server: end(&flow.to),
                port,
                is_refused,
                since_s: now_s,
            };
            self.0.insert(flow.clone(), (new, now_s));
        }
    }
}

/// Whether the attempts were refused or only unanswered. `None` if the counts hold anything else.
fn failure(flow: &Flow, counts: Counts) -> Option<bool> {
    let Some(NameOrNumber::Name(protocol)) = &flow.protocol else {
        return None;
    };
    let are_syns = |more: u64| {
        counts.bytes == counts.packets * (SYN_BYTES + more)
            && counts.reply_bytes == counts.reply_packets * (RESET_BYTES + more)
    };
    let has_failed = match protocol.as_str() {
        "TCP" => are_syns(0) || are_syns(IPV6_BYTES),
        // Other datagrams need no reply.
        "UDP" => flow.port == Some(53) && counts.reply_packets == 0,
        _ => false,
    };
    (has_failed && counts.packets > 0).then_some(counts.reply_packets > 0)
}

/// A drain may fall between a SYN and its reset.
fn has_worked(flow: &Flow, counts: Counts) -> bool {
    counts.packets > 0 && counts.reply_packets > 0 && failure(flow, counts).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples::flow;

    #[test]
    fn only_repeated_failures_without_a_success_are_listed() {
        let (refused, silent, good) = ([2, 148, 2, 108], [3, 222, 0, 0], [5, 420, 4, 900]);
        for (drains, expected) in [
            (&[refused, refused, refused][..], Some(true)),
            (&[silent, silent, silent], Some(false)),
            (&[refused, refused], None),
            (&[refused, good, refused, refused], None),
            (&[refused, refused, refused, good], None),
        ] {
            let mut all = DeadEnds::default();
            for (&[packets, bytes, reply_packets, reply_bytes], now_s) in
                drains.iter().zip((0..).step_by(10))
            {
                let flow = Flow {
                    direction: Direction::Egress,
                    ..flow("web", "db", 5432)
                };
                all.add(
                    &[(
                        flow,
                        Counts {
                            packets,
                            bytes,
                            reply_packets,
                            reply_bytes,
                        },
                    )],
                    now_s,
                );
            }
            assert_eq!(
                all.list().first().map(|it| it.is_refused),
                expected,
                "{drains:?}"
            );
        }
    }
}
