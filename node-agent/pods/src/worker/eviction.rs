//! Why a pod must fail, and the check of its disk usage against `emptyDir.sizeLimit` and the limits of
//! `ephemeral-storage`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_api::footprint::{self, Side};
use fairlead_api::quantity::Quantity;
use fairlead_podspec::{is_critical, roles};
use fairlead_runtime::PodState;
use fairlead_shim::protocol::{ContainerState, Phase};
use fairlead_volumes::{empty_dir_path, is_in_memory};
use futures::FutureExt as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{Semaphore, oneshot};

use super::{Context, Desired, admission};
use crate::logs::record::disk_bytes;
use crate::pod::Failure;
use crate::written;

/// Time between two looks, as with kubelet's eviction manager.
const PERIOD: SignedDuration = SignedDuration::from_secs(10);

/// A limit, and what counts towards it.
#[derive(Debug, PartialEq, Eq)]
struct Limit {
    paths: Vec<PathBuf>,
    /// The logs of the runs that the runtime has. Kept logs of earlier runs count towards no pod's limit.
    logs: Vec<PathBuf>,
    bytes: u64,
    /// What is said of a pod that is beyond it.
    message: String,
}

/// Whether the node has given up the pod.
pub(super) struct Eviction {
    /// Why it must fail. A pod does not come back from that.
    pub(super) failure: Option<Failure>,
    usage_check_at: Timestamp,
    /// Yields the message of an exceeded limit. The pod decides how long that takes, so no step waits for it.
    /// Dropping it ends the check.
    check: Option<oneshot::Receiver<String>>,
}

impl Eviction {
    pub(super) fn new(pod: &Pod) -> Self {
        Self {
            failure: known_eviction(pod),
            usage_check_at: Timestamp::now(),
            check: None,
        }
    }

    /// Whether the pod fails for its own overuse, or for a shortage of the node.
    pub(super) fn is_evicted(&self) -> bool {
        let failure = self.failure.as_ref();
        failure.is_some_and(|failure| failure.reason == Failure::EVICTED)
    }

    /// Frees the disk space of an evicted pod whose sandbox has stopped. The logs stay.
    pub(super) async fn free_disk(&self, cx: &Context, pod: &Arc<Pod>) {
        if self.is_evicted() {
            let (pod, dir) = (Arc::clone(pod), cx.data_dir());
            let _panicked = tokio::task::spawn_blocking(move || written::free(&pod, &dir)).await;
        }
    }

    /// Begins a check if one is due. Returns the time of the next one, unless one runs.
    pub(super) fn check_usage(
        &mut self,
        cx: &Context,
        desired: &Desired,
        state: &PodState,
    ) -> Option<Timestamp> {
        let is_spared = desired.terminating && is_critical(&desired.pod);
        if is_spared || !state.alive || self.failure.is_some() {
            self.check = None;
            return None;
        }
        // A busy worker may never come to wait for it.
        self.next_verdict().now_or_never();
        if self.check.is_some() || self.failure.is_some() {
            return None;
        }
        let limits = limits(&desired.pod, &cx.files_dir(), &state.containers);
        if limits.is_empty() {
            return None;
        }
        if Timestamp::now() < self.usage_check_at {
            return Some(self.usage_check_at);
        }
        let turns = desired
            .is_of_tenant()
            .then(|| cx.shared.walk_turns.of(&cx.namespace, 1));
        self.check = Some(begin_check(limits, turns));
        None
    }

    /// Waits for the running check, and evicts the pod if it has written too much. `None` if no check runs.
    /// Cancelling it loses nothing.
    pub(super) async fn next_verdict(&mut self) -> Option<()> {
        if let Ok(message) = self.check.as_mut()?.await {
            self.failure.get_or_insert(Failure::overuse(message));
        }
        self.check = None;
        self.usage_check_at = Timestamp::now() + PERIOD;
        Some(())
    }
}

/// The channel closes without a message if no limit is exceeded.
fn begin_check(limits: Vec<Limit>, turns: Option<Arc<Semaphore>>) -> oneshot::Receiver<String> {
    let (mut sender, receiver) = oneshot::channel::<String>();
    tokio::spawn(async move {
        let turn = match turns {
            Some(turns) => tokio::select! {
                turn = turns.acquire_owned() => turn.ok(),
                () = sender.closed() => return,
            },
            None => None,
        };
        tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let exceeded = limits.into_iter().find(|limit| {
                let used = limit
                    .paths
                    .iter()
                    .map(|path| fairlead_usage::tree_bytes(path, || !sender.is_closed()));
                let logs = limit.logs.iter().map(|path| disk_bytes(path));
                used.chain(logs).sum::<u64>() > limit.bytes
            });
            if let Some(limit) = exceeded {
                // Nobody receives it if the pod has stopped.
                let _ = sender.send(limit.message);
            }
        });
    });
    receiver
}

