//! Removes the pods that nothing else will: those of deleted nodes, ended pods beyond a limit, and deleted pods that
//! are not bound, or whose node is out of service. It also ends a tenant's pods that only finalizers keep.
//!
//! Source: `k8s.io/kubernetes/pkg/controller/podgc`.

use std::{collections::HashMap, sync::Mutex, time::Duration};

use fairlead_api::{Revision, kinds, tenancy::TrustLevel};
use fairlead_objects::{Cache, Change, Changed, Object, ObjectName, pod_state};
use fairlead_store::Pauses;
use fairlead_writer::{Grace, WriteError};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod};
use tracing::info;

use crate::{
    controller::{Context, Controller, Outcome, everything},
    workload::created,
};

const LOOK_AGAIN: Duration = Duration::from_secs(20);
/// How long a node must be missing before its pods count as orphans: it may be registering anew.
const QUARANTINE: SignedDuration = SignedDuration::from_secs(40);
/// How long a node may take to stop a pod that was deleted by force, and to report its end.
const LAST_REPORT: SignedDuration = SignedDuration::from_secs(90);
/// The taint by which an operator says that a node is switched off.
pub(crate) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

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

    fn objects_read(cache: &Cache) -> usize {
        cache.pods.count()
    }

    fn affected(&self, change: &Change, cache: &Cache) -> Vec<ObjectName> {
        let matters = match &change.changed {
            Changed::Node(delta) => {
                let [before, after] = [&delta.previous, &delta.current]
                    .map(|node| node.as_deref().map(is_out_of_service));
                before != after
            }
            Changed::Pod(delta) => delta
                .current
                .as_ref()
                .is_some_and(|pod| is_stranded(pod, cache)),
            // It starts the regular looks in a cluster without nodes.
            Changed::Namespace(_) => change.name.name == "kube-system",
            _ => false,
        };
        if matters { everything() } else { Vec::new() }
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
            context.writer.store().pauses(),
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
    let status = pod.status.get_or_insert_default();
    status.phase = Some("Failed".to_owned());
    status.observed_generation = pod.metadata.generation;
    if pod_state::node(pod).is_some_and(|node| is_missing(cache, node)) {
        pod_state::mark_disrupted(pod, "DeletionByPodGC", "PodGC: node no longer exists", now);
    }
}

fn is_missing(cache: &Cache, node: &str) -> bool {
    cache.nodes.get(&ObjectName::cluster(node)).is_none()
}

