//! A pod's precedence over those that want its capacity.

use std::cmp::Reverse;

use fairlead_objects::{Object, ObjectName, pod_state};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

/// The type and the reason of the condition that marks a victim.
pub(crate) const CONDITION: (&str, &str) = (pod_state::DISRUPTION_TARGET, "PreemptionByScheduler");

/// What decides whether a pod must make room for another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Precedence {
    pub(crate) name: ObjectName,
    pub(crate) uid: String,
    pub(crate) priority: i32,
    pub(crate) started: Timestamp,
    /// Whether it is leaving for another pod already.
    pub(crate) is_preempted: bool,
}

impl Precedence {
    pub(crate) fn of(pod: &Pod) -> Self {
        let started = pod
            .status
            .as_ref()
            .and_then(|status| status.start_time.as_ref());
        let mark = pod_state::condition(pod, CONDITION.0);
        Self {
            name: pod.object_name(),
            uid: pod.uid().to_owned(),
            priority: priority(pod),
            started: started.map_or(Timestamp::MAX, |time| time.0),
            is_preempted: pod.is_terminating()
                && mark.is_some_and(|mark| mark.reason.as_deref() == Some(CONDITION.1)),
        }
    }

    /// Sorts the pod that most deserves to stay first.
    pub(crate) fn rank(&self) -> (Reverse<i32>, Timestamp, &ObjectName) {
        (Reverse(self.priority), self.started, &self.name)
    }
}

/// A pod that was bound before admission resolved classes has a class but no number. It may be critical, so no
/// other pod outranks it.
pub(crate) fn priority(pod: &Pod) -> i32 {
    let resolved = pod.spec.as_ref().and_then(|spec| {
        let class = spec.priority_class_name.as_deref().unwrap_or_default();
        let is_unresolved = !class.is_empty() && spec.node_name.is_some();
        spec.priority.or(is_unresolved.then_some(i32::MAX))
    });
    resolved.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bound_pod_with_an_unresolved_class_outranks_all() {
        for (spec, expected) in [
            (
                json!({"nodeName": "a", "priorityClassName": "high"}),
                i32::MAX,
            ),
            (
                json!({"nodeName": "a", "priorityClassName": "high", "priority": 7}),
                7,
            ),
            (json!({"priorityClassName": "high"}), 0),
            (json!({"nodeName": "a"}), 0),
        ] {
            let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            assert_eq!(priority(&pod), expected, "{spec}");
        }
    }
}
