//! Allocating a pod's resources, and writing them to its cgroups.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use fairlead_api::footprint::Side;
use fairlead_files::{Survives, write_atomically};
use fairlead_podspec::{Role, roles};
use fairlead_runtime::{Limit, Limits, PodState, limit_huge_pages};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{Context, Desired};
use crate::ledger::Refusal;
use crate::pod::{Adjustment, Sizes, desired_requests};

/// The pod's [`Sizes`], in its data directory. A pod without the file was never resized.
const SIZES_FILE: &str = "sizes.json";
/// The wait before a refused write is tried again.
const RETRY: SignedDuration = SignedDuration::from_secs(1);

/// What a worker knows about its pod's resources.
pub(super) struct Resizing {
    pub(super) sizes: Sizes,
    /// What the file holds.
    saved: Option<Sizes>,
    /// What the pod's own cgroup has, if this agent wrote it.
    written: Option<Limits>,
    /// Why the desired resources are not allocated, and the generation that desired them.
    refusal: Option<(Refusal, Option<i64>)>,
    /// The write that keeps failing, and its first error.
    failure: Option<(Adjustment, String)>,
}

impl Resizing {
    pub(super) fn load(pod: &Pod, data_dir: &Path) -> Self {
        let bytes = fs::read(data_dir.join(SIZES_FILE)).ok();
        let saved: Option<Sizes> = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            sizes: saved.clone().unwrap_or_else(|| Sizes::of(pod)),
            saved,
            written: None,
            refusal: None,
            failure: None,
        }
    }

    pub(super) fn refusal(&self) -> Option<&Refusal> {
        self.refusal.as_ref().map(|(refusal, _)| refusal)
    }

    pub(super) fn error(&self) -> Option<&str> {
        self.failure.as_ref().map(|(_, error)| error.as_str())
    }

    /// The desired state with the allocated resources: containers and volumes must not see any others.
    pub(super) fn as_allocated(&self, desired: &Desired) -> Desired {
        Desired {
            pod: self.sizes.as_allocated(&desired.pod),
            ..desired.clone()
        }
    }

    /// Forgets a refused resize of a pod that is ending.
    pub(super) fn cancel(&mut self) {
        self.refusal = None;
    }

    /// Brings the pod's allocation and its cgroups towards the spec. Returns when to try again. `on_allocated` gets
    /// a new allocation before the resize is reported as complete.
    pub(super) async fn resize(
        &mut self,
        cx: &Context,
        desired: &Desired,
        state: &PodState,
        on_allocated: impl FnOnce(&Desired),
    ) -> Option<Timestamp> {
        let is_allocated = self.allocate(cx, desired, state).await;
        let mut is_done = true;
        if state.alive {
            self.sizes.forget_ended(&state.containers);
            // First the file: if the agent dies in between, the next one repeats the writes.
            self.save_sizes(cx);
            is_done = self.adjust(cx, &desired.pod, state).await;
        }
        let is_complete = is_done && self.sizes.is_applied();
        if is_complete {
            self.sizes.applied_to_pod();
        }
        let sizes = &self.sizes;
        if sizes.resizing.is_some() {
            cx.shared.ledger.hold(&cx.uid, &sizes.held(&desired.pod));
        }
        if is_allocated {
            on_allocated(&self.as_allocated(desired));
        }
        if let Some(generation) = sizes.resizing.filter(|_| is_complete) {
            let message = summary(
                "completed",
                &sizes.as_allocated(&desired.pod),
                generation,
                None,
            );
            cx.events.normal("ResizeCompleted", message).await;
            self.sizes.resizing = None;
        }
        if state.alive {
            self.save_sizes(cx);
        }
        (!is_done).then(|| Timestamp::now() + RETRY)
    }

    /// Asks the ledger for what the spec desires. Returns whether the allocation has changed.
    async fn allocate(&mut self, cx: &Context, desired: &Desired, state: &PodState) -> bool {
        let pod = &desired.pod;
        let before = self.refusal.take();
        if self.sizes.grants(pod) {
            return false;
        }
        let generation = pod.metadata.generation;
        let told = |verb, error| summary(verb, pod, generation.unwrap_or(0), error);
        let Err(refusal) = cx.shared.ledger.grow(&cx.uid, &desired_requests(pod)) else {
            self.sizes.allocate(pod, &state.containers);
            self.failure = None;
            cx.events
                .normal("ResizeStarted", told("started", None))
                .await;
            return true;
        };
        if before.is_none_or(|(_, before)| before != generation) {
            let reason = match refusal.reason {
                "Deferred" => "ResizeDeferred",
                _ => "ResizeInfeasible",
            };
            let message = told(refusal.reason, Some(refusal.message.as_str()));
            cx.events.warning(reason, message).await;
        }
        self.refusal = Some((refusal, generation));
        false
    }

    /// Makes the writes that are due, up to the first that fails. Returns whether none did.
    async fn adjust(&mut self, cx: &Context, pod: &Arc<Pod>, state: &PodState) -> bool {
        for step in self.sizes.adjustments(pod, &state.containers, self.written) {
            let Err(error) = self.apply(cx, pod, &step, state).await else {
                continue;
            };
            // The usage in the message changes all the time; the status need not follow it.
            if self
                .failure
                .as_ref()
                .is_none_or(|(failed, _)| *failed != step)
            {
                let error = match &step {
                    Adjustment::Pod(_) => format!("attempting to set pod {error}"),
                    Adjustment::Container { name, .. } => {
                        format!("attempting to set container {name:?} {error}")
                    }
                };
                tracing::warn!(pod = cx.name, error, "cannot set a limit");
                let sizes = &self.sizes;
                if let Some(generation) = sizes.resizing {
                    let message =
                        summary("error", &sizes.as_allocated(pod), generation, Some(&error));
                    cx.events.warning("ResizeError", message).await;
                }
                self.failure = Some((step, error));
            }
            return false;
        }
        self.failure = None;
        true
    }

    async fn apply(
        &mut self,
        cx: &Context,
        pod: &Pod,
        step: &Adjustment,
        state: &PodState,
    ) -> io::Result<()> {
        match step {
            Adjustment::Container { name, id, limit } => {
                let run = state.containers.iter().find(|run| run.record.id == *id);
                let group = run.map_or(id.as_str(), |run| run.record.group());
                write(cx, Some(group.to_owned()), vec![*limit]).await?;
                self.sizes.applied(name, limit.resource());
            }
            Adjustment::Pod(limits) => {
                let before = self.written.take().map(Limits::parts);
                let mut changed = limits.parts().to_vec();
                changed.retain(|part| before.is_none_or(|before| !before.contains(part)));
                let pages = || limit_huge_pages(&cx.cgroups(), &Side::Limits.of_pod(pod));
                match write(cx, None, changed).await.and_then(|()| pages()) {
                    Ok(()) => self.written = Some(*limits),
                    // The runtime makes the pod's group with its first container.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    fn save_sizes(&mut self, cx: &Context) {
        let path = cx.data_dir().join(SIZES_FILE);
        let Self { sizes, saved, .. } = self;
        if saved.as_ref() == Some(&*sizes) {
            return;
        }
        let bytes = serde_json::to_vec(sizes).expect("sizes are plain data");
        match write_atomically(&path, &bytes, Survives::ProcessCrash) {
            Ok(()) => *saved = Some(sizes.clone()),
            Err(error) => {
                tracing::warn!(pod = cx.name, %error, "cannot record the pod's resources")
            }
        }
    }
}

/// Off the async threads, because the kernel reclaims memory before it accepts a lower limit.
async fn write(cx: &Context, container: Option<String>, limits: Vec<Limit>) -> io::Result<()> {
    let groups = cx.cgroups();
    let set = move |limit: Limit| limit.write(&groups, container.as_deref());
    tokio::task::spawn_blocking(move || limits.into_iter().try_for_each(set)).await?
}

/// The message of a resize's event, in a kubelet's form.
fn summary(verb: &str, pod: &Pod, generation: i64, error: Option<&str>) -> String {
    let mut summary = json!({});
    for (key, is_main) in [("initContainers", false), ("containers", true)] {
        let listed = roles(pod).filter(|(role, _)| (*role == Role::Main) == is_main);
        let listed: Vec<Value> = listed
            .map(|(_, one)| json!({"name": one.name, "resources": one.resources}))
            .collect();
        if !listed.is_empty() {
            summary[key] = listed.into();
        }
    }
    summary["generation"] = generation.into();
    if let Some(error) = error {
        summary["error"] = error.into();
    }
    format!("Pod resize {verb}: {summary}")
}
