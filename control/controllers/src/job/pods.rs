//! Builds a Job's pods, and reads their state.

use fairlead_api::BackOff;
use fairlead_objects::{Object, annotation, pod_state};
use jiff::Timestamp;
use k8s_openapi::api::{
    batch::v1::{Job, JobSpec},
    core::v1::{ContainerStatus, EnvVar, EnvVarSource, ObjectFieldSelector, Pod},
};

use crate::workload::{after, created, pod_of};

const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// Leaves room for the random suffix in a name of 63 bytes.
const PREFIX_BYTES_MAX: usize = 58;
const BACK_OFF: BackOff = BackOff::from_secs(10, 600);

/// How often the earlier pods of an index have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Failures {
    pub(super) counted: i32,
    /// By a rule of the failure policy.
    pub(super) ignored: i32,
}

impl Failures {
    pub(super) fn before(pod: &Pod) -> Self {
        let [counted, ignored] =
            [FAILURES, IGNORED_FAILURES].map(|key| number(pod, key).unwrap_or(0));
        Self { counted, ignored }
    }

    pub(super) fn total(self) -> i32 {
        self.counted.saturating_add(self.ignored)
    }
}

/// Whether the pod has the finalizer that keeps it until it is counted.
pub(super) fn is_tracked(pod: &Pod) -> bool {
    pod.metadata
        .finalizers
        .iter()
        .flatten()
        .any(|name| name == FINALIZER)
}

pub(super) fn track(pod: &mut Pod) {
    if !is_tracked(pod) && !pod.is_terminating() {
        pod.metadata
            .finalizers
            .get_or_insert_default()
            .push(FINALIZER.to_owned());
    }
}

pub(super) fn untrack(pod: &mut Pod) {
    let mut names = pod.metadata.finalizers.take().unwrap_or_default();
    names.retain(|name| name != FINALIZER);
    pod.metadata.finalizers = (!names.is_empty()).then_some(names);
}

/// The pod's completion index, if it has one below `completions`.
pub(super) fn index(pod: &Pod, completions: i32) -> Option<i32> {
    number(pod, INDEX).filter(|index| *index < completions)
}

pub(super) fn has_succeeded(pod: &Pod) -> bool {
    pod_state::phase(pod) == "Succeeded"
}

/// Whether the pod is deleted and may still run. Once its grace period is 0, no node reports on it any more.
pub(super) fn is_stopping(pod: &Pod) -> bool {
    pod.is_terminating()
        && !pod_state::has_ended(pod)
        && pod.metadata.deletion_grace_period_seconds != Some(0)
}

/// Whether a replacement has to wait until its predecessor has stopped.
pub(super) fn replaces_only_failed(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed") || spec.pod_failure_policy.is_some()
}

pub(super) fn has_failed(pod: &Pod, spec: &JobSpec) -> bool {
    !(pod_state::is_active(pod)
        || has_succeeded(pod)
        || (is_stopping(pod) && replaces_only_failed(spec)))
}

/// The statuses of the containers, then those of the init containers.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod
        .status
        .iter()
        .flat_map(|status| [&status.container_statuses, &status.init_container_statuses]);
    lists.flatten().flatten()
}

/// When the pod ended, as well as its status tells.
pub(super) fn ended_at(pod: &Pod) -> Timestamp {
    let ends = containers(pod).filter_map(|container| {
        container
            .state
            .as_ref()?
            .terminated
            .as_ref()?
            .finished_at
            .as_ref()
    });
    let unready = pod_state::condition(pod, "Ready").filter(|ready| ready.status == "False");
    let stopped = ends
        .max()
        .filter(|_| pod_state::has_ended(pod) && !containers(pod).any(is_running));
    let end = stopped.or_else(|| unready?.last_transition_time.as_ref());
    let deleted = pod.metadata.deletion_timestamp.as_ref().map(|deadline| {
        let grace_s = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
        after(deadline.0, grace_s.saturating_neg())
    });
    end.map(|time| time.0)
        .or(deleted)
        .unwrap_or_else(|| created(pod))
}

fn is_running(container: &ContainerStatus) -> bool {
    container
        .state
        .as_ref()
        .is_some_and(|state| state.running.is_some())
}

/// When the next pod may start, after `failures` failures in a row that ended at `last`.
pub(super) fn retry_at(last: Timestamp, failures: i32) -> Timestamp {
    let pause = BACK_OFF.after(failures.try_into().unwrap_or(0));
    after(last, pause.as_secs() as i64)
}

/// A pod of a Job without indexes.
pub(super) fn new(job: &Job, spec: &JobSpec) -> Pod {
    let mut pod = pod_of(job, &spec.template);
    track(&mut pod);
    pod
}

/// The pod for an index. `failures` is given if the Job has a back-off limit per index.
pub(super) fn for_index(job: &Job, spec: &JobSpec, index: i32, failures: Option<Failures>) -> Pod {
    let mut pod = new(job, spec);
    let (name, suffix) = (job.object_name().name, format!("-{index}-"));
    let prefix = &name[..name.floor_char_boundary(PREFIX_BYTES_MAX - suffix.len())];
    pod.metadata.generate_name = Some(format!("{prefix}{suffix}"));
    pod.metadata
        .labels
        .get_or_insert_default()
        .insert(INDEX.to_owned(), index.to_string());
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(INDEX.to_owned(), index.to_string());
    if let Some(Failures { counted, ignored }) = failures {
        annotations.insert(FAILURES.to_owned(), counted.to_string());
        annotations
            .extend((ignored > 0).then(|| (IGNORED_FAILURES.to_owned(), ignored.to_string())));
    }
    let pod_spec = pod.spec.get_or_insert_default();
    pod_spec.hostname = Some(format!("{name}-{index}"));
    for container in pod_spec
        .init_containers
        .iter_mut()
        .flatten()
        .chain(&mut pod_spec.containers)
    {
        let variables = container.env.get_or_insert_default();
        if variables
            .iter()
            .all(|variable| variable.name != INDEX_VARIABLE)
        {
            let label = ObjectFieldSelector {
                api_version: None,
                field_path: format!("metadata.labels['{INDEX}']"),
            };
            variables.push(EnvVar {
                name: INDEX_VARIABLE.to_owned(),
                value: None,
                value_from: Some(EnvVarSource {
                    field_ref: Some(label),
                    ..EnvVarSource::default()
                }),
            });
        }
    }
    pod
}

fn number(pod: &Pod, key: &str) -> Option<i32> {
    annotation(pod, key)?
        .parse()
        .ok()
        .filter(|number| *number >= 0)
}
