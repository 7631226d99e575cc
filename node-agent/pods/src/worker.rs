//! The task of one pod: looks, asks the plan, does what it says, reports what changed.

mod desired;
mod events;
mod images;
mod resize;
mod sandbox;
mod start;
mod stop;
mod storage;
mod usage;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_podspec::Surroundings;
use fairlead_runtime::{Config, Machine, PodNetwork, PodState, Runtime, Runtimes};
use fairlead_shim::PodCgroups;
use fairlead_shim::protocol::{ContainerState, Phase};
use fairlead_volumes::{Renewal, TokenIssuer};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;

use crate::Offer;
use crate::ledger::Ledger;
use crate::pod::{Action, Failure, StatusContext, View, Wait, failure, plan, status};
use crate::probes::Probes;
use crate::report::Report;
pub(crate) use desired::{Desired, Ending};
use events::Events;
use resize::Resizing;

/// A pod is looked at this often even if nothing happens.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// What would not go is tried again after this long.
const REMOVAL_RETRY: Duration = Duration::from_secs(1);

/// What all workers of a node share.
pub(crate) struct Shared {
    pub(crate) config: Arc<Config>,
    pub(crate) runtimes: Arc<Runtimes>,
    pub(crate) devices: crate::devices::Devices,
    pub(crate) offer: watch::Sender<Offer>,
    /// What all pods together may request.
    pub(crate) allocatable: fairlead_api::footprint::Amounts,
    pub(crate) images: Arc<fairlead_images::Images>,
    pub(crate) network: Arc<dyn PodNetwork>,
    pub(crate) issuer: Arc<dyn TokenIssuer>,
    pub(crate) storage: Arc<fairlead_volumes::Storage>,
    /// Looks into volumes, which may hang. The key is the volume's path on the node.
    pub(crate) lookups: fairlead_volumes::Turns<PathBuf>,
    pub(crate) reports: mpsc::Sender<Report>,
    pub(crate) machine: Machine,
    pub(crate) ledger: Ledger,
    pub(crate) layers_dir: PathBuf,
    pub(crate) cgroups: fairlead_shim::Mounts,
}

impl Shared {
    pub(crate) fn groups_of(&self, uid: &str) -> PodCgroups {
        PodCgroups::of_pod(
            &self.cgroups,
            &self.config.cgroup_prefix,
            &self.config.cgroup_v2,
            uid,
        )
    }
}

/// One pod's task.
pub(crate) struct Worker {
    shared: Arc<Shared>,
    runtime: Arc<dyn Runtime>,
    /// Why the pod cannot start, if the node lacks the runtime that it asks for.
    missing_runtime: Option<String>,
    /// The runs that a reboot has taken from the runtime.
    recalled: Vec<ContainerState>,
    uid: String,
    namespace: String,
    name: String,
    desired: watch::Receiver<Desired>,
    /// As the runtime has it.
    state: watch::Receiver<PodState>,
    /// For those who ask about the pod from outside.
    published: watch::Sender<PodState>,
    probes: Probes,
    pulls: images::Pulls,
    events: Events,
    tokens: Renewal,
    resizing: Resizing,
    /// Whether the pod has run to its end, and so holds no resources.
    has_finished: bool,
    waits: BTreeMap<String, Wait>,
    /// How many seconds containers were given to stop, by id.
    stopping: BTreeMap<String, i64>,
    /// What runs before containers are stopped, by id.
    hooks: BTreeMap<String, AbortHandle>,
    /// Why the pod must go that wrote too much.
    evicted: Option<Failure>,
    usage_check_at: Timestamp,
    /// Why the pod has failed, once that has been told.
    failure: Option<Failure>,
    sandbox_failures: u32,
    sandbox_retry_at: Option<Timestamp>,
    /// Whether the sandbox failed for lack of something that a volume holds.
    awaits_volume: bool,
    mounting: storage::Mounting,
    /// Why something of the pod would last not go.
    removal_failure: Option<String>,
    /// The primary family's first; none before the pod has its network.
    pod_ips: Vec<IpAddr>,
    start_time: Timestamp,
    reported: Option<PodStatus>,
}

