//! One pass over a group: asks the nodes, and writes conditions, replicas and events.

use std::{collections::BTreeMap, time::Duration};

use fairlead_api::{
    Generation, Revision,
    balancing::sleep::{self, AWAKE_REPLICAS, Phase},
    json,
};
use fairlead_objects::{About, Cache, Object};
use fairlead_outbound::{Nodes, ask_each};
use fairlead_registry::Part;
use fairlead_store::Pauses;
use fairlead_views::sleep::{ARRIVAL, Arrival, USE};
use fairlead_writer::{EventType, WriteError};
use futures::future::try_join_all;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::core::v1::{Node, Service},
    apimachinery::pkg::apis::meta::v1::Time,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    group::{Group, Obstacle},
    plan::{self, Observed, Step, Verdict},
    workload::Workload,
};
use crate::{
    autoscaler,
    controller::{Context, Outcome},
};

/// How long the nodes may take to hold new connections. The group stays awake otherwise.
const HOLDING_WAIT: Duration = Duration::from_secs(3);
/// How long a ready pod waits for the other replicas, and for its slices.
const OTHERS_WAIT: Duration = Duration::from_secs(2);
/// How long a ready pod may take to listen. It then gets the connections all the same.
const LISTENING_WAIT: Duration = Duration::from_secs(30);
/// The longest pause before a node that has not answered is asked again, or an autoscaler's metrics are read again.
const RETRY_MAX: Duration = Duration::from_secs(15);
/// A node that has not been ready for so long is not asked. Its pods have been evicted by then.
const NODE_GONE: SignedDuration = SignedDuration::from_mins(5);

type Written = Result<Option<Revision>, WriteError>;

/// The knowledge of a group's earlier passes. Without it, the group only sleeps later.
#[derive(Clone, Default)]
pub(super) struct Memory {
    /// The Services' times without traffic, and when they can first have passed.
    due: Option<(BTreeMap<String, Duration>, Instant)>,
    /// The node that last had traffic. It is asked first, which spares the others while the group is busy.
    witness: Option<String>,
    /// When a pod of the waking group was first seen ready.
    ready_since: Option<Instant>,
}

pub(super) struct Pass<'a> {
    pub(super) context: &'a Context,
    pub(super) cache: &'a Cache,
    pub(super) group: &'a Group<'a>,
    pub(super) memory: &'a mut Memory,
    pub(super) outcome: Outcome,
}

