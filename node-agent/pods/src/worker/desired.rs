//! What is wanted of a pod.

use std::sync::Arc;
use std::time::Instant;

use fairlead_podspec::{LatestObjects, Objects};
use k8s_openapi::api::core::v1::{Pod, PodSpec};

use crate::pod::Failure;

/// What the control plane and the node want of a pod.
#[derive(Clone, PartialEq)]
pub(crate) struct Desired {
    pub(crate) pod: Arc<Pod>,
    pub(crate) terminating: bool,
    /// The control plane names the pod no more.
    pub(crate) removed: bool,
    pub(crate) termination: Option<Termination>,
    pub(crate) objects: LatestObjects,
    pub(crate) is_of_tenant: bool,
}

/// The node's decision that a pod must fail.
#[derive(Clone, PartialEq)]
pub(crate) struct Termination {
    pub(crate) failure: Failure,
    /// The pod gets no more than this, whatever its own grace period.
    pub(crate) grace_s: i64,
    pub(crate) decided_at: Instant,
}

impl Termination {
    pub(crate) fn new(failure: Failure, grace_s: i64) -> Self {
        Self {
            failure,
            grace_s,
            decided_at: Instant::now(),
        }
    }
}

impl Desired {
    pub(crate) fn new(pod: Pod, objects: Arc<Objects>) -> Self {
        Self {
            terminating: pod.metadata.deletion_timestamp.is_some(),
            removed: false,
            termination: None,
            is_of_tenant: objects.tenant_of(&pod).is_some(),
            pod: Arc::new(pod),
            objects: LatestObjects::new(objects),
        }
    }

    /// Whether the pod's namespace is a tenant's.
    pub(crate) fn is_of_tenant(&self) -> bool {
        self.is_of_tenant
    }

    /// Whether the pod was deleted or evicted.
    pub(super) fn is_ending(&self) -> bool {
        self.terminating || self.termination.is_some()
    }

    /// Whether the pod's spec sets a flag.
    pub(super) fn sets(&self, flag: impl Fn(&PodSpec) -> Option<bool>) -> bool {
        self.pod.spec.as_ref().and_then(flag) == Some(true)
    }

    /// Puts the grace of an [`Termination`] into the pod, where the plan reads it. An evicted pod has none.
    pub(super) fn with_capped_grace(mut self, is_evicted: bool) -> Self {
        let of_termination = self.termination.as_ref().map(|one| one.grace_s);
        if let Some(grace_s) = is_evicted.then_some(0).or(of_termination) {
            let pod = Arc::make_mut(&mut self.pod);
            let own = pod
                .spec
                .as_ref()
                .and_then(|spec| spec.termination_grace_period_seconds);
            let asked = &mut pod.metadata.deletion_grace_period_seconds;
            *asked = Some(asked.or(own).map_or(grace_s, |own| own.min(grace_s)));
        }
        self
    }
}
