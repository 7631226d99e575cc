//! A Trigger's status. It is also the queue of runs, and all that a new leader needs to continue one.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde::{Deserialize, Serialize};

use crate::network::is_default;

/// The last runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TriggerStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The last 20 runs, the newest first.
    #[serde(skip_serializing_if = "is_default")]
    pub runs: Vec<Run>,
    /// The tag that the last poll chose.
    #[serde(skip_serializing_if = "is_default")]
    pub polled_tag: String,
    /// The digest of that tag.
    #[serde(skip_serializing_if = "is_default")]
    pub polled_digest: String,
    /// The last 100 webhook deliveries, each as FINGERPRINT:RUN. The Trigger uses this list to recognise a repeated
    /// delivery.
    #[serde(skip_serializing_if = "is_default")]
    pub deliveries: Vec<String>,
    /// Ready: False if it is suspended, lacks its account or a Secret, or cannot poll.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}

/// One run of a Trigger's actions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerRun", rename_all = "camelCase")]
pub struct Run {
    /// Its number, from 1.
    #[serde(skip_serializing_if = "is_default")]
    pub number: u64,
    /// `Manual`, `Poll`, or the webhook's format.
    #[serde(skip_serializing_if = "is_default")]
    pub cause: String,
    /// The user who started a manual run.
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    /// The values from the webhook, poll or user that started the run. The digest may be added later.
    pub values: Values,
    /// `Queued`, `Running`, `Succeeded`, `Failed`, `RolledBack` or `Skipped`.
    pub result: RunResult,
    /// Why the run is waiting, or why it has its result.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    /// When the run was requested.
    #[serde(skip_serializing_if = "is_default")]
    pub queue_time: Option<Time>,
    /// The start of its first action.
    #[serde(skip_serializing_if = "is_default")]
    pub start_time: Option<Time>,
    /// When the run ended.
    #[serde(skip_serializing_if = "is_default")]
    pub end_time: Option<Time>,
    /// The time from its start to its end.
    #[serde(skip_serializing_if = "is_default")]
    pub duration_seconds: Option<i64>,
    /// The Trigger's generation when the run started.
    #[serde(skip_serializing_if = "is_default")]
    pub generation: Option<i64>,
    /// The actions that the run has begun, in order.
    #[serde(skip_serializing_if = "is_default")]
    pub steps: Vec<Step>,
    /// The workloads, as KIND/NAME, that an action with `all` has yet to change.
    #[serde(skip_serializing_if = "is_default")]
    pub remaining: Vec<String>,
}

/// The subject of a run. Each value may be absent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerValues", rename_all = "camelCase")]
pub struct Values {
    /// A commit's hash.
    #[serde(skip_serializing_if = "is_default")]
    pub commit: String,
    /// A branch's name.
    #[serde(skip_serializing_if = "is_default")]
    pub branch: String,
    /// A tag of git, or of the image.
    #[serde(skip_serializing_if = "is_default")]
    pub tag: String,
    /// The image's digest.
    #[serde(skip_serializing_if = "is_default")]
    pub digest: String,
}

/// One action of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerStep", rename_all = "camelCase")]
pub struct Step {
    /// `Job`, `SetImage` or `Restart`.
    pub action: StepAction,
    /// The kind of the Job or workload.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: String,
    /// Its name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Whether this step belongs to the same action as the step before it.
    #[serde(skip_serializing_if = "is_default")]
    pub continues: bool,
    /// The container whose image is set.
    #[serde(skip_serializing_if = "is_default")]
    pub container: String,
    /// The other containers that get the same image.
    #[serde(skip_serializing_if = "is_default")]
    pub further_containers: Vec<FurtherContainer>,
    /// `Pending`, `Prepared`, `Applied`, `RollingBack`, `Succeeded`, `Failed` or `RolledBack`.
    pub state: StepState,
    /// The start of the action, or of its rollback.
    #[serde(skip_serializing_if = "is_default")]
    pub start_time: Option<Time>,
    /// The step's time limit.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_seconds: i32,
    /// Whether a failed rollout is undone.
    #[serde(skip_serializing_if = "is_default")]
    pub roll_back: bool,
    /// The image, or the time of the last restart, before the action.
    #[serde(skip_serializing_if = "is_default")]
    pub previous: String,
    /// The image, or the time of the restart, after the action.
    #[serde(skip_serializing_if = "is_default")]
    pub wanted: String,
}

/// A container whose image a step sets too.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerFurtherContainer", rename_all = "camelCase")]
pub struct FurtherContainer {
    /// Its name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Its image before the action.
    #[serde(skip_serializing_if = "is_default")]
    pub previous: String,
}

/// The state of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunResult {
    /// It waits for earlier runs.
    #[default]
    Queued,
    /// An action is under way.
    Running,
    /// All actions succeeded.
    Succeeded,
    /// An action failed, and was not undone.
    Failed,
    /// A rollout failed, and the workload runs as before.
    RolledBack,
    /// Newer runs pushed it out of the queue.
    Skipped,
}

/// The kind of an action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepAction {
    /// Runs a Job.
    #[default]
    Job,
    /// Sets a container's image.
    SetImage,
    /// Replaces a workload's pods.
    Restart,
}

/// The progress of an action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepState {
    /// Nothing is changed yet.
    #[default]
    Pending,
    /// The change of the workload is recorded, and may have been made.
    Prepared,
    /// The Job or the rollout is under way.
    Applied,
    /// The change is being undone.
    RollingBack,
    /// It has ended well.
    Succeeded,
    /// It has failed.
    Failed,
    /// It has failed, and is undone.
    RolledBack,
}

impl RunResult {
    /// Whether the run has ended.
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }
}
