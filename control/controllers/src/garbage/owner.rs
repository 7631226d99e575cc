//! What has become of the owner that a reference names.

use fairlead_api::{catalog::Catalog, metadata};
use fairlead_objects::ObjectName;
use fairlead_registry::FOREGROUND;
use fairlead_store::Snapshot;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::Value;

use super::graph::{Graph, Node};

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
        let Ok(owner) = serde_json::from_slice::<Value>(&entry.value) else {
            return Self::Unknown;
        };
        if metadata::text(&owner, "uid") != Some(uid) {
            Self::Gone
        } else if metadata::is_terminating(&owner)
            && metadata::finalizers(&owner).contains(&FOREGROUND)
        {
            Self::Waiting
        } else {
            Self::Alive
        }
    }
}
