//! A bound on the objects that have series.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// The objects that a page shows. Each keeps its slot while it exists, because a series that comes and goes has no rate.
#[derive(Debug)]
pub struct Shown<K> {
    keys: BTreeSet<K>,
    count_max: usize,
}

impl<K: Ord> Shown<K> {
    /// An empty selection with `count_max` slots.
    pub const fn new(count_max: usize) -> Self {
        Self {
            keys: BTreeSet::new(),
            count_max,
        }
    }

    /// Frees the slots of objects that are gone, and gives all free slots to the candidates with the highest numbers.
    /// Returns how many candidates have no slot.
    pub fn update(
        &mut self,
        exists: impl FnMut(&K) -> bool,
        candidates: BTreeMap<K, u64>,
    ) -> usize {
        self.keys.retain(exists);
        let mut waiting = Vec::from_iter(candidates);
        waiting.retain(|(key, _)| !self.keys.contains(key));
        let admitted = waiting.len().min(self.count_max - self.keys.len());
        if admitted > 0 {
            waiting.sort_by_key(|(_, number)| Reverse(*number));
            let busiest = waiting.drain(..admitted);
            self.keys.extend(busiest.map(|(key, _)| key));
        }
        waiting.len()
    }

    /// Whether an object has a slot.
    pub fn contains(&self, key: &K) -> bool {
        self.keys.contains(key)
    }

    /// The objects that have a slot, in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.keys.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_keeps_its_slot_until_it_is_gone() {
        let mut shown = Shown::new(2);
        for (existing, candidates, expected, omitted) in [
            ("abcd", vec![('a', 1)], "a", 0),
            ("abcd", vec![('b', 5), ('c', 9)], "ac", 1),
            ("abcd", vec![('a', 1), ('b', 50), ('d', 90)], "ac", 2),
            ("bcd", vec![('b', 50), ('c', 9), ('d', 90)], "cd", 1),
        ] {
            let exists = |key: &char| existing.contains(*key);
            let left = shown.update(exists, BTreeMap::from_iter(candidates));
            let keys: String = shown.keys().collect();
            assert_eq!((keys.as_str(), left), (expected, omitted));
        }
    }
}
