//! What has become of the owner that a reference names.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use fairlead_api::{Revision, catalog::Catalog, metadata};
use fairlead_objects::ObjectName;
use fairlead_registry::FOREGROUND;
use fairlead_store::{Key, Snapshot};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::Value;

use super::graph::{Graph, Node};

/// How many stored objects are remembered.
const STORED_MAX: usize = 16_384;

/// The owners that were read from the store. Any number of references can name one large object.
#[derive(Default)]
pub(super) struct Stored(Mutex<HashMap<Key, Reading>>);

struct Reading {
    revision: Revision,
    uid: String,
    /// For a reference with this uid.
    state: Owner,
}

/// The state of an owner, as one dependent sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Alive,
    /// It is deleted in the foreground.
    Waiting,
    Gone,
    /// Its kind is not served, so it cannot be looked up.
    Unknown,
    /// It has a namespace and the dependent has none, so the reference can name no object.
    OutOfScope,
}

impl Owner {
    /// The graph lags behind the store. It is believed only if it says that the owner is alive.
    ///
    /// Source: `isDangling` in `k8s.io/kubernetes/pkg/controller/garbagecollector`.
    pub(super) fn look_up(
        reference: &OwnerReference,
        dependent: &Node,
        graph: &Graph,
        catalog: &Catalog,
        snapshot: &Snapshot,
        stored: &Stored,
    ) -> Self {
        let (uid, version) = (&reference.uid, &reference.api_version);
        let (group, version) = version.split_once('/').unwrap_or(("", version));
        let node = graph.nodes.get(uid);
        // A definition may have stopped serving the version of the reference.
        let custom = node
            .map(|node| &node.resource)
            .filter(|kind| kind.custom().is_some());
        let kind = catalog.by_kind(group, version, &reference.kind);
        let kind = kind.or(custom).or(graph.departed.get(uid));
        if dependent.name.namespace().is_none() && kind.is_some_and(|kind| kind.is_namespaced()) {
            return Self::OutOfScope;
        }
        if graph.contains(uid) && !node.is_some_and(Node::waits_for_dependents) {
            return Self::Alive;
        }
        let Some(kind) = kind else {
            return Self::Unknown;
        };
        let key = ObjectName::new(&dependent.name.namespace, &reference.name).key(kind);
        let Some(entry) = snapshot.get(&key) else {
            return Self::Gone;
        };
        stored.state(key, entry.revision, &entry.value, uid)
    }
}

impl Stored {
    /// The state of the owner with this `uid`, if its `key` holds `json` at `revision`.
    pub(super) fn state(&self, key: Key, revision: Revision, json: &[u8], uid: &str) -> Owner {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.get(&key).is_none_or(|known| known.revision != revision) {
            let Ok(owner) = serde_json::from_slice::<Value>(json) else {
                return Owner::Unknown;
            };
            let waits = metadata::is_terminating(&owner)
                && metadata::finalizers(&owner).contains(&FOREGROUND);
            let reading = Reading {
                revision,
                uid: metadata::text(&owner, "uid").unwrap_or_default().to_owned(),
                state: if waits { Owner::Waiting } else { Owner::Alive },
            };
            if all.len() >= STORED_MAX {
                all.clear();
            }
            all.insert(key.clone(), reading);
        }
        let known = all.get(&key).filter(|known| known.uid == uid);
        known.map_or(Owner::Gone, |known| known.state)
    }
}
