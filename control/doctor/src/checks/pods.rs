//! Pods that crash or are stuck. The pods of one workload share a symptom.

use std::collections::BTreeMap;

use fairlead_api::{balancing::IN_LOAD_BALANCER, doctor::Check, names::dns_1123_label};
use fairlead_objects::{Cache, Object, ObjectName, pod_state};
use fairlead_views::doctor::{OTHERS, Subject};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::core::v1::{ContainerStatus, Pod},
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};

use super::nodes;
use crate::{
    facts::Facts,
    symptom::{Symptom, describe, subject_of},
};

const RESTARTS_MIN: i32 = 3;
/// A container that has run this long has left its back-off.
const STEADY_RUN: SignedDuration = SignedDuration::from_mins(10);
/// A container counts as recovered once it has outlived its last run by this much.
const RECOVERY: SignedDuration = SignedDuration::from_mins(1);
/// A pod that has waited less is not even mentioned.
const WAIT_MIN: SignedDuration = SignedDuration::from_secs(30);
/// The longest name of a workload.
const NAME_BYTES_MAX: usize = 253;
/// The messages of other reasons can quote a hook's command or output.
const QUOTABLE: [&str; 5] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "ErrImageNeverPull",
    "InvalidImageName",
    "CreateContainerConfigError",
];

/// For each workload: the number of its faulty pods, and one of them.
type Groups<'a> = BTreeMap<Subject, (usize, &'a Pod)>;

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let (mut crashing, mut stuck) = (Groups::new(), Groups::new());
    for pod in facts.objects.pods.iter().map(|pod| &**pod) {
        let groups = if pod_state::is_active(pod) && crash(pod, facts.now).is_some() {
            &mut crashing
        } else if is_stuck(pod, facts) {
            &mut stuck
        } else {
            continue;
        };
        let (count, oldest) = groups
            .entry(workload(pod, &facts.objects))
            .or_insert((0, pod));
        *count += 1;
        if waiting_since(pod) < waiting_since(oldest) {
            *oldest = pod;
        }
    }
    for (subject, (count, pod)) in crashing {
        let ObjectName { namespace, name } = pod.object_name();
        // The node writes the status, and can name a container by any text.
        let crashed = crash(pod, facts.now).filter(|it| dns_1123_label(&it.name).is_none());
        let remedy = match crashed.filter(|status| has_run(status)) {
            Some(ContainerStatus {
                name: container, ..
            }) => {
                format!("Read `kubectl logs {name} -n {namespace} -c {container} --previous`.")
            }
            None => remedy(pod),
        };
        let message = account(pod, count, facts);
        found.push(Symptom::new(Check::CrashLoop, subject, &message, &remedy));
    }
    for (subject, (count, pod)) in stuck {
        let symptom = Symptom::new(
            Check::PodStuck,
            subject,
            &account(pod, count, facts),
            &remedy(pod),
        );
        found.push(symptom.began(waiting_since(pod)));
    }
}

/// Since when a pod should have been ready, or gone. `None` if it is as it should be.
pub(super) fn waiting_since(pod: &Pod) -> Option<Timestamp> {
    if let Some(deadline) = &pod.metadata.deletion_timestamp {
        return Some(deadline.0);
    }
    if pod_state::is_ready(pod) || pod_state::has_ended(pod) {
        return None;
    }
    let ready = pod_state::condition(pod, "Ready");
    let changed = ready.and_then(|ready| ready.last_transition_time.as_ref());
    Some(changed.or(pod.metadata.creation_timestamp.as_ref())?.0)
}

/// Names a pod, and the cause of its wait.
pub(super) fn account(pod: &Pod, count: usize, facts: &Facts) -> String {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let cause = cause(pod, facts);
    let cause = cause.trim_end_matches('.');
    match count {
        1 => format!("Pod {name} {cause}."),
        _ => format!("Pod {name}, one of {count}, {cause}."),
    }
}

pub(super) fn remedy(pod: &Pod) -> String {
    format!("Read the events in {}.", describe(&subject_of(pod)))
}

fn is_stuck(pod: &Pod, facts: &Facts) -> bool {
    if waiting_since(pod).is_none_or(|since| facts.now.duration_since(since) < WAIT_MIN) {
        return false;
    }
    let Some(spec) = &pod.spec else { return false };
    let is_held_back = spec
        .scheduling_gates
        .as_ref()
        .is_some_and(|gates| !gates.is_empty());
    // A Job's pod is unready as soon as one of its containers has finished.
    let is_finishing = matches!(spec.restart_policy.as_deref(), Some("Never" | "OnFailure"))
        && pod_state::phase(pod) == "Running";
    // The node's own finding covers its pods.
    lost_node(pod, &facts.objects).is_none()
        && (pod.is_terminating() || !(is_held_back || is_finishing))
}

