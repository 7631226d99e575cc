//! Learns what a runtime's containers do, by listing them every second.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::time::Duration;

use fairlead_shim::log_file::{self, Rotation};
use fairlead_shim::protocol::{ContainerRecord, ContainerState, CriNames, Exit, Phase};
use jiff::Timestamp;
use k8s_cri::v1 as cri;
use serde_json::Value;
use tokio::sync::{Mutex, Notify, watch};

use super::config::{RECORD_ANNOTATION, UID_LABEL};
use super::{CriRuntime, READY_FILE};
use crate::{PodState, RuntimeError};

const LIST_PERIOD: Duration = Duration::from_secs(1);

/// Ends the pause between two lists.
pub(super) static HURRY: Notify = Notify::const_new();

/// Sandboxes and their containers.
pub(super) type Listing = (Vec<cri::PodSandbox>, Vec<cri::Container>);

/// One pod.
#[derive(Default)]
pub(super) struct Tracked {
    state: watch::Sender<PodState>,
    /// Held during a refresh, so that an older response cannot replace a newer one.
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The states of its sandboxes and containers, by id.
    states: BTreeMap<String, i32>,
    /// The newest sandbox: its id and its attempt.
    sandbox: (String, u32),
}

impl Tracked {
    pub(super) fn subscribe(&self) -> watch::Receiver<PodState> {
        self.state.subscribe()
    }

    pub(super) async fn sandbox(&self) -> (String, u32) {
        self.seen.lock().await.sandbox.clone()
    }

    pub(super) fn record(&self, id: &str) -> Option<ContainerRecord> {
        let state = self.state.borrow();
        state
            .containers
            .iter()
            .map(|run| &run.record)
            .find(|record| record.id == id)
            .cloned()
    }

    /// The runtime's id of a run.
    pub(super) fn id_of(&self, id: &str) -> Option<String> {
        self.record(id).map(|record| runtimes_id(&record))
    }

    /// Whether containers still run although their sandbox has died.
    pub(super) fn has_orphans(&self) -> bool {
        let state = self.state.borrow();
        !state.alive
            && state
                .containers
                .iter()
                .any(|run| !matches!(run.phase, Phase::Exited(_)))
    }
}

impl CriRuntime {
    /// Keeps the pods' states up to date, and rotates their logs. Never returns.
    pub(crate) async fn follow(&self) {
        loop {
            let _on_time = tokio::time::timeout(LIST_PERIOD, HURRY.notified()).await;
            let pods = self.pods().clone();
            if pods.is_empty() {
                continue;
            }
            let uids = Vec::from_iter(pods.keys().cloned());
            let list = move |uid: Option<String>| async move { self.list(uid.as_deref()).await };
            let listed = states_by_pod(uids, list).await;
            for (uid, tracked) in pods {
                // While the daemon is away, its containers run on.
                let Some(listed) = listed.get(&uid) else {
                    continue;
                };
                let is_current = tracked.seen.lock().await.states == *listed;
                if !is_current
                    && self.pods().contains_key(&uid)
                    && let Err(error) = self.refresh(&uid).await
                {
                    tracing::warn!(uid, %error, "cannot learn the pod's state");
                }
                self.rotate_logs(&tracked).await;
            }
        }
    }

    /// What the runtime has of one pod, or of all.
    pub(super) async fn list(&self, uid: Option<&str>) -> Result<Listing, RuntimeError> {
        let filter = Some(cri::PodSandboxFilter {
            label_selector: selector(uid),
            ..Default::default()
        });
        let request = cri::ListPodSandboxRequest { filter };
        let sandboxes = self
            .call("list sandboxes", self.client().list_pod_sandbox(request))
            .await?;
        Ok((sandboxes.items, self.list_containers(uid).await?))
    }

    /// The containers of one pod, or of all.
    pub(super) async fn list_containers(
        &self,
        uid: Option<&str>,
    ) -> Result<Vec<cri::Container>, RuntimeError> {
        let filter = Some(cri::ContainerFilter {
            label_selector: selector(uid),
            ..Default::default()
        });
        let request = cri::ListContainersRequest { filter };
        let containers = self
            .call("list containers", self.client().list_containers(request))
            .await?;
        Ok(containers.containers)
    }

