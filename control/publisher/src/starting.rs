//! The endpoints of pods that have no address yet. A pod's own node needs its identity to start it. Other nodes find
//! an identity by an address, so they hear of a new pod once, and not twice.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use fairlead_proto_node::Endpoint;
use imbl::{OrdMap, ordmap::DiffItem};

type Key = (String, String);

/// By namespace and name.
pub(crate) type Endpoints = OrdMap<Key, Arc<Endpoint>>;

/// The endpoints without an address, by node.
#[derive(Default)]
pub(crate) struct Starting(HashMap<String, Endpoints>);

impl Starting {
    /// Follows the endpoints of the whole cluster. Returns the nodes whose starting ones have changed.
    pub(crate) fn update(&mut self, before: &Endpoints, now: &Endpoints) -> BTreeSet<String> {
        let mut nodes = BTreeSet::new();
        for (key, old, new) in changes(before, now) {
            if let Some(old) = old.filter(|old| !is_for_all(old))
                && let Some(own) = self.0.get_mut(&old.node)
            {
                own.remove(key);
                if own.is_empty() {
                    self.0.remove(&old.node);
                }
                nodes.insert(old.node.clone());
            }
            if let Some(new) = new.filter(|new| !is_for_all(new)) {
                let own = self.0.entry(new.node.clone()).or_default();
                own.insert(key.clone(), Arc::clone(new));
                nodes.insert(new.node.clone());
            }
        }
        nodes
    }

    pub(crate) fn of_node(&self, node: &str) -> Endpoints {
        self.0.get(node).cloned().unwrap_or_default()
    }
}

/// Whether every node gets an endpoint.
pub(crate) fn is_for_all(endpoint: &Endpoint) -> bool {
    !endpoint.addresses.is_empty()
}

/// The endpoints that differ: the key, the old one and the new one.
pub(crate) fn changes<'a>(
    before: &'a Endpoints,
    now: &'a Endpoints,
) -> impl Iterator<
    Item = (
        &'a Key,
        Option<&'a Arc<Endpoint>>,
        Option<&'a Arc<Endpoint>>,
    ),
> {
    before.diff(now).map(|difference| match difference {
        DiffItem::Add(key, new) => (key, None, Some(new)),
        DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
        DiffItem::Remove(key, old) => (key, Some(old), None),
    })
}
