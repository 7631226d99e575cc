//! A pod's node selector and node affinity. Terms are alternatives.

use std::collections::BTreeMap;

pub(super) use fairlead_api::selector::node::is_met;
use k8s_openapi::api::core::v1::{Node, Pod};

/// Whether a pod's nodeSelector and required node affinity allow a node.
pub(crate) fn allows(pod: &Pod, node: &Node) -> bool {
    let Some(spec) = &pod.spec else { return true };
    let nothing = BTreeMap::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&nothing);
    let is_selected = spec
        .node_selector
        .iter()
        .flatten()
        .all(|(key, value)| labels.get(key) == Some(value));
    let required = spec
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref())
        .and_then(|affinity| {
            affinity
                .required_during_scheduling_ignored_during_execution
                .as_ref()
        });
    is_selected
        && required.is_none_or(|required| {
            required
                .node_selector_terms
                .iter()
                .any(|term| is_met(term, node))
        })
}

/// Whether [`allows`] can be false for a pod.
pub(super) fn picks_nodes(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| {
        let affinity = spec
            .affinity
            .as_ref()
            .and_then(|affinity| affinity.node_affinity.as_ref());
        spec.node_selector.is_some() || affinity.is_some()
    })
}
