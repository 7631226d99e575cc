//! Which nodes a DaemonSet's pods belong on, and how a pod is tied to one.

use fairlead_api::placement::{allows, tolerates};
use fairlead_objects::pod_state;
use k8s_openapi::api::{
    apps::v1::DaemonSet,
    core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, Toleration},
};

use crate::workload::{history::REVISION_LABEL, pod_of};

const NODE_NAME: &str = "metadata.name";
/// Daemons serve their node, so they tolerate the states that evict or repel other pods.
const TOLERATED: [(&str, &str); 6] = [
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
];

/// What a node's labels and taints mean for a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// The node should have one.
    Wanted,
    /// One that is there may stay.
    Tolerated,
    /// One that is there must go.
    Unwanted,
}

/// The pod of the revision `hash`, for no node yet.
pub(super) fn prototype(set: &DaemonSet, hash: &str) -> Pod {
    let mut pod = pod_of(set, &set.spec.template);
    pod.metadata
        .labels
        .get_or_insert_default()
        .insert(REVISION_LABEL.to_owned(), hash.to_owned());
    let spec = pod.spec.get_or_insert_default();
    let without_network =
        (spec.host_network == Some(true)).then_some(("network-unavailable", "NoSchedule"));
    let tolerations = spec.tolerations.get_or_insert_default();
    for (state, effect) in TOLERATED.into_iter().chain(without_network) {
        let (key, effect) = (
            Some(format!("node.kubernetes.io/{state}")),
            Some(effect.to_owned()),
        );
        tolerations.retain(|own| own.key != key || own.effect != effect);
        tolerations.push(Toleration {
            key,
            effect,
            operator: Some("Exists".to_owned()),
            ..Toleration::default()
        });
    }
    pod
}

pub(super) fn fit(prototype: &Pod, node: &Node) -> Fit {
    let tolerations = || {
        prototype
            .spec
            .iter()
            .flat_map(|spec| &spec.tolerations)
            .flatten()
    };
    let repels = |effect: &str| {
        let mut taints = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
        taints.any(|taint| {
            taint.effect == effect && !tolerations().any(|toleration| tolerates(toleration, taint))
        })
    };
    let names_another =
        pod_state::node(prototype).is_some_and(|name| node.metadata.name.as_deref() != Some(name));
    if names_another || !allows(prototype, node) || repels("NoExecute") {
        Fit::Unwanted
    } else if repels("NoSchedule") {
        Fit::Tolerated
    } else {
        Fit::Wanted
    }
}

/// The prototype with an affinity for one node. The scheduler binds it, and so checks resources and ports.
pub(super) fn for_node(prototype: &Pod, node: &str) -> Pod {
    let mut pod = prototype.clone();
    let by_name = NodeSelectorRequirement {
        key: NODE_NAME.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    let term = NodeSelectorTerm {
        match_fields: Some(vec![by_name]),
        match_expressions: None,
    };
    let affinity = pod
        .spec
        .get_or_insert_default()
        .affinity
        .get_or_insert_default()
        .node_affinity
        .get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution = Some(NodeSelector {
        node_selector_terms: vec![term],
    });
    pod
}

/// The node that a pod is bound to, or was made for.
pub(super) fn node_of(pod: &Pod) -> Option<&str> {
    pod_state::node(pod).or_else(|| {
        let affinity = pod
            .spec
            .as_ref()?
            .affinity
            .as_ref()?
            .node_affinity
            .as_ref()?;
        let terms = &affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()?
            .node_selector_terms;
        let mut fields = terms.iter().flat_map(|term| &term.match_fields).flatten();
        let by_name = fields.find(|field| field.key == NODE_NAME && field.operator == "In")?;
        by_name.values.as_ref()?.first().map(String::as_str)
    })
}
