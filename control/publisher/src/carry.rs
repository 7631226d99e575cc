//! Builds a map from its predecessor, so that the two share their unchanged entries.

use std::collections::BTreeMap;

use imbl::OrdMap;

/// Builds the map `now` by applying its differences to `before`, so that unchanged entries stay shared.
pub(crate) fn carried<K, V>(before: &OrdMap<K, V>, now: BTreeMap<K, V>) -> OrdMap<K, V>
where
    K: Clone + Ord,
    V: Clone + PartialEq,
{
    replaced(before, before.keys(), now)
}

/// The map `before`, with the keys `then` replaced by the entries `now`. The time depends only on their number.
pub(crate) fn replaced<'a, K, V>(
    before: &OrdMap<K, V>,
    then: impl IntoIterator<Item = &'a K>,
    now: BTreeMap<K, V>,
) -> OrdMap<K, V>
where
    K: Clone + Ord + 'a,
    V: Clone + PartialEq,
{
    let mut next = before.clone();
    for key in then.into_iter().filter(|key| !now.contains_key(key)) {
        next.remove(key);
    }
    for (key, value) in now {
        if before.get(&key) != Some(&value) {
            next.insert(key, value);
        }
    }
    next
}
