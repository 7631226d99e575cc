//! Bounds the connections of each owner. The oldest gives way, because its other end may be long gone.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use super::connection::Switch;

pub(super) struct Newest {
    connections_max: usize,
    /// The oldest first. Some may have closed.
    of_owners: HashMap<String, Vec<Weak<Switch>>>,
}

impl Newest {
    pub(super) fn new(connections_max: usize) -> Self {
        Self {
            connections_max,
            of_owners: HashMap::new(),
        }
    }

    pub(super) fn add(&mut self, owner: String, switch: &Arc<Switch>) {
        let is_open = |switch: &Weak<Switch>| switch.strong_count() > 0;
        if self.of_owners.len() == self.of_owners.capacity() {
            self.of_owners.retain(|_, own| own.iter().any(is_open));
        }
        let own = self.of_owners.entry(owner).or_default();
        own.retain(is_open);
        own.push(Arc::downgrade(switch));
        if own.len() > self.connections_max
            && let Some(oldest) = own.remove(0).upgrade()
        {
            oldest.cut();
        }
    }
}