impl Worker {
    /// Takes up a pod, running or not. `published` is kept up to date with its state. Ends when
    /// nothing is left of the pod (true), or when nobody wants to know any more (false).
    pub(crate) async fn run(
        shared: Arc<Shared>,
        (runtime, missing_runtime): (Arc<dyn Runtime>, Option<String>),
        mut desired: watch::Receiver<Desired>,
        published: watch::Sender<PodState>,
    ) -> bool {
        let pod = Arc::clone(&desired.borrow_and_update().pod);
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let namespace = pod.metadata.namespace.clone().unwrap_or_default();
        let name = pod.metadata.name.clone().unwrap_or_default();
        let events = Events::new(shared.reports.clone(), &namespace, &name, &uid);
        let probes = Probes::new(&uid, Arc::clone(&runtime), events.on_probe_failure());
        let known = pod
            .status
            .as_ref()
            .and_then(|status| status.start_time.clone());
        let tokens = Renewal::new(&pod, &shared.config.pod_data_dir(&uid));
        let resizing = Resizing::load(&pod, &shared.config.pod_data_dir(&uid));
        let mut worker = Self {
            runtime,
            missing_runtime,
            recalled: Vec::new(),
            uid,
            namespace,
            name,
            desired,
            state: watch::Sender::new(PodState::default()).subscribe(),
            published,
            probes,
            pulls: images::Pulls::default(),
            events,
            tokens,
            resizing,
            has_finished: has_ended(&pod),
            waits: BTreeMap::new(),
            stopping: BTreeMap::new(),
            hooks: BTreeMap::new(),
            evicted: usage::known_eviction(&pod),
            usage_check_at: Timestamp::now(),
            failure: None,
            sandbox_failures: 0,
            sandbox_retry_at: None,
            awaits_volume: false,
            mounting: storage::Mounting::Idle,
            removal_failure: None,
            pod_ips: Vec::new(),
            start_time: known.map_or_else(Timestamp::now, |time| time.0),
            reported: None,
            shared,
        };
        let is_gone = worker.serve().await;
        worker.shared.ledger.release(&worker.uid);
        is_gone
    }

    async fn serve(&mut self) -> bool {
        // Before the adoption, during which a token may arrive.
        let mut tokens = self.tokens.changes();
        Box::pin(self.adopt()).await;
        let (mut images, mut pulls) = (self.shared.images.changes(), self.pulls.changes());
        let mut verdicts = self.probes.changes();
        let (mut room, mut offer) = (self.shared.ledger.changes(), self.shared.offer.subscribe());
        loop {
            // Boxed, so that a waiting pod does not hold the memory of its largest step.
            let wake_at = match Box::pin(self.step()).await {
                Step::Gone => return true,
                Step::Again => continue,
                Step::Wait(wake_at) => wake_at,
            };
            let sleep = wake_at.map_or(RESYNC_INTERVAL, |at| {
                let left = Timestamp::now()
                    .until(at)
                    .ok()
                    .and_then(|span| span.try_into().ok());
                left.unwrap_or(Duration::ZERO).min(RESYNC_INTERVAL)
            });
            tokio::select! {
                changed = self.desired.changed() => match changed {
                    Ok(()) => self.desire_changed(),
                    // The agent itself ends: the pod stays as it is.
                    Err(_) => return false,
                },
                Ok(()) = self.state.changed() => {}
                Ok(()) = verdicts.changed() => {}
                Ok(()) = room.changed(), if self.resizing.refusal().is_some() => {}
                Ok(()) = offer.changed(), if !self.waits.is_empty() => self.retry_creation(),
                Ok(()) = tokens.changed() => self.tokens_changed(),
                Ok(()) = images.changed() => self.retry_images(),
                Ok(()) = pulls.changed() => self.retry_images(),
                () = tokio::time::sleep(sleep) => {}
            }
        }
    }

