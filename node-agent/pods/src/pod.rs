//! What should happen to a pod next, and what is to be said about it: decisions without I/O.

mod completion;
mod failure;
mod plan;
mod probe;
mod restore;
mod sizes;
mod status;
mod status_size;
mod wait;

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_api::BackOff;
use fairlead_podspec::{Role, roles};
use fairlead_shim::protocol::{ContainerState, Phase};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};

pub(crate) use failure::{Failure, failure};
pub(crate) use plan::{Action, Stop, StopReason, plan};
pub(crate) use probe::{ProbeCounter, ProbeKind};
pub(crate) use restore::restore;
pub(crate) use sizes::{Adjustment, Sizes, desired_requests};
pub(crate) use status::{StatusContext, status};
pub(crate) use status_size::fit;
pub(crate) use wait::{Wait, WaitReason};

/// The wait between two tries of anything: crash loops and images.
pub(crate) const BACK_OFF: BackOff = BackOff::from_secs(10, 300);

/// An attempt of each container, by its name.
pub(crate) type Attempts = BTreeMap<String, u32>;

/// A `postStart` hook that has not succeeded. Its container does not count as started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PostStart {
    Running,
    Failed,
}

/// What probes have found about one run of a container.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ProbeResult {
    pub(crate) started: bool,
    pub(crate) ready: bool,
    /// A liveness or startup probe has failed for good.
    pub(crate) failed: Option<ProbeFailure>,
}

/// The failure that ends a container.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ProbeFailure {
    pub(crate) kind: ProbeKind,
    /// `terminationGracePeriodSeconds` of the probe.
    pub(crate) grace_s: Option<i64>,
}

/// A pod as it should be and as it is.
pub(crate) struct View<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) now: Timestamp,
    /// Since when the pod is this node's.
    pub(crate) start_time: Timestamp,
    /// The pod was deleted, or is no longer this node's.
    pub(crate) terminating: bool,
    /// The API has it no more: nobody waits for its end.
    pub(crate) removed: bool,
    /// Whether the sandbox lives.
    pub(crate) alive: bool,
    /// After a failure to make the sandbox: when to try again.
    pub(crate) sandbox_retry_at: Option<Timestamp>,
    /// Every known run of every container.
    pub(crate) containers: &'a [ContainerState],
    /// By container name.
    pub(crate) waits: &'a BTreeMap<String, Wait>,
    /// By id of the containers that were asked to stop, how many seconds they were given.
    pub(crate) stopping: &'a BTreeMap<String, i64>,
    /// The runs up to these attempts must give way, because a rule has restarted all containers.
    pub(crate) superseded: &'a Attempts,
    /// By container id.
    pub(crate) post_starts: &'a BTreeMap<String, PostStart>,
    /// By container id; absent for containers without probes.
    pub(crate) probe_results: &'a BTreeMap<String, ProbeResult>,
    /// Why the node cannot keep the pod.
    pub(crate) evicted: Option<&'a Failure>,
    /// The resources that the node has granted.
    pub(crate) sizes: &'a Sizes,
}

impl View<'_> {
    /// The pod's containers with their roles, in the order they start.
    pub(crate) fn roles(&self) -> impl Iterator<Item = (Role, &Container)> {
        roles(self.pod)
    }

    /// The latest run of a container.
    pub(crate) fn latest(&self, name: &str) -> Option<&ContainerState> {
        latest(self.containers, name)
    }

    /// The run before the latest.
    pub(crate) fn previous(&self, name: &str) -> Option<&ContainerState> {
        let latest = self.latest(name)?.record.attempt;
        self.containers
            .iter()
            .filter(|state| state.record.name == name && state.record.attempt < latest)
            .max_by_key(|state| state.record.attempt)
    }

    /// What is known of a run. One that has probes and was not probed yet is not taken to have passed them.
    pub(crate) fn probe_result(&self, state: &ContainerState) -> ProbeResult {
        let known = self.probe_results.get(&state.record.id).cloned();
        known.unwrap_or_else(|| {
            let mut roles = self.roles();
            let spec = roles.find(|(_, container)| container.name == state.record.name);
            ProbeResult {
                started: spec.is_none_or(|(_, container)| container.startup_probe.is_none()),
                ready: spec.is_none_or(|(_, container)| container.readiness_probe.is_none()),
                failed: None,
            }
        })
    }

    /// Whether a run must give way to one with another image or other resources, whatever its restart policy says.
    pub(crate) fn replaces(&self, run: &ContainerState) -> bool {
        self.sizes.replaces(run) || self.has_new_image(run)
    }

    pub(crate) fn has_new_image(&self, run: &ContainerState) -> bool {
        let mut lasting = self.roles().filter(|(role, _)| *role != Role::Init);
        let spec = lasting.find(|(_, container)| container.name == run.record.name);
        let image = spec.and_then(|(_, container)| container.image.as_ref());
        self.alive && image.is_some_and(|image| *image != run.record.image)
    }

    /// Whether a `RestartAllContainers` has come after the run's creation.
    pub(crate) fn is_superseded(&self, run: &ContainerState) -> bool {
        let last = self.superseded.get(&run.record.name);
        last.is_some_and(|last| run.record.attempt <= *last)
    }

    /// Whether a run belongs to the pod's present start: to this sandbox, and after the last `RestartAllContainers`.
    pub(crate) fn is_current(&self, run: &ContainerState) -> bool {
        !run.record.is_of_earlier_sandbox && !self.is_superseded(run)
    }

    /// The runs that a `RestartAllContainers` has yet to end. It leaves ephemeral containers alone.
    pub(crate) fn ending_for_restart(&self) -> impl Iterator<Item = &ContainerState> {
        let runs = self
            .roles()
            .filter_map(|(_, container)| self.latest(&container.name));
        runs.filter(|run| self.is_superseded(run) && !matches!(run.phase, Phase::Exited(_)))
    }

    /// Whether one of the pod's own containers has a [current](Self::is_current) run. Its init containers are done then.
    pub(crate) fn has_begun(&self) -> bool {
        let main = self.roles().filter(|(role, _)| *role == Role::Main);
        let mut runs = main.filter_map(|(_, container)| self.latest(&container.name));
        runs.any(|run| self.is_current(run))
    }

    /// Whether a run is being created, or has yet to pass its `postStart` hook.
    pub(crate) fn is_starting(&self, run: &ContainerState) -> bool {
        run.phase == Phase::Creating || self.post_starts.contains_key(&run.record.id)
    }

    /// The probes' results of the container's latest run, if that runs and has passed its `postStart` hook.
    pub(crate) fn running(&self, name: &str) -> Option<ProbeResult> {
        let run = self.latest(name)?;
        let runs = matches!(run.phase, Phase::Running { .. }) && !self.is_starting(run);
        runs.then(|| self.probe_result(run))
    }

    /// Whether the container is [running](Self::running) and has passed its startup probe.
    pub(crate) fn has_started(&self, name: &str) -> bool {
        self.running(name).is_some_and(|result| result.started)
    }
}

/// The latest run of a container.
pub(crate) fn latest<'a>(runs: &'a [ContainerState], name: &str) -> Option<&'a ContainerState> {
    let own = runs.iter().filter(|state| state.record.name == name);
    own.max_by_key(|state| state.record.attempt)
}

/// The wait after one of `delay_s` seconds.
pub(crate) fn next_backoff_s(delay_s: u32) -> u32 {
    BACK_OFF.next(Duration::from_secs(delay_s.into())).as_secs() as u32
}
