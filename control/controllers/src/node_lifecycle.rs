//! Detects nodes that no longer report, and evicts their pods.

mod disruption;
mod eviction;
mod health;
mod hearing;
mod marks;

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_api::kinds;
use fairlead_objects::{About, Cache, Change, Changed, Object, ObjectName, pod_state};
use fairlead_store::Pauses;
use fairlead_writer::{EventType, Grace, WriteError};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use tokio::time::Instant;
use tracing::{info, warn};

use self::{
    disruption::{Pods, ReadyCounts, Turns},
    eviction::Eviction,
    health::{Health, TaintChange},
    hearing::Hearing,
};
use crate::controller::{Context, Controller, Outcome};

/// How often a node that is not ready, or whose taints evict, is looked at when nothing changes.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// The controller of nodes' health.
#[derive(Default)]
pub(crate) struct NodeLifecycle {
    /// When each node's lease last changed, by this member's monotonic clock. So no two clocks are compared, and a new
    /// leader gives every node its full grace period. The member's own pauses do not count.
    renewals: Mutex<HashMap<String, Renewal>>,
    hearing: Mutex<Hearing>,
    /// Of nodes whose pods are told to leave.
    turns: Mutex<Turns>,
    ready_counts: Mutex<ReadyCounts>,
    /// By node: the taints that evict, with the times from which they count.
    evicting: Mutex<HashMap<String, Vec<Taint>>>,
}

#[derive(Clone, PartialEq)]
struct Renewal {
    lease: Option<Timestamp>,
    seen: Instant,
    /// Since when the node has not been unreachable.
    responds_since: Instant,
}

impl Controller for NodeLifecycle {
    const NAME: &'static str = "node-lifecycle";

    fn account() -> String {
        "node-controller".to_owned()
    }

    fn affected(&self, change: &Change, cache: &Cache) -> Vec<ObjectName> {
        match &change.changed {
            Changed::Node(_) => vec![change.name.clone()],
            Changed::Lease(_) if change.name.namespace == "kube-node-lease" => {
                vec![ObjectName::cluster(&change.name.name)]
            }
            // A pod that is bound to a node with a NoExecute taint must go as well.
            Changed::Pod(delta) => delta
                .current
                .iter()
                .filter(|pod| {
                    delta.previous.as_ref().and_then(|old| pod_state::node(old))
                        != pod_state::node(pod)
                })
                .filter_map(|pod| pod_state::node(pod))
                .map(ObjectName::cluster)
                .filter(|node| {
                    cache
                        .nodes
                        .get(node)
                        .is_some_and(|node| eviction::is_due(node))
                })
                .collect(),
            _ => Vec::new(),
        }
    }

