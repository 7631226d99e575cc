//! The nodes that may see a claim's data. Any node can report capacity and give itself ordinary labels, so only the rules of
//! pods about labels below `node-restriction.kubernetes.io` count. A node must meet one term, unless there are none.

use fairlead_api::{
    placement::{self, is_restricted_label},
    storage::copies::PoolVolume,
    volume_backup::mover::is_mover,
};
use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolumeClaim, Pod,
};

use crate::{Cache, Object, ObjectName, pools};

/// Leaving out further terms allows only fewer nodes.
const TERMS_MAX: usize = 64;
/// The keys and values that are read for one claim, with all repetitions. Each attempt to schedule a pod reads them.
const WORDS_MAX: usize = 4_096;
/// A longer text counts as several words, because each volume and each snapshot stores the terms.
const WORD_BYTES: usize = 48;

/// Whether these terms allow a node.
pub fn allows(terms: &[NodeSelectorTerm], node: &Node) -> bool {
    terms.is_empty() || terms.iter().any(|term| placement::is_met(term, node))
}

/// The terms of one pod.
pub fn of_pod(pod: &Pod) -> Vec<NodeSelectorTerm> {
    of_pods([pod].into_iter())
}

/// The rules of each of a pod's terms. It is lazy, because each term repeats the whole `nodeSelector`.
fn rules_of_terms(pod: &Pod) -> impl Iterator<Item = Vec<NodeSelectorRequirement>> {
    let specs = pod.spec.iter();
    let labels = specs.flat_map(|spec| spec.node_selector.iter().flatten());
    let labels = labels.filter(|(key, _)| is_restricted_label(key));
    let selected = Vec::from_iter(labels.map(|(key, value)| NodeSelectorRequirement {
        key: key.clone(),
        operator: "In".to_owned(),
        values: Some(vec![value.clone()]),
    }));
    let required = required_terms(pod);
    // One term without such a label lets the pod run on untrusted nodes.
    let is_confined =
        !selected.is_empty() || required.iter().all(|it| restricted(it).next().is_some());
    let alone = (required.is_empty() && !selected.is_empty()).then(|| selected.clone());
    let terms = required.iter().take_while(move |_| is_confined);
    alone.into_iter().chain(terms.map(move |term| {
        let mut rules = selected.clone();
        rules.extend(restricted(term).cloned());
        rules
    }))
}

fn restricted(term: &NodeSelectorTerm) -> impl Iterator<Item = &NodeSelectorRequirement> {
    let rules = term.match_expressions.iter().flatten();
    rules.filter(|it| is_restricted_label(&it.key))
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
    let (mut terms, mut words) = (Vec::new(), 0_usize);
    for rules in pods.flat_map(rules_of_terms) {
        for rule in &rules {
            let texts = rule.values.iter().flatten().chain([&rule.key]);
            words += texts.map(|text| 1 + text.len() / WORD_BYTES).sum::<usize>();
        }
        let term = NodeSelectorTerm {
            match_expressions: Some(rules),
            match_fields: None,
        };
        if !terms.contains(&term) {
            terms.push(term);
        }
        // The first term always counts, because no terms would allow all nodes.
        if terms.len() >= TERMS_MAX || words >= WORDS_MAX {
            break;
        }
    }
    terms
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn key(number: usize) -> String {
        format!("node-restriction.kubernetes.io/k{number}")
    }

    fn term(key: &str) -> Value {
        json!({"matchExpressions": [{"key": key, "operator": "Exists"}]})
    }

    fn pod(labels: usize, terms: &[Value]) -> Pod {
        let selector = Value::from_iter((0..labels).map(|number| (key(number), "a")));
        let affinity =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        let spec = json!({"containers": [], "nodeSelector": selector, "affinity": {"nodeAffinity": affinity}});
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    #[test]
    fn terms_are_few_and_never_lost_altogether() {
        let many = Vec::from_iter((100..300).map(|number| term(&key(number))));
        for (labels, terms, expected) in [
            (0, vec![], 0),
            (1, vec![], 1),
            (0, vec![term(&key(0)), term("zone")], 0),
            (1, vec![term(&key(0)), term("zone")], 2),
            (0, many.clone(), TERMS_MAX),
            (64, many, 32),
            (WORDS_MAX, vec![], 1),
        ] {
            assert_eq!(of_pod(&pod(labels, &terms)).len(), expected, "{labels}");
        }
    }

    #[test]
    fn repeated_terms_end_the_reading_of_pods() {
        let (large, mut read) = (pod(64, &vec![json!({}); 990]), 0);
        let terms = of_pods([&large; 50].into_iter().inspect(|_| read += 1));
        assert_eq!((terms.len(), read), (1, 1));
    }
}
