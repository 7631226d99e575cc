//! Who owns whom.

use std::collections::{BTreeSet, HashMap, HashSet};

use fairlead_api::resource::Resource;
use fairlead_objects::ObjectName;
use fairlead_registry::FOREGROUND;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// How far a search for a circle of owners goes. It holds a lock that the informer needs.
const REFERENCES_MAX: usize = 2_000;

/// The ownership data of an object.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) resource: Resource,
    pub(super) name: ObjectName,
    pub(super) owners: Vec<OwnerReference>,
    pub(super) finalizers: Vec<String>,
    pub(super) is_terminating: bool,
}

impl Node {
    pub(super) fn has(&self, finalizer: &str) -> bool {
        self.finalizers.iter().any(|own| own == finalizer)
    }

    /// Whether it is deleted in the foreground: it goes after what it owns.
    pub(super) fn waits_for_dependents(&self) -> bool {
        self.is_terminating && self.has(FOREGROUND)
    }

    /// Whether this owner may not go before it.
    pub(super) fn blocks(&self, owner: &str) -> bool {
        let mut owners = self.owners.iter();
        owners.any(|own| own.uid == owner && own.block_owner_deletion == Some(true))
    }
}

/// Who owns whom, by uid.
#[derive(Default)]
pub(super) struct Graph {
    /// The objects that have owners or are being deleted.
    pub(super) nodes: HashMap<String, Node>,
    /// All other objects. A plan only asks whether they exist.
    roots: HashSet<Box<str>>,
    pub(super) dependents: HashMap<String, BTreeSet<String>>,
    /// The kinds of former owners that were custom objects, while dependents name them. A kind goes right after
    /// its last object, and the catalog cannot resolve a reference then.
    pub(super) departed: HashMap<String, Resource>,
}

impl Graph {
    pub(super) fn put(&mut self, uid: &str, node: Node) {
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

    pub(super) fn contains(&self, uid: &str) -> bool {
        self.nodes.contains_key(uid) || self.roots.contains(uid)
    }

    pub(super) fn remove(&mut self, uid: &str) {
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

    pub(super) fn dependents_of<'a>(
        &'a self,
        uid: &str,
    ) -> impl Iterator<Item = (&'a String, &'a Node)> {
        let uids = self.dependents.get(uid).into_iter().flatten();
        uids.filter_map(|uid| self.nodes.get_key_value(uid))
    }

    /// The objects that are deleted only after `uid`. Two objects that wait for each other would wait for ever.
    ///
    /// It leaves out those that lie beyond [`REFERENCES_MAX`].
    pub(super) fn waiting_for<'a>(&'a self, uid: &'a str) -> HashSet<&'a str> {
        let (mut found, mut references) = (HashSet::new(), 0);
        let mut left = vec![uid];
        while references < REFERENCES_MAX
            && let Some(next) = left.pop()
        {
            let node = self.nodes.get(next);
            for owner in node.into_iter().flat_map(|node| &node.owners) {
                references += 1;
                let uid = owner.uid.as_str();
                if owner.block_owner_deletion == Some(true)
                    && self.nodes.get(uid).is_some_and(Node::waits_for_dependents)
                    && found.insert(uid)
                {
                    left.push(uid);
                }
            }
        }
        found
    }
}
