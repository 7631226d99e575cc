//! How much the node needs a pod.

use fairlead_api::kinds::pod::mirror::SOURCE_ANNOTATION;
use k8s_openapi::api::core::v1::Pod;

/// The priority of `system-cluster-critical`.
pub const CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// Whether the node needs the pod: it has one of the system's priorities, or is a static pod.
pub fn is_critical(pod: &Pod) -> bool {
    priority(pod) >= CRITICAL_PRIORITY || is_static(pod)
}

/// Whether the pod comes from one of the node's files. Only such a pod has no `creationTimestamp`.
pub fn is_static(pod: &Pod) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    pod.metadata.creation_timestamp.is_none()
        && annotations.is_some_and(|all| all.contains_key(SOURCE_ANNOTATION))
}

/// The pod's `spec.priority`; 0 if it has none.
pub fn priority(pod: &Pod) -> i32 {
    pod.spec
        .as_ref()
        .and_then(|spec| spec.priority)
        .unwrap_or(0)
}
