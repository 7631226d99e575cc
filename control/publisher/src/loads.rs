//! Sums the backends' connections over the cluster. Each node reports its own counts, and gets the sum of all other
//! nodes' counts.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_proto_node as node;
use tokio::sync::watch;

/// The shortest time between two updates to one node. Counts are a hint, and a pick may use counts as old as this.
pub(crate) const TELL_PERIOD: Duration = Duration::from_millis(500);
/// How many backends one message names at most.
const MESSAGE_MAX: usize = 4096;

/// A node may count this many backends more than the state has. Its own state may be older or newer.
const SPARE_BACKENDS: usize = 4096;
/// The backends that a leader assumes until it has a state.
pub(crate) const BACKENDS_ASSUMED: usize = 1 << 16;

/// Connections by backend.
type Counts = BTreeMap<u32, u32>;

/// What all nodes with a session reported.
#[derive(Default)]
pub(crate) struct Loads {
    all: Mutex<All>,
    changed: watch::Sender<u64>,
}

#[derive(Default)]
struct All {
    nodes: HashMap<String, Reported>,
    /// The sum over all nodes, by backend.
    total: BTreeMap<u32, u64>,
}

impl All {
    /// Forgets what a node reported. Returns whether that was anything.
    fn forget(&mut self, node: &str) -> bool {
        let counts = self.nodes.remove(node).unwrap_or_default().counts;
        for (id, connections) in &counts {
            self.replace(*id, *connections, 0);
        }
        !counts.is_empty()
    }

    fn replace(&mut self, id: u32, old: u32, new: u32) {
        let total = self.total.entry(id).or_default();
        *total = *total + u64::from(new) - u64::from(old);
        if *total == 0 {
            self.total.remove(&id);
        }
    }
}

#[derive(Default)]
struct Reported {
    session: uuid::Uuid,
    counts: Counts,
}

impl Loads {
    /// Changes whenever a node reports.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Starts a node's session, and drops its earlier reports.
    pub(crate) fn begin(&self, node: &str, session: uuid::Uuid) {
        let reported = Reported {
            session,
            ..Reported::default()
        };
        let mut all = self.all();
        if all.forget(node) {
            self.tell();
        }
        all.nodes.insert(node.to_owned(), reported);
    }

    /// Ends a node's session, unless a newer one has begun.
    pub(crate) fn end(&self, node: &str, session: uuid::Uuid) {
        let mut all = self.all();
        let reported = all.nodes.get(node);
        if reported.is_some_and(|reported| reported.session == session) && all.forget(node) {
            self.tell();
        }
    }

    /// Applies a node's changed counts, for little more backends than exist. Every node gets a copy of them.
    /// `count_backends` takes long, and is called only for a node with many counts.
    pub(crate) fn report(
        &self,
        node: &str,
        loads: &node::Loads,
        count_backends: impl FnOnce() -> usize,
    ) {
        let held = self.all().nodes.get(node).map_or(0, |it| it.counts.len());
        let mut counts_max = SPARE_BACKENDS;
        if held + loads.backends.len() > counts_max {
            counts_max += count_backends();
        }
        let mut all = self.all();
        for load in &loads.backends {
            let Some(reported) = all.nodes.get_mut(node) else {
                return;
            };
            if reported.counts.len() >= counts_max && !reported.counts.contains_key(&load.id) {
                continue;
            }
            let old = match load.connections {
                0 => reported.counts.remove(&load.id),
                connections => reported.counts.insert(load.id, connections),
            };
            all.replace(load.id, old.unwrap_or(0), load.connections);
        }
        self.tell();
    }

    /// What all nodes but this one have together.
    fn elsewhere(&self, node: &str) -> Counts {
        let all = self.all();
        let own = all.nodes.get(node).map(|reported| &reported.counts);
        let others = all.total.iter().filter_map(|(id, total)| {
            let own = own.and_then(|counts| counts.get(id)).copied().unwrap_or(0);
            let others = u32::try_from(total - u64::from(own)).unwrap_or(u32::MAX);
            (others > 0).then_some((*id, others))
        });
        others.collect()
    }

