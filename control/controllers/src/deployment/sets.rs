use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::{
    apps::v1::{Deployment, ReplicaSet, ReplicaSetStatus},
    core::v1::PodTemplateSpec,
};

use super::{
    action::Action,
    history::{self, DESIRED_REPLICAS, MAX_REPLICAS, REVISION},
    template,
};

/// One ReplicaSet as the plan leaves it.
#[derive(Clone, Debug)]
pub(super) struct Set {
    pub(super) object: ReplicaSet,
    pub(super) size: i32,
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) min_ready_seconds: Option<i32>,
    pub(super) is_created: bool,
}

impl Set {
    pub(super) fn new(object: ReplicaSet, is_created: bool) -> Self {
        Self {
            size: object.spec.replicas.unwrap_or(1).max(0),
            annotations: BTreeMap::new(),
            min_ready_seconds: object.spec.min_ready_seconds,
            is_created,
            object,
        }
    }

    /// How large it should be.
    pub(super) fn replicas(&self) -> i32 {
        self.size
    }

    /// How many pods it has.
    pub(super) fn actual(&self) -> i32 {
        self.count(|status| Some(status.replicas))
    }

    pub(super) fn ready(&self) -> i32 {
        self.count(|status| status.ready_replicas)
    }

    pub(super) fn available(&self) -> i32 {
        self.count(|status| status.available_replicas)
    }

    pub(super) fn terminating(&self) -> i32 {
        self.count(|status| status.terminating_replicas)
    }

    /// Never negative, so the difference of two counts cannot overflow.
    fn count(&self, of: fn(&ReplicaSetStatus) -> Option<i32>) -> i32 {
        self.object.status.as_ref().and_then(of).unwrap_or(0).max(0)
    }

    pub(super) fn name(&self) -> &str {
        self.object.metadata.name.as_deref().unwrap_or_default()
    }

    /// Orders by age, then by name.
    pub(super) fn created(&self) -> (Option<Timestamp>, &str) {
        let at = self
            .object
            .metadata
            .creation_timestamp
            .as_ref()
            .map(|time| time.0);
        (at, self.name())
    }

    /// Whether it has all the pods of the Deployment, all available.
    pub(super) fn is_saturated(&self, desired: i32) -> bool {
        let annotated = history::number(&self.object, DESIRED_REPLICAS);
        self.size == desired && annotated == Some(i64::from(desired)) && self.available() == desired
    }
}

/// The index of the set that has the Deployment's template.
///
/// Older versions made a set for each spelling of a template. Among those, the one in use must win: it has the same
/// spelling, or else the highest revision.
pub(super) fn current(all: &[Set], deployment: &Deployment) -> Option<usize> {
    let revision = |index: &usize| history::number(&all[*index].object, REVISION);
    let literal = matching(all, deployment, template::without_hash).next();
    literal.or_else(|| matching(all, deployment, template::meaning).max_by_key(revision))
}

/// The indexes of the sets whose template has the same `form` as the Deployment's.
fn matching<T: PartialEq>(
    all: &[Set],
    deployment: &Deployment,
    form: fn(&PodTemplateSpec) -> T,
) -> impl Iterator<Item = usize> {
    let wanted = form(&deployment.spec.template);
    (0..all.len()).filter(move |index| {
        let own = all[*index].object.spec.template.as_ref();
        own.is_some_and(|own| form(own) == wanted)
    })
}

/// A Deployment's ReplicaSets, oldest first, and which one has the current template.
#[derive(Clone, Debug)]
pub(super) struct Sets {
    pub(super) all: Vec<Set>,
    pub(super) new: Option<usize>,
    pub(super) desired: i32,
    pub(super) surge: i32,
    pub(super) events: Vec<Action>,
}

impl Sets {
    /// The newest set that is not of the current template.
    pub(super) fn latest(&self) -> Option<usize> {
        (0..self.all.len())
            .rev()
            .find(|index| Some(*index) != self.new)
    }

    /// Resizes a set, and records the Deployment's size on it.
    pub(super) fn scale(&mut self, index: usize, size: i32) {
        let (desired, most) = (self.desired, self.total_max());
        let set = &mut self.all[index];
        if set.size != size {
            let direction = if size > set.size { "up" } else { "down" };
            let message = format!(
                "Scaled {direction} replica set {} from {} to {size}",
                set.name(),
                set.size
            );
            self.events.push(Action::Event {
                reason: "ScalingReplicaSet",
                message,
            });
            set.size = size;
        }
        set.annotations
            .insert(DESIRED_REPLICAS.to_owned(), desired.to_string());
        set.annotations
            .insert(MAX_REPLICAS.to_owned(), most.to_string());
    }

    /// Adds up a count of all sets. The sum ends at the largest number that a status can hold.
    pub(super) fn sum(&self, of: fn(&Set) -> i32) -> i32 {
        self.all.iter().map(of).fold(0, i32::saturating_add)
    }

    /// How many pods the sets may have together.
    pub(super) fn total_max(&self) -> i32 {
        self.desired.saturating_add(self.surge)
    }

    pub(super) fn total(&self) -> i32 {
        self.sum(Set::replicas)
    }

    pub(super) fn available(&self) -> i32 {
        self.sum(Set::available)
    }

    pub(super) fn old(&self) -> Vec<usize> {
        (0..self.all.len())
            .filter(|index| Some(*index) != self.new)
            .collect()
    }
}