    async fn reconcile(&self, context: &Context, name: &ObjectName) -> Result<Outcome, WriteError> {
        let cache = context.cache();
        let now = Timestamp::now();
        let Some(node) = cache.nodes.get(name) else {
            self.renewals().remove(&name.name);
            self.evicting().remove(&name.name);
            return Ok(Outcome::default());
        };
        let mut outcome = Outcome::default();
        let (grace, pauses) = (context.config.node_grace, context.writer.store().pauses());
        let age = self.lease_age(&cache, &name.name, grace, pauses);
        let health = health::judge(node, age > grace);
        outcome.again_after(next_look(node, health, grace.checked_sub(age)));
        let leaving = self.leaving(context, &cache, node, now, &mut outcome);
        let mut judged = Node::clone(node);
        health::apply(&mut judged, health, leaving, now);
        // Most heartbeats say nothing new.
        let written = if judged == **node {
            None
        } else {
            let change = |node: &mut Node| health::apply(node, health, leaving, now);
            // No webhook is asked: its own pod may be on the lost node.
            let written = context
                .writer
                .update_uncounted::<Node>(name, Some(node.uid()), change);
            written.await?
        };
        if written.is_some() && health == Health::Unreachable {
            warn!(node = %name, lease_age_seconds = age.as_secs(), "node does not answer");
            let recorder = context.recorder.speaking_as("node-controller", None);
            let message = format!("Node {name} status is now: NodeNotReady");
            recorder
                .record(
                    &About::object(&**node),
                    EventType::Normal,
                    "NodeNotReady",
                    message,
                )
                .await;
        }
        outcome.wrote(written);
        // A node that has rebooted needs some time to report that its pods are no longer ready.
        let has_reported = self.answered_for(&name.name, health, pauses) > grace;
        // An only node cannot show whether the leader is cut off.
        let is_lost = cache.nodes.count() == 1 || self.hearing().has_lasted(grace, pauses);
        let mut contention = None;
        for pod in cache.pods_on(&name.name) {
            let change: fn(&mut Pod, Timestamp) = match health {
                Health::Unreachable if is_lost && pod_state::is_serving(pod) => marks::set,
                Health::Ready | Health::NotReady if has_reported && marks::is_set(pod) => {
                    marks::remove
                }
                _ => continue,
            };
            let (name, uid) = (pod.object_name(), Some(pod.uid()));
            match context
                .writer
                .update::<Pod>(&name, uid, |pod: &mut Pod| change(pod, now))
                .await
            {
                // An error of this kind would end the looks at the node.
                Err(WriteError::Missing(_)) => {}
                // Its owner may keep changing it, which must not hold up the other pods.
                Err(error @ WriteError::Contended { .. }) => contention = Some(error),
                written => outcome.wrote(written?),
            }
        }
        // The node may have returned while no member led.
        if age <= grace {
            health::doubt_absence(&mut judged);
        }
        self.evict(context, &cache, &judged, now, &mut outcome)
            .await?;
        contention.map_or(Ok(outcome), Err)
    }
}

impl NodeLifecycle {
    fn lease_age(&self, cache: &Cache, node: &str, grace: Duration, pauses: &Pauses) -> Duration {
        let now = Instant::now();
        let lease = cache.leases.get(&ObjectName::new("kube-node-lease", node));
        let renewed = lease
            .and_then(|lease| lease.spec.as_ref()?.renew_time.as_ref())
            .map(|time| time.0);
        let mut renewals = self.renewals();
        let known = renewals.entry(node.to_owned()).or_insert_with(|| Renewal {
            lease: renewed,
            seen: now,
            responds_since: now,
        });
        if known.lease != renewed {
            (known.lease, known.seen) = (renewed, now);
            self.hearing().note(grace, pauses);
        }
        pauses.elapsed(known.seen)
    }

    fn hearing(&self) -> MutexGuard<'_, Hearing> {
        self.hearing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long the node has answered without a break.
    fn answered_for(&self, node: &str, health: Health, pauses: &Pauses) -> Duration {
        let mut renewals = self.renewals();
        let Some(known) = renewals.get_mut(node) else {
            return Duration::ZERO;
        };
        if health == Health::Unreachable {
            known.responds_since = Instant::now();
        }
        pauses.elapsed(known.responds_since)
    }

    /// Decides whether a node's pods must leave. That begins only once the Node's status says that it is not ready,
    /// so that the zone's counts include it.
    fn leaving(
        &self,
        context: &Context,
        cache: &Cache,
        node: &Node,
        now: Timestamp,
        outcome: &mut Outcome,
    ) -> TaintChange {
        if health::judge(node, false) == Health::Ready {
            return TaintChange::Unchanged;
        }
        let is_left = health::is_left(node);
        let mut ready_counts = self
            .ready_counts
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        ready_counts.follow(&cache.nodes);
        match disruption::plan(node, &ready_counts, &context.config.eviction_rates) {
            Pods::Stay => {
                if is_left {
                    warn!(node = %node.object_name(), "no node is ready: pods stay where they are");
                }
                TaintChange::Ends
            }
            Pods::Leave { next_after } if !is_left => {
                let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
                match turns.take(node, next_after, now) {
                    Ok(()) => TaintChange::Begins,
                    Err(wait) => {
                        outcome.again_after(wait);
                        TaintChange::Unchanged
                    }
                }
            }
            Pods::Leave { .. } | Pods::Wait => TaintChange::Unchanged,
        }
    }

