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
    /// The namespace and likeness of the groups that have rules about others, after the only namespace that these
    /// rules are about. That is empty if they may be about several.
    with_rules: BTreeSet<(String, String, String)>,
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

    /// The groups whose rules may be about a pod of `namespace`.
    pub(crate) fn groups_with_rules_for<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Group> {
        let about = move |scope: &'a str| {
            let first = (scope.to_owned(), String::new(), String::new());
            let keys = self.with_rules.range(first..);
            keys.take_while(move |key| key.0 == scope)
        };
        let own = about(namespace).filter(move |_| !namespace.is_empty());
        let keys = about("").chain(own);
        keys.filter_map(|(_, home, signature)| self.groups.get(home)?.get(signature))
    }
}

fn key(peer: &Peer) -> (String, String, String) {
    let scope = match peer.rules.stay_in(&peer.namespace) {
        true => peer.namespace.clone(),
        false => String::new(),
    };
    (scope, peer.namespace.clone(), peer.signature.clone())
}
