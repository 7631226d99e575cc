//! Garbage collection: deletes an object once its owners are gone, by the propagation policy of their deletion.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::{Mutex, PoisonError},
};

use fairlead_api::resource::Resource;
use fairlead_objects::{Cache, Change, Grace, ObjectName, WriteError};
use fairlead_registry::{FOREGROUND, ORPHAN};
use fairlead_store::Key;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::Value;

use crate::controller::{Context, Controller, Outcome};

/// The ownership data of an object.
#[derive(Clone)]
struct Node {
    resource: Resource,
    name: ObjectName,
    owners: Vec<OwnerReference>,
    finalizers: Vec<String>,
    is_terminating: bool,
}

impl Node {
    fn has(&self, finalizer: &str) -> bool {
        self.finalizers.iter().any(|own| own == finalizer)
    }

    /// Whether it is deleted in the foreground: it goes after what it owns.
    fn waits_for_dependents(&self) -> bool {
        self.is_terminating && self.has(FOREGROUND)
    }

    /// Whether this owner may not go before it.
    fn blocks(&self, owner: &str) -> bool {
        let mut owners = self.owners.iter();
        owners.any(|own| own.uid == owner && own.block_owner_deletion == Some(true))
    }
}

/// Who owns whom, by uid.
#[derive(Default)]
struct Graph {
    /// The objects that have owners or are being deleted.
    nodes: HashMap<String, Node>,
    /// All other objects. A plan only asks whether they exist.
    roots: HashSet<Box<str>>,
    dependents: HashMap<String, BTreeSet<String>>,
    /// The keys of former owners of custom kinds, while dependents name them. A kind goes right after its last
    /// object, and no key can be derived from a reference then.
    departed: HashMap<String, Key>,
}

impl Graph {
    fn put(&mut self, uid: &str, node: Node) {
        self.remove(uid);
        if node.owners.is_empty() && !node.is_terminating {
            self.roots.insert(uid.into());
            return;
        }
        for owner in &node.owners {
            self.dependents
                .entry(owner.uid.clone())
                .or_default()
                .insert(uid.to_owned());
        }
        self.nodes.insert(uid.to_owned(), node);
    }

    fn contains(&self, uid: &str) -> bool {
        self.nodes.contains_key(uid) || self.roots.contains(uid)
    }

    fn remove(&mut self, uid: &str) {
        self.roots.remove(uid);
        let Some(node) = self.nodes.remove(uid) else {
            return;
        };
        for owner in &node.owners {
            if let Some(dependents) = self.dependents.get_mut(&owner.uid) {
                dependents.remove(uid);
                if dependents.is_empty() {
                    self.dependents.remove(&owner.uid);
                }
            }
        }
    }

    fn dependents_of<'a>(&'a self, uid: &str) -> impl Iterator<Item = (&'a String, &'a Node)> {
        let uids = self.dependents.get(uid).into_iter().flatten();
        uids.filter_map(|uid| self.nodes.get_key_value(uid))
    }

    /// Whether `uid` is deleted only after `other`. Two objects that wait for each other would wait for ever.
    fn waits_for(&self, uid: &str, other: &str) -> bool {
        let mut seen = HashSet::new();
        let mut left = vec![uid];
        while let Some(next) = left.pop() {
            let waits = self.nodes.get(next).is_some_and(Node::waits_for_dependents);
            if !waits || !seen.insert(next) {
                continue;
            }
            for (dependent, owned) in self.dependents_of(next) {
                if owned.blocks(next) {
                    if dependent == other {
                        return true;
                    }
                    left.push(dependent);
                }
            }
        }
        false
    }
}

/// One step, about the object of a uid.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    /// Delete the object: it has no owner left, or its owner waits for it.
    Delete {
        uid: String,
        /// Delete its own dependents first.
        in_foreground: bool,
    },
    /// Take these owners off it.
    Disown {
        uid: String,
        owners: BTreeSet<String>,
    },
    /// Its dependents are dealt with.
    Unfinalize {
        uid: String,
        finalizer: &'static str,
    },
}

