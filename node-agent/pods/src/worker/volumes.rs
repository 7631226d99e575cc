//! A pod's volumes and their tokens, from the first mount to the release.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::footprint;
use fairlead_api::storage::volumes;
use fairlead_files::{Tmpfs, is_mount_point};
use fairlead_podspec::PodContext;
use fairlead_runtime::Limits;
use fairlead_volumes::{
    LogVolumes, Renewal, SecretDir, SubPaths, VolumeError, Volumes, is_managed, is_privileged,
    link_volumes, unmount_privileged,
};
use k8s_openapi::api::core::v1::Pod;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{Context, Desired, disk};

/// How long a mount may take before the pod gets an event.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// What a worker knows about its pod's volumes.
pub(super) struct PodVolumes {
    mounting: Mounting,
    pub(super) tokens: Renewal,
    /// Whether the last start of the sandbox failed for a volume. A new object or token may fix that.
    pub(super) has_failed: bool,
}

/// How far the persistent and CSI volumes are. A mount runs in a task of its own, because it may hang.
enum Mounting {
    Idle,
    /// It is never cancelled, so that nothing is mounted after the pod has gone.
    Running(JoinHandle<Result<(), String>>),
    Done,
}

impl PodVolumes {
    pub(super) fn new(cx: &Context, pod: &Pod, is_of_tenant: bool) -> Self {
        let tokens = Renewal::new(pod, &secrets_path(cx));
        Self {
            mounting: Mounting::Idle,
            tokens: if is_of_tenant {
                tokens.for_tenant()
            } else {
                tokens
            },
            has_failed: false,
        }
    }

    /// Starts fetching tokens, which then arrive while the network is set up.
    pub(super) fn begin(&mut self, cx: &Context) {
        self.tokens.begin(&cx.shared.issuer);
        self.has_failed = false;
    }

    /// Mounts the persistent and CSI volumes.
    ///
    /// # Errors
    /// The message of the event `FailedMount`.
    pub(super) async fn mount(&mut self, cx: &Context, desired: &Desired) -> Result<(), String> {
        if matches!(self.mounting, Mounting::Idle) && volumes(&desired.pod).any(is_managed) {
            let (storage, desired) = (Arc::clone(&cx.shared.storage), desired.clone());
            self.mounting = Mounting::Running(tokio::spawn(async move {
                storage.mount(&desired.pod, &desired.objects).await
            }));
        }
        let Mounting::Running(task) = &mut self.mounting else {
            return Ok(());
        };
        let Ok(ended) = timeout(WAIT_MAX, task).await else {
            return Err(
                "Unable to attach or mount volumes: timed out waiting for the condition".to_owned(),
            );
        };
        let mounted = ended.map_err(|error| error.to_string()).flatten();
        self.has_failed = mounted.is_err();
        self.mounting = if mounted.is_ok() {
            Mounting::Done
        } else {
            Mounting::Idle
        };
        mounted
    }

    /// Makes the pod's own volumes. Returns those in memory that the runtime must mount.
    ///
    /// # Errors
    /// The message of the event `FailedMount`.
    pub(super) async fn prepare(
        &mut self,
        cx: &Context,
        desired: &Desired,
        pod_context: &PodContext,
    ) -> Result<Vec<Tmpfs>, String> {
        // A shim that lives on keeps the location that it has started with.
        let is_new = !matches!(cx.runtime.mount_namespace(&cx.uid), Ok(Some(_)));
        if is_new {
            secret_dir(cx).mount(&desired.pod, &cx.files_dir(), desired.is_of_tenant())?;
        }
        let volumes = self.of(cx, desired, pod_context);
        let checked = volumes.check_host_paths(&cx.shared.lookups).await;
        let prepared = cx
            .in_turn(desired, || volumes.prepare())?
            .and(checked)
            .and_then(|()| volumes.memory_volumes(memory_bytes_max(cx, &desired.pod)));
        self.has_failed = prepared.is_err();
        let failed = |error: VolumeError| format!("MountVolume.SetUp failed for {error}");
        let mut in_memory = prepared.map_err(failed)?;
        if is_privileged(&desired.pod) {
            if is_new {
                let mounted = volumes.mount_privileged(&in_memory, &cx.shared.lookups);
                mounted.await.map_err(failed)?;
            }
            in_memory.retain(|tmpfs| !is_mount_point(&tmpfs.path));
        }
        record_tokens(cx, &volumes);
        Ok(in_memory)
    }