impl Pass<'_> {
    pub(super) async fn run(&mut self) -> Result<(), WriteError> {
        let (cache, group) = (self.cache, self.group);
        let size = |it: &Workload<'_>| (it.replicas, it.awake_replicas(cache).is_some());
        let obstacle = group.obstacle();
        let step = plan::step(Observed {
            phase: group.services.iter().filter_map(|it| Phase::of(it)).max(),
            workloads: group.workloads.iter().map(size).collect(),
            obstacle: obstacle.clone(),
        });
        if step != Step::Open {
            self.memory.ready_since = None;
        }
        if !matches!(step, Step::Open | Step::Watch) {
            self.memory.due = None;
        }
        match step {
            Step::Restore => self.restore().await,
            Step::Rest => self.enter(Phase::Asleep).await,
            Step::Confirm => self.confirm().await,
            Step::Open => self.open(obstacle).await,
            Step::Watch => {
                self.let_pass(None).await?;
                self.watch().await
            }
            Step::StandBy(obstacle) => self.let_pass(Some(obstacle)).await,
        }
    }

    async fn restore(&mut self) -> Result<(), WriteError> {
        let (group, mut scaled) = (self.group, Vec::new());
        for workload in &group.workloads {
            if let Some(replicas) = workload.awake_replicas(self.cache) {
                let written = restore(self.context, workload, replicas).await;
                if let Err(WriteError::Refused(cause)) = &written {
                    let message = format!("the {} cannot be scaled up: {cause}", workload.title());
                    self.tell(EventType::Warning, "CannotWake", &message).await;
                }
                self.outcome.wrote(written?);
                if workload.replicas == 0 {
                    scaled.push(format!("the {} to {replicas}", workload.title()));
                }
            }
        }
        self.enter(Phase::Waking).await?;
        if !scaled.is_empty() {
            let message = format!("Scaled {}", scaled.join(", and "));
            self.tell(EventType::Normal, "Waking", &message).await;
        }
        Ok(())
    }

    async fn confirm(&mut self) -> Result<(), WriteError> {
        let (context, group) = (self.context, self.group);
        let versions = group
            .services
            .iter()
            .filter_map(|it| it.metadata.resource_version.as_ref());
        let newest = versions.filter_map(|it| it.parse().ok()).max().unwrap_or(0);
        self.enter(Phase::FallingAsleep).await?;
        let is_idle = match context.outbound.nodes() {
            Some(nodes) => {
                nodes
                    .applied(Generation(newest), HOLDING_WAIT)
                    .await
                    .is_ok()
                    && self.ask(nodes, self.node_names(), true).await == Verdict::Idle
            }
            None => false,
        };
        if !is_idle {
            return self.enter(Phase::Waking).await;
        }
        let mut scaled = Vec::new();
        for workload in group.workloads.iter().filter(|it| it.replicas > 0) {
            match suspend(context, workload).await {
                Ok(written) => self.outcome.wrote(written),
                Err(cause) => {
                    let message =
                        format!("the {} cannot be scaled to zero: {cause}", workload.title());
                    self.enter(Phase::Waking).await?;
                    self.tell(EventType::Warning, "SleepPostponed", &message)
                        .await;
                    return Ok(());
                }
            }
            scaled.push(format!(
                "the {} from {}",
                workload.title(),
                workload.replicas
            ));
        }
        self.enter(Phase::Asleep).await?;
        let message = format!("No traffic; scaled {} to 0", scaled.join(", and "));
        self.tell(EventType::Normal, "Asleep", &message).await;
        Ok(())
    }

    async fn open(&mut self, obstacle: Option<Obstacle>) -> Result<(), WriteError> {
        let (context, arrived) = (self.context, self.group.arrived());
        self.enter(Phase::Waking).await?;
        if !arrived.has_pod {
            self.memory.ready_since = None;
            // A workload that never becomes ready goes back to sleep once its clients have given up.
            return if obstacle.is_none() {
                self.watch().await
            } else {
                Ok(())
            };
        }
        let waited = self
            .memory
            .ready_since
            .get_or_insert_with(Instant::now)
            .elapsed();
        if !arrived.is_complete && waited < OTHERS_WAIT {
            self.outcome.again_after(OTHERS_WAIT - waited);
            return Ok(());
        }
        let mut arrivals = BTreeMap::<String, Arrival>::new();
        for (node, service, address) in arrived.endpoints {
            let arrival = arrivals.entry(node).or_default();
            arrival.needs_listeners = arrived.is_unprobed;
            arrival.endpoints.push((service, address));
        }
        if let Some(nodes) = context.outbound.nodes().filter(|_| waited < LISTENING_WAIT) {
            let requests = Vec::from_iter(arrivals.into_iter().map(|(node, it)| (node, json!(it))));
            // A node that does not answer must not keep the clients from the other nodes' pods.
            let responses: BTreeMap<String, bool> = ask_each(nodes, requests, ARRIVAL).await;
            if responses.values().any(|is_listening| !is_listening)
                || responses.is_empty() && waited < OTHERS_WAIT
            {
                self.outcome.again_after(Duration::from_millis(20));
                return Ok(());
            }
        }
        self.memory.due = None;
        self.let_pass(obstacle).await
    }

    /// Begins to fall asleep if no node has seen traffic for long enough.
    async fn watch(&mut self) -> Result<(), WriteError> {
        let (context, times, now) = (self.context, self.times(), Instant::now());
        let longest = times.values().copied().max().unwrap_or_default();
        let known = self
            .memory
            .due
            .as_ref()
            .filter(|(known, _)| *known == times);
        let mut left = known.map_or(longest, |(_, due)| due.saturating_duration_since(now));
        if let Some(nodes) = context.outbound.nodes().filter(|_| left.is_zero()) {
            let retry = longest.min(RETRY_MAX);
            left = match self.verdict(nodes).await {
                Verdict::Idle if self.is_in_demand() => retry,
                Verdict::Idle => return self.enter(Phase::FallingAsleep).await,
                Verdict::Busy(left, node) => {
                    self.memory.witness = Some(node);
                    left
                }
                Verdict::Unknown(node) => {
                    let message = format!(
                        "the node {node} does not say whether it has traffic; start its agent, or delete the Node"
                    );
                    self.tell(EventType::Warning, "SleepPostponed", &message)
                        .await;
                    retry
                }
            };
        }
        self.memory.due = Some((times, Instant::now() + left));
        if !left.is_zero() {
            self.outcome.again_after(left);
        }
        Ok(())
    }

    async fn verdict(&self, nodes: &dyn Nodes) -> Verdict {
        if let Some(witness) = self.memory.witness.clone()
            && let busy @ Verdict::Busy(..) = self.ask(nodes, vec![witness], false).await
        {
            return busy;
        }
        self.ask(nodes, self.node_names(), false).await
    }

    async fn ask(&self, nodes: &dyn Nodes, names: Vec<String>, must_hold: bool) -> Verdict {
        let times = self.times();
        let request = json!(Vec::from_iter(times.keys()));
        let requests = Vec::from_iter(names.iter().map(|name| (name.clone(), request.clone())));
        let responses = ask_each(nodes, requests, USE).await;
        plan::judge(&times, &names, &responses, must_hold)
    }

    /// Whether an autoscaler would start the pods again at once.
    fn is_in_demand(&self) -> bool {
        let mut workloads = self.group.workloads.iter();
        workloads.any(|it| it.autoscalers(self.cache).any(autoscaler::has_demand))
    }

    fn times(&self) -> BTreeMap<String, Duration> {
        let time = |service: &&Service| {
            let after = Duration::from_secs(sleep::after_seconds(service)?.into());
            Some((service.object_name().to_string(), after))
        };
        self.group.services.iter().filter_map(time).collect()
    }

    fn node_names(&self) -> Vec<String> {
        let pauses = self.context.writer.store().pauses();
        let nodes = self
            .cache
            .nodes
            .iter()
            .filter(|node| !is_long_gone(node, pauses));
        nodes.map(|node| node.object_name().name).collect()
    }

    /// Puts the Services into a phase. A request to wake that has come meanwhile is kept.
    async fn enter(&mut self, phase: Phase) -> Result<(), WriteError> {
        self.change(|service| {
            let now = Phase::of(service);
            if now != Some(phase) && (phase, now) != (Phase::Asleep, Some(Phase::Waking)) {
                let time = Time(Timestamp::now());
                sleep::show(service, true, phase.reason(), phase.message(), time);
            }
        })
        .await
    }

    /// Lets the nodes pass new connections.
    async fn let_pass(&mut self, obstacle: Option<Obstacle>) -> Result<(), WriteError> {
        let is_problem = obstacle
            .as_ref()
            .is_some_and(|(reason, _)| *reason != "ScaledToZero");
        let awake = || {
            (
                "Awake",
                "the pods stop after a time without traffic".to_owned(),
            )
        };
        let (reason, message) = obstacle.unwrap_or_else(awake);
        self.change(|service| match sleep::after_seconds(service) {
            Some(_) => sleep::show(service, false, reason, &message, Time(Timestamp::now())),
            None => sleep::hide(service),
        })
        .await?;
        let (context, group) = (self.context, self.group);
        for service in &group.services {
            let is_new = sleep::condition(service).is_none_or(|it| it.reason != reason);
            if is_problem && is_new && sleep::after_seconds(service).is_some() {
                let about = About::object(*service);
                context
                    .recorder
                    .record(&about, EventType::Warning, "CannotSleep", &message)
                    .await;
            }
        }
        Ok(())
    }

    /// Changes the status of the Services for which that makes a difference.
    async fn change(&mut self, change: impl Fn(&mut Service) + Sync) -> Result<(), WriteError> {
        let (context, group, change) = (self.context, self.group, &change);
        let mut writes = Vec::new();
        for &service in &group.services {
            let mut changed = service.clone();
            change(&mut changed);
            if changed != *service {
                writes.push(async move {
                    let name = service.object_name();
                    context
                        .writer
                        .update_uncounted(&name, Some(service.uid()), change)
                        .await
                });
            }
        }
        for written in try_join_all(writes).await? {
            self.outcome.wrote(written);
        }
        Ok(())
    }

    async fn tell(&self, kind: EventType, reason: &str, message: &str) {
        for service in &self.group.services {
            let about = About::object(*service);
            self.context
                .recorder
                .record(&about, kind, reason, message)
                .await;
        }
    }
}

