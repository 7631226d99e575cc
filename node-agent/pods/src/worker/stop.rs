//! Stopping containers, and their lifecycle hooks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_runtime::Runtime;
use fairlead_shim::protocol::{ContainerState, Phase};
use k8s_openapi::api::core::v1::{LifecycleHandler, Probe};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::Context;
use crate::pod::StopReason;
use crate::probes::{self, Target};

/// Least time that is left for TERM after a hook.
const AFTER_HOOK_MIN: Duration = Duration::from_secs(2);
/// A postStart hook may not take for ever.
const POST_START_MAX: Duration = Duration::from_secs(300);
/// How often a shim is asked to stop a container after a hook, and the pause between.
const STOP_TRIES: u32 = 30;
const STOP_RETRY: Duration = Duration::from_secs(1);

/// The runs that were asked to stop and have not ended yet.
#[derive(Default)]
pub(super) struct Stops {
    /// The seconds that each was given, by id.
    pub(super) graces_s: BTreeMap<String, i64>,
    /// The tasks that run preStop hooks, by id.
    hooks: BTreeMap<String, AbortHandle>,
}

impl Stops {
    /// Asks a run to stop. Its preStop hook uses up part of the grace, and needs the `target`. A second call can only
    /// shorten the grace, and cancels the hook.
    pub(super) async fn stop(
        &mut self,
        cx: &Context,
        (name, id): (&str, &str),
        target: Option<Target>,
        grace_s: i64,
        reason: &StopReason,
    ) {
        let grace = Duration::from_secs(u64::try_from(grace_s).unwrap_or(0));
        if self.graces_s.insert(id.to_owned(), grace_s).is_some() {
            if let Some(hook) = self.hooks.remove(id) {
                hook.abort();
            }
            self.stop_now(cx, id, grace).await;
            return;
        }
        let message = match reason {
            StopReason::Terminating | StopReason::Done => format!("Stopping container {name}"),
            StopReason::Resize => format!("Container {name} resize requires restart"),
            StopReason::NewImage => {
                format!("Container {name} definition changed, will be restarted")
            }
            StopReason::Probe(kind) => format!(
                "Container {name} failed {} probe, will be restarted",
                kind.name().to_lowercase()
            ),
        };
        cx.events.normal("Killing", message).await;
        let lifecycle = target
            .as_ref()
            .and_then(|target| target.container.lifecycle.as_ref());
        let hook = lifecycle.and_then(|lifecycle| lifecycle.pre_stop.clone());
        let (Some(hook), Some(target)) = (hook, target) else {
            self.stop_now(cx, id, grace).await;
            return;
        };
        let runtime = Arc::clone(&cx.runtime);
        let events = cx.events.clone();
        // Not in the worker's own task: other containers must not wait for the hook.
        let stopped = tokio::spawn(async move {
            let begun = Instant::now();
            if let Err(error) = run_hook(&hook, &target, &*runtime, grace).await {
                events
                    .warning("FailedPreStopHook", format!("PreStopHook failed: {error}"))
                    .await;
            }
            let left = grace.saturating_sub(begun.elapsed()).max(AFTER_HOOK_MIN);
            stop_with_retries(&*runtime, &target, left).await;
        });
        self.hooks.insert(id.to_owned(), stopped.abort_handle());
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
            self.hooks.remove(&run.record.id);
        }
    }
}

/// Runs a container's postStart hook in a task. If the hook fails, the task stops the container.
pub(super) fn post_start(cx: &Context, target: Target) {
    let lifecycle = target.container.lifecycle.as_ref();
    let Some(hook) = lifecycle.and_then(|lifecycle| lifecycle.post_start.clone()) else {
        return;
    };
    let (runtime, events) = (Arc::clone(&cx.runtime), cx.events.clone());
    tokio::spawn(async move {
        let Err(error) = run_hook(&hook, &target, &*runtime, POST_START_MAX).await else {
            return;
        };
        let message = format!("PostStartHook failed: {error}");
        events.warning("FailedPostStartHook", message).await;
        stop_with_retries(&*runtime, &target, AFTER_HOOK_MIN).await;
    });
}

/// Asks until the shim has heard: the worker counts the container as stopping and asks no more.
/// A shim that stays away is found dead by the worker, which then ends its containers.
async fn stop_with_retries(runtime: &dyn Runtime, target: &Target, grace: Duration) {
    let grace_ms = grace.as_millis() as u64;
    for _ in 0..STOP_TRIES {
        let asked = runtime.stop_container(&target.uid, &target.id, grace_ms);
        match asked.await {
            Ok(()) => return,
            Err(error) => {
                tracing::warn!(container = target.id, %error, "cannot stop a container");
            }
        }
        tokio::time::sleep(STOP_RETRY).await;
    }
}

async fn run_hook(
    hook: &LifecycleHandler,
    target: &Target,
    runtime: &dyn Runtime,
    max: Duration,
) -> Result<(), String> {
    if let Some(sleep) = &hook.sleep {
        let wanted = Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0));
        tokio::time::sleep(wanted.min(max)).await;
        return Ok(());
    }
    // A hook is a probe that runs once.
    let probe = Probe {
        exec: hook.exec.clone(),
        http_get: hook.http_get.clone(),
        tcp_socket: hook.tcp_socket.clone(),
        ..Probe::default()
    };
    tokio::time::timeout(max, probes::probe_once(&probe, target, runtime, max))
        .await
        .unwrap_or_else(|_| Err(format!("not done within {}s", max.as_secs())))
}
