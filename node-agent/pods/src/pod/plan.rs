//! The decision: from a pod as it should be and as it is to what is done next.

use fairlead_podspec::{Role, ephemeral, is_static};
use fairlead_shim::protocol::{ContainerState, Exit, Phase};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Container;

use super::completion::{Outcome, ended, restarts, restarts_all};
use super::failure::{deadline, failure};
use super::{PostStart, View, WaitReason, next_backoff_s};

/// A run this long ends a crash loop.
const HEALTHY_RUN: SignedDuration = SignedDuration::from_mins(10);
/// Time between TERM and KILL unless the pod says otherwise.
const GRACE_S_DEFAULT: i64 = 30;
/// Least time between TERM and KILL.
const GRACE_S_MIN: i64 = 2;
/// Most time for a pod that the API no longer has. No quota counts such a pod, and nobody can shorten its time.
const REMOVED_GRACE_S_MAX: i64 = 30;

/// One thing to do. Each is idempotent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// Make what the containers share.
    RunSandbox,
    /// Start the next run of a container.
    Start {
        name: String,
        attempt: u32,
        backoff_s: u32,
    },
    /// Ask a container to end, and make it when the grace is over.
    Stop(Stop),
    /// Supersede all runs, so that the pod starts again.
    RestartAll,
    /// Forget an old run.
    Remove { id: String },
    /// Nothing will run any more: stop the sandbox and leave the network, but keep the exits.
    StopSandbox,
    /// Remove everything; the pod is gone.
    TearDown,
}

/// How to stop one run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Stop {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) grace_s: i64,
    pub(crate) reason: StopReason,
    /// The ids of the runs that end first. The stop signal waits for them, at most until the grace period is over.
    pub(crate) after: Vec<String>,
}

/// Why a container is stopped.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StopReason {
    /// The pod is terminating.
    Terminating,
    /// The pod's work is done; this is a sidecar.
    Done,
    /// A probe has failed.
    Probe(super::ProbeKind),
    /// Its `postStart` hook has failed.
    PostStart,
    /// A rule restarts all containers.
    RestartAll,
    /// Its `resizePolicy` asks for a new run.
    Resize,
    /// The spec names another image.
    NewImage,
}

/// What to do, and when to ask again should nothing happen before.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Plan {
    pub(crate) actions: Vec<Action>,
    pub(crate) wake_at: Option<Timestamp>,
    /// Containers that wait for the end of a crash-loop back-off, by id of their last run.
    pub(crate) backing_off: Vec<(String, String)>,
}

