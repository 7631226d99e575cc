use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fairlead_objects::{Object, pod_state};
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::{
    choice::{self, Unfit},
    cluster::{Cluster, PendingPod},
    node_info::PodInfo,
    preemption::{self, Budget, Preemption},
};

/// The [`Cluster`], shared between the loop that places pods and the informer that reports changes.
#[derive(Default)]
pub(crate) struct State {
    inner: Mutex<Cluster>,
}

impl State {
    pub(crate) fn set_node(&self, name: &str, node: Option<Arc<Node>>) {
        self.inner().nodes.set(name, node);
    }

    /// Counts a bound pod where it is bound.
    pub(crate) fn set_pod(&self, pod: &Pod) {
        if let Some(node) = pod_state::node(pod) {
            let (pod_info, mut inner) = (PodInfo::new(pod), self.inner());
            inner.nominate(pod, None);
            inner.set(pod.uid(), node, pod_info);
        }
    }

    pub(crate) fn remove_pod(&self, uid: &str) {
        self.inner().remove(uid);
    }

    /// Whether a pod counts on a node.
    pub(crate) fn is_placed(&self, uid: &str) -> bool {
        self.inner().is_placed(uid)
    }

    /// Reserves capacity for a pod on a node, or ends the reservation. Returns whether one has ended.
    pub(crate) fn nominate(&self, pod: &Pod, node: Option<&str>) -> bool {
        self.inner().nominate(pod, node)
    }

    /// The node for a pod, which counts there from now on.
    pub(crate) fn place(&self, pending_pod: &PendingPod<'_>) -> Result<String, Unfit> {
        let mut inner = self.inner();
        let node = inner.with_nominees(pending_pod, |inner| choice::best(inner, pending_pod))?;
        inner.nominate(pending_pod.pod, None);
        inner.set(pending_pod.pod.uid(), &node, pending_pod.pod_info.clone());
        Ok(node)
    }

    /// For a pod that fits nowhere: the pods that must leave so that it does. The capacity is reserved for it.
    pub(crate) fn preempt(
        &self,
        pending_pod: &PendingPod<'_>,
        budgets: &[Budget],
    ) -> Option<Preemption> {
        let mut inner = self.inner();
        let plan = inner.with_nominees(pending_pod, |inner| {
            preemption::plan(inner, pending_pod, budgets)
        });
        inner.nominate(
            pending_pod.pod,
            plan.as_ref().map(|plan| plan.node.as_str()),
        );
        plan
    }

    fn inner(&self) -> MutexGuard<'_, Cluster> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