fn cause(pod: &Pod, facts: &Facts) -> String {
    if let Some(node) = lost_node(pod, &facts.objects) {
        return format!("is on {node}, which is not ready");
    }
    if pod.is_terminating() {
        return match pod.metadata.finalizers.as_deref().unwrap_or_default() {
            [] => "does not end".to_owned(),
            finalizers => format!("is held by the finalizers {}", finalizers.join(", ")),
        };
    }
    let message_of = |kind| pod_state::condition(pod, kind).and_then(|it| it.message.as_deref());
    if pod_state::node(pod).is_none() {
        let why = message_of("PodScheduled").unwrap_or("no scheduler has looked at it");
        return format!("has no node: {why}");
    }
    if let Some(status) = crash(pod, facts.now) {
        let states = [&status.state, &status.last_state];
        let end = states
            .into_iter()
            .flatten()
            .find_map(|state| state.terminated.as_ref());
        let end = end.map(|end| {
            let reason = end.reason.as_deref().unwrap_or("Error");
            format!(", last with {reason} and status {}", end.exit_code)
        });
        let (name, count) = (&status.name, status.restart_count);
        return format!(
            "has restarted its container {name} {count} times{}",
            end.unwrap_or_default()
        );
    }
    let is_done = |status: &ContainerStatus| {
        let end = status.state.as_ref().and_then(|it| it.terminated.as_ref());
        status.ready || end.is_some_and(|end| end.exit_code == 0)
    };
    if let Some(status) = containers(pod).find(|status| !is_done(status)) {
        let name = &status.name;
        let Some(waiting) = status.state.as_ref().and_then(|it| it.waiting.as_ref()) else {
            return match pod_state::phase(pod) {
                "Pending" => format!("waits for its init container {name}"),
                _ => format!("waits for its container {name} to pass its probes"),
            };
        };
        let reason = waiting.reason.as_deref().unwrap_or("Waiting");
        return match waiting
            .message
            .as_ref()
            .filter(|_| QUOTABLE.contains(&reason))
        {
            Some(message) => format!("cannot start its container {name}: {reason}: {message}"),
            None => format!("has not started its container {name}: {reason}"),
        };
    }
    match pod_state::gates(pod).find(|gate| !pod_state::holds(pod, gate)) {
        Some(IN_LOAD_BALANCER) => {
            let why = message_of(IN_LOAD_BALANCER).unwrap_or("see `netctl status`");
            format!("is not in every node's maps yet: {why}")
        }
        Some(gate) => format!("waits for its readiness gate {gate}"),
        None => "is not ready".to_owned(),
    }
}

/// A container in a crash loop. Its short runs between two crashes count too.
fn crash(pod: &Pod, now: Timestamp) -> Option<&ContainerStatus> {
    let is_looping = |status: &ContainerStatus| {
        let state = status.state.as_ref()?;
        if let Some(waiting) = &state.waiting {
            return Some(waiting.reason.as_deref() == Some("CrashLoopBackOff"));
        }
        if let Some(end) = &state.terminated {
            return Some(end.exit_code != 0);
        }
        let last = status.last_state.as_ref()?.terminated.as_ref()?;
        let lasted = last
            .finished_at
            .as_ref()?
            .0
            .duration_since(last.started_at.as_ref()?.0);
        let age = now.duration_since(state.running.as_ref()?.started_at.as_ref()?.0);
        Some(lasted < STEADY_RUN && age < lasted + RECOVERY)
    };
    containers(pod)
        .find(|status| status.restart_count >= RESTARTS_MIN && is_looping(status) == Some(true))
}

/// A container whose program could not be started has no log.
fn has_run(status: &ContainerStatus) -> bool {
    let last = status
        .last_state
        .as_ref()
        .and_then(|it| it.terminated.as_ref());
    last.and_then(|end| end.reason.as_deref()) != Some("StartError")
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| {
        let first = status.init_container_statuses.iter().flatten();
        first.chain(status.container_statuses.iter().flatten())
    })
}

fn lost_node<'a>(pod: &'a Pod, objects: &Cache) -> Option<&'a str> {
    let name = pod_state::node(pod)?;
    let node = objects.nodes.get(&ObjectName::cluster(name))?;
    (!nodes::is_ready(node)).then_some(name)
}

/// The Deployment or CronJob behind a pod, else its controller, else the pod.
fn workload(pod: &Pod, objects: &Cache) -> Subject {
    let Some(owner) = controller(&pod.metadata).filter(|owner| owner.kind != "Node") else {
        return subject_of(pod);
    };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = ObjectName::new(namespace, &owner.name);
    let between = match owner.kind.as_str() {
        "ReplicaSet" => objects.replica_sets.get(&name).map(|it| &it.metadata),
        "Job" => objects.jobs.get(&name).map(|it| &it.metadata),
        _ => None,
    };
    let owner = between.and_then(controller).unwrap_or(owner);
    Subject::new(&owner.kind, namespace, &owner.name)
}

/// A user can write any text into a reference, and a subject goes into the store, to terminals and to Notifiers.
fn controller(metadata: &ObjectMeta) -> Option<&OwnerReference> {
    let is_name = |text: &str| {
        text.len() <= NAME_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    let mut owners = metadata.owner_references.iter().flatten();
    let owner = owners.find(|owner| owner.controller == Some(true))?;
    (is_name(&owner.kind) && is_name(&owner.name) && owner.kind != OTHERS).then_some(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_that_no_object_could_be_is_not_a_subject() {
        let long = "a".repeat(1 << 20);
        for (kind, name, expected) in [
            ("StatefulSet", "db", "StatefulSet"),
            ("StatefulSet", long.as_str(), "Pod"),
            ("\u{1b}[2J", "db", "Pod"),
            (OTHERS, "db", "Pod"),
        ] {
            let mut pod = Pod::default();
            pod.metadata.owner_references = Some(vec![OwnerReference {
                kind: kind.to_owned(),
                name: name.to_owned(),
                controller: Some(true),
                ..OwnerReference::default()
            }]);
            assert_eq!(workload(&pod, &Cache::default()).kind, expected);
        }
    }
}
