//! The pods that wait for a node.

use std::sync::Arc;

use fairlead_objects::{Cache, Object, ObjectName, pod_state};
use k8s_openapi::api::core::v1::Pod;

use crate::state::State;

/// The node on which a preemption has made room for a pod.
pub(crate) fn nominated_node(pod: &Pod) -> Option<&str> {
    let node = pod.status.as_ref()?.nominated_node_name.as_deref();
    node.filter(|node| !node.is_empty())
}

/// Whether a pod waits for a scheduler to give it a node.
pub(crate) fn wants_node(pod: &Pod) -> bool {
    let gates = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.scheduling_gates.as_ref());
    pod_state::is_active(pod) && pod_state::node(pod).is_none() && gates.is_none_or(Vec::is_empty)
}

/// The pod, if it still needs a decision. While its binding is being written, it looks unbound in the cache.
pub(crate) fn unplaced(state: &State, cache: &Cache, name: &ObjectName) -> Option<Arc<Pod>> {
    let pod = cache.pods.get(name)?;
    (wants_node(pod) && !state.is_placed(pod.uid())).then(|| pod.clone())
}
