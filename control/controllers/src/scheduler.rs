//! The scheduler: filter the nodes a pod may run on, score them, bind it to the best. If no node fits, pods of
//! lower priority make room.
//!
//! It decides on its own state, in which a pod it has placed counts at once; writing the binding
//! happens beside the next decisions, never before them.

mod affinity;
mod cluster;
mod filter;
mod host_ports;
mod node_info;
mod peer;
mod peers;
mod pod_affinity;
mod pod_queue;
mod preemption;
mod requests;
mod score;
mod spread;
mod state;
mod victims;
mod volume_binding;
mod volumes;

use std::{sync::Arc, time::Duration};

use fairlead_objects::{About, Cache, Change, Changed, EventType, Object, ObjectName, WriteError};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Pod, PodCondition};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
};
use tracing::{debug, warn};

pub(crate) use self::{affinity::allows as allows_node, filter::tolerates};
use self::{
    pod_queue::{Parked, PodQueue},
    preemption::Preemption,
    state::State,
    volumes::{Choice, Needs},
};
use crate::{
    controller::{Context, Route},
    network::Supply,
    pod_state,
};

/// How many bindings are written at a time.
const BINDINGS_MAX: usize = 64;
/// How often pods that found no node are tried again even if nothing that matters seems to have
/// changed.
const RETRY_ALL: Duration = Duration::from_secs(30);
const NAME: &str = "default-scheduler";

/// The scheduler.
pub(crate) struct Scheduler {
    context: Context,
    queue: PodQueue,
    state: State,
    /// Fires when a claim or a volume changes.
    storage: watch::Sender<()>,
}

impl Scheduler {
    /// Starts it and returns the route for what it must know.
    pub(crate) fn start(context: &Context, tasks: &mut JoinSet<()>) -> Route {
        let scheduler = Arc::new(Self {
            context: context.clone(),
            queue: PodQueue::new(),
            state: State::default(),
            storage: watch::Sender::new(()),
        });
        tasks.spawn(scheduler.clone().run());
        let retried = scheduler.clone();
        tasks.spawn(async move {
            loop {
                tokio::time::sleep(RETRY_ALL).await;
                retried.queue.wake();
            }
        });
        Box::new(move |change, cache| scheduler.observe(change, cache))
    }

    fn observe(&self, change: &Change, _: &Cache) {
        match &change.changed {
            Changed::Node(delta) => {
                self.state
                    .set_node(&change.name.name, delta.current.clone());
                if delta.current.is_some()
                    && is_news(delta.previous.as_deref(), delta.current.as_deref())
                {
                    self.queue.wake();
                }
            }
            Changed::Pod(delta) => {
                let previous = delta.previous.as_deref();
                let current = delta.current.as_deref();
                if let Some(gone) =
                    previous.filter(|old| current.is_none_or(|new| new.uid() != old.uid()))
                {
                    self.state.remove_pod(gone.uid());
                }
                self.observe_nomination(previous, current);
                match current {
                    Some(pod) if pod_state::has_ended(pod) => self.state.remove_pod(pod.uid()),
                    Some(pod) if pod_state::node(pod).is_some() => self.state.set_pod(pod),
                    Some(_) | None => {}
                }
                match current.filter(|pod| wants_node(pod)) {
                    Some(pod) => {
                        let is_changed = previous.is_none_or(|old| {
                            old.spec != pod.spec
                                || !wants_node(old)
                                || old.metadata.labels != pod.metadata.labels
                        });
                        if is_changed {
                            let priority = pod.spec.as_ref().and_then(|spec| spec.priority);
                            self.queue.add(change.name.clone(), priority.unwrap_or(0));
                        }
                    }
                    None => self.queue.remove(&change.name),
                }
                let held = |pod: Option<&Pod>| {
                    pod.is_some_and(|pod| {
                        pod_state::node(pod).is_some() && !pod_state::has_ended(pod)
                    })
                };
                let seen = |pod: Option<&Pod>| {
                    pod.filter(|pod| held(Some(pod)))
                        .map(|pod| (pod.metadata.labels.clone(), pod.is_terminating()))
                };
                let has_shrunk = |(old, new)| requests::has_shrunk(old, new);
                if held(previous)
                    && (!held(current) || previous.zip(current).is_some_and(has_shrunk))
                {
                    self.queue.wake();
                } else if seen(previous) != seen(current) {
                    self.queue.wake_who_heeds_pods();
                }
            }
            Changed::Namespace(delta) if delta.current.is_some() => {
                let labels = |one: &Option<Arc<Namespace>>| one.as_ref()?.metadata.labels.clone();
                if labels(&delta.previous) != labels(&delta.current) {
                    self.queue.wake_who_heeds_pods();
                }
            }
            Changed::PersistentVolumeClaim(_)
            | Changed::PersistentVolume(_)
            | Changed::StorageClass(_)
            | Changed::CSIDriver(_)
            | Changed::CSINode(_)
            | Changed::CSIStorageCapacity(_) => {
                self.storage.send_replace(());
                self.queue.wake();
            }
            // There may be room in it.
            Changed::Subnet(delta) if delta.previous.is_none() => self.queue.wake(),
            _ => {}
        }
    }