/// Why the API says that the pod was evicted or rejected, if it does.
fn known_eviction(pod: &Pod) -> Option<Failure> {
    let status = pod.status.as_ref()?;
    let mut reasons = [Failure::EVICTED, Failure::TERMINATED]
        .into_iter()
        .chain(admission::reasons());
    let reason = reasons.find(|reason| status.reason.as_deref() == Some(reason))?;
    let message = status.message.clone().unwrap_or_default();
    Some(Failure::reported(reason, message))
}

fn limits(pod: &Pod, files_dir: &Path, containers: &[ContainerState]) -> Vec<Limit> {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    let volumes = volumes.filter_map(|volume| {
        let limit = volume.empty_dir.as_ref()?.size_limit.as_ref()?;
        let bytes = Quantity::from_field(limit)?
            .value()
            .try_into()
            .ok()
            .filter(|bytes| *bytes > 0)?;
        (!is_in_memory(volume)).then(|| Limit {
            paths: vec![empty_dir_path(files_dir, &volume.name)],
            logs: Vec::new(),
            bytes,
            message: format!(
                "Usage of EmptyDir volume {:?} exceeds the limit {:?}.",
                volume.name, limit.0
            ),
        })
    });
    // The image's volumes are copied while a container is being created.
    let running = containers
        .iter()
        .filter(|container| !matches!(container.phase, Phase::Exited(_)));
    let running = running.filter_map(|state| {
        let record = &state.record;
        let (_, container) = roles(pod).find(|(_, container)| container.name == record.name)?;
        let limits = container.resources.as_ref()?.limits.as_ref()?;
        let limit = limits.get("ephemeral-storage")?;
        let bytes = Quantity::from_field(limit)?
            .value()
            .try_into()
            .ok()
            .filter(|bytes| *bytes > 0)?;
        let runs = containers
            .iter()
            .filter(|run| run.record.name == record.name);
        Some(Limit {
            paths: vec![record.writable_dir.clone()],
            logs: runs.map(|run| run.record.log_path.clone()).collect(),
            bytes,
            message: format!(
                "Container {} exceeded its local ephemeral storage limit {:?}.",
                record.name, limit.0
            ),
        })
    });
    let whole = limit_of_pod(pod, files_dir, containers);
    volumes.chain(running).chain(whole).collect()
}

/// The total of the containers' limits, which also covers the `emptyDir`s. It counts nothing that kubelet does not.
fn limit_of_pod(pod: &Pod, files_dir: &Path, containers: &[ContainerState]) -> Option<Limit> {
    const RESOURCE: &str = "ephemeral-storage";
    let total = footprint::of(&footprint::total_desired(pod, Side::Limits), RESOURCE);
    if total <= Quantity::ZERO || is_critical(pod) {
        return None;
    }
    let total = total + footprint::of(&footprint::overhead(pod), RESOURCE);
    let running = containers
        .iter()
        .filter(|run| matches!(run.phase, Phase::Running { .. }));
    let mut paths = written::empty_dirs(pod, files_dir);
    paths.push(files_dir.join("hosts"));
    paths.extend(running.clone().map(|run| run.record.upper_dir()));
    Some(Limit {
        paths,
        logs: running.map(|run| run.record.log_path.clone()).collect(),
        bytes: total.value().try_into().ok()?,
        message: format!(
            "Pod ephemeral local storage usage exceeds the total limit of containers {total}."
        ),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_disks_are_limited_here() {
        let pod: Pod = serde_json::from_value(json!({"spec": {
            "containers": [],
            "volumes": [
                {"name": "disk", "emptyDir": {"sizeLimit": "1Mi"}},
                {"name": "memory", "emptyDir": {"sizeLimit": "1Mi", "medium": "Memory"}},
                {"name": "free", "emptyDir": {}},
            ],
        }}))
        .unwrap();
        let limits = limits(&pod, Path::new("/d"), &[]);
        assert_eq!(limits.len(), 1);
        assert_eq!(
            (limits[0].bytes, &*limits[0].paths),
            (
                1 << 20,
                &["/d/volumes/kubernetes.io~empty-dir/disk".into()][..]
            )
        );
        assert!(
            limits[0]
                .message
                .contains(r#"volume "disk" exceeds the limit "1Mi""#)
        );
    }
}
