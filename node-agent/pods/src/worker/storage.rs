//! A pod's persistent and CSI volumes. A mount runs in a task of its own, because it may hang.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::storage::volumes;
use fairlead_runtime::PodState;
use fairlead_volumes::{SubPaths, is_managed};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{Desired, Worker, has_ended};

/// How long a mount may take before the pod gets an event.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// How far the pod's volumes are.
pub(super) enum Mounting {
    Idle,
    /// It is never cancelled, so that nothing is mounted after the pod has gone.
    Running(JoinHandle<Result<(), String>>),
    Done,
}

impl Worker {
    /// # Errors
    /// The message of the event `FailedMount`.
    pub(super) async fn mount_volumes(&mut self, desired: &Desired) -> Result<(), String> {
        if matches!(self.mounting, Mounting::Idle) && volumes(&desired.pod).any(is_managed) {
            let (storage, desired) = (Arc::clone(&self.shared.storage), desired.clone());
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
        self.awaits_volume = mounted.is_err();
        self.mounting = if mounted.is_ok() {
            Mounting::Done
        } else {
            Mounting::Idle
        };
        mounted
    }

    /// A pod that has run to its end needs its volumes no more, and another node may.
    pub(super) async fn release_if_ended(
        &mut self,
        desired: &Desired,
        state: &PodState,
    ) -> Result<(), String> {
        let phase = self
            .reported
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        let is_over = has_ended(&desired.pod) || matches!(phase, Some("Succeeded" | "Failed"));
        if is_over && !state.alive {
            let freed = self.shared.devices.release(&self.uid);
            freed.map_err(|error| format!("cannot free the devices: {error}"))?;
            self.release_volumes().await
        } else {
            Ok(())
        }
    }

    /// # Errors
    /// What is still mounted, and why; the caller tries again.
    pub(super) async fn release_volumes(&mut self) -> Result<(), String> {
        if matches!(&self.mounting, Mounting::Running(task) if !task.is_finished()) {
            return Err("a volume is still being mounted".to_owned());
        }
        self.mounting = Mounting::Idle;
        self.sub_paths().release(&self.shared.lookups).await?;
        self.shared.storage.release(&self.uid, false).await
    }

    pub(super) fn sub_paths(&self) -> SubPaths {
        SubPaths::of_pod(&self.shared.config.run_dir, &self.uid)
    }
}