    /// Publishes a pod's present state.
    pub(super) async fn refresh(&self, uid: &str) -> Result<(), RuntimeError> {
        let tracked = self.tracked(uid);
        let mut seen = tracked.seen.lock().await;
        let listing = self.list(Some(uid)).await?;
        let sandbox = newest(&listing.0);
        let is_in_slice = self.config.pod_slice_mark(uid).exists();
        let mut containers = Vec::new();
        for container in &listing.1 {
            let mut run = self.inspect(&container.id, is_in_slice).await?;
            if let Some(run) = &mut run {
                run.record.is_of_earlier_sandbox =
                    sandbox.is_none_or(|it| it.id != container.pod_sandbox_id);
            }
            containers.extend(run);
        }
        containers.sort_by_key(|run| (run.record.created_at, run.record.attempt));
        let is_complete = self.config.pod_run_dir(uid).join(READY_FILE).exists();
        let now = PodState {
            alive: is_complete && sandbox.is_some_and(is_ready),
            containers,
        };
        let attempt = |it: &cri::PodSandbox| it.metadata.as_ref().map_or(0, |it| it.attempt);
        *seen = Seen {
            states: states(&listing, uid),
            sandbox: sandbox
                .map(|it| (it.id.clone(), attempt(it)))
                .unwrap_or_default(),
        };
        tracked
            .state
            .send_if_modified(|state| std::mem::replace(state, now.clone()) != now);
        Ok(())
    }

    /// `None` for a container that is not the agent's, or has not started.
    async fn inspect(
        &self,
        id: &str,
        is_in_slice: bool,
    ) -> Result<Option<ContainerState>, RuntimeError> {
        let version = async || {
            let request = cri::VersionRequest::default();
            let response = self
                .call("tell its version", self.client().version(request))
                .await;
            response.map(|version| version.runtime_name)
        };
        let scheme = self.scheme.get_or_try_init(version).await?;
        let request = cri::ContainerStatusRequest {
            container_id: id.to_owned(),
            verbose: true,
        };
        let response = self
            .call(
                "describe the container",
                self.client().container_status(request),
            )
            .await?;
        let status = response.status.unwrap_or_default();
        let record = status.annotations.get(RECORD_ANNOTATION);
        let Some(mut record): Option<ContainerRecord> =
            record.and_then(|json| serde_json::from_str(json).ok())
        else {
            return Ok(None);
        };
        let info: Option<Value> = response
            .info
            .get("info")
            .and_then(|json| serde_json::from_str(json).ok());
        let mut info = info.unwrap_or_default();
        let pid = info["pid"].as_i64().and_then(|pid| pid.try_into().ok());
        let user = info.pointer_mut("/runtimeSpec/process/user");
        record.user = user.and_then(|user| serde_json::from_value(user.take()).ok());
        record.cri_names = Some(CriNames {
            url: format!("{scheme}://{id}"),
            group: match (scheme.as_str(), is_in_slice) {
                ("cri-o", false) => format!("crio-{id}"),
                ("cri-o", true) => format!("crio-{id}.scope"),
                (_, false) => id.to_owned(),
                (_, true) => format!("cri-containerd-{id}.scope"),
            },
        });
        Ok(phase(&status, pid.unwrap_or(0)).map(|phase| ContainerState { record, phase }))
    }

    async fn rotate_logs(&self, tracked: &Tracked) {
        let (rotation, runs) = (
            Rotation::default(),
            tracked.state.borrow().containers.clone(),
        );
        for ContainerState { record, .. } in runs
            .iter()
            .filter(|run| matches!(run.phase, Phase::Running { .. }))
        {
            let needs_new_file = match fs::metadata(&record.log_path) {
                Ok(file) => {
                    file.len() > rotation.file_bytes_max
                        && log_file::move_away(&record.log_path, rotation).is_ok()
                }
                // The last request to reopen it has failed.
                Err(_) => true,
            };
            let request = cri::ReopenContainerLogRequest {
                container_id: runtimes_id(record),
            };
            if needs_new_file
                && let Err(error) = self
                    .call(
                        "reopen the log",
                        self.client().reopen_container_log(request),
                    )
                    .await
            {
                tracing::debug!(%error, "the next list tries again");
            }
        }
    }
}

