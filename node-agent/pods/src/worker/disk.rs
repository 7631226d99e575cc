//! Gives a tenant's pod a [disk of its own](fairlead_volumes::PodDisk), and removes it when the pod has ended.

use fairlead_api::footprint::{self, Side};
use fairlead_files::remove_tree_if_any;
use fairlead_shim::protocol::Phase;
use tokio::task::spawn_blocking;

use super::runs::Runs;
use super::{Context, Desired};
use crate::written;

/// Mounts the pod's disk, if it has one or should get one.
///
/// # Errors
/// The message of the event `FailedMount`.
pub(super) async fn mount(cx: &Context, desired: &Desired) -> Result<(), String> {
    let limits = footprint::total_desired(&desired.pod, Side::Limits);
    let limit_bytes = footprint::of(&limits, "ephemeral-storage").value();
    let is_due = desired.is_of_tenant() && limit_bytes > 0;
    // A pod that has run without a disk keeps its `emptyDir`s where they are.
    let has_run_without = || cx.data_dir().join("hosts").exists();
    let disk = cx.disk();
    if disk.is_mounted() || (disk.file().is_none() && (!is_due || has_run_without())) {
        return Ok(());
    }
    if disk.file().is_none() && cx.shared.availability.borrow().pressure.disk {
        return Err(
            "A tenant's pod gets no disk while the node has the condition DiskPressure: wait, or use another node"
                .to_owned(),
        );
    }
    disk.mount(limit_bytes.unsigned_abs()).await.map_err(|why| {
        format!(
            "Unable to mount the disk of a tenant's pod, for which the node needs loop devices and the packages \
             e2fsprogs and mount: {why}"
        )
    })?;
    // The writable layers from before a reboot.
    cx.remove_data("containers").await;
    Ok(())
}

/// Removes the writable layers of ended runs from the pod's disk, whose size leaves no space for them.
pub(super) async fn free_space(cx: &Context, runs: &Runs) {
    if !cx.disk().is_mounted() {
        return;
    }
    let state = runs.subscribe().borrow().clone();
    let remove = move || {
        let runs = state.containers.iter();
        runs.filter(|run| matches!(run.phase, Phase::Exited(_)))
            .try_for_each(|run| remove_tree_if_any(&run.record.writable_dir))
    };
    if let Ok(Err(error)) = spawn_blocking(remove).await {
        tracing::warn!(pod = cx.name, %error, "cannot remove an ended container's layer");
    }
}

/// Removes the disk of a pod that will not run again, because no quota counts such a pod.
///
/// # Errors
/// The disk is still in use; the caller tries again.
pub(super) async fn release(cx: &Context) -> Result<(), String> {
    if cx.disk().is_mounted() {
        let data_dir = cx.data_dir();
        if let Ok(Err(error)) = spawn_blocking(move || written::keep_messages(&data_dir)).await {
            tracing::warn!(pod = cx.name, %error, "cannot keep the pod's termination messages");
        }
    }
    cx.disk().remove().await
}