/// What to do about one object. `exists` answers for owners the graph does not hold.
///
/// Source: `processDeletingDependentsItem` and `attemptToDeleteItem` in
/// `k8s.io/kubernetes/pkg/controller/garbagecollector`.
fn plan(graph: &Graph, uid: &str, exists: &dyn Fn(&OwnerReference, &Node) -> bool) -> Vec<Action> {
    let Some(node) = graph.nodes.get(uid) else {
        return Vec::new();
    };
    if node.is_terminating && node.has(ORPHAN) {
        let disowned = graph
            .dependents_of(uid)
            .map(|(dependent, _)| Action::Disown {
                uid: dependent.clone(),
                owners: BTreeSet::from([uid.to_owned()]),
            });
        let mut actions: Vec<Action> = disowned.collect();
        actions.push(Action::Unfinalize {
            uid: uid.to_owned(),
            finalizer: ORPHAN,
        });
        return actions;
    }
    if node.waits_for_dependents() {
        // Each dependent is looked at by itself: it may have other owners, and dependents of its own.
        let is_blocked = graph
            .dependents_of(uid)
            .any(|(dependent, owned)| owned.blocks(uid) && !graph.waits_for(dependent, uid));
        if is_blocked {
            return Vec::new();
        }
        return vec![Action::Unfinalize {
            uid: uid.to_owned(),
            finalizer: FOREGROUND,
        }];
    }
    if node.is_terminating || node.owners.is_empty() {
        return Vec::new();
    }

    let is_waiting = |owner: &OwnerReference| {
        let owner = graph.nodes.get(&owner.uid);
        owner.is_some_and(Node::waits_for_dependents)
    };
    let is_alive = |owner: &OwnerReference| {
        !is_waiting(owner) && (graph.contains(&owner.uid) || exists(owner, node))
    };
    let (alive, lost): (Vec<&OwnerReference>, Vec<&OwnerReference>) =
        node.owners.iter().partition(|owner| is_alive(owner));
    if alive.is_empty() {
        // An owner that waits for this object also waits for its dependents.
        let has_dependents = graph.dependents_of(uid).next().is_some();
        return vec![Action::Delete {
            uid: uid.to_owned(),
            in_foreground: has_dependents && lost.iter().any(|owner| is_waiting(owner)),
        }];
    }
    if lost.is_empty() {
        return Vec::new();
    }
    vec![Action::Disown {
        uid: uid.to_owned(),
        owners: lost.iter().map(|owner| owner.uid.clone()).collect(),
    }]
}

/// The garbage collector. Its queue holds uids.
#[derive(Default)]
pub(crate) struct GarbageCollector {
    graph: Mutex<Graph>,
}

impl Controller for GarbageCollector {
    const NAME: &'static str = "garbage";

    fn account() -> String {
        "generic-garbage-collector".to_owned()
    }

    fn affected(&self, change: &Change, _: &Cache) -> Vec<ObjectName> {
        let metadata = change.metadata();
        let mut graph = self.graph();
        let uid = |metadata: &ObjectMeta| metadata.uid.clone().unwrap_or_default();
        let mut affected = HashSet::new();
        if let Some(previous) = &metadata.previous {
            let uid = uid(previous);
            affected.extend(
                graph
                    .dependents_of(&uid)
                    .map(|(dependent, _)| dependent.clone()),
            );
            // An owner may be waiting for this one to go.
            affected.extend(
                previous
                    .owner_references
                    .iter()
                    .flatten()
                    .map(|owner| owner.uid.clone()),
            );
            graph.remove(&uid);
        }
        if let Some(current) = &metadata.current {
            let uid = uid(current);
            let node = Node {
                resource: change.resource.clone(),
                name: change.name.clone(),
                owners: current.owner_references.clone().unwrap_or_default(),
                finalizers: current.finalizers.clone().unwrap_or_default(),
                is_terminating: current.deletion_timestamp.is_some(),
            };
            if node.is_terminating || !node.owners.is_empty() {
                affected.insert(uid.clone());
            }
            // Dependents that were examined before this owner was listed assumed that it was alive.
            if node.waits_for_dependents() {
                let dependents = graph.dependents_of(&uid);
                affected.extend(dependents.map(|(dependent, _)| dependent.clone()));
            }
            graph.put(&uid, node);
        }
        if let Some(previous) = &metadata.previous {
            if metadata.current.is_none() && change.resource.custom().is_some() {
                graph
                    .departed
                    .insert(uid(previous), change.name.key(&change.resource));
            }
            let owners = previous.owner_references.iter().flatten();
            for uid in owners.map(|owner| &owner.uid).chain(&previous.uid) {
                if !graph.dependents.contains_key(uid) {
                    graph.departed.remove(uid);
                }
            }
        }
        affected.into_iter().map(ObjectName::cluster).collect()
    }

