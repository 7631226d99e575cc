//! Runs the `postStart` hooks of a pod's containers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_shim::protocol::{ContainerState, Phase};
use tokio::task::{AbortHandle, JoinSet};

use super::Context;
use crate::pod::PostStart;
use crate::probes::{Target, run_hook};

/// Kubelet sets no limit, but runtimes need one.
const HOOK_MAX: Duration = Duration::from_hours(7 * 24);

/// The hooks that have not succeeded yet. As with kubelet, a restarted agent neither repeats nor awaits a hook.
#[derive(Default)]
pub(super) struct PostStarts {
    /// By the id of the run.
    pub(super) unfinished: BTreeMap<String, PostStart>,
    aborts: BTreeMap<String, AbortHandle>,
    /// Each yields the id of its run, and whether the hook has succeeded.
    tasks: JoinSet<(String, bool)>,
}

impl PostStarts {
    /// Begins the hook of a run that has just started, if its container has one.
    pub(super) fn begin(&mut self, cx: &Context, target: Target) {
        let lifecycle = target.container.lifecycle.as_ref();
        let Some(hook) = lifecycle.and_then(|lifecycle| lifecycle.post_start.clone()) else {
            return;
        };
        let (id, runtime, events) = (
            target.id.clone(),
            Arc::clone(&cx.runtime),
            cx.events.of(&target.container.name),
        );
        self.unfinished.insert(id.clone(), PostStart::Running);
        let abort = self.tasks.spawn(async move {
            let outcome = run_hook(&hook, &target, &*runtime, HOOK_MAX).await;
            let names = ("PostStart", "FailedPostStartHook");
            (target.id, events.hook_ended(names, outcome).await)
        });
        self.aborts.insert(id, abort);
    }

    /// Waits until a hook ends, and records its outcome. `None` if no hook runs. Cancelling it loses nothing.
    pub(super) async fn next_end(&mut self) -> Option<()> {
        // An error means that the hook was cancelled with its run.
        if let Ok((id, has_succeeded)) = self.tasks.join_next().await? {
            if has_succeeded {
                self.unfinished.remove(&id);
            } else if let Some(state) = self.unfinished.get_mut(&id) {
                *state = PostStart::Failed;
            }
        }
        Some(())
    }

    /// Cancels the hooks of runs that have ended.
    pub(super) fn forget_ended(&mut self, runs: &[ContainerState]) {
        let is_running = |id: &String| {
            let run = runs.iter().find(|run| run.record.id == *id);
            run.is_some_and(|run| !matches!(run.phase, Phase::Exited(_)))
        };
        for (id, task) in self.aborts.extract_if(.., |id, _| !is_running(id)) {
            task.abort();
            self.unfinished.remove(&id);
        }
    }
}