/// A node that is ready still stops its pods itself, whatever the taint says.
fn is_out_of_service(node: &Node) -> bool {
    let mut taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    let mut conditions = node
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    taints.any(|taint| taint.key == OUT_OF_SERVICE)
        && !conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Whether a pod waits for a node to stop it, which is switched off, or was never sent the pod for lack of its VPC.
fn is_stranded(pod: &Pod, cache: &Cache) -> bool {
    let node = || cache.nodes.get(&ObjectName::cluster(pod_state::node(pod)?));
    let lacks_vpc = || cache.vpc_of(&pod.object_name().namespace).is_none();
    pod.is_terminating() && (node().is_some_and(|node| is_out_of_service(node)) || lacks_vpc())
}

/// Such a pod counts towards no quota, but holds its node's capacity until it has ended. Its tenant can make every report
/// of that end too large.
fn is_abandoned(pod: &Pod, cache: &Cache, now: Timestamp, pauses: &Pauses) -> bool {
    let deleted = pod.metadata.deletion_timestamp.as_ref();
    pod.metadata.deletion_grace_period_seconds == Some(0)
        && deleted.is_some_and(|at| now.duration_since(pauses.postpone(at.0)) > LAST_REPORT)
        && cache.trust_level_of(&pod.object_name().namespace) == TrustLevel::Tenant
}

fn plan<'a>(
    cache: &'a Cache,
    missing: &mut HashMap<String, Timestamp>,
    ended_max: usize,
    now: Timestamp,
    pauses: &Pauses,
) -> Vec<&'a Pod> {
    let earlier = std::mem::take(missing);
    let mut doomed: Vec<&Pod> = Vec::new();
    let mut ended: Vec<&Pod> = Vec::new();
    for pod in cache.pods.iter() {
        match pod_state::node(pod) {
            Some(node) if is_missing(cache, node) => {
                let since = earlier.get(node).copied().unwrap_or(now);
                missing.insert(node.to_owned(), since);
                if now.duration_since(pauses.postpone(since)) >= QUARANTINE {
                    doomed.push(pod);
                }
            }
            None if pod.is_terminating() => doomed.push(pod),
            _ if is_stranded(pod, cache) || is_abandoned(pod, cache, now, pauses) => {
                doomed.push(pod)
            }
            _ if pod_state::has_ended(pod) => ended.push(pod),
            _ => {}
        }
    }
    // Evicted pods go first: the others hold the results of Jobs.
    ended.sort_by_key(|pod| {
        let reason = pod
            .status
            .as_ref()
            .and_then(|status| status.reason.as_deref());
        (reason != Some("Evicted"), created(*pod))
    });
    let excess = ended.len().saturating_sub(ended_max);
    doomed.extend(ended.into_iter().take(excess));
    // Only finalizers keep a pod that has been removed once.
    doomed.retain(|pod| {
        !pod_state::has_ended(pod) || pod.metadata.deletion_grace_period_seconds != Some(0)
    });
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
            names(plan(&cache, &mut missing, 2, start, &Pauses::default())),
            Vec::<String>::new()
        );
        assert_eq!(
            names(plan(
                &cache,
                &mut missing,
                1,
                start + QUARANTINE,
                &Pauses::default()
            )),
            ["lost", "old"]
        );
    }

    #[test]
    fn tenants_removed_pod_ends_although_its_node_reports_nothing() {
        let start = Timestamp::UNIX_EPOCH;
        for (is_tenant, seconds, expected) in [("true", 90, 0), ("true", 91, 1), ("false", 91, 0)] {
            let node = serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap();
            let mut kept = pod("kept", Some("n1"), "Pending");
            kept.metadata.deletion_timestamp =
                serde_json::from_value(json!(start.to_string())).unwrap();
            kept.metadata.deletion_grace_period_seconds = Some(0);
            let mut cache = Cache::with([node], [kept]);
            let home =
                json!({"metadata": {"name": "shop", "labels": {"fairlead.io/tenant": is_tenant}}});
            control_fixtures::storage::put(
                &mut cache.namespaces,
                serde_json::from_value(home).unwrap(),
            );
            let now = start + SignedDuration::from_secs(seconds);
            assert_eq!(
                plan(&cache, &mut HashMap::new(), 9, now, &Pauses::default()).len(),
                expected
            );
        }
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

    #[test]
    fn deleted_pod_goes_if_its_node_is_out_of_service() {
        for (taint, ready, is_deleted, goes) in [
            (OUT_OF_SERVICE, "Unknown", true, true),
            (OUT_OF_SERVICE, "False", true, true),
            (OUT_OF_SERVICE, "True", true, false),
            (OUT_OF_SERVICE, "False", false, false),
            ("other", "False", true, false),
        ] {
            let node = json!({
                "metadata": {"name": "n1"}, "spec": {"taints": [{"key": taint, "effect": "NoSchedule"}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            let pod = control_fixtures::pod(
                "a",
                is_deleted.then(control_fixtures::terminating).as_slice(),
            );
            let cache = Cache::with([serde_json::from_value(node).unwrap()], [pod]);
            let doomed = plan(
                &cache,
                &mut HashMap::new(),
                9,
                Timestamp::UNIX_EPOCH,
                &Pauses::default(),
            );
            assert_eq!(
                doomed.len(),
                usize::from(goes),
                "{taint} {ready} {is_deleted}"
            );
        }
    }

    #[test]
    fn evicted_pods_are_the_first_ended_ones_to_go() {
        let mut evicted = pod("b", None, "Failed");
        evicted.status.as_mut().unwrap().reason = Some("Evicted".to_owned());
        let cache = Cache::with([], [pod("a", None, "Succeeded"), evicted.clone()]);
        assert_eq!(
            plan(
                &cache,
                &mut HashMap::new(),
                1,
                Timestamp::UNIX_EPOCH,
                &Pauses::default()
            ),
            [&evicted]
        );
    }
}
