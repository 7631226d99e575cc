//! Labels and deduplicates the items of many replies.

use std::collections::HashSet;
use std::hash::Hash;

use serde::Serialize;

use crate::network::{Route, RouteKind, RouteLookup};
use crate::values::LOCAL_NODE;

/// A reply, or one item of it, with the node that gave it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OnNode<T> {
    /// The node's data. Serialization adds `node` to its keys, and thus needs a struct here.
    #[serde(flatten)]
    pub body: T,
    /// The node's name.
    pub node: String,
}

/// Iterates over the items of all replies, each labelled with its node.
pub fn by_node<T>(replies: Vec<OnNode<Vec<T>>>) -> impl Iterator<Item = OnNode<T>> {
    replies.into_iter().flat_map(|OnNode { body, node }| {
        body.into_iter().map(move |body| OnNode {
            body,
            node: node.clone(),
        })
    })
}

/// Lists equal items once, in the order of their first appearance.
pub fn distinct<T: Clone + Eq + Hash>(replies: &[OnNode<Vec<T>>]) -> Vec<T> {
    let mut seen = HashSet::new();
    let items = replies.iter().flat_map(|reply| &reply.body);
    items.filter(|item| seen.insert(*item)).cloned().collect()
}

/// Lists each route once. A node's routes to itself appear as the other nodes see them.
pub fn routes(mut replies: Vec<OnNode<Vec<Route>>>) -> Vec<Route> {
    for OnNode { body, node } in &mut replies {
        for route in body {
            if resolve_local(&mut route.node, node) && route.kind == RouteKind::Local {
                route.kind = RouteKind::Pods;
            }
        }
    }
    distinct(&replies)
}

/// Fills in the node's name if the lookup ended at the answering node itself.
pub fn route_lookup(mut reply: OnNode<RouteLookup>) -> OnNode<RouteLookup> {
    resolve_local(&mut reply.body.node, &reply.node);
    reply
}

/// Replaces [`LOCAL_NODE`] with the name of the answering node, and returns whether it did.
pub(super) fn resolve_local(name: &mut Option<String>, answering: &str) -> bool {
    let is_local = name.as_deref() == Some(LOCAL_NODE) && !answering.is_empty();
    if is_local {
        *name = Some(answering.to_owned());
    }
    is_local
}
