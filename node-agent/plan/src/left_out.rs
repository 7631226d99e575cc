//! The handling of a desired state that fits no size of the maps.

use std::collections::{BTreeMap, BTreeSet};

/// A map is too small for the desired state. Nothing has been written.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{wanted} {what} do not fit: the dataplane holds {capacity}")]
pub struct Full {
    /// The kind of item that does not fit, in the plural.
    pub what: &'static str,
    /// The number of items in the desired state.
    pub wanted: u64,
    /// The number of items that fit.
    pub capacity: u64,
}

impl Full {
    pub(crate) fn check(what: &'static str, wanted: usize, capacity: u32) -> Result<(), Self> {
        let (wanted, capacity) = (wanted as u64, u64::from(capacity));
        if wanted > capacity {
            Err(Self {
                what,
                wanted,
                capacity,
            })
        } else {
            Ok(())
        }
    }
}

/// The usable entries of an LPM trie whose values change. Linux 6.1 replaces no value in a full trie.
pub(crate) const fn trie_capacity(max_entries: u32) -> usize {
    max_entries as usize - 1
}

/// The parts of a desired state that a plan leaves out, because their maps are full.
///
/// A change needs space for the old and the new entries. Once the old ones are gone, another plan may
/// therefore leave out less.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftOut(BTreeMap<&'static str, BTreeSet<String>>);

impl LeftOut {
    /// The most plans that follow one change, each to use the space that the one before has freed.
    /// The control plane keeps an eighth of the LUT free, so eight replace every table.
    pub const RETRIES_MAX: usize = 16;

    /// Records that the map of `what`, in the plural, has no space for `whose`.
    pub(crate) fn add(&mut self, what: &'static str, whose: &str) {
        self.0.entry(what).or_default().insert(whose.to_owned());
    }

    /// Whether everything fits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A message for users about each full map.
    pub fn messages(&self) -> impl Iterator<Item = String> {
        const NAMED_MAX: usize = 3;
        self.0.iter().map(|(what, all)| {
            let named = Vec::from_iter(all.iter().take(NAMED_MAX).map(String::as_str));
            let rest = match all.len() - named.len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            let named = named.join(", ");
            format!("{named}{rest}: the node holds no more {what}; shrink or delete the objects that take the most")
        })
    }
}
