//! Flow entries and affinities in a form that another balancer with the same file can use, and the
//! decision between such a copy and the entry that the maps hold.

use std::time::Duration;

use fairlead_dataplane_common::{Address, FLOW_CLOSING, FlowKey};

/// A copy must be newer than an equal entry by this much. Otherwise the time on the wire would
/// renew an entry whenever it comes back.
const TRANSIT_MAX: Duration = Duration::from_secs(1);

/// The choice of a backend. It has no slot, interface or clock of the machine that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// `ServiceId`.
    pub service: u32,
    /// `BackendId`.
    pub backend: u32,
    /// The time since the last use.
    pub idle: Duration,
    /// For whom the backend was chosen.
    pub subject: Subject,
}

/// The owner of a [`Record`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// One flow.
    Flow(Flow),
    /// All new flows of a client.
    Affinity {
        /// The client's address.
        client: Address,
    },
}

/// The part of a flow entry that holds on every balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The flow as the client sends it.
    pub key: FlowKey,
    /// One of the `FLOW_*` states.
    pub state: u8,
    /// Whether the balancer missed the connection's start.
    pub is_guessed: bool,
    /// The flow's source for the server, if it goes by nat.
    pub translation: Option<Translation>,
}

/// The source of a translated flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Translation {
    /// The address. A balancer with another one cannot continue the flow.
    pub source: Address,
    /// The port, network order.
    pub port_be: u16,
    /// The connection's state, see [`masquerade`](fairlead_dataplane_common::masquerade).
    pub marks: u16,
}

/// A record that this machine's maps hold.
#[derive(Clone, Copy, Debug)]
pub struct Sighting {
    /// The record.
    pub record: Record,
    /// Changes with each use. 0 for a copied flow that no packet has used here.
    pub activity: u64,
    /// How long the record lives after its last use.
    pub lifetime: Duration,
}

impl Flow {
    /// The translated port in network order, or 0.
    pub fn port_be(&self) -> u16 {
        self.translation.map_or(0, |one| one.port_be)
    }
}

impl Record {
    /// Whether this copy replaces `held`, the maps' record for the same flow or client.
    pub fn replaces(&self, held: &Self) -> bool {
        let is_same_backend = self.backend == held.backend;
        let is_newer = self.idle < held.idle;
        let is_much_newer = self.idle + TRANSIT_MAX < held.idle;
        match (self.subject, held.subject) {
            (Subject::Flow(new), Subject::Flow(old)) => {
                if is_same_backend && new.port_be() == old.port_be() {
                    is_much_newer || is_newer && new.state != old.state
                } else if new.is_guessed == old.is_guessed
                    || [new.state, old.state].contains(&FLOW_CLOSING)
                {
                    is_newer
                } else {
                    // A guess made just after a takeover is newer than the truth that arrives late.
                    old.is_guessed
                }
            }
            _ if is_same_backend => is_much_newer,
            _ => is_newer,
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_dataplane_common::FLOW_ESTABLISHED;

    use super::*;

    fn flow(backend: u32, idle_ms: u64, state: u8, is_guessed: bool) -> Record {
        Record {
            service: 1,
            backend,
            idle: Duration::from_millis(idle_ms),
            subject: Subject::Flow(Flow {
                key: FlowKey::default(),
                state,
                is_guessed,
                translation: None,
            }),
        }
    }

    #[test]
    fn newer_record_wins_unless_it_is_a_guess_or_an_echo() {
        let open = |backend, idle_ms| flow(backend, idle_ms, FLOW_ESTABLISHED, false);
        let guess = |backend, idle_ms| flow(backend, idle_ms, FLOW_ESTABLISHED, true);
        let closing = |backend, idle_ms| flow(backend, idle_ms, FLOW_CLOSING, false);
        let affinity = |backend, idle_ms| Record {
            subject: Subject::Affinity {
                client: Address::UNSPECIFIED,
            },
            ..open(backend, idle_ms)
        };
        let cases = [
            (open(1, 0), open(1, 5_000), true),
            (open(1, 4_900), open(1, 5_000), false),
            (closing(1, 0), open(1, 100), true),
            (closing(1, 100), open(1, 0), false),
            (open(2, 0), open(1, 100), true),
            (open(2, 100), open(1, 0), false),
            (open(2, 100), guess(1, 0), true),
            (guess(2, 0), open(1, 100), false),
            (guess(2, 0), closing(1, 100), true),
            (affinity(1, 4_900), affinity(1, 5_000), false),
            (affinity(2, 4_900), affinity(1, 5_000), true),
        ];
        for (copy, held, expected) in cases {
            assert_eq!(copy.replaces(&held), expected, "{copy:?} for {held:?}");
        }
    }
}
