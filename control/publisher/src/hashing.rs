//! Hashes of single values, and of the changes to a map.

use std::hash::{DefaultHasher, Hash, Hasher};

use imbl::{OrdMap, ordmap::DiffItem};

/// What the changes from `before` to `now` add to the sum of a map's hashes. An entry without bytes counts as absent.
pub(crate) fn growth<K: Ord, V: PartialEq>(
    table: &str,
    before: &OrdMap<K, V>,
    now: &OrdMap<K, V>,
    encode: impl Fn(&V) -> Vec<u8>,
) -> u64 {
    let of = |entry: &V| match encode(entry) {
        bytes if bytes.is_empty() => 0,
        bytes => hash(&(table, bytes)),
    };
    let terms = before.diff(now).map(|difference| match difference {
        DiffItem::Add(_, new) => of(new),
        DiffItem::Update { old, new } => of(new.1).wrapping_sub(of(old.1)),
        DiffItem::Remove(_, old) => of(old).wrapping_neg(),
    });
    terms.fold(0, u64::wrapping_add)
}

pub(crate) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
