//! A pod as the rules of other pods see it, and its own affinity rules.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::selector::LabelSelector;
use fairlead_objects::{Object, ObjectName, Table};
use k8s_openapi::{
    api::core::v1::{Namespace, Pod, PodAffinityTerm, WeightedPodAffinityTerm},
    apimachinery::pkg::apis::meta::v1,
};

/// The properties of a pod that rules select by, and the pod's own rules.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) namespace: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) is_terminating: bool,
    pub(crate) rules: Rules,
    /// Equal for pods that are alike in all of this.
    pub(crate) signature: String,
}

impl Peer {
    pub(crate) fn new(pod: &Pod) -> Self {
        let affinity = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref());
        let about_pods =
            affinity.map(|affinity| (&affinity.pod_affinity, &affinity.pod_anti_affinity));
        let namespace = pod.object_name().namespace;
        let labels = pod.metadata.labels.clone().unwrap_or_default();
        let is_terminating = pod.is_terminating();
        let signature = serde_json::to_string(&(&namespace, &labels, is_terminating, about_pods));
        Self {
            signature: signature.expect("API types serialise to JSON"),
            rules: Rules::of(pod),
            namespace,
            labels,
            is_terminating,
        }
    }
}

/// One rule: it is about some pods, and about what counts as the same domain.
#[derive(Debug)]
pub(crate) struct Term {
    /// The label of nodes whose value names a domain.
    pub(crate) topology_key: String,
    namespaces: BTreeSet<String>,
    /// Further namespaces, by their labels.
    namespace_selector: Option<LabelSelector>,
    /// `None` selects nothing.
    selector: Option<LabelSelector>,
}

impl Term {
    fn new(term: &PodAffinityTerm, pod: &Pod) -> Self {
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.insert(pod.object_name().namespace);
        }
        let read = |selector: &v1::LabelSelector| LabelSelector::from_object(selector).ok();
        let selector = term.label_selector.as_ref().map(|selector| {
            let alike = with_label_keys(selector, pod, term.match_label_keys.as_deref(), "In");
            with_label_keys(&alike, pod, term.mismatch_label_keys.as_deref(), "NotIn")
        });
        Self {
            topology_key: term.topology_key.clone(),
            namespaces,
            namespace_selector: term.namespace_selector.as_ref().and_then(read),
            selector: selector.as_ref().and_then(read),
        }
    }

    pub(crate) fn selects(&self, peer: &Peer, namespaces: &Table<Namespace>) -> bool {
        let matches = |selector: &LabelSelector| selector.matches(&peer.labels);
        self.covers(&peer.namespace, namespaces) && self.selector.as_ref().is_some_and(matches)
    }

    /// Whether it is about pods of a namespace.
    pub(crate) fn covers(&self, name: &str, namespaces: &Table<Namespace>) -> bool {
        let is_selected = |selector: &LabelSelector| {
            let namespace = namespaces.get(&ObjectName::cluster(name));
            namespace.is_some_and(|namespace| {
                selector.matches(
                    namespace
                        .metadata
                        .labels
                        .as_ref()
                        .unwrap_or(&BTreeMap::new()),
                )
            })
        };
        self.namespaces.contains(name) || self.namespace_selector.as_ref().is_some_and(is_selected)
    }
}

/// `selector` with what the pod itself says at `keys`: `matchLabelKeys` and `mismatchLabelKeys`.
pub(crate) fn with_label_keys(
    selector: &v1::LabelSelector,
    pod: &Pod,
    keys: Option<&[String]>,
    operator: &str,
) -> v1::LabelSelector {
    let mut selector = selector.clone();
    let labels = pod.metadata.labels.as_ref();
    // A repeated key would cost a comparison with every other pod.
    for key in BTreeSet::from_iter(keys.unwrap_or_default()) {
        if let Some(value) = labels.and_then(|labels| labels.get(key)) {
            let requirement = v1::LabelSelectorRequirement {
                key: key.clone(),
                operator: operator.to_owned(),
                values: Some(vec![value.clone()]),
            };
            selector
                .match_expressions
                .get_or_insert_default()
                .push(requirement);
        }
    }
    selector
}

/// All that a pod says about other pods.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    pub(crate) near: Vec<Term>,
    pub(crate) apart: Vec<Term>,
    /// With their weights; those for being apart are negative.
    pub(crate) preferred: Vec<(i64, Term)>,
}

impl Rules {
    pub(crate) fn of(pod: &Pod) -> Self {
        let Some(affinity) = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref()) else {
            return Self::default();
        };
        let required = |terms: Option<&Vec<PodAffinityTerm>>| {
            let terms = terms.into_iter().flatten();
            terms.map(|term| Term::new(term, pod)).collect()
        };
        let preferred =
            |terms: Option<&Vec<WeightedPodAffinityTerm>>, sign: i64| -> Vec<(i64, Term)> {
                let terms = terms.into_iter().flatten();
                terms
                    .map(|term| {
                        let weight = sign * i64::from(term.weight);
                        (weight, Term::new(&term.pod_affinity_term, pod))
                    })
                    .collect()
            };
        let (near, apart) = (&affinity.pod_affinity, &affinity.pod_anti_affinity);
        let mut rules = Self::default();
        if let Some(near) = near {
            rules.near = required(
                near.required_during_scheduling_ignored_during_execution
                    .as_ref(),
            );
            let preferences = near
                .preferred_during_scheduling_ignored_during_execution
                .as_ref();
            rules.preferred.extend(preferred(preferences, 1));
        }
        if let Some(apart) = apart {
            rules.apart = required(
                apart
                    .required_during_scheduling_ignored_during_execution
                    .as_ref(),
            );
            let preferences = apart
                .preferred_during_scheduling_ignored_during_execution
                .as_ref();
            rules.preferred.extend(preferred(preferences, -1));
        }
        rules
    }

    /// Whether all terms are only about the pods of `namespace`.
    pub(crate) fn stay_in(&self, namespace: &str) -> bool {
        let preferred = self.preferred.iter().map(|(_, term)| term);
        let mut terms = self.near.iter().chain(&self.apart).chain(preferred);
        terms.all(|term| {
            term.namespace_selector.is_none() && term.namespaces.iter().all(|it| it == namespace)
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.near.is_empty() && self.apart.is_empty() && self.preferred.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_label_key_adds_one_requirement() {
        let mut pod = Pod::default();
        pod.metadata.labels = Some([("app".to_owned(), "web".to_owned())].into());
        let keys = ["app", "app"].map(str::to_owned);
        let selector = with_label_keys(&v1::LabelSelector::default(), &pod, Some(&keys[..]), "In");
        assert_eq!(selector.match_expressions.unwrap().len(), 1);
    }
}