    /// A new leader learns the reservations from the pods. A reservation ends when its pod waits no more.
    fn observe_nomination(&self, previous: Option<&Pod>, current: Option<&Pod>) {
        let waiting = current.filter(|pod| wants_node(pod));
        match (previous, waiting) {
            (None, Some(pod)) => {
                self.state.nominate(pod, nominated_node(pod));
            }
            (Some(old), waiting) if waiting.is_none_or(|pod| pod.uid() != old.uid()) => {
                if self.state.nominate(old, None) {
                    self.queue.wake();
                }
            }
            (None | Some(_), _) => {}
        }
    }

    async fn run(self: Arc<Self>) {
        let permits = Arc::new(Semaphore::new(BINDINGS_MAX));
        let mut bindings = JoinSet::new();
        loop {
            let permit = permits
                .clone()
                .acquire_owned()
                .await
                .expect("the semaphore is never closed");
            let (name, cycle) = self.queue.next().await;
            self.context.informer.listed().await;
            let cache = self.context.cache();
            let Some(pod) = unplaced(&self.state, &cache, &name) else {
                continue;
            };
            let needs = Needs::of(&pod, &cache);
            let supply = Supply::of(&cache, &pod);
            match self
                .state
                .place(&pod, supply.as_ref(), &cache.namespaces, &needs)
            {
                Ok(node) => {
                    let scheduler = self.clone();
                    if needs.waits() {
                        let begun = volume_binding::begin(&self.context, &needs, &node).await;
                        // Without a permit: slow storage must not hold up other pods.
                        bindings.spawn(async move {
                            scheduler.bind_with_volumes(&pod, node, begun, cycle).await
                        });
                    } else {
                        bindings.spawn(async move {
                            scheduler.bind(&pod, &name, node).await;
                            drop(permit);
                        });
                    }
                }
                Err(message) => {
                    debug!(pod = %name, message, "no node fits");
                    self.queue.park(name, parked(&pod), cycle);
                    let plan = self.preempt(&pod, supply.as_ref(), &cache, &needs);
                    let nominated = plan.as_ref().map(|plan| plan.node.as_str());
                    self.refuse(&pod, message, nominated).await;
                    if let Some(plan) = plan {
                        let context = self.context.clone();
                        bindings.spawn(async move {
                            victims::evict(&context, &pod, &plan).await;
                            drop(permit);
                        });
                    }
                }
            }
            while bindings.try_join_next().is_some() {}
        }
    }

    fn preempt(
        &self,
        pod: &Pod,
        supply: Option<&Supply>,
        cache: &Cache,
        needs: &Needs,
    ) -> Option<Preemption> {
        let budgets = victims::budgets(cache);
        let plan = self
            .state
            .preempt(pod, supply, &cache.namespaces, needs, &budgets);
        // If the pod went during the search, no later change would end its reservation.
        let now = self.context.cache().pods.get(&pod.object_name()).cloned();
        if !now.is_some_and(|now| now.uid() == pod.uid() && wants_node(&now)) {
            self.state.nominate(pod, None);
            return None;
        }
        if plan.is_none() && nominated_node(pod).is_some() {
            // Other pods may fit into the room that was reserved.
            self.queue.wake();
        }
        plan
    }

    async fn bind_with_volumes(
        &self,
        pod: &Pod,
        node: String,
        begun: Result<Vec<Choice>, String>,
        cycle: u64,
    ) {
        let name = pod.object_name();
        let bound = match begun {
            Ok(choices) => {
                volume_binding::finish(
                    &self.context,
                    pod,
                    &choices,
                    &node,
                    self.storage.subscribe(),
                )
                .await
            }
            Err(why) => Err(why),
        };
        let Err(why) = bound else {
            return self.bind(pod, &name, node).await;
        };
        let now = self
            .context
            .cache()
            .pods
            .get(&name)
            .filter(|now| now.uid() == pod.uid())
            .cloned();
        // Somebody else may have bound it.
        if now
            .as_ref()
            .is_none_or(|now| pod_state::node(now).is_none())
        {
            self.state.remove_pod(pod.uid());
            self.queue.wake();
        }
        if now.is_some_and(|now| wants_node(&now)) {
            self.queue.park(name, parked(pod), cycle);
            let message =
                format!("running PreBind plugin \"VolumeBinding\": binding volumes: {why}");
            self.refuse(pod, message, None).await;
        }
    }

