use std::{collections::BTreeSet, sync::Arc};

use fairlead_api::traffic_policy::{Policy, Subjects, Tier};
use fairlead_objects::Table;
use k8s_openapi::api::core::v1::Node;

use super::{group::Group, guard::Share, resolved::Resolved, written::Written};

/// A policy and the groups that it selects.
pub(super) struct Matched {
    written: Written,
    /// The identities of its subjects. Empty for a policy about nodes.
    pub(super) subjects: BTreeSet<u64>,
    /// A new subject leaves this `Arc` alone, so the rules of the other subjects stay.
    pub(super) resolved: Arc<Resolved>,
}

impl Matched {
    pub(super) fn new(written: Written, groups: &[(u64, &Group)], nodes: &Table<Node>) -> Self {
        let mut matched = Self {
            resolved: Arc::new(Resolved::new(written.read())),
            written,
            subjects: BTreeSet::new(),
        };
        matched.update(groups, &[]);
        Resolved::update_nodes(&mut matched.resolved, nodes);
        matched
    }

    /// Follows the object to its version `written`. Returns false if that means something else, which a new status
    /// or label does not.
    pub(super) fn follow(&mut self, written: &Written) -> bool {
        let means_same = self.written.is(written) || written.read() == *self.resolved.policy;
        self.written = written.clone();
        means_same
    }

    /// Applies the added and removed groups.
    pub(super) fn update(&mut self, came: &[(u64, &Group)], went: &[u64]) {
        let policy = &self.resolved.policy;
        let subjects = came.iter().filter(|(_, group)| is_subject(policy, group));
        self.subjects.extend(subjects.map(|(identity, _)| identity));
        for identity in went {
            self.subjects.remove(identity);
        }
        Resolved::update_groups(&mut self.resolved, came, went);
    }
}

fn is_subject(policy: &Policy, group: &Group) -> bool {
    let Subjects::Pods(pods) = &policy.subjects else {
        return false;
    };
    let is_guarded = match group.guard.as_ref().and_then(|guard| guard.share(policy)) {
        Some(share) if policy.tier == Tier::Namespace => {
            share == Share::Whole && policy.namespace == group.namespace
        }
        share => share.is_some(),
    };
    !group.is_proxy && (is_guarded || group.is_among(pods))
}
