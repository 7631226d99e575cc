use std::{collections::BTreeSet, sync::Arc};

use fairlead_api::traffic_policy::{Policy, Subjects, Tier};
use fairlead_objects::ObjectName;

use super::{
    backends::{Directory, References},
    group::Group,
    guard::Share,
    resolved::Resolved,
    written::Written,
};

/// A policy and the groups that it selects.
pub(super) struct Matched {
    pub(super) written: Written,
    pub(super) references: References,
    /// The identities of its subjects. Empty for a policy about nodes.
    pub(super) subjects: BTreeSet<u64>,
    /// A new subject leaves this `Arc` alone, so the rules of the other subjects stay.
    pub(super) resolved: Arc<Resolved>,
}

impl Matched {
    pub(super) fn new(
        written: Written,
        groups: &[(u64, &Group)],
        directory: &Directory<'_>,
    ) -> Self {
        let mut policy = written.read();
        let mut matched = Self {
            references: directory.expand(&mut policy),
            resolved: Arc::new(Resolved::new(policy)),
            written,
            subjects: BTreeSet::new(),
        };
        matched.update(groups, &[]);
        Resolved::update_nodes(&mut matched.resolved, &directory.cache.nodes);
        matched
    }

    /// Follows the object to its version `written`. Returns false if that means something else, which a new status
    /// or label does not. `is_changed` tells the Services that may have other backends.
    pub(super) fn follow(
        &mut self,
        written: &Written,
        directory: &Directory<'_>,
        is_changed: impl Fn(&ObjectName) -> bool,
    ) -> bool {
        if self.written.is(written) && !self.references.services.iter().any(is_changed) {
            return true;
        }
        let mut policy = written.read();
        self.references = directory.expand(&mut policy);
        self.written = written.clone();
        policy == *self.resolved.policy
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