    async fn bind(&self, pod: &Pod, name: &ObjectName, node: String) {
        let now = Timestamp::now();
        let result = self
            .context
            .writer
            .update_uncounted::<Pod>(name, Some(pod.uid()), |pod| {
                if !wants_node(pod) {
                    return;
                }
                pod.spec.get_or_insert_default().node_name = Some(node.clone());
                pod.status.get_or_insert_default().nominated_node_name = None;
                let condition = PodCondition {
                    type_: "PodScheduled".to_owned(),
                    status: "True".to_owned(),
                    ..PodCondition::default()
                };
                pod_state::set_condition(pod, condition, now);
            })
            .await;
        let recorder = self.context.recorder.speaking_as(NAME, None);
        match result {
            Ok(_) => {
                self.queue.forget(name);
                let message = format!("Successfully assigned {name} to {node}");
                recorder
                    .record(&About::object(pod), EventType::Normal, "Scheduled", message)
                    .await;
            }
            Err(cause) => {
                self.state.remove_pod(pod.uid());
                if !matches!(cause, WriteError::Missing(_)) {
                    warn!(pod = %name, error = &cause as &dyn std::error::Error, "binding not written");
                    let priority = pod.spec.as_ref().and_then(|spec| spec.priority);
                    self.queue.add(name.clone(), priority.unwrap_or(0));
                }
            }
        }
    }

    async fn refuse(&self, pod: &Pod, message: String, nominated: Option<&str>) {
        let now = Timestamp::now();
        let written = self
            .context
            .writer
            .update::<Pod>(&pod.object_name(), Some(pod.uid()), |pod| {
                let condition = PodCondition {
                    type_: "PodScheduled".to_owned(),
                    status: "False".to_owned(),
                    reason: Some("Unschedulable".to_owned()),
                    message: Some(message.clone()),
                    ..PodCondition::default()
                };
                if wants_node(pod) {
                    pod_state::set_condition(pod, condition, now);
                    pod.status.get_or_insert_default().nominated_node_name =
                        nominated.map(str::to_owned);
                }
            })
            .await;
        if let Err(cause) = written {
            debug!(%cause, "condition of an unschedulable pod not written");
            return;
        }
        let recorder = self.context.recorder.speaking_as(NAME, None);
        recorder
            .record(
                &About::object(pod),
                EventType::Warning,
                "FailedScheduling",
                message,
            )
            .await;
    }
}

/// The pod, if it still needs a decision. While its binding is being written, it looks unbound in the cache.
fn unplaced(state: &State, cache: &Cache, name: &ObjectName) -> Option<Arc<Pod>> {
    let pod = cache.pods.get(name)?;
    (wants_node(pod) && !state.is_placed(pod.uid())).then(|| pod.clone())
}

fn parked(pod: &Pod) -> Parked {
    let spec = pod.spec.as_ref();
    let affinity = spec.and_then(|spec| spec.affinity.as_ref());
    let spread = spec.and_then(|spec| spec.topology_spread_constraints.as_ref());
    Parked {
        priority: spec.and_then(|spec| spec.priority).unwrap_or(0),
        heeds_pods: spread.is_some_and(|constraints| !constraints.is_empty())
            || affinity.is_some_and(|affinity| {
                affinity.pod_affinity.is_some() || affinity.pod_anti_affinity.is_some()
            }),
    }
}

fn nominated_node(pod: &Pod) -> Option<&str> {
    let node = pod.status.as_ref()?.nominated_node_name.as_deref();
    node.filter(|node| !node.is_empty())
}

/// Whether a pod waits for this scheduler to give it a node.
fn wants_node(pod: &Pod) -> bool {
    let spec = pod.spec.as_ref();
    pod_state::is_active(pod)
        && pod_state::node(pod).is_none()
        && spec
            .and_then(|spec| spec.scheduler_name.as_deref())
            .is_none_or(|name| name.is_empty() || name == NAME)
        && spec
            .and_then(|spec| spec.scheduling_gates.as_ref())
            .is_none_or(Vec::is_empty)
}

/// Whether a node's change could let a pod on it that could not go there before.
fn is_news(
    previous: Option<&k8s_openapi::api::core::v1::Node>,
    current: Option<&k8s_openapi::api::core::v1::Node>,
) -> bool {
    let facts = |node: Option<&k8s_openapi::api::core::v1::Node>| {
        node.map(|node| {
            let allocatable = node
                .status
                .as_ref()
                .and_then(|status| status.allocatable.clone());
            (node.metadata.labels.clone(), node.spec.clone(), allocatable)
        })
    };
    facts(previous) != facts(current)
}

#[cfg(test)]
mod tests;