    fn tell(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    fn all(&self) -> MutexGuard<'_, All> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The counts that one node was sent.
#[derive(Default)]
pub(crate) struct SentLoads(Counts);

impl SentLoads {
    /// The messages that bring a node up to date; none if it is.
    pub(crate) fn update(&mut self, node: &str, loads: &Loads) -> Vec<node::Loads> {
        let now = loads.elsewhere(node);
        let changed = now
            .iter()
            .filter(|(id, connections)| self.0.get(id) != Some(connections))
            .map(|(id, connections)| (*id, *connections));
        let gone = self
            .0
            .keys()
            .filter(|id| !now.contains_key(id))
            .map(|id| (*id, 0));
        let backends: Vec<_> = changed
            .chain(gone)
            .map(|(id, connections)| node::BackendLoad { id, connections })
            .collect();
        self.0 = now;
        backends
            .chunks(MESSAGE_MAX)
            .map(|chunk| node::Loads {
                backends: chunk.to_vec(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(loads: &Loads, node: &str, counts: &[(u32, u32)]) {
        let backends = counts
            .iter()
            .map(|(id, connections)| node::BackendLoad {
                id: *id,
                connections: *connections,
            })
            .collect();
        loads.report(node, &node::Loads { backends }, || 100);
    }

    fn told(told: &mut SentLoads, node: &str, loads: &Loads) -> Vec<(u32, u32)> {
        told.update(node, loads)
            .iter()
            .flat_map(|message| &message.backends)
            .map(|load| (load.id, load.connections))
            .collect()
    }

    #[test]
    fn node_is_told_what_the_others_have_and_only_what_changed() {
        let loads = Loads::default();
        let sessions: Vec<_> = ["a", "b", "c"]
            .map(|node| (node, uuid::Uuid::new_v4()))
            .into();
        for (node, session) in &sessions {
            loads.begin(node, *session);
        }
        let mut a = SentLoads::default();
        assert_eq!(told(&mut a, "a", &loads), []);
        report(&loads, "a", &[(1, 100)]);
        report(&loads, "b", &[(1, 3), (2, 5)]);
        report(&loads, "c", &[(1, 4)]);
        assert_eq!(told(&mut a, "a", &loads), [(1, 7), (2, 5)]);
        assert_eq!(told(&mut a, "a", &loads), []);
        report(&loads, "b", &[(2, 6)]);
        assert_eq!(told(&mut a, "a", &loads), [(2, 6)]);

        loads.end("b", uuid::Uuid::new_v4());
        assert_eq!(told(&mut a, "a", &loads), [], "another session's end");
        loads.end("b", sessions[1].1);
        assert_eq!(told(&mut a, "a", &loads), [(1, 4), (2, 0)]);
        loads.begin("c", uuid::Uuid::new_v4());
        assert_eq!(told(&mut a, "a", &loads), [(1, 0)]);
        report(&loads, "b", &[(1, 1)]);
        assert_eq!(told(&mut a, "a", &loads), [], "b has no session");
    }

    #[test]
    fn node_counts_little_more_backends_than_exist() {
        let loads = Loads::default();
        loads.begin("a", uuid::Uuid::new_v4());
        for first in [0, 10_000] {
            let counts = Vec::from_iter((first..first + 10_000).map(|id| (id, 1)));
            report(&loads, "a", &counts);
        }
        let mut b = SentLoads::default();
        assert_eq!(told(&mut b, "b", &loads).len(), SPARE_BACKENDS + 100);
        report(&loads, "a", &[(1, 5), (2, 0), (50_000, 3)]);
        assert_eq!(told(&mut b, "b", &loads), [(1, 5), (50_000, 3), (2, 0)]);
    }
}
