//! The nodes that may see a claim's data. Any node can report room and give itself ordinary labels, so only the rules of
//! pods about labels below `node-restriction.kubernetes.io` count. A node must meet one term, unless there are none.

use fairlead_access::node::is_restricted_label;
use fairlead_api::{placement, storage::copies::PoolVolume, volume_backup::mover::is_mover};
use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolumeClaim, Pod,
};

use crate::{Cache, Object, ObjectName, pools};

/// Leaving out further terms allows only fewer nodes.
const TERMS_MAX: usize = 64;

/// Whether these terms allow a node.
pub fn allows(terms: &[NodeSelectorTerm], node: &Node) -> bool {
    terms.is_empty() || terms.iter().any(|term| placement::is_met(term, node))
}

/// The terms of one pod.
pub fn of_pod(pod: &Pod) -> Vec<NodeSelectorTerm> {
    let Some(spec) = &pod.spec else {
        return Vec::new();
    };
    let labels = spec.node_selector.iter().flatten();
    let labels = labels.filter(|(key, _)| is_restricted_label(key));
    let selected = Vec::from_iter(labels.map(|(key, value)| NodeSelectorRequirement {
        key: key.clone(),
        operator: "In".to_owned(),
        values: Some(vec![value.clone()]),
    }));
    let term = |rules: &[NodeSelectorRequirement]| {
        let rules = rules.iter().filter(|it| is_restricted_label(&it.key));
        let rules = Vec::from_iter(selected.iter().chain(rules).cloned());
        (!rules.is_empty()).then_some(NodeSelectorTerm {
            match_expressions: Some(rules),
            match_fields: None,
        })
    };
    let required = required_terms(pod);
    if required.is_empty() {
        return Vec::from_iter(term(&[]));
    }
    // One term without such a label lets the pod run on untrusted nodes.
    let terms: Option<Vec<_>> = required
        .iter()
        .map(|it| term(it.match_expressions.as_deref().unwrap_or_default()))
        .collect();
    terms.unwrap_or_default()
}

/// The terms of a pod's required node affinity, as it has written them.
pub fn required_terms(pod: &Pod) -> &[NodeSelectorTerm] {
    let required = pod.spec.as_ref().and_then(|spec| {
        let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
        affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    let terms = required.map(|it| it.node_selector_terms.as_slice());
    terms.unwrap_or_default()
}

/// The terms of a claim's own pods, or else those that its volume remembers. `None` if it has neither.
pub fn of_claim(name: &ObjectName, cache: &Cache) -> Option<Vec<NodeSelectorTerm>> {
    let pods = cache.pods_using(name).map(|pod| &**pod);
    let pods = Vec::from_iter(pods.filter(|pod| !is_mover(pod)));
    if !pods.is_empty() {
        return Some(of_pods(pods.into_iter()));
    }
    let claim = cache.persistent_volume_claims.get(name)?;
    let record = pools::record(cache.volume_of(claim)?, cache)?;
    Some(record.spec.trusted_nodes.clone())
}

/// The terms for a claim's new volume: those of its pods, which may be movers, or else those of its source.
pub fn of_new_volume(
    claim: &PersistentVolumeClaim,
    source: Option<&PoolVolume>,
    cache: &Cache,
) -> Vec<NodeSelectorTerm> {
    let terms = of_pods(cache.pods_using(&claim.object_name()).map(|pod| &**pod));
    match source {
        Some(source) if terms.is_empty() => source.spec.trusted_nodes.clone(),
        _ => terms,
    }
}

/// A node that one of them trusts can get the data from that pod anyway. A pod without terms adds no node.
fn of_pods<'a>(pods: impl Iterator<Item = &'a Pod>) -> Vec<NodeSelectorTerm> {
    let mut terms = Vec::new();
    for term in pods.flat_map(of_pod) {
        if terms.len() < TERMS_MAX && !terms.contains(&term) {
            terms.push(term);
        }
    }
    terms
}
