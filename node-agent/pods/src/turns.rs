//! Limits how much work of one kind a namespace has at a time, because each takes memory and a CPU outside its quota.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Semaphore;

/// By namespace. Namespaces share no turns, so slow work delays only the one that has caused it.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<String, Weak<Semaphore>>>);

impl Turns {
    /// The namespace's `count` turns.
    pub(crate) fn of(&self, namespace: &str, count: usize) -> Arc<Semaphore> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = all.get(namespace).and_then(Weak::upgrade);
        let turns = turns.unwrap_or_else(|| Arc::new(Semaphore::new(count)));
        all.insert(namespace.to_owned(), Arc::downgrade(&turns));
        turns
    }
}
