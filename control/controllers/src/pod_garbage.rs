//! Removes the pods that nothing else will: those of deleted nodes, ended pods beyond a limit, and pods that were
//! deleted before they were bound.

use std::{collections::HashMap, sync::Mutex, time::Duration};

use fairlead_api::{Revision, kinds};
use fairlead_objects::{Cache, Change, Changed, Grace, Object, ObjectName, WriteError, pod_state};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use tracing::info;

use crate::controller::{Context, Controller, Outcome, everything};

const LOOK_AGAIN: Duration = Duration::from_secs(20);
/// How long a node must be missing before its pods count as orphans: it may be registering anew.
const QUARANTINE: SignedDuration = SignedDuration::from_secs(40);

/// The collector of pods.
#[derive(Default)]
pub(crate) struct PodGarbageCollector {
    /// Since when a node that pods are bound to is missing.
    missing: Mutex<HashMap<String, Timestamp>>,
}

impl Controller for PodGarbageCollector {
    const NAME: &'static str = "pod-garbage";
    const WORKERS: usize = 1;

    fn account() -> String {
        "pod-garbage-collector".to_owned()
    }

    fn affected(&self, change: &Change, _: &Cache) -> Vec<ObjectName> {
        match &change.changed {
            Changed::Node(delta) if delta.previous.is_none() || delta.current.is_none() => {
                everything()
            }
            _ => Vec::new(),
        }
    }

    async fn reconcile(&self, context: &Context, _: &ObjectName) -> Result<Outcome, WriteError> {
        let cache = context.cache();
        let mut missing = {
            let missing = self
                .missing
                .lock()
                .unwrap_or_else(std::sync::PoisonError::into_inner);
            missing.clone()
        };
        let doomed = plan(
            &cache,
            &mut missing,
            context.config.ended_pods_max,
            Timestamp::now(),
        );
        *self
            .missing
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner) = missing;
        let mut outcome = Outcome::default();
        outcome.again_after(LOOK_AGAIN);
        let mut failure = None;
        for pod in doomed {
            match remove(context, &cache, pod).await {
                Ok(written) => outcome.wrote(written),
                Err(WriteError::Missing(_)) => {}
                // The other pods go all the same.
                Err(cause) => failure = Some(cause),
            }
        }
        failure.map_or(Ok(outcome), Err)
    }
}

async fn remove(
    context: &Context,
    cache: &Cache,
    pod: &Pod,
) -> Result<Option<Revision>, WriteError> {
    let (writer, name, uid) = (&context.writer, pod.object_name(), Some(pod.uid()));
    info!(pod = %name, "removing a pod that nobody else will");
    let fail = |pod: &mut Pod| fail(pod, cache, Timestamp::now());
    writer.update_uncounted(&name, uid, fail).await?;
    writer
        .delete(&kinds::POD, &name, uid, Grace::Immediate)
        .await
}

/// Marks a pod as failed, because no node will report its end. A Job reads that before the pod is removed.
fn fail(pod: &mut Pod, cache: &Cache, now: Timestamp) {
    if pod_state::has_ended(pod) {
        return;
    }
    pod.status.get_or_insert_default().phase = Some("Failed".to_owned());
    if pod_state::node(pod).is_some_and(|node| is_missing(cache, node)) {
        pod_state::mark_disrupted(pod, "DeletionByPodGC", "PodGC: node no longer exists", now);
    }
}

fn is_missing(cache: &Cache, node: &str) -> bool {
    cache.nodes.get(&ObjectName::cluster(node)).is_none()
}

fn plan<'a>(
    cache: &'a Cache,
    missing: &mut HashMap<String, Timestamp>,
    ended_max: usize,
    now: Timestamp,
) -> Vec<&'a Pod> {
    missing.retain(|node, _| is_missing(cache, node));
    let mut doomed: Vec<&Pod> = Vec::new();
    let mut ended: Vec<&Pod> = Vec::new();
    for pod in cache.pods.iter() {
        match pod_state::node(pod) {
            Some(node) if is_missing(cache, node) => {
                let since = *missing.entry(node.to_owned()).or_insert(now);
                if now.duration_since(since) >= QUARANTINE {
                    doomed.push(pod);
                }
            }
            None if pod.is_terminating() => doomed.push(pod),
            _ if pod_state::has_ended(pod) => ended.push(pod),
            _ => {}
        }
    }
    ended.sort_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let excess = ended.len().saturating_sub(ended_max);
    doomed.extend(ended.into_iter().take(excess));
    doomed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, node: Option<&str>, phase: &str) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": name, "namespace": "shop", "uid": name},
            "spec": {"containers": [], "nodeName": node}, "status": {"phase": phase},
        }))
        .unwrap()
    }

    #[test]
    fn pods_of_a_missing_node_go_after_the_quarantine_and_ended_ones_beyond_the_limit() {
        let node = serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap();
        let pods = [
            pod("here", Some("n1"), "Running"),
            pod("lost", Some("n2"), "Running"),
            pod("old", Some("n1"), "Succeeded"),
            pod("older", Some("n1"), "Failed"),
        ];
        let cache = Cache::with([node], pods);
        let mut missing = HashMap::new();
        let start = Timestamp::UNIX_EPOCH;
        let names = |doomed: Vec<&Pod>| -> Vec<String> {
            doomed
                .into_iter()
                .map(|pod| pod.object_name().name)
                .collect()
        };
        assert_eq!(
            names(plan(&cache, &mut missing, 2, start)),
            Vec::<String>::new()
        );
        assert_eq!(
            names(plan(&cache, &mut missing, 1, start + QUARANTINE)),
            ["lost", "old"]
        );
    }

    #[test]
    fn running_pod_of_a_missing_node_fails_as_disrupted() {
        for (node, phase, expected) in [
            (Some("n2"), "Running", ("Failed", Some("DeletionByPodGC"))),
            (Some("n2"), "Succeeded", ("Succeeded", None)),
            (None, "Pending", ("Failed", None)),
        ] {
            let mut pod = pod("a", node, phase);
            fail(&mut pod, &Cache::default(), Timestamp::UNIX_EPOCH);
            let target = pod_state::condition(&pod, pod_state::DISRUPTION_TARGET);
            let reason = target.and_then(|target| target.reason.as_deref());
            assert_eq!((pod_state::phase(&pod), reason), expected);
        }
    }
}
