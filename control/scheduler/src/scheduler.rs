//! The loop that takes pods from the queue, decides on their nodes, and starts the writes.

mod binding;
mod changes;
mod claims;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use fairlead_objects::{
    Cache, Change, Object, ObjectName, Observer,
    panic::{contain, contain_async},
};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    task::JoinSet,
};
use tracing::{debug, error};

use crate::{
    assignments::{self, Assignment},
    choice::Unfit,
    cluster::PendingPod,
    context::Context,
    devices::{self, Outlook, Selectors},
    pending::{nominated_node, unplaced, wants_node},
    pod_queue::{Causes, PodQueue, Turn},
    preemption::Preemption,
    profile::Profiles,
    state::State,
    supply::Supply,
    victims, volume_binding,
    volumes::Needs,
};

/// How far decisions may be ahead of the store. Without a limit, an urgent pod would queue behind all earlier writes.
const WRITES_MAX: usize = 256;
/// How often pods that found no node are tried again even if nothing that matters seems to have
/// changed.
const RETRY_ALL: Duration = Duration::from_secs(30);

/// For logs.
const PART: &str = "scheduler";

/// The scheduler.
pub(crate) struct Scheduler {
    context: Context,
    queue: PodQueue,
    state: State,
    /// Held from the look at whether a pod needs a node until it has one.
    deciding: Mutex<()>,
    /// Pods whose claims wait take turns, so that each sees which volumes and devices the one before has reserved.
    claim_turn: tokio::sync::Mutex<()>,
    selectors: Arc<Selectors>,
    /// Fires when a claim or a volume changes.
    storage: watch::Sender<()>,
    assignments: mpsc::Sender<Assignment>,
}

/// What is to become of a pod.
struct Decision {
    pod: Arc<Pod>,
    needs: Needs,
    node: Result<String, (Unfit, Option<Preemption>)>,
}

impl Scheduler {
    /// Schedules for one term of leadership. Its tasks end when the future is dropped.
    pub(crate) async fn lead(context: Context) {
        let mut tasks = JoinSet::new();
        let (assignments, waiting) = mpsc::channel(assignments::WAITING_MAX);
        let scheduler = Arc::new(Self {
            context: context.clone(),
            queue: PodQueue::new(context.config.profiles.back_off),
            state: State::default(),
            deciding: Mutex::default(),
            claim_turn: tokio::sync::Mutex::default(),
            selectors: Arc::default(),
            storage: watch::Sender::new(()),
            assignments,
        });
        let recording = scheduler.clone();
        tasks.spawn(async move { assignments::record_all(waiting, &recording.queue).await });
        tasks.spawn(scheduler.clone().run());
        let retried = scheduler.clone();
        tasks.spawn(async move {
            loop {
                tokio::time::sleep(RETRY_ALL).await;
                retried.queue.wake(Causes::ALL);
            }
        });
        let observer: Arc<Observer> =
            Arc::new(move |change: &Change, _: &Cache| scheduler.observe(change));
        context.informer.observe(&observer).await;
        let ended = tasks.join_next().await;
        error!(?ended, "a task of the scheduler ended; it starts again");
    }

    fn profiles(&self) -> &Profiles {
        &self.context.config.profiles
    }

