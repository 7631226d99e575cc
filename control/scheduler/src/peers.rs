//! All pods on nodes, in groups that rules cannot tell apart. Replicas are one group, so a rule is asked once about
//! all of them.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use crate::{node_info::NodeId, peer::Peer, topology::Counts};

#[derive(Default)]
pub(crate) struct Peers {
    /// By namespace and likeness.
    groups: HashMap<String, HashMap<String, Group>>,
    /// The namespace and likeness of the groups that have rules about others.
    with_rules: BTreeSet<(String, String)>,
}

/// Pods that are alike, and where they are.
pub(crate) struct Group {
    pub(crate) peer: Arc<Peer>,
    pub(crate) nodes: Counts,
}

impl Peers {
    /// Returns the equal peer of the group, which its pods can share.
    pub(crate) fn insert(&mut self, peer: &Arc<Peer>, node: NodeId) -> Arc<Peer> {
        let groups = self.groups.entry(peer.namespace.clone()).or_default();
        let group = groups.entry(peer.signature.clone()).or_insert_with(|| {
            if !peer.rules.is_empty() {
                self.with_rules.insert(key(peer));
            }
            Group {
                peer: Arc::clone(peer),
                nodes: Counts::default(),
            }
        });
        group.nodes.add(node, 1);
        Arc::clone(&group.peer)
    }

    pub(crate) fn remove(&mut self, peer: &Peer, node: NodeId) {
        let Some(groups) = self.groups.get_mut(&peer.namespace) else {
            return;
        };
        let Some(group) = groups.get_mut(&peer.signature) else {
            return;
        };
        group.nodes.add(node, -1);
        if group.nodes.is_empty() {
            groups.remove(&peer.signature);
            self.with_rules.remove(&key(peer));
        }
        if groups.is_empty() {
            self.groups.remove(&peer.namespace);
        }
    }

    /// The groups of the namespaces that are `wanted`.
    pub(crate) fn groups(&self, wanted: impl Fn(&str) -> bool) -> impl Iterator<Item = &Group> {
        let namespaces = self.groups.iter().filter(move |(name, _)| wanted(name));
        namespaces.flat_map(|(_, groups)| groups.values())
    }

    pub(crate) fn groups_with_rules(&self) -> impl Iterator<Item = &Group> {
        let keys = self.with_rules.iter();
        keys.filter_map(|(namespace, signature)| self.groups.get(namespace)?.get(signature))
    }
}

fn key(peer: &Peer) -> (String, String) {
    (peer.namespace.clone(), peer.signature.clone())
}