    /// Looks once and does what is to be done.
    async fn step(&mut self) -> Step {
        let desired = self.desired.borrow().clone().hurried();
        if let Some(ending) = desired.ending.as_ref().filter(|_| !self.has_finished) {
            self.evicted.get_or_insert_with(|| ending.failure.clone());
        }
        let state = self.observe(&desired).await;
        if let Err(message) = self.release_if_ended(&desired, &state).await {
            return self.cannot_remove(message).await;
        }
        if !desired.leaving
            && !state.alive
            && state.containers.is_empty()
            && has_ended(&desired.pod)
        {
            // It ended before this node knew of it, and must not run again.
            return Step::Wait(None);
        }
        let resize_at = self.resize(&desired, &state).await;
        let desired = self.as_allocated(&desired);
        let usage_check_at = self.check_usage(&desired, &state).await;
        let verdicts = self.probes.verdicts();
        let (plan, status, failure) = {
            let view = self.view(&desired, &state, &verdicts);
            (plan(&view), self.status(&desired, &view), failure(&view))
        };
        if matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
            self.has_finished = true;
            self.shared.ledger.release(&self.uid);
        }
        self.report(&desired, status).await;
        self.tell_failure(&desired, failure).await;
        self.events.backing_off(&plan.backing_off).await;
        let mut again = false;
        for action in plan.actions {
            again |= match action {
                Action::RunSandbox => {
                    self.run_sandbox(&desired).await;
                    true
                }
                Action::Start {
                    name,
                    attempt,
                    backoff_s,
                } => {
                    self.start(&desired, &name, attempt, backoff_s).await;
                    true
                }
                Action::Stop {
                    name,
                    id,
                    grace_s,
                    reason,
                } => {
                    self.stop(&desired, &name, &id, grace_s, &reason).await;
                    false
                }
                Action::Remove { id } => {
                    self.remove_run(&id).await;
                    false
                }
                Action::StopSandbox => match self.stop_sandbox().await {
                    Ok(()) => true,
                    Err(message) => return self.cannot_remove(message).await,
                },
                Action::TearDown => match self.tear_down().await {
                    Ok(()) => return Step::Gone,
                    Err(message) => return self.cannot_remove(message).await,
                },
            };
        }
        // A pull error becomes a back-off a moment later, without anything happening.
        let shown = self
            .waits
            .values()
            .map(|wait| wait.failed_at + Duration::from_secs(1));
        let next_look = shown.filter(|at| *at > Timestamp::now()).min();
        let looks = next_look.into_iter().chain(usage_check_at).chain(resize_at);
        let wake_at = plan.wake_at.into_iter().chain(looks).min();
        if again {
            Step::Again
        } else {
            Step::Wait(wake_at)
        }
    }

    /// Tells why the pod has failed, once: an earlier agent may have done so.
    async fn tell_failure(&mut self, desired: &Desired, failure: Option<Failure>) {
        let status = desired.pod.status.as_ref();
        let told = status.and_then(|status| status.reason.as_deref());
        if let Some(failure) = &failure
            && self.failure.is_none()
            && told != Some(failure.reason)
        {
            self.events.warning(failure.reason, &*failure.message).await;
        }
        self.failure = failure;
    }

    /// Says, once for each reason, why something of the pod would not go; it is tried again.
    async fn cannot_remove(&mut self, message: String) -> Step {
        if self.removal_failure.as_ref() != Some(&message) {
            tracing::warn!(pod = self.name, uid = self.uid, message, "cannot remove");
            let told = format!("error killing pod: {message}");
            self.events.warning("FailedKillPod", told).await;
            self.removal_failure = Some(message);
        }
        Step::Wait(Some(Timestamp::now() + REMOVAL_RETRY))
    }

    /// The pod's state now; the dead are buried, and what is new is told.
    async fn observe(&mut self, desired: &Desired) -> PodState {
        let mut state = self.latest_state();
        let before = self.published.borrow().clone();
        if before.alive && !state.alive {
            tracing::warn!(pod = self.name, uid = self.uid, "the pod's shim is gone");
            self.events
                .warning("SandboxChanged", "the pod's shim died; restarting it")
                .await;
            self.rewatch().await;
            state = self.latest_state();
        }
        if state != before {
            self.tell_changes(desired, &before, &state).await;
            self.published.send_replace(state.clone());
            self.retry_waits(|wait| wait.reason == start::NO_TARGET);
        }
        let ended = |state: &&ContainerState| matches!(state.phase, Phase::Exited(_));
        for exited in state.containers.iter().filter(ended) {
            self.stopping.remove(&exited.record.id);
            self.hooks.remove(&exited.record.id);
        }
        self.probe(desired, &state);
        state
    }

    /// The runtime's state, after the recalled runs.
    fn latest_state(&mut self) -> PodState {
        let mut state = self.state.borrow_and_update().clone();
        state.containers.splice(..0, self.recalled.iter().cloned());
        state
    }

    /// Where the agent reaches the pod.
    fn reached_at(&self) -> Option<IpAddr> {
        let address = *self.pod_ips.first()?;
        Some(self.shared.network.reached_at(&self.uid, address))
    }

    /// Keeps a probe on each container that runs.
    fn probe(&mut self, desired: &Desired, state: &PodState) {
        if desired.leaving {
            self.probes.only_readiness();
        }
        let mut running = Vec::new();
        for container in &state.containers {
            let Phase::Running { started_at, .. } = container.phase else {
                continue;
            };
            let id = container.record.id.as_str();
            let spec = fairlead_podspec::roles(&desired.pod)
                .find(|(_, spec)| spec.name == container.record.name);
            if let (Some((_, spec)), Some(address)) = (spec, self.reached_at()) {
                running.push(id);
                let known = known_verdict(&desired.pod, &container.record.url());
                self.probes.begin(id, spec, address, started_at, known);
            }
        }
        self.probes.keep(&running);
    }

    /// Tells what has begun and ended.
    async fn tell_changes(&mut self, desired: &Desired, before: &PodState, after: &PodState) {
        for container in &after.containers {
            let record = &container.record;
            let old = before
                .containers
                .iter()
                .find(|old| old.record.id == record.id);
            let had_started = old.is_some_and(|old| !matches!(old.phase, Phase::Creating));
            let name = &record.name;
            match &container.phase {
                _ if had_started => {}
                Phase::Creating => {}
                Phase::Running { .. } => {
                    self.events
                        .normal("Started", format!("Container started: {name}"))
                        .await;
                    self.post_start(desired, container);
                }
                Phase::Exited(exit) if exit.started_at.is_none() => {
                    let message = exit.message.as_deref().unwrap_or("unknown");
                    self.events
                        .warning("Failed", format!("Error: {message}"))
                        .await;
                }
                Phase::Exited(_) => {
                    self.events
                        .normal("Started", format!("Container started: {name}"))
                        .await;
                }
            }
        }
    }

    fn view<'a>(
        &'a self,
        desired: &'a Desired,
        state: &'a PodState,
        verdicts: &'a BTreeMap<String, crate::pod::Verdict>,
    ) -> View<'a> {
        View {
            pod: &desired.pod,
            now: Timestamp::now(),
            start_time: self.start_time,
            leaving: desired.leaving,
            removed: desired.removed,
            alive: state.alive,
            sandbox_retry_at: self.sandbox_retry_at,
            containers: &state.containers,
            waits: &self.waits,
            stopping: &self.stopping,
            verdicts,
            evicted: self.evicted.as_ref(),
            sizes: &self.resizing.sizes,
        }
    }

    fn status(&self, desired: &Desired, view: &View<'_>) -> PodStatus {
        let empty = PodStatus::default();
        let previous = match &self.reported {
            Some(status) => status,
            None => desired.pod.status.as_ref().unwrap_or(&empty),
        };
        let termination_message =
            |state: &ContainerState| stop::termination_message(&desired.pod, state);
        let context = StatusContext {
            node_ips: &self.shared.config.node_ips,
            pod_ips: &self.pod_ips,
            previous,
            resize_refusal: self.resizing.refusal(),
            resize_error: self.resizing.error(),
            termination_message: &termination_message,
        };
        status(view, &context)
    }

    /// Reports a status that is new. That it arrives is the receiver's care.
    async fn report(&mut self, desired: &Desired, status: PodStatus) {
        // A pod known only by what it left running has no spec to speak of.
        if desired.pod.spec.is_none() || self.reported.as_ref() == Some(&status) {
            return;
        }
        self.reported = Some(status.clone());
        let report = Report::Status {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            status: Box::new(status),
        };
        // The receiver is gone only when the agent ends, and then nobody is left to tell.
        let _ = self.shared.reports.send(report).await;
    }

    fn desire_changed(&mut self) {
        let desired = self.desired.borrow_and_update().clone();
        self.retry_creation();
        self.retry_images();
        if !desired.leaving {
            self.renew_volumes(&desired);
        }
    }

    fn tokens_changed(&mut self) {
        let desired = self.desired.borrow().clone();
        self.retry_creation();
        // A pod that is leaving may need the API until its last moment.
        if !desired.removed {
            self.renew_volumes(&desired);
        }
    }

    /// Ends the back-off of everything that lacked an object or a token.
    fn retry_creation(&mut self) {
        self.retry_waits(|wait| wait.reason.starts_with("Create"));
        if self.awaits_volume {
            self.sandbox_retry_at = None;
        }
    }

    /// Brings the volumes of a running pod up to date. A volume that cannot follow keeps what it has.
    fn renew_volumes(&self, desired: &Desired) {
        if !self.published.borrow().alive {
            return;
        }
        let (desired, surroundings) = (self.as_allocated(desired), self.surroundings());
        let volumes = self.volumes(&desired, &surroundings);
        if let Err(error) = volumes.prepare() {
            tracing::warn!(pod = self.name, %error, "cannot renew the pod's volumes");
        }
        self.record_tokens(&volumes);
    }

    /// Lets containers that wait for something be tried again at once.
    fn retry_waits(&mut self, which: impl Fn(&Wait) -> bool) {
        let now = Timestamp::now();
        self.waits
            .values_mut()
            .filter(|wait| which(wait))
            .for_each(|wait| wait.retry_at = now);
    }

    fn surroundings(&self) -> Surroundings {
        let machine = &self.shared.machine;
        let network = &self.shared.network;
        Surroundings {
            node_name: self.shared.config.node_name.to_string(),
            node_ips: self.shared.config.node_ips.clone(),
            pod_ips: self.pod_ips.clone(),
            node_cpu_milli: machine.cpu_milli(),
            node_memory_bytes: machine.memory_bytes,
            services: network.services(&self.uid, &self.namespace),
        }
    }
}

/// What comes after a step.
enum Step {
    /// Nothing is left of the pod.
    Gone,
    /// What was done may call for more.
    Again,
    /// Until something happens, or that time.
    Wait(Option<Timestamp>),
}

/// Whether the API says that the pod has run to its end.
fn has_ended(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// What the API knows of a container run: `(started, ready)`. An agent that was restarted goes
/// on from there, instead of taking a serving pod out of its services.
fn known_verdict(pod: &Pod, url: &str) -> Option<(bool, bool)> {
    let status = pod.status.as_ref()?;
    let statuses = status
        .container_statuses
        .iter()
        .chain(&status.init_container_statuses);
    let known = statuses
        .flatten()
        .find(|known| known.container_id.as_deref() == Some(url))?;
    Some((known.started.unwrap_or(known.ready), known.ready))
}
