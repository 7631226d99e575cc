//! Values by their owner and a host name, which may be a wildcard.

use std::{
    hash::{Hash, Hasher},
    iter,
    sync::Arc,
};

use equivalent::Equivalent;

use crate::Map;

/// One map serves all owners: a map for each would take a kilobyte per site.
#[derive(Clone)]
pub(crate) struct Names<T>(Map<Key, T>);

/// The owner's key, and the name without the `*` of a wildcard. A wildcard is thus a suffix of the hosts it covers.
#[derive(Clone, Eq, PartialEq)]
struct Key {
    /// Both in one allocation, so that a comparison misses the cache once.
    text: Arc<str>,
    owner_length: usize,
}

#[derive(Hash, PartialEq)]
struct BorrowedKey<'a>(&'a str, &'a str);

impl<T: Clone> Names<T> {
    pub(crate) fn get(&self, owner: &str, name: &str) -> Option<&T> {
        self.0.get(&BorrowedKey(owner, without_star(name)))
    }

    pub(crate) fn get_mut(&mut self, owner: &str, name: &str) -> Option<&mut T> {
        self.0.get_mut(&BorrowedKey(owner, without_star(name)))
    }

    pub(crate) fn get_or_insert(
        &mut self,
        owner: &str,
        name: &str,
        new: impl FnOnce() -> T,
    ) -> &mut T {
        let key = Key {
            text: [owner, without_star(name)].concat().into(),
            owner_length: owner.len(),
        };
        self.0.entry(key).or_insert_with(new)
    }

    pub(crate) fn remove(&mut self, owner: &str, name: &str) {
        self.0.remove(&BorrowedKey(owner, without_star(name)));
    }

    /// The values whose names cover `host`: the exact name, wildcards from the longest, then the empty name.
    pub(crate) fn covering<'a>(
        &'a self,
        owner: &str,
        host: &str,
        single_label: bool,
    ) -> impl Iterator<Item = &'a T> {
        let exact = (!host.is_empty() && !host.starts_with('.')).then_some(host);
        let dots = (1..host.len()).filter(|&at| host.as_bytes()[at] == b'.');
        let wildcards = dots.take(if single_label { 1 } else { usize::MAX });
        let names = exact.into_iter().chain(wildcards.map(|at| &host[at..]));
        names
            .chain(iter::once(""))
            .filter_map(move |name| self.0.get(&BorrowedKey(owner, name)))
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn without_star(name: &str) -> &str {
    name.strip_prefix('*').unwrap_or(name)
}

impl<T> Default for Names<T> {
    fn default() -> Self {
        Self(Map::default())
    }
}

impl Key {
    fn borrowed(&self) -> BorrowedKey<'_> {
        let (owner, name) = self.text.split_at(self.owner_length);
        BorrowedKey(owner, name)
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.borrowed().hash(state);
    }
}

impl Equivalent<Key> for BorrowedKey<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        *self == key.borrowed()
    }
}
