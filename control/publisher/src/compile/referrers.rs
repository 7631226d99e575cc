//! Finds the nodes that a change of a ConfigMap or Secret concerns.

use std::collections::{BTreeSet, HashMap};

use fairlead_objects::Others;
use fairlead_store::Key;

/// For each object, whether it exists or not: the nodes whose pods refer to it.
#[derive(Default)]
pub(super) struct Referrers(HashMap<Key, BTreeSet<String>>);

impl Referrers {
    /// The nodes that refer to an object in which two states differ.
    pub(super) fn of_changes(&self, before: &Others, now: &Others) -> BTreeSet<String> {
        let nodes = now.since(before).filter_map(|key| self.0.get(key));
        nodes.flatten().cloned().collect()
    }

    /// Records that a node's references have changed.
    pub(super) fn replace(&mut self, node: &str, before: &BTreeSet<Key>, now: &BTreeSet<Key>) {
        for key in before.difference(now) {
            if let Some(nodes) = self.0.get_mut(key) {
                nodes.remove(node);
                if nodes.is_empty() {
                    self.0.remove(key);
                }
            }
        }
        for key in now.difference(before) {
            self.0
                .entry(key.clone())
                .or_default()
                .insert(node.to_owned());
        }
    }
}
