use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fairlead_objects::{Object, pod_state};
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::{
    cluster::{Applicant, Cluster, Unfit},
    node_info::Resident,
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
            let (resident, mut inner) = (Resident::new(pod), self.inner());
            inner.nominate(pod, None);
            inner.set(pod.uid(), node, resident);
        }
    }

    pub(crate) fn remove_pod(&self, uid: &str) {
        self.inner().remove(uid);
    }

    /// Whether a pod counts on a node.
    pub(crate) fn is_placed(&self, uid: &str) -> bool {
        self.inner().is_placed(uid)
    }

    /// Reserves room for a pod on a node, or ends the reservation. Returns whether one has ended.
    pub(crate) fn nominate(&self, pod: &Pod, node: Option<&str>) -> bool {
        self.inner().nominate(pod, node)
    }

    /// The node for a pod, which counts there from now on.
    pub(crate) fn place(&self, applicant: &Applicant<'_>) -> Result<String, Unfit> {
        let mut inner = self.inner();
        let node = inner.with_nominees(applicant, |inner| inner.best(applicant))?;
        inner.nominate(applicant.pod, None);
        inner.set(applicant.pod.uid(), &node, applicant.resident.clone());
        Ok(node)
    }

    /// For a pod that fits nowhere: the pods that must leave so that it does. The room is reserved for it.
    pub(crate) fn preempt(
        &self,
        applicant: &Applicant<'_>,
        budgets: &[Budget],
    ) -> Option<Preemption> {
        let mut inner = self.inner();
        let plan = inner.with_nominees(applicant, |inner| {
            preemption::plan(inner, applicant, budgets)
        });
        inner.nominate(applicant.pod, plan.as_ref().map(|plan| plan.node.as_str()));
        plan
    }

    fn inner(&self) -> MutexGuard<'_, Cluster> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
