//! What each namespace takes of the store.

use std::collections::HashMap;

use crate::{Entry, Event, Key, Snapshot};

/// The sums of the entries' [sizes](Entry::bytes). It has no namespace without entries.
#[derive(Debug, Default)]
pub(crate) struct NamespaceSizes(HashMap<Box<str>, u64>);

impl NamespaceSizes {
    pub(crate) fn of(snapshot: &Snapshot) -> Self {
        let mut sizes = Self::default();
        for entry in snapshot.entries() {
            sizes.change(&entry.key, 0, entry.bytes());
        }
        sizes
    }

    pub(crate) fn follow(&mut self, event: &Event) {
        let bytes = |entry: &Option<Entry>| entry.as_ref().map_or(0, Entry::bytes);
        self.change(event.key(), bytes(&event.previous), bytes(&event.current));
    }

    pub(crate) fn bytes(&self, namespace: &str) -> u64 {
        self.0.get(namespace).copied().unwrap_or(0)
    }

    fn change(&mut self, key: &Key, freed: u64, added: u64) {
        let Some(namespace) = key.namespace() else {
            return;
        };
        match self.0.get_mut(namespace) {
            Some(size) if *size + added == freed => drop(self.0.remove(namespace)),
            Some(size) => *size = *size + added - freed,
            None => drop(self.0.insert(namespace.into(), added)),
        }
    }
}
