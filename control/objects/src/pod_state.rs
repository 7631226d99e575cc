//! What a pod's status says, in the words controllers use.

use fairlead_api::{balancing::IN_LOAD_BALANCER, conditions};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::core::v1::{Pod, PodCondition},
    apimachinery::pkg::apis::meta::v1::Time,
};

use crate::Object;

/// The condition by which a Job's failure policy tells a disruption from a crash.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// `status.phase`; a pod nobody reported on is `Pending`.
pub fn phase(pod: &Pod) -> &str {
    pod.status
        .as_ref()
        .and_then(|status| status.phase.as_deref())
        .unwrap_or("Pending")
}

/// Whether all containers ended for good.
pub fn has_ended(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Whether it counts as a replica: it has not ended and is not terminating.
pub fn is_active(pod: &Pod) -> bool {
    !has_ended(pod) && !pod.is_terminating()
}

/// The node it is bound to.
pub fn node(pod: &Pod) -> Option<&str> {
    pod.spec
        .as_ref()?
        .node_name
        .as_deref()
        .filter(|node| !node.is_empty())
}

/// One of its conditions.
pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    let conditions = pod.status.as_ref()?.conditions.as_deref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// Whether one of its conditions is `True`.
pub fn holds(pod: &Pod, kind: &str) -> bool {
    condition(pod, kind).is_some_and(|condition| condition.status == "True")
}

/// The types of the conditions that must hold before it is ready.
pub fn gates(pod: &Pod) -> impl Iterator<Item = &str> {
    let gates = pod
        .spec
        .iter()
        .flat_map(|spec| spec.readiness_gates.iter().flatten());
    gates.map(|gate| gate.condition_type.as_str())
}

/// Whether its Ready condition holds.
pub fn is_ready(pod: &Pod) -> bool {
    holds(pod, "Ready")
}

/// Whether a pod is ready, or waits only for the gate that opens once it gets connections.
pub fn is_serving(pod: &Pod) -> bool {
    let reason = condition(pod, "Ready").and_then(|ready| ready.reason.as_deref());
    let is_ours = |gate: &str| gate == IN_LOAD_BALANCER;
    is_ready(pod)
        || (reason == Some("ReadinessGatesNotReady")
            && gates(pod).any(is_ours)
            && gates(pod).all(|gate| is_ours(gate) || holds(pod, gate)))
}

/// Since when it is ready; `None` if it is not.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|ready| ready.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

/// How long until the pod has been ready for `min_ready_seconds`: zero when it is available now,
/// `None` when it is not ready.
pub fn available_in(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> Option<SignedDuration> {
    if !is_ready(pod) {
        return None;
    }
    if min_ready_seconds <= 0 {
        return Some(SignedDuration::ZERO);
    }
    let ready_for = now.duration_since(ready_since(pod)?);
    let wait = SignedDuration::from_secs(min_ready_seconds.into()) - ready_for;
    Some(wait.max(SignedDuration::ZERO))
}

/// Sets a condition. Its transition time changes only with its status. Returns whether anything changed.
pub fn set_condition(pod: &mut Pod, mut new: PodCondition, now: Timestamp) -> bool {
    let old = condition(pod, &new.type_);
    new.last_transition_time = Some(Time(now));
    conditions::keep_time_or_none(&mut new, old);
    if let Some(old) = old {
        new.last_probe_time.clone_from(&old.last_probe_time);
    }
    let is_changed = old != Some(&new);
    let status = pod.status.get_or_insert_default();
    conditions::put(status.conditions.get_or_insert_default(), new);
    is_changed
}

/// Says why a pod is about to be deleted.
pub fn mark_disrupted(pod: &mut Pod, reason: &str, message: &str, now: Timestamp) {
    let condition = PodCondition {
        type_: DISRUPTION_TARGET.to_owned(),
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        observed_generation: pod.metadata.generation,
        ..PodCondition::default()
    };
    set_condition(pod, condition, now);
}
