//! Stops containers: first the `preStop` hook, then the wait for a sidecar's turn, then the signal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_podspec::container;
use fairlead_runtime::{PodState, Runtime};
use fairlead_shim::protocol::{ContainerState, Phase};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use super::Context;
use crate::pod::{Stop, StopReason};
use crate::probes::{Target, run_hook};

/// The least time between the stop signal and SIGKILL, even if the grace period is over.
const AFTER_WAIT_MIN: Duration = Duration::from_secs(2);
/// Longer grace periods would overflow the clocks.
const GRACE_S_MAX: i64 = 1 << 31;
/// How often a shim is asked to stop a container after a wait, and the pause between.
const STOP_TRIES: u32 = 30;
const STOP_RETRY: Duration = Duration::from_secs(1);

/// The runs that were asked to stop and have not ended yet.
#[derive(Default)]
pub(super) struct Stops {
    /// The seconds that each was given, by id.
    pub(super) graces_s: BTreeMap<String, i64>,
    /// The tasks of those that wait for a hook or for their turn, with the end of the grace period, by id.
    waiting: BTreeMap<String, (AbortHandle, Instant)>,
}

impl Stops {
    /// Asks a run to stop. Its hook needs the `target`, and its turn follows from `state`. Both use up the grace
    /// period. A second call can only shorten that period, and cancels the hook.
    pub(super) async fn stop(
        &mut self,
        cx: &Context,
        pod: &Pod,
        stop: Stop,
        target: Option<Target>,
        mut state: watch::Receiver<PodState>,
    ) {
        let Stop {
            name,
            id,
            grace_s,
            reason,
            after,
        } = stop;
        let grace = Duration::from_secs(grace_s.clamp(0, GRACE_S_MAX).unsigned_abs());
        let mut deadline = Instant::now() + grace;
        let is_first = self.graces_s.insert(id.clone(), grace_s).is_none();
        if is_first {
            cx.events
                .of(&name)
                .normal("Killing", message(pod, &name, &reason))
                .await;
        }
        let earlier = self.waiting.remove(&id);
        if let Some((task, earlier)) = &earlier {
            task.abort();
            deadline = deadline.min(*earlier);
        }
        let hook = target
            .filter(|_| is_first && reason != StopReason::RestartAll)
            .and_then(|target| {
                let hook = target.container.lifecycle.as_ref()?.pre_stop.clone()?;
                Some((hook, target))
            });
        if hook.is_none() && after.is_empty() && earlier.is_none() {
            self.stop_now(cx, &id, grace).await;
            return;
        }
        let (runtime, events) = (Arc::clone(&cx.runtime), cx.events.of(&name));
        let (uid, own_id) = (cx.uid.clone(), id.clone());
        // Not in the worker's own task: other containers must not wait for this one.
        let task = tokio::spawn(async move {
            if let Some((hook, target)) = hook {
                let outcome = run_hook(&hook, &target, &*runtime, grace).await;
                events
                    .hook_ended(("PreStop", "FailedPreStopHook"), outcome)
                    .await;
            }
            let turn = state.wait_for(|state| {
                let mut before = state
                    .containers
                    .iter()
                    .filter(|run| after.contains(&run.record.id));
                before.all(|run| matches!(run.phase, Phase::Exited(_)))
            });
            if timeout_at(deadline, turn)
                .await
                .is_ok_and(|turn| turn.is_err())
            {
                // The agent ends, and the next one begins again.
                return;
            }
            let left = deadline.duration_since(Instant::now()).max(AFTER_WAIT_MIN);
            stop_with_retries(&*runtime, &uid, &own_id, left).await;
        });
        self.waiting.insert(id, (task.abort_handle(), deadline));
    }

    async fn stop_now(&mut self, cx: &Context, id: &str, grace: Duration) {
        let grace_ms = grace.as_millis() as u64;
        if let Err(error) = cx.runtime.stop_container(&cx.uid, id, grace_ms).await {
            // The next look tries again.
            self.graces_s.remove(id);
            tracing::warn!(pod = cx.name, container = id, %error, "cannot stop a container");
        }
    }

    pub(super) fn forget_ended(&mut self, runs: &[ContainerState]) {
        for run in runs
            .iter()
            .filter(|run| matches!(run.phase, Phase::Exited(_)))
        {
            self.graces_s.remove(&run.record.id);
            if let Some((task, _)) = self.waiting.remove(&run.record.id) {
                task.abort();
            }
        }
    }
}

fn message(pod: &Pod, name: &str, reason: &StopReason) -> String {
    match reason {
        StopReason::Terminating | StopReason::Done | StopReason::RestartAll => {
            format!("Stopping container {name}")
        }
        StopReason::PostStart => "FailedPostStartHook".to_owned(),
        StopReason::Resize => format!("Container {name} resize requires restart"),
        StopReason::NewImage => format!("Container {name} definition changed, will be restarted"),
        StopReason::Probe(kind) => {
            let own = container(pod, name).and_then(|one| one.restart_policy.clone());
            let policy = own.or_else(|| pod.spec.as_ref()?.restart_policy.clone());
            let next = match policy.as_deref() {
                Some("Never") => "",
                _ => ", will be restarted",
            };
            let kind = kind.name().to_lowercase();
            format!("Container {name} failed {kind} probe{next}")
        }
    }
}

/// Asks until the shim has heard: the worker counts the container as stopping and asks no more.
/// A shim that stays away is found dead by the worker, which then ends its containers.
async fn stop_with_retries(runtime: &dyn Runtime, uid: &str, id: &str, grace: Duration) {
    let grace_ms = grace.as_millis() as u64;
    for _ in 0..STOP_TRIES {
        match runtime.stop_container(uid, id, grace_ms).await {
            Ok(()) => return,
            Err(error) => {
                tracing::warn!(container = id, %error, "cannot stop a container");
            }
        }
        tokio::time::sleep(STOP_RETRY).await;
    }
}
