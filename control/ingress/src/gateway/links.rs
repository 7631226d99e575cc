use std::collections::{BTreeMap, BTreeSet};

use crate::Source;

/// A relation between objects and keys that can be read from the keys' side.
pub(super) struct Links<K> {
    sources: BTreeMap<K, BTreeSet<Source>>,
    /// Each list is in order.
    keys: BTreeMap<Source, Vec<K>>,
}

impl<K> Default for Links<K> {
    fn default() -> Self {
        Self {
            sources: BTreeMap::new(),
            keys: BTreeMap::new(),
        }
    }
}

impl<K: Clone + Ord> Links<K> {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The objects that have a key, in order.
    pub(super) fn sources<'a>(&'a self, key: &K) -> impl Iterator<Item = &'a Source> + use<'a, K> {
        self.sources.get(key).into_iter().flatten()
    }

    pub(super) fn keys(&self, source: &Source) -> &[K] {
        self.keys.get(source).map_or(&[], Vec::as_slice)
    }

    pub(super) fn count(&self, key: &K) -> usize {
        self.sources.get(key).map_or(0, BTreeSet::len)
    }

    /// The keys that some object has, in order and from `first` on.
    pub(super) fn keys_from(&self, first: K) -> impl Iterator<Item = &K> {
        self.sources.range(first..).map(|(key, _)| key)
    }

    /// Replaces an object's keys. Returns the earlier and the new ones together.
    pub(super) fn set(&mut self, source: &Source, mut keys: BTreeSet<K>) -> BTreeSet<K> {
        let earlier = self.keys.remove(source).unwrap_or_default();
        for key in earlier.iter().filter(|key| !keys.contains(*key)) {
            if let Some(sources) = self.sources.get_mut(key) {
                sources.remove(source);
                if sources.is_empty() {
                    self.sources.remove(key);
                }
            }
        }
        for key in keys
            .iter()
            .filter(|key| earlier.binary_search(*key).is_err())
        {
            let sources = self.sources.entry(key.clone()).or_default();
            sources.insert(source.clone());
        }
        if !keys.is_empty() {
            self.keys
                .insert(source.clone(), keys.iter().cloned().collect());
        }
        keys.extend(earlier);
        keys
    }
}