/// Scales a workload to zero, and notes its replicas in the same write. `replicas` keeps its manager, whose next
/// server-side apply would otherwise conflict.
async fn suspend(context: &Context, workload: &Workload<'_>) -> Written {
    let change = |object: &mut Value| {
        let replicas = json::number(object, "/spec/replicas");
        if replicas > 0 {
            object["spec"]["replicas"] = 0.into();
            object["metadata"]["annotations"][AWAKE_REPLICAS] = replicas.to_string().into();
        }
    };
    let (name, uid) = (workload.object_name(), Some(workload.uid));
    context
        .writer
        .update_part(workload.resource, &name, uid, Part::AnyUnowned, change)
        .await
}

/// Undoes [`suspend`]. Replicas that somebody has set meanwhile stay.
pub(super) async fn restore(context: &Context, workload: &Workload<'_>, replicas: i32) -> Written {
    let change = |object: &mut Value| {
        let annotations = object
            .pointer_mut("/metadata/annotations")
            .and_then(Value::as_object_mut);
        let mark = annotations.and_then(|all| all.remove(AWAKE_REPLICAS));
        // The owner may have removed the annotation since, to keep the workload at zero.
        if mark.is_some() == workload.mark.is_some() && json::number(object, "/spec/replicas") == 0
        {
            object["spec"]["replicas"] = replicas.into();
        }
    };
    let (name, uid) = (workload.object_name(), Some(workload.uid));
    context
        .writer
        .update_part(workload.resource, &name, uid, Part::AnyUnowned, change)
        .await
}

fn is_long_gone(node: &Node, pauses: &Pauses) -> bool {
    let mut conditions = node
        .status
        .iter()
        .flat_map(|it| it.conditions.iter().flatten());
    conditions.any(|it| {
        let since = it.last_transition_time.as_ref();
        it.type_ == "Ready"
            && it.status == "Unknown"
            && since.is_some_and(|since| {
                Timestamp::now().duration_since(pauses.postpone(since.0)) > NODE_GONE
            })
    })
}