    async fn reconcile(&self, context: &Context, name: &ObjectName) -> Result<Outcome, WriteError> {
        let mut outcome = Outcome::default();
        let snapshot = context.writer.store().snapshot();
        let catalog = context.registry.catalog();
        let exists = |graph: &Graph, owner: &OwnerReference, dependent: &Node| {
            let (group, version) = owner
                .api_version
                .split_once('/')
                .unwrap_or(("", &owner.api_version));
            let name = ObjectName::new(&dependent.name.namespace, &owner.name);
            let key = catalog
                .by_kind(group, version, &owner.kind)
                .map(|resource| name.key(resource));
            // An owner of a kind that is not served cannot be looked up: it is left alone.
            let Some(key) = key.as_ref().or(graph.departed.get(&owner.uid)) else {
                return true;
            };
            snapshot.get(key).is_some_and(|entry| {
                serde_json::from_slice::<Value>(&entry.value)
                    .is_ok_and(|value| value["metadata"]["uid"] == owner.uid.as_str())
            })
        };
        let actions = {
            let graph = self.graph();
            plan(&graph, &name.name, &|owner, dependent| {
                exists(&graph, owner, dependent)
            })
        };
        for action in actions {
            self.apply(context, action, &mut outcome).await?;
        }
        Ok(outcome)
    }
}

impl GarbageCollector {
    fn graph(&self) -> std::sync::MutexGuard<'_, Graph> {
        self.graph.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn apply(
        &self,
        context: &Context,
        action: Action,
        outcome: &mut Outcome,
    ) -> Result<(), WriteError> {
        let (Action::Delete { uid, .. }
        | Action::Disown { uid, .. }
        | Action::Unfinalize { uid, .. }) = &action;
        let Some(node) = self.graph().nodes.get(uid).cloned() else {
            return Ok(());
        };
        let (writer, resource, name) = (&context.writer, &node.resource, &node.name);
        let written = match &action {
            Action::Delete {
                in_foreground: true,
                ..
            } => writer.delete_in_foreground(resource, name, Some(uid)).await,
            Action::Delete { .. } => writer.delete(resource, name, Some(uid), Grace::Pod).await,
            Action::Disown { owners, .. } => {
                let is_lost = |owner: &Value| owners.iter().any(|uid| owner["uid"] == *uid);
                let change =
                    |metadata: &mut Value| remove_items(metadata, "ownerReferences", is_lost);
                writer.update_metadata(resource, name, uid, change).await
            }
            Action::Unfinalize { finalizer, .. } => {
                let change = |metadata: &mut Value| {
                    remove_items(metadata, "finalizers", |own| own == finalizer)
                };
                writer.update_metadata(resource, name, uid, change).await
            }
        };
        outcome.wrote(written?);
        Ok(())
    }
}

/// Removes items from a list in `metadata`, and the list itself if it becomes empty.
pub(crate) fn remove_items(metadata: &mut Value, list: &str, is_removed: impl Fn(&Value) -> bool) {
    if let Some(members) = metadata.as_object_mut()
        && let Some(Value::Array(items)) = members.get_mut(list)
    {
        items.retain(|item| !is_removed(item));
        if items.is_empty() {
            members.shift_remove(list);
        }
    }
}

#[cfg(test)]
mod tests;
