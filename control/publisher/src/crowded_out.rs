//! Writes the statuses of the pods that their nodes' states have no capacity for. No agent knows these pods, so none reports
//! on them or confirms their deletion.

use std::{collections::HashMap, time::Duration};

use fairlead_api::{Generation, kinds};
use fairlead_objects::{Cache, Object, ObjectName, pod_state::has_ended};
use fairlead_writer::{Grace, WriteError, Writer};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use tracing::warn;

use crate::{
    keys::PodKey,
    rejected::{Problem, Rejected},
    shared::Shared,
    shares::PODS_BYTES_MAX,
    state::Compiled,
};

/// The reason of a pod that has not begun.
const WAITING: &str = "NodeStateFull";
/// The reason of one that has.
const EVICTED: &str = "Evicted";

/// While pods are left out, their statuses are checked this often.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Whether a pod's node has ever reported on it.
pub(crate) fn has_begun(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    status.is_some_and(|status| status.start_time.is_some())
}

/// Records the problem of the pods that `node` does not get.
pub(crate) fn record(cache: &Cache, node: &str, pods: &[PodKey], problems: &mut Rejected) {
    for (namespace, name, _) in pods {
        let pod = cache.pods.get(&ObjectName::new(namespace, name));
        let Some(pod) = pod.filter(|pod| !has_ended(pod) || pod.is_terminating()) else {
            continue;
        };
        let message = format!(
            "the pods of {node} exceed {} MiB with their ConfigMaps, Secrets and claims, and this namespace has the most: \
             make those objects smaller, or spread the pods over more nodes",
            PODS_BYTES_MAX >> 20
        );
        let reason = if has_begun(pod) { EVICTED } else { WAITING };
        problems.set(&**pod, Some(Problem { reason, message }));
    }
}

/// Writes the statuses of the recorded pods, until dropped.
pub(crate) async fn keep_statuses(shared: &Shared) {
    let mut states = shared.states.subscribe();
    let mut since = HashMap::new();
    loop {
        let state = states.borrow_and_update().clone();
        if let Some(state) = state.filter(|state| state.crowded_out.count() > 0) {
            since = write_all(shared, &state, &since).await;
            tokio::time::sleep(LOOK_PERIOD).await;
        } else {
            since.clear();
            // The sender lives as long as `shared`.
            let _ = states.changed().await;
        }
    }
}

/// `before` and the result have the first generation that lacked each pod, by uid.
async fn write_all(
    shared: &Shared,
    state: &Compiled,
    before: &HashMap<String, Generation>,
) -> HashMap<String, Generation> {
    let (cache, mut since) = (shared.informer.cache(), HashMap::new());
    for (name, uid, problem) in state.crowded_out.with_uids::<Pod>() {
        let pod = cache.pods.get(name);
        let is_left_out = [WAITING, EVICTED].contains(&problem.reason);
        let Some(pod) = pod.filter(|pod| is_left_out && pod.uid() == uid) else {
            continue;
        };
        let generation = before.get(uid).copied().unwrap_or(state.generation);
        since.insert(uid.to_owned(), generation);
        // Until its node knows, the pod may run, and a controller must not start its successor.
        let node = pod.spec.iter().filter_map(|spec| spec.node_name.as_ref());
        let behind = shared.progress.behind(generation, node, |_, _| true, 1);
        if behind.is_empty()
            && let Err(error) = write(&shared.writer, pod, problem).await
            && !matches!(error, WriteError::Missing(_))
        {
            warn!(pod = %name, %error, "a pod that its node does not get is not written; trying again");
        }
    }
    since
}

/// Marks a pod, or removes one that is being deleted.
async fn write(writer: &Writer, pod: &Pod, problem: &Problem) -> Result<(), WriteError> {
    let (name, uid) = (pod.object_name(), Some(pod.uid()));
    if pod.is_terminating() {
        writer
            .delete(&kinds::POD, &name, uid, Grace::Immediate)
            .await?;
    } else if pod.status.as_ref() != Some(&status(pod, problem)) {
        let change = |pod: &mut Pod| pod.status = Some(status(pod, problem));
        writer.update_uncounted(&name, uid, change).await?;
    }
    Ok(())
}

/// A new pod waits. One that has begun fails, because its node stops it and gives its addresses to others.
fn status(pod: &Pod, problem: &Problem) -> PodStatus {
    let mut status = pod.status.clone().unwrap_or_default();
    // A waiting pod may have found capacity since `problem` was recorded.
    if has_ended(pod) || has_begun(pod) != (problem.reason == EVICTED) {
        return status;
    }
    status.reason = Some(problem.reason.to_owned());
    status.message = Some(problem.message.clone());
    if has_begun(pod) {
        status.phase = Some("Failed".to_owned());
        (status.pod_ip, status.pod_ips) = (None, None);
        (status.container_statuses, status.init_container_statuses) = (None, None);
        if let Some(conditions) = &mut status.conditions {
            conditions.retain(|one| !matches!(one.type_.as_str(), "Ready" | "ContainersReady"));
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn new_pod_waits_and_running_pod_fails() {
        let (time, ready) = (
            "2020-01-01T00:00:00Z",
            json!([{"type": "Ready", "status": "True"}]),
        );
        let running = json!({"phase": "Running", "startTime": time, "podIP": "10.244.0.2", "conditions": ready});
        for (reason, before, after) in [
            (
                WAITING,
                json!({"phase": "Pending"}),
                json!({"phase": "Pending", "reason": WAITING, "message": "why"}),
            ),
            (
                EVICTED,
                running.clone(),
                json!({"phase": "Failed", "startTime": time, "conditions": [], "reason": EVICTED, "message": "why"}),
            ),
            (WAITING, running.clone(), running),
            (
                WAITING,
                json!({"phase": "Failed"}),
                json!({"phase": "Failed"}),
            ),
        ] {
            let pod: Pod =
                serde_json::from_value(json!({"metadata": {}, "status": before})).unwrap();
            let message = "why".to_owned();
            assert_eq!(json!(status(&pod, &Problem { reason, message })), after);
        }
    }
}