    /// Updates the volumes of a running pod. A volume that cannot be updated keeps its content.
    pub(super) fn renew(&self, cx: &Context, desired: &Desired, pod_context: &PodContext) {
        let volumes = self.of(cx, desired, pod_context);
        link(cx, &desired.pod);
        let text = "cannot renew the pod's volumes";
        let Ok(prepared) = cx.in_turn(desired, || volumes.prepare()) else {
            return;
        };
        match prepared {
            Ok(()) => {}
            Err(error @ (VolumeError::Io { .. } | VolumeError::Token { .. })) => {
                tracing::warn!(pod = cx.name, namespace = cx.namespace, %error, "{text}");
            }
            // The pod's owner has removed an object or a key.
            Err(error) => tracing::info!(pod = cx.name, namespace = cx.namespace, %error, "{text}"),
        }
        record_tokens(cx, &volumes);
    }

    /// Unmounts the `subPath`s, then a privileged pod's own volumes, the Secrets, the pod's disk, and the persistent and CSI volumes.
    ///
    /// # Errors
    /// What is still mounted, and why; the caller tries again.
    pub(super) async fn release(&mut self, cx: &Context) -> Result<(), String> {
        if matches!(&self.mounting, Mounting::Running(task) if !task.is_finished()) {
            return Err("a volume is still being mounted".to_owned());
        }
        self.mounting = Mounting::Idle;
        cx.shared.finish_reading(&cx.uid).await;
        sub_paths(cx).release(&cx.shared.lookups).await?;
        unmount_privileged(&cx.files_dir())?;
        secret_dir(cx).release()?;
        let taken_back = LogVolumes::of_node(&cx.shared.config.run_dir).release(&cx.uid);
        // The disk waits neither for the shipper nor for the other volumes, and they do not wait for the disk.
        let removed = disk::release(cx).await;
        taken_back?;
        cx.shared.storage.release(&cx.uid, false).await.and(removed)
    }

    /// The volumes as they should be now.
    pub(super) fn of<'a>(
        &self,
        cx: &Context,
        desired: &'a Desired,
        pod_context: &'a PodContext,
    ) -> Volumes<'a> {
        Volumes {
            pod: &desired.pod,
            objects: &desired.objects,
            is_of_tenant: desired.is_of_tenant(),
            tokens: self.tokens.current(),
            pod_context,
            dir: cx.files_dir(),
            secret_dir: secrets_path(cx),
            mounted: cx.shared.storage.of_pod(&cx.uid),
        }
    }
}

/// Shows the pod's own volumes at kubelet's paths. The pod runs without the links too.
pub(super) fn link(cx: &Context, pod: &Pod) {
    if let Err(error) = link_volumes(pod, &cx.data_dir(), &cx.files_dir(), &secrets_path(cx)) {
        tracing::warn!(pod = cx.name, %error, "cannot link the pod's volumes at kubelet's paths");
    }
}

pub(super) fn sub_paths(cx: &Context) -> SubPaths {
    SubPaths::of_pod(&cx.shared.config.run_dir, &cx.uid)
}

fn secret_dir(cx: &Context) -> SecretDir {
    SecretDir::of_pod(&cx.shared.config.run_dir, &cx.uid)
}

fn secrets_path(cx: &Context) -> PathBuf {
    secret_dir(cx).path_or(cx.files_dir())
}

/// The pod's memory limit, or the node's allocatable memory if that is less.
fn memory_bytes_max(cx: &Context, pod: &Pod) -> u64 {
    let of_node = footprint::of(&cx.shared.ledger.allocatable(), "memory").value();
    let of_pod = Limits::of_pod(pod).memory_bytes;
    of_pod.unwrap_or(of_node).min(of_node).cast_unsigned()
}

/// Call it after the volumes are written: a record that is older than their files only causes an early renewal.
fn record_tokens(cx: &Context, volumes: &Volumes<'_>) {
    if let Err(error) = volumes.tokens.save(&volumes.secret_dir) {
        tracing::warn!(pod = cx.name, %error, "cannot record the pod's tokens");
    }
}
