//! Binds the claims that waited for a pod, before the pod itself is bound.

use std::time::Duration;

use fairlead_api::storage::{self, SELECTED_NODE};
use fairlead_objects::{Cache, Object, ObjectName, annotate, annotation, volume_matching};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use tokio::{sync::watch, time::timeout};

use crate::{
    context::Context,
    pending::wants_node,
    volumes::{Choice, Needs},
};

/// How long a pod keeps its capacity on a node while its volumes are provisioned.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// How soon a wait notices that its pod or its node is gone.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Reserves the chosen volumes, and names the node in the other claims. The next pod's cache holds these writes.
pub(crate) async fn begin(
    context: &Context,
    needs: &Needs,
    node: &str,
) -> Result<Vec<Choice>, String> {
    let object = context
        .cache()
        .nodes
        .get(&ObjectName::cluster(node))
        .cloned();
    let object = object.ok_or_else(|| format!("node {node:?} not found"))?;
    let choices = needs.choose(&object)?;
    for (claim, volume) in &choices {
        let written = match volume {
            Some(volume) => {
                let reserve = |stored: &mut PersistentVolume| {
                    if storage::claim_of(stored).is_none() {
                        volume_matching::reserve(stored, claim);
                    }
                };
                context
                    .writer
                    .update(&volume.object_name(), Some(volume.uid()), reserve)
                    .await
            }
            None => {
                let select =
                    |stored: &mut PersistentVolumeClaim| annotate(stored, SELECTED_NODE, node);
                context
                    .writer
                    .update(&claim.object_name(), Some(claim.uid()), select)
                    .await
            }
        };
        if let Some(revision) = written.map_err(|cause| cause.to_string())? {
            context.informer.reached(revision).await;
        }
    }
    Ok(choices)
}

/// Waits until all claims are bound. `changes` fires when a claim or a volume changes.
pub(crate) async fn finish(
    context: &Context,
    pod: &Pod,
    choices: &[Choice],
    node: &str,
    mut changes: watch::Receiver<()>,
) -> Result<(), String> {
    let bound = async {
        while !is_done(&context.cache(), pod, choices, node)? {
            // Either is a reason to look again.
            let _ = timeout(LOOK_PERIOD, changes.changed()).await;
        }
        Ok::<(), String>(())
    };
    timeout(WAIT_MAX, bound)
        .await
        .map_err(|_| "context deadline exceeded")?
}

fn is_done(cache: &Cache, pod: &Pod, choices: &[Choice], name: &str) -> Result<bool, String> {
    let now = cache.pods.get(&pod.object_name());
    now.filter(|now| now.uid() == pod.uid() && wants_node(now))
        .ok_or("pod does not exist any more")?;
    let node = cache
        .nodes
        .get(&ObjectName::cluster(name))
        .ok_or_else(|| format!("node {name:?} not found"))?;
    let mut is_done = true;
    for (claim, chosen) in choices {
        let key = claim.object_name();
        let claim = cache
            .persistent_volume_claims
            .get(&key)
            .filter(|now| now.uid() == claim.uid() && !now.is_terminating());
        let claim =
            claim.ok_or_else(|| format!("persistentvolumeclaim {:?} not found", key.name))?;
        if let Some(volume) = cache.volume_of(claim) {
            if !storage::reaches(volume, node) {
                return Err(format!(
                    "pv {:?} node affinity doesn't match node {name:?}",
                    volume.object_name().name
                ));
            }
            continue;
        }
        is_done = false;
        match chosen.as_ref().map(|volume| volume.object_name()) {
            Some(volume)
                if !cache
                    .persistent_volumes
                    .get(&volume)
                    .is_some_and(|now| volume_matching::is_reserved(now, claim)) =>
            {
                return Err(format!("ClaimRef got reset for pv {:?}", volume.name));
            }
            // That is how a provisioner asks for another node.
            None if annotation(claim.as_ref(), SELECTED_NODE) != Some(name) => {
                return Err(format!("provisioning failed for PVC {:?}", key.name));
            }
            Some(_) | None => {}
        }
    }
    Ok(is_done)
}