pub(super) fn newest(sandboxes: &[cri::PodSandbox]) -> Option<&cri::PodSandbox> {
    sandboxes
        .iter()
        .max_by_key(|it| it.metadata.as_ref().map(|it| it.attempt))
}

pub(super) fn is_ready(sandbox: &cri::PodSandbox) -> bool {
    sandbox.state() == cri::PodSandboxState::SandboxReady
}

pub(super) fn runtimes_id(record: &ContainerRecord) -> String {
    let url = record.url();
    url.rsplit('/').next().unwrap_or_default().to_owned()
}

fn selector(uid: Option<&str>) -> HashMap<String, String> {
    HashMap::from_iter(uid.map(|uid| (UID_LABEL.to_owned(), uid.to_owned())))
}

/// The [`states`] of those pods that can be listed. Some pods' labels and annotations can make the list of all too large
/// for one message, so each pod is then listed alone.
async fn states_by_pod<F: Future<Output = Result<Listing, RuntimeError>>>(
    uids: Vec<String>,
    list: impl Fn(Option<String>) -> F,
) -> BTreeMap<String, BTreeMap<String, i32>> {
    let all = list(None).await;
    let mut by_pod = BTreeMap::new();
    for uid in uids {
        if let Ok(all) = &all {
            by_pod.insert(uid.clone(), states(all, &uid));
        } else if let Ok(own) = list(Some(uid.clone())).await {
            by_pod.insert(uid.clone(), states(&own, &uid));
        }
    }
    by_pod
}

fn states((sandboxes, containers): &Listing, uid: &str) -> BTreeMap<String, i32> {
    let sandboxes = sandboxes.iter().map(|it| (&it.labels, &it.id, it.state));
    let containers = containers.iter().map(|it| (&it.labels, &it.id, it.state));
    let own = sandboxes
        .chain(containers)
        .filter(|(labels, ..)| labels.get(UID_LABEL).is_some_and(|own| own == uid));
    own.map(|(_, id, state)| (id.clone(), state)).collect()
}

fn phase(status: &cri::ContainerStatus, pid: i32) -> Option<Phase> {
    let time = |ns: i64| {
        Timestamp::from_nanosecond(ns.into())
            .ok()
            .filter(|_| ns > 0)
    };
    let is_unknown = match status.state() {
        cri::ContainerState::ContainerCreated => return None,
        cri::ContainerState::ContainerRunning => {
            let started_at = time(status.started_at).unwrap_or_default();
            return Some(Phase::Running { pid, started_at });
        }
        state => state == cri::ContainerState::ContainerUnknown,
    };
    let reason = if is_unknown {
        "ContainerStatusUnknown"
    } else {
        &status.reason
    };
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Some(Phase::Exited(Exit {
        started_at: time(status.started_at),
        finished_at: time(status.finished_at)
            .or(time(status.created_at))
            .unwrap_or_default(),
        code: if is_unknown { 137 } else { status.exit_code },
        signal: None,
        oom_killed: reason == "OOMKilled",
        message: text(&status.message),
        reason: text(reason),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn exit_is_noticed_although_another_pod_makes_the_list_too_large() {
        let exited = i32::from(cri::ContainerState::ContainerExited);
        let list = move |uid: Option<String>| async move {
            if uid.as_deref() != Some("small") {
                return Err(RuntimeError::new("cannot list sandboxes", "too large"));
            }
            let container = cri::Container {
                id: "web".to_owned(),
                labels: selector(uid.as_deref()),
                state: exited,
                ..Default::default()
            };
            Ok((Vec::new(), vec![container]))
        };
        let listed = states_by_pod(vec!["large".to_owned(), "small".to_owned()], list).await;
        assert_eq!(listed["small"]["web"], exited);
        assert!(!listed.contains_key("large"));
    }
}
