//! Remembers what one peer was sent, and decides which records it needs next.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Instant;

use fairlead_dataplane_common::{FLOW_CLOSING, FLOW_OPENING};
use fairlead_plan::copies::{Sighting, Subject};

/// A record in use is repeated this often within its lifetime, so that the peer's copy stays.
const REFRESHES: u32 = 4;

#[derive(Default)]
pub(super) struct Ledger {
    /// By a keyed hash of the flow or the client, which takes far less memory.
    notes: HashMap<u64, Note>,
    hasher: RandomState,
    round: u64,
}

struct Note {
    /// The backend, the state and the translated port.
    content: (u32, u8, u16),
    activity: u64,
    at: Instant,
    round: u64,
}

impl Ledger {
    /// Whether the peer needs this record. If so, it counts as sent.
    pub(super) fn is_due(&mut self, sighting: &Sighting, now: Instant) -> bool {
        let record = &sighting.record;
        let (key, state, port) = match record.subject {
            // A flood of SYNs stays on its machine.
            Subject::Flow(flow) if flow.state == FLOW_OPENING => return false,
            Subject::Flow(flow) => (self.hasher.hash_one(flow.key), flow.state, flow.port_be()),
            Subject::Affinity { client } => (self.hasher.hash_one((record.service, client)), 0, 0),
        };
        let new = Note {
            content: (record.backend, state, port),
            activity: sighting.activity,
            at: now,
            round: self.round,
        };
        // An unused copy came from a peer. Only a peer that may have restarted needs it back.
        let is_used = new.activity != 0;
        let Some(note) = self.notes.get_mut(&key) else {
            self.notes.insert(key, new);
            return state != FLOW_CLOSING && (is_used || self.round == 0);
        };
        note.round = self.round;
        let is_aging = note.activity == 0 || now >= note.at + sighting.lifetime / REFRESHES;
        let is_due =
            is_used && (note.content != new.content || note.activity != new.activity && is_aging);
        if is_due || !is_used {
            *note = new;
        }
        is_due
    }

    /// Forgets the records that this round has not seen.
    pub(super) fn end_round(&mut self) {
        let round = self.round;
        self.notes.retain(|_, note| note.round == round);
        self.round += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fairlead_dataplane_common::{FLOW_ESTABLISHED, FlowKey};
    use fairlead_plan::copies::{Flow, Record};

    use super::*;

    /// The rounds in which a flow is sent. It lives 100 s, and rounds are 10 s apart. Each round has
    /// the flow's state and activity, or state 0 if the flow is absent.
    fn sent(rounds: &[(u8, u64)]) -> Vec<usize> {
        let (mut ledger, mut now, mut sent) = (Ledger::default(), Instant::now(), Vec::new());
        for (index, &(state, activity)) in rounds.iter().enumerate() {
            let flow = Flow {
                key: FlowKey::default(),
                state,
                is_guessed: false,
                translation: None,
            };
            let sighting = Sighting {
                record: Record {
                    service: 1,
                    backend: 2,
                    idle: Duration::ZERO,
                    subject: Subject::Flow(flow),
                },
                activity,
                lifetime: Duration::from_secs(100),
            };
            if state != 0 && ledger.is_due(&sighting, now) {
                sent.push(index);
            }
            ledger.end_round();
            now += Duration::from_secs(10);
        }
        sent
    }

    #[test]
    fn flow_is_sent_when_it_opens_changes_or_ages() {
        let (syn, open, fin, absent) = (FLOW_OPENING, FLOW_ESTABLISHED, FLOW_CLOSING, (0, 0));
        assert_eq!(sent(&[(syn, 1), (open, 2), (open, 3), (fin, 4)]), [1, 3]);
        assert_eq!(sent(&[(open, 1), (open, 2), (open, 3), (open, 4)]), [0, 3]);
        assert_eq!(sent(&[(open, 1), (open, 2), (open, 2), (open, 2)]), [0, 3]);
        assert_eq!(sent(&[(open, 1); 5]), [0]);
        assert_eq!(sent(&[(open, 1), absent, (open, 1)]), [0, 2]);
    }

    #[test]
    fn short_connection_is_sent_only_if_it_goes_on() {
        let fin = FLOW_CLOSING;
        assert!(sent(&[(fin, 5); 5]).is_empty());
        assert_eq!(sent(&[(fin, 5), (fin, 6), (fin, 7), (fin, 8)]), [3]);
    }

    #[test]
    fn copy_goes_back_only_to_a_new_peer_or_once_used() {
        let (open, absent) = (FLOW_ESTABLISHED, (0, 0));
        assert_eq!(sent(&[(open, 0), (open, 0)]), [0]);
        assert_eq!(sent(&[absent, (open, 0), (open, 0), (open, 1)]), [3]);
    }
}