    async fn run(self: Arc<Self>) {
        let permits = Arc::new(Semaphore::new(WRITES_MAX));
        let mut writes = JoinSet::new();
        // The last pod that waits for `claim_turn`, at each priority. Its sender is dropped with its decision.
        let mut undecided: BTreeMap<i32, oneshot::Receiver<()>> = BTreeMap::new();
        loop {
            let permit = Arc::clone(&permits).acquire_owned().await;
            let turn = self.queue.next().await;
            self.context.informer.listed().await;
            // This pod must not take the capacity of a more urgent one.
            while let Some(urgent) = undecided
                .last_entry()
                .filter(|entry| *entry.key() > turn.priority)
            {
                let _decided = urgent.remove().await;
            }
            let (scheduler, attempt) = (Arc::clone(&self), turn.clone());
            let begin = || {
                let Some((pod, cache, needs)) = self.look_up(&turn.name) else {
                    return;
                };
                let takes_turn = needs.waits() || devices::are_wanted(&pod, &cache);
                let rest: BoxFuture<'static, ()> = if takes_turn {
                    // Without a permit: slow storage must not hold up other pods.
                    let (deciding, decided) = oneshot::channel();
                    undecided.insert(turn.priority, decided);
                    Box::pin(async move { scheduler.schedule_with_claims(attempt, deciding).await })
                } else if let Some(decision) = self.decide(pod, &cache, needs) {
                    Box::pin(async move {
                        scheduler.carry_out(decision, attempt).await;
                        drop(permit);
                    })
                } else {
                    return;
                };
                let (scheduler, turn) = (Arc::clone(&self), turn.clone());
                writes.spawn(async move {
                    if contain_async(PART, &turn.name, rest).await.is_none() {
                        scheduler.retry_later(turn);
                    }
                });
            };
            if contain(PART, &turn.name, begin).is_none() {
                self.retry_later(turn);
            }
            while writes.try_join_next().is_some() {}
        }
    }

    /// Frees the capacity that a pod took in an attempt that has panicked. The pod backs off, as after a refusal.
    fn retry_later(&self, turn: Turn) {
        let cache = self.context.cache();
        if let Some(pod) = cache.pods.get(&turn.name).filter(|pod| wants_node(pod)) {
            self.state.remove_pod(pod.uid());
            self.queue.park(turn, Causes::ALL);
        }
    }

    fn look_up(&self, name: &ObjectName) -> Option<(Arc<Pod>, Cache, Needs)> {
        let cache = self.context.cache();
        let pod = unplaced(&self.state, &cache, name)?;
        let needs = Needs::of(&pod, &cache);
        Some((pod, cache, needs))
    }

    /// `None` if the pod has been placed meanwhile.
    fn decide(&self, pod: Arc<Pod>, cache: &Cache, needs: Needs) -> Option<Decision> {
        let _deciding = self.deciding.lock().unwrap_or_else(PoisonError::into_inner);
        let profile = self
            .profiles()
            .of(&pod)
            .filter(|_| !self.state.is_placed(pod.uid()))?;
        let (began, supply) = (Instant::now(), Supply::of(cache, &pod));
        let pending_pod =
            PendingPod::new(&pod, supply.as_ref(), &cache.namespaces, &needs, profile);
        let node = self
            .state
            .place(&pending_pod)
            .map_err(|unfit| (unfit, self.preempt(&pending_pod, cache)));
        self.context
            .config
            .metrics
            .record(began.elapsed(), node.is_ok());
        Some(Decision { pod, needs, node })
    }

    fn preempt(&self, pending_pod: &PendingPod<'_>, cache: &Cache) -> Option<Preemption> {
        let (pod, plan) = (
            pending_pod.pod,
            self.state.preempt(pending_pod, &victims::budgets(cache)),
        );
        // If the pod went during the search, no later change would end its reservation.
        let now = self.context.cache().pods.get(&pod.object_name()).cloned();
        if !now.is_some_and(|now| now.uid() == pod.uid() && wants_node(&now)) {
            self.state.nominate(pod, None);
            return None;
        }
        if plan.is_none() && nominated_node(pod).is_some() {
            // Other pods may fit into the capacity that was reserved.
            self.queue.wake(Causes::OTHER_PODS);
        }
        plan
    }

    async fn carry_out(&self, Decision { pod, node, .. }: Decision, turn: Turn) {
        let (unfit, plan) = match node {
            Ok(node) => return self.bind(&pod, &node, turn).await,
            Err(refusal) => refusal,
        };
        debug!(pod = %turn.name, message = unfit.message, "no node fits");
        // A pod that has made room must notice when its victims are gone, whatever they were in the way of.
        let causes = plan.as_ref().map_or(unfit.causes, |_| Causes::ALL);
        self.queue.park(turn, causes);
        self.refuse(
            &pod,
            unfit.message,
            plan.as_ref().map(|plan| plan.node.as_str()),
        )
        .await;
        if let Some(plan) = plan {
            victims::evict(&self.context, &pod, &plan).await;
        }
    }

    async fn schedule_with_claims(&self, turn: Turn, deciding: oneshot::Sender<()>) {
        let claim_turn = self.claim_turn.lock().await;
        if let Some(pod) = unplaced(&self.state, &self.context.cache(), &turn.name) {
            self.remove_leftovers(&pod).await;
        }
        let fence = self.fence().await;
        let Some((pod, cache, mut needs)) = self.look_up(&turn.name) else {
            return;
        };
        if claims::is_early(&pod) {
            return self.queue.park(turn, Causes::NODES);
        }
        if devices::are_wanted(&pod, &cache) {
            needs.devices = Some(self.aside(&pod, &cache, Outlook::of).await);
        }
        let Some(decision) = self.decide(pod, &cache, needs) else {
            return;
        };
        drop(deciding);
        let Decision { pod, needs, node } = &decision;
        let node = match node {
            Ok(node) => node,
            Err((unfit, plan)) => {
                let is_kept_off = plan.is_none() && unfit.causes.overlaps(Causes::DEVICES);
                if let Some(outlook) = needs.devices.as_ref().filter(|_| is_kept_off) {
                    self.release(&outlook.idle, pod).await;
                }
                drop(claim_turn);
                return self.carry_out(decision, turn).await;
            }
        };
        if needs.devices.is_some()
            && let Err(why) = self.grant(pod, &cache, node, fence).await
        {
            drop(claim_turn);
            let message = format!("running PreBind plugin \"DynamicResources\": {why}");
            return self.give_up(pod, turn, message).await;
        }
        drop(cache);
        let begun = volume_binding::begin(&self.context, needs, node).await;
        drop(claim_turn);
        self.bind_with_volumes(pod, node, begun, turn).await;
    }
}