    async fn evict(
        &self,
        context: &Context,
        cache: &Cache,
        node: &Node,
        now: Timestamp,
        outcome: &mut Outcome,
    ) -> Result<(), WriteError> {
        let name = node.object_name().name;
        let known = self.evicting().remove(&name).unwrap_or_default();
        let taints = eviction::dated(node, &known, now);
        if taints.is_empty() {
            return Ok(());
        }
        self.evicting().insert(name.clone(), taints.clone());
        let (pauses, mut result) = (context.writer.store().pauses(), Ok(()));
        for pod in cache.pods_on(&name).filter(|pod| !pod.is_terminating()) {
            match eviction::judge(&taints, pod, now, pauses) {
                Eviction::Stays => {}
                Eviction::In(wait) => outcome.again_after(wait),
                Eviction::Now => match evict_pod(context, pod, now).await {
                    Ok(written) => outcome.wrote(written),
                    Err(WriteError::Missing(_)) => {}
                    // The other pods leave all the same.
                    Err(cause) => result = Err(cause),
                },
            }
        }
        result
    }

    fn evicting(&self) -> MutexGuard<'_, HashMap<String, Vec<Taint>>> {
        self.evicting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn renewals(&self) -> MutexGuard<'_, HashMap<String, Renewal>> {
        self.renewals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Without a change, only the end of its Lease can happen to a healthy node. That is `lease_left` away.
fn next_look(node: &Node, health: Health, lease_left: Option<Duration>) -> Duration {
    match lease_left {
        Some(left) if health == Health::Ready && !eviction::is_due(node) => left,
        Some(_) | None => LOOK_AGAIN,
    }
}

async fn evict_pod(
    context: &Context,
    pod: &Pod,
    now: Timestamp,
) -> Result<Option<fairlead_api::Revision>, WriteError> {
    let (name, uid) = (pod.object_name(), Some(pod.uid()));
    info!(pod = %name, node = pod_state::node(pod), "evicting: a taint is not tolerated");
    let recorder = context
        .recorder
        .speaking_as("taint-eviction-controller", None);
    let message = format!("Marking for deletion Pod {name}");
    recorder
        .record(
            &About::object(pod),
            EventType::Normal,
            "TaintManagerEviction",
            message,
        )
        .await;
    let why = "Taint manager: deleting due to NoExecute taint";
    let mark = |pod: &mut Pod| pod_state::mark_disrupted(pod, "DeletionByTaintManager", why, now);
    context.writer.update_uncounted(&name, uid, mark).await?;
    context
        .writer
        .delete(&kinds::POD, &name, uid, Grace::Pod)
        .await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lease_does_not_age_while_the_member_is_paused() {
        let (lifecycle, pauses) = (NodeLifecycle::default(), Pauses::default());
        tokio::spawn(pauses.watch());
        let age_s = || {
            lifecycle
                .lease_age(&Cache::default(), "n1", Duration::from_secs(40), &pauses)
                .as_secs()
        };
        assert_eq!(age_s(), 0);
        tokio::time::sleep(Duration::from_secs(8)).await;
        assert_eq!(age_s(), 8);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(age_s(), 8);
        tokio::time::sleep(Duration::from_secs(33)).await;
        assert_eq!(age_s(), 41);
    }

    #[test]
    fn healthy_node_is_looked_at_when_its_lease_ends() {
        for (health, effect, left_s, expected_s) in [
            (Health::Ready, "NoSchedule", Some(31), 31),
            (Health::Ready, "NoSchedule", Some(2), 2),
            (Health::Ready, "NoExecute", Some(31), 5),
            (Health::NotReady, "NoSchedule", Some(31), 5),
            (Health::Unreachable, "NoSchedule", None, 5),
        ] {
            let node = json!({"spec": {"taints": [{"key": "a", "effect": effect}]}});
            let node = serde_json::from_value(node).unwrap();
            let next = next_look(&node, health, left_s.map(Duration::from_secs));
            assert_eq!(next.as_secs(), expected_s, "{health:?} {effect}");
        }
    }
}
