//! The runs of a pod's containers, as its runtime reports them.

use std::net::IpAddr;
use std::time::Duration;

use fairlead_podspec::roles;
use fairlead_runtime::PodState;
use fairlead_shim::protocol::{ContainerState, Phase};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

use super::Context;
use super::status::has_ended;
use crate::pod::{latest, restore};
use crate::probes::Target;

/// How long the runtime may take to list a container that it has been told to start.
const LISTED_WAIT_MAX: Duration = Duration::from_secs(5);

/// Follows the pod's state in the runtime, and publishes it.
pub(super) struct Runs {
    watched: watch::Receiver<PodState>,
    /// The runs that the runtime has lost with a reboot, restored from the pod's status.
    restored: Vec<ContainerState>,
    /// For logs, `exec` and usage.
    published: watch::Sender<PodState>,
}

/// The pod's state, and how it differs from the last one.
pub(super) struct Observation {
    pub(super) state: PodState,
    pub(super) has_changed: bool,
    /// The ids of the runs that have begun to run.
    pub(super) started: Vec<String>,
}

impl Runs {
    pub(super) fn new(published: watch::Sender<PodState>) -> Self {
        Self {
            watched: watch::Sender::new(PodState::default()).subscribe(),
            restored: Vec::new(),
            published,
        }
    }

    /// Finds what an earlier agent has left. The caller publishes it once the pod's network is known.
    pub(super) async fn adopt(&mut self, cx: &Context, pod: &Pod) -> PodState {
        let is_known = self.rewatch(cx).await;
        let known = self.watched.borrow().clone();
        if is_known && !has_ended(pod) {
            self.restored = restore(pod, &known.containers, Timestamp::now());
        }
        if is_known && !known.alive && known.containers.is_empty() {
            // After a reboot, nothing else remembers the writable layers.
            cx.remove_data("containers").await;
        }
        self.latest()
    }

    pub(super) fn publish(&self, state: PodState) {
        self.published.send_replace(state);
    }

    /// Follows the published state.
    pub(super) fn subscribe(&self) -> watch::Receiver<PodState> {
        self.published.subscribe()
    }

    /// Whether the sandbox lives, by the published state.
    pub(super) fn is_alive(&self) -> bool {
        self.published.borrow().alive
    }

    /// Resolves when the runtime reports a change. An error means that it reports no more.
    pub(super) async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.watched.changed().await
    }

    /// Follows a sandbox that was just started. Returns whether it lives.
    pub(super) async fn sandbox_started(&mut self, cx: &Context) -> bool {
        self.rewatch(cx).await;
        let alive = self.watched.borrow().alive;
        self.published
            .send_modify(|published| published.alive = alive);
        alive
    }

    /// Publishes the exits of a sandbox that was just stopped.
    pub(super) async fn sandbox_stopped(&mut self, cx: &Context) {
        self.rewatch(cx).await;
        let state = self.latest();
        self.publish(state);
    }

    /// Publishes the present state, and sends events for the runs that have begun.
    pub(super) async fn observe(&mut self, cx: &Context) -> Observation {
        let mut state = self.latest();
        let before = self.published.borrow().clone();
        if before.alive && !state.alive {
            tracing::warn!(pod = cx.name, uid = cx.uid, "the pod's shim is gone");
            cx.events
                .warning("SandboxChanged", "the pod's shim died; restarting it")
                .await;
            self.rewatch(cx).await;
            state = self.latest();
        }
        let mut started = Vec::new();
        for ContainerState { record, phase } in &state.containers {
            let old = before
                .containers
                .iter()
                .find(|old| old.record.id == record.id);
            if old.is_some_and(|old| old.phase != Phase::Creating) {
                continue;
            }
            match phase {
                Phase::Creating => {}
                Phase::Exited(exit) if exit.started_at.is_none() => {
                    let message = exit.message.as_deref().unwrap_or("unknown");
                    cx.events
                        .of(&record.name)
                        .warning("Failed", format!("Error: {message}"))
                        .await;
                }
                Phase::Running { .. } | Phase::Exited(_) => {
                    cx.events
                        .of(&record.name)
                        .normal("Started", format!("Container started: {}", record.name))
                        .await;
                    started
                        .extend(matches!(phase, Phase::Running { .. }).then(|| record.id.clone()));
                }
            }
        }
        let has_changed = state != before;
        if has_changed {
            self.publish(state.clone());
        }
        Observation {
            state,
            has_changed,
            started,
        }
    }

    /// Waits until the runtime lists a new run. Until then, the plan would ask for it again.
    pub(super) async fn wait_until_listed(&mut self, id: &str) {
        let listed = self.watched.wait_for(|state| {
            !state.alive || state.containers.iter().any(|run| run.record.id == id)
        });
        let _ = tokio::time::timeout(LISTED_WAIT_MAX, listed).await;
    }

    /// The latest run of the container `name` in the runtime.
    pub(super) fn of_container(&self, name: &str) -> Option<ContainerState> {
        latest(&self.watched.borrow().containers, name).cloned()
    }

    /// Whether any container runs.
    pub(super) fn has_running(&self) -> bool {
        let state = self.watched.borrow();
        let mut runs = state.containers.iter();
        runs.any(|run| matches!(run.phase, Phase::Running { .. }))
    }

    /// The run `id` as its hooks see it, if it is running.
    pub(super) fn target(
        &self,
        cx: &Context,
        pod: &Pod,
        id: &str,
        address: Option<IpAddr>,
    ) -> Option<Target> {
        let state = self.watched.borrow();
        let run = state.containers.iter().find(|run| run.record.id == id)?;
        let Phase::Running { started_at, .. } = run.phase else {
            return None;
        };
        let (_, spec) = roles(pod).find(|(_, spec)| spec.name == run.record.name)?;
        Some(Target {
            uid: cx.uid.clone(),
            id: id.to_owned(),
            container: spec.clone(),
            address,
            started_at,
        })
    }

    /// Forgets an old run.
    pub(super) async fn remove(&mut self, cx: &Context, id: &str) {
        if self
            .restored
            .extract_if(.., |run| run.record.id == id)
            .count()
            == 0
            && let Err(error) = cx.runtime.remove_container(&cx.uid, id).await
        {
            tracing::warn!(pod = cx.name, %error, "cannot remove an old container");
        }
    }

    /// Watches the runtime anew, which ends the containers of a dead shim. Returns whether the runtime has replied.
    async fn rewatch(&mut self, cx: &Context) -> bool {
        let watched = cx.runtime.watch(&cx.uid).await;
        let is_known = watched.is_ok();
        self.watched = watched.unwrap_or_else(|error| {
            tracing::warn!(pod = cx.name, %error, "cannot learn the pod's state");
            let containers = self.watched.borrow().containers.clone();
            watch::Sender::new(PodState {
                alive: false,
                containers,
            })
            .subscribe()
        });
        is_known
    }

    /// The restored runs, then the runtime's.
    fn latest(&mut self) -> PodState {
        let mut state = self.watched.borrow_and_update().clone();
        state.containers.splice(..0, self.restored.iter().cloned());
        state
    }
}