impl Plan {
    fn wake_at(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
}

/// Decides what is to be done now.
pub(crate) fn plan(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    if view.terminating {
        stop_all(
            view,
            &mut plan,
            StopReason::Terminating,
            termination_grace_s(view),
        );
        match (any_running(view), view.alive) {
            (true, _) => {}
            (false, true) => plan.actions.push(Action::StopSandbox),
            (false, false) => plan.actions.push(Action::TearDown),
        }
        return plan;
    }
    if outcome(view).is_some() {
        stop_all(view, &mut plan, StopReason::Done, termination_grace_s(view));
        if view.alive && !any_running(view) {
            plan.actions.push(Action::StopSandbox);
        }
        return plan;
    }
    if let Some(deadline) = deadline(view) {
        plan.wake_at(deadline);
    }
    if !view.alive {
        match view.sandbox_retry_at {
            Some(at) if at > view.now => plan.wake_at(at),
            Some(_) | None => plan.actions.push(Action::RunSandbox),
        }
        return plan;
    }
    let mut latest = view
        .roles()
        .filter_map(|(_, container)| view.latest(&container.name));
    if latest.any(|run| restarts_all(view, run) && !view.is_superseded(run)) {
        plan.actions.push(Action::RestartAll);
        return plan;
    }
    if !kill_superseded(view, &mut plan) {
        advance(view, &mut plan);
    }
    // Init containers do not hold these up: one of them may be what is being debugged.
    for container in ephemeral::all(view.pod) {
        let name = &container.name;
        if view.latest(name).is_none() && ephemeral::recorded_run(view.pod, name).is_none() {
            start(view, &mut plan, name, 0, 0);
        }
    }
    remove_old_runs(view, &mut plan);
    plan
}

/// How the pod has ended, if it has.
pub(crate) fn outcome(view: &View<'_>) -> Option<Outcome> {
    match failure(view) {
        Some(_) => Some(Outcome::Failed),
        None => ended(view).or_else(|| stopped_for_good(view)),
    }
}

/// A deleted pod ends when nothing of it runs, whatever its restart policy says. A Job may wait for that.
fn stopped_for_good(view: &View<'_>) -> Option<Outcome> {
    if view.pod.metadata.deletion_timestamp.is_none() || any_running(view) {
        return None;
    }
    let mut mains = view.roles().filter(|(role, _)| *role == Role::Main);
    let has_succeeded = mains.all(|(_, container)| {
        let phase = view.latest(&container.name).map(|run| &run.phase);
        matches!(phase, Some(Phase::Exited(exit)) if exit.code == 0)
    });
    // The runs may be removed already.
    let reported = (view.pod.status.as_ref()).and_then(|status| status.phase.as_deref());
    Some(if has_succeeded || reported == Some("Succeeded") {
        Outcome::Succeeded
    } else {
        Outcome::Failed
    })
}

/// When the next run of an exited container is due, and the back-off that then was.
pub(crate) fn restart_due(
    view: &View<'_>,
    state: &ContainerState,
    exit: &Exit,
) -> (Timestamp, u32) {
    // The back-off of the container that restarts all others paces the whole pod.
    let is_blameless = view.is_superseded(state) && !restarts_all(view, state);
    if view.replaces(state) || state.record.is_of_earlier_sandbox || is_blameless {
        return (exit.finished_at, 0);
    }
    let ran = exit
        .started_at
        .map(|started| exit.finished_at.duration_since(started));
    let healthy = ran.is_some_and(|ran| ran >= HEALTHY_RUN);
    // As a kubelet: the first restart comes at once, the second after 10 s, then doubling.
    let delay_s = match (state.record.attempt, healthy) {
        (0, _) | (_, true) => 0,
        (_, false) => next_backoff_s(state.record.backoff_s),
    };
    (
        exit.finished_at + SignedDuration::from_secs(delay_s.into()),
        delay_s,
    )
}

fn termination_grace_s(view: &View<'_>) -> i64 {
    let spec = view.pod.spec.as_ref();
    let own = spec.and_then(|spec| spec.termination_grace_period_seconds);
    let own = own.unwrap_or(GRACE_S_DEFAULT);
    let asked = view.pod.metadata.deletion_grace_period_seconds;
    let grace_s = match asked {
        // Deleted by force while it had longer: that has nobody who waits for it any more.
        Some(asked) if view.removed => asked.min(own),
        Some(asked) => asked,
        None => own,
    };
    if view.removed && !is_static(view.pod) {
        return grace_s.clamp(GRACE_S_MIN, REMOVED_GRACE_S_MAX);
    }
    grace_s.max(GRACE_S_MIN)
}

pub(super) fn any_running(view: &View<'_>) -> bool {
    view.containers
        .iter()
        .any(|state| !matches!(state.phase, Phase::Exited(_)))
}

/// Stops all that runs, within one grace period. Sidecars end after the containers that they serve, and in the reverse
/// order of their start.
fn stop_all(view: &View<'_>, plan: &mut Plan, reason: StopReason, grace_s: i64) {
    let mut stop = |run: &ContainerState, after: &[String]| {
        // A later deletion may leave less time.
        let asked = view.stopping.get(&run.record.id);
        if asked.is_none_or(|asked| grace_s < *asked) {
            plan.actions.push(Action::Stop(Stop {
                name: run.record.name.clone(),
                id: run.record.id.clone(),
                grace_s,
                reason: reason.clone(),
                after: after.to_vec(),
            }));
        }
    };
    let (mut before, mut sidecars) = (Vec::new(), Vec::new());
    for run in view.containers {
        if matches!(run.phase, Phase::Exited(_)) {
            continue;
        }
        let mut roles = view.roles().enumerate();
        match roles.find(|(_, (_, container))| container.name == run.record.name) {
            Some((position, (Role::Sidecar, _))) => sidecars.push((position, run)),
            Some(_) => {
                stop(run, &[]);
                before.push(run.record.id.clone());
            }
            // An ephemeral container, or one of a pod whose spec is unknown.
            None => stop(run, &[]),
        }
    }
    sidecars.sort_by_key(|(position, _)| *position);
    for (_, run) in sidecars.into_iter().rev() {
        stop(run, &before);
        before.push(run.record.id.clone());
    }
}

/// Kills the runs that precede a `RestartAllContainers`. Returns whether any is left.
fn kill_superseded(view: &View<'_>, plan: &mut Plan) -> bool {
    let mut is_any_left = false;
    for ContainerState { record, .. } in view.ending_for_restart() {
        is_any_left = true;
        if view.stopping.get(&record.id) != Some(&0) {
            plan.actions.push(Action::Stop(Stop {
                name: record.name.clone(),
                id: record.id.clone(),
                grace_s: 0,
                reason: StopReason::RestartAll,
                after: Vec::new(),
            }));
        }
    }
    is_any_left
}

/// Brings the pod forward: init containers one after the other, then its own at once. A container with a `postStart`
/// hook delays those that follow it.
fn advance(view: &View<'_>, plan: &mut Plan) {
    let initialized = view.has_begun();
    let mut awaits_hook = false;
    for (role, container) in view.roles() {
        if role == Role::Init && initialized {
            continue;
        }
        let name = &container.name;
        // The attempt and the back-off of the run that is due.
        let mut due_run = None;
        let finished = match view.latest(name) {
            None => {
                due_run = Some((0, 0));
                false
            }
            Some(state) => match &state.phase {
                Phase::Creating => false,
                Phase::Running { .. } => {
                    check_running(view, plan, state);
                    role == Role::Sidecar && view.has_started(name)
                }
                // A new sandbox has lost what an init container has prepared in memory or in the network.
                Phase::Exited(exit)
                    if restarts(view, role, container, exit)
                        || (role == Role::Init && state.record.is_of_earlier_sandbox) =>
                {
                    let (due, backoff_s) = restart_due(view, state, exit);
                    if due <= view.now {
                        due_run = Some((state.record.attempt + 1, backoff_s));
                    } else {
                        plan.wake_at(due);
                        plan.backing_off
                            .push((name.clone(), state.record.id.clone()));
                    }
                    false
                }
                Phase::Exited(_) => true,
            },
        };
        if let Some((attempt, backoff_s)) = due_run.filter(|_| !awaits_hook) {
            start(view, plan, name, attempt, backoff_s);
        }
        awaits_hook |= is_hook_pending(view, container, due_run.is_some());
        let gate = role != Role::Main && !initialized;
        if gate && !finished {
            return;
        }
    }
}

/// Whether a container's `postStart` hook runs or is about to. A container that has failed to start delays no other.
fn is_hook_pending(view: &View<'_>, container: &Container, is_due: bool) -> bool {
    let lifecycle = container.lifecycle.as_ref();
    if lifecycle.is_none_or(|lifecycle| lifecycle.post_start.is_none()) {
        return false;
    }
    if is_due {
        let wait = view.waits.get(&container.name);
        return wait
            .is_none_or(|wait| wait.reason == WaitReason::Pulling || wait.retry_at <= view.now);
    }
    let run = view.latest(&container.name);
    run.is_some_and(|run| view.is_starting(run))
}

fn start(view: &View<'_>, plan: &mut Plan, name: &str, attempt: u32, backoff_s: u32) {
    match view.waits.get(name) {
        Some(wait) if wait.retry_at > view.now => plan.wake_at(wait.retry_at),
        Some(_) | None => {
            plan.actions.push(Action::Start {
                name: name.to_owned(),
                attempt,
                backoff_s,
            });
        }
    }
}

/// Stops a run that has failed its probe or hook, or that is to be replaced.
fn check_running(view: &View<'_>, plan: &mut Plan, state: &ContainerState) {
    let id = &state.record.id;
    let (reason, grace_s) = match view.probe_result(state).failed {
        Some(failure) => (StopReason::Probe(failure.kind), failure.grace_s),
        None if view.post_starts.get(id) == Some(&PostStart::Failed) => {
            (StopReason::PostStart, None)
        }
        None if view.sizes.replaces(state) => (StopReason::Resize, None),
        None if view.has_new_image(state) => (StopReason::NewImage, None),
        None => return,
    };
    if view.stopping.contains_key(id) {
        return;
    }
    plan.actions.push(Action::Stop(Stop {
        name: state.record.name.clone(),
        id: id.clone(),
        grace_s: grace_s
            .unwrap_or_else(|| termination_grace_s(view))
            .max(GRACE_S_MIN),
        reason,
        after: Vec::new(),
    }));
}

/// Of each container the latest run and the one before stay: `kubectl logs --previous`.
fn remove_old_runs(view: &View<'_>, plan: &mut Plan) {
    for state in view.containers {
        let kept = [
            view.latest(&state.record.name),
            view.previous(&state.record.name),
        ];
        let old = !kept
            .into_iter()
            .flatten()
            .any(|kept| kept.record.id == state.record.id);
        if old && matches!(state.phase, Phase::Exited(_)) {
            plan.actions.push(Action::Remove {
                id: state.record.id.clone(),
            });
        }
    }
}

#[cfg(test)]
mod tests;
