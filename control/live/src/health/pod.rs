//! A pod's health. A list reads every pod, so it decodes only these fields instead of a whole `Value`.

use fairlead_api::object;
use memchr::memmem;
use serde::{Deserialize, de::DeserializeOwned};

use super::Health;
use crate::{metadata::Metadata, protocol::State};

pub(crate) struct Pod {
    pub(crate) metadata: Metadata,
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    phase: String,
    reason: String,
    message: String,
    conditions: Vec<Condition>,
    init_container_statuses: Vec<Container>,
    container_statuses: Vec<Container>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    reason: String,
    message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    name: String,
    state: ContainerState,
    last_state: ContainerState,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerState {
    waiting: Option<Cause>,
    terminated: Option<Cause>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Cause {
    reason: String,
    message: String,
    exit_code: i64,
}

impl Pod {
    /// Jumps over `managedFields` and `spec`, which are most of a pod's bytes. Quotes inside strings are escaped, and
    /// no other object in a pod is called `status`. The API has validated a stored pod, so decoding cannot fail.
    pub(crate) fn decode(stored: &[u8]) -> Self {
        let pod = object::without_managed_fields(stored);
        let pod = str::from_utf8(&pod).unwrap_or_default();
        Self {
            metadata: first_object(pod, r#""metadata":{"#).unwrap_or_default(),
            status: first_object(pod, r#""status":{"#).unwrap_or_default(),
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }

    pub(crate) fn health(&self) -> Health {
        let status = &self.status;
        let containers =
            || (status.init_container_statuses.iter()).chain(&status.container_statuses);
        if status.phase == "Succeeded" {
            return Health::new(State::Done, "Completed");
        }
        if self.metadata.deletion_timestamp.is_some() && !self.has_ended() {
            return Health::terminating();
        }
        if status.phase == "Failed" && !status.reason.is_empty() {
            return Health::new(State::Failing, &status.reason).with_error(&status.message);
        }
        if let Some(failure) = containers().find_map(Container::failure) {
            return failure;
        }
        if status.phase == "Failed" {
            return Health::new(State::Failing, "Failed").with_error(&status.message);
        }
        let condition = |kind: &str| status.conditions.iter().find(|one| one.kind == kind);
        let unscheduled = condition("PodScheduled").filter(|one| one.status == "False");
        let health = match (unscheduled, condition("Ready")) {
            (Some(told), _) if told.reason == "SchedulingGated" => {
                Health::new(State::Progressing, &told.reason).waiting_for("its scheduling gates")
            }
            (Some(told), _) => {
                return Health::new(State::Failing, "Unschedulable").with_error(&told.message);
            }
            (None, Some(ready)) if ready.status == "True" => Health::new(State::Ok, "Running"),
            (None, ready) if status.phase == "Running" => {
                Health::new(State::Progressing, "NotReady")
                    .waiting_for(ready.map_or("", |ready| ready.message.as_str()))
            }
            (None, _) => {
                let cause = containers().find_map(|one| one.state.waiting.as_ref());
                let cause = cause.filter(|cause| !cause.reason.is_empty());
                cause.map_or_else(
                    || Health::new(State::Progressing, "Pending"),
                    |cause| {
                        Health::new(State::Progressing, &cause.reason).waiting_for(&cause.message)
                    },
                )
            }
        };
        let last_error = containers().find_map(|one| one.exit(&one.last_state));
        health.with_error(&last_error.unwrap_or_default())
    }
}

impl Container {
    fn failure(&self) -> Option<Health> {
        if let Some(error) = self.exit(&self.state) {
            let told = self.state.terminated.as_ref().map(|it| it.reason.as_str());
            let reason = told.filter(|reason| !reason.is_empty()).unwrap_or("Error");
            return Some(Health::new(State::Failing, reason).with_error(&error));
        }
        let cause = self.state.waiting.as_ref()?;
        let reason = cause.reason.as_str();
        if matches!(reason, "" | "ContainerCreating" | "PodInitializing") {
            return None;
        }
        // The message of a back-off names only the pause.
        let crash = self
            .exit(&self.last_state)
            .filter(|_| reason == "CrashLoopBackOff");
        let told = if cause.message.is_empty() {
            reason
        } else {
            cause.message.as_str()
        };
        let error = crash.unwrap_or_else(|| format!("container {}: {told}", self.name));
        Some(Health::new(State::Failing, reason).with_error(&error))
    }

    /// Describes an exit with a code other than 0.
    fn exit(&self, state: &ContainerState) -> Option<String> {
        let cause = state.terminated.as_ref().filter(|it| it.exit_code != 0)?;
        let mut error = format!(
            "container {} exited with code {}",
            self.name, cause.exit_code
        );
        for detail in [&cause.reason, &cause.message] {
            if !matches!(detail.as_str(), "" | "Error") {
                error.extend([": ", detail.as_str()]);
            }
        }
        Some(error)
    }
}

/// Decodes the first object that follows `opening`, which is its key, a colon and its brace.
fn first_object<T: DeserializeOwned>(json: &str, opening: &str) -> Option<T> {
    let brace = memmem::find(json.as_bytes(), opening.as_bytes())? + opening.len() - 1;
    T::deserialize(&mut serde_json::Deserializer::from_str(&json[brace..])).ok()
}
