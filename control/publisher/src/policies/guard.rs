//! Keeps a LogPipeline from being a way around the egress policies of the pods that it follows.
//!
//! If a policy isolates such a pod, the pipeline's leg is isolated too. Only two kinds of policies then let it out:
//! those that select every isolated pod that it follows, and those that select it by its own label. Any other policy
//! might allow more than one of the pods may do.

use std::collections::BTreeSet;

use fairlead_api::log_pipeline::LABEL;
use fairlead_objects::Cache;

use super::{
    group::{Labels, pipeline_labels},
    policy::{Direction, Policy, Written},
};

/// The limits on the egress of a leg.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Guard {
    /// A policy that isolates a followed pod, for users: "shop/deny".
    pub(crate) cause: String,
    /// The names of the only policies whose egress rules count.
    pub(crate) allowing: BTreeSet<String>,
}

/// The policies of one namespace that isolate egress, each with whether its selector names a pipeline's label.
pub(crate) struct EgressPolicies(Vec<(Policy, bool)>);

impl EgressPolicies {
    pub(crate) fn of(cache: &Cache, namespace: &str) -> Self {
        let read = cache
            .network_policies
            .in_namespace(namespace)
            .map(|object| {
                let selector = object
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.pod_selector.as_ref());
                let names_label = selector.is_some_and(|selector| {
                    let mut expressions = selector.match_expressions.iter().flatten();
                    selector
                        .match_labels
                        .as_ref()
                        .is_some_and(|labels| labels.contains_key(LABEL))
                        || expressions.any(|one| {
                            one.key == LABEL && matches!(&*one.operator, "In" | "Exists")
                        })
                });
                (Policy::read(Written::Network(object.clone())), names_label)
            });
        Self(
            read.filter(|(policy, _)| policy.isolates(Direction::Egress))
                .collect(),
        )
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The guard of the pipeline `name`, which follows pods with these labels. `None` if none of them is isolated.
    pub(crate) fn guard(&self, name: &str, pods: impl Iterator<Item = Labels>) -> Option<Guard> {
        if self.0.is_empty() {
            return None;
        }
        let policies = || self.0.iter().map(|(policy, _)| policy);
        let isolated = Vec::from_iter(
            pods.filter(|pod| policies().any(|policy| policy.subjects.selects(pod))),
        );
        let cause =
            policies().find(|policy| isolated.iter().any(|pod| policy.subjects.selects(pod)))?;
        let own = pipeline_labels(name);
        let allowing = self.0.iter().filter(|(policy, names_label)| {
            (*names_label && policy.subjects.selects(&own))
                || isolated.iter().all(|pod| policy.subjects.selects(pod))
        });
        Some(Guard {
            cause: cause.name.to_string(),
            allowing: allowing
                .map(|(policy, _)| policy.name.name.clone())
                .collect(),
        })
    }
}
