//! VolumeSnapshots. For every driver it does the work of Kubernetes' snapshot controller, and for pools also that of
//! the driver's sidecar.
//!
//! Source of the annotations and finalizers: `pkg/utils` of kubernetes-csi/external-snapshotter.

mod binding;
mod content;
#[cfg(test)]
mod tests;

use fairlead_api::storage::{
    copies::PoolVolume,
    pool,
    snapshot::{GROUP, SnapshotError, VolumeSnapshot, VolumeSnapshotContent},
};
use fairlead_objects::{About, Cache, Change, Changed, Object, ObjectName};
use fairlead_writer::{EventType, Grace, WriteError};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::binder::replace;
use crate::controller::{Context, Controller, Outcome};

/// The controller of snapshots. A key without a namespace is a content's, and one without a name stands for the
/// claims of its namespace.
pub(crate) struct SnapshotController;

/// The drivers whose snapshots it serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Drivers {
    All,
    /// Whoever has installed upstream's definitions runs upstream's controller too.
    OnlyPools,
}

impl Drivers {
    fn include(self, driver: Option<&str>) -> bool {
        self == Self::All || driver == Some(pool::DRIVER)
    }
}

impl Controller for SnapshotController {
    const NAME: &'static str = "snapshot";
    /// Only one, so that each plan sees the space that earlier plans took.
    const WORKERS: usize = 1;

    fn affected(&self, change: &Change, cache: &Cache) -> Vec<ObjectName> {
        let ObjectName { namespace, name } = &change.name;
        let claims = || ObjectName::new(namespace, "");
        let snapshots = &cache.volume_snapshots;
        let contents = cache.volume_snapshot_contents.iter();
        match &change.changed {
            Changed::VolumeSnapshot(delta) => {
                let own = delta.sides().map(|it| binding::content_name(it));
                own.chain([change.name.clone(), claims()]).collect()
            }
            Changed::VolumeSnapshotContent(delta) => {
                let named = delta.sides().map(|it| content::snapshot_name(it));
                let mut names = Vec::from_iter(named);
                if let (None, Some(former)) = (&delta.current, names.first().cloned()) {
                    // A tenant's snapshots may wait for its leftovers to go.
                    let all = snapshots.in_namespace(&former.namespace);
                    names.extend(all.filter(|it| is_busy(it)).map(|it| it.object_name()));
                }
                names.push(change.name.clone());
                names
            }
            Changed::PersistentVolumeClaim(delta) => {
                let waiting = snapshots.in_namespace(namespace).filter(|it| is_busy(it));
                let is_held = delta.sides().any(|claim| binding::is_held(claim));
                let mut names = Vec::from_iter(waiting.map(|it| it.object_name()));
                names.extend((is_held || !names.is_empty()).then(claims));
                names
            }
            Changed::VolumeSnapshotClass(_) | Changed::PersistentVolume(_) => {
                let waiting = snapshots.iter().filter(|it| is_busy(it));
                waiting.map(|it| it.object_name()).collect()
            }
            Changed::PoolVolume(_) | Changed::StoragePool(_) | Changed::ResourceQuota(_) => {
                let concerned = contents.filter(|it| {
                    it.spec.driver == pool::DRIVER
                        && (it.is_terminating()
                            || it.status.ready_to_use != Some(true)
                            || it.status.snapshot_handle.as_ref() == Some(name))
                });
                concerned.map(|it| it.object_name()).collect()
            }
            _ => Vec::new(),
        }
    }

    async fn reconcile(&self, context: &Context, name: &ObjectName) -> Result<Outcome, WriteError> {
        let (cache, drivers) = (context.cache(), drivers(context));
        let mut outcome = Outcome::default();
        if name.name.is_empty() {
            for (seen, claim) in binding::protect_claims(&name.namespace, &cache, drivers) {
                replace(context, seen, &claim, &mut outcome).await?;
            }
        } else if let Some(seen) = cache.volume_snapshots.get(name) {
            let plan = binding::plan(seen, &cache, drivers, Timestamp::now());
            bind(context, &cache, seen, plan, &mut outcome).await?;
        } else if let Some(seen) = cache.volume_snapshot_contents.get(name) {
            let plan = content::plan(seen, &cache, drivers, Timestamp::now());
            if let Some(record) = &plan.record {
                let known = cache.pool_volumes.get(&record.object_name());
                if !put::<PoolVolume>(context, known.map(AsRef::as_ref), record, &mut outcome)
                    .await?
                {
                    return Ok(outcome);
                }
            }
            replace(context, seen.as_ref(), &plan.content, &mut outcome).await?;
            if plan.is_orphan {
                delete(context, seen, &mut outcome).await?;
            }
        }
        Ok(outcome)
    }
}

fn drivers(context: &Context) -> Drivers {
    let catalog = context.registry.catalog();
    let served = catalog.by_plural(GROUP, "volumesnapshots");
    if served.is_some_and(|resource| resource.stored_definition().is_some()) {
        Drivers::OnlyPools
    } else {
        Drivers::All
    }
}

fn is_busy(snapshot: &VolumeSnapshot) -> bool {
    snapshot.is_terminating() || snapshot.status.ready_to_use != Some(true)
}

/// The content is written first, so that a snapshot never loses its finalizers before the content knows of that.
async fn bind(
    context: &Context,
    cache: &Cache,
    seen: &VolumeSnapshot,
    plan: binding::Plan,
    outcome: &mut Outcome,
) -> Result<(), WriteError> {
    if let Some(content) = &plan.content {
        let known = cache.volume_snapshot_contents.get(&content.object_name());
        if !put(context, known.map(AsRef::as_ref), content, outcome).await? {
            return Ok(());
        }
        if plan.deletes_content {
            delete(context, content, outcome).await?;
        }
    }
    let (before, after) = (&seen.status, &plan.snapshot.status);
    if !replace(context, seen, &plan.snapshot, outcome).await? {
        return Ok(());
    }
    let (kind, reason, message) = match &after.error {
        Some(error) if before.error != after.error => {
            (EventType::Warning, "SnapshotFailed", error.message.clone())
        }
        None if after.ready_to_use == Some(true) && before.ready_to_use != Some(true) => {
            let message = "The snapshot is ready to use".to_owned();
            (EventType::Normal, "SnapshotReady", message)
        }
        Some(_) | None => return Ok(()),
    };
    let recorder = context.recorder.speaking_as("snapshot-controller", None);
    recorder
        .record(&About::object(seen), kind, reason, message)
        .await;
    Ok(())
}

/// Creates or replaces an object. Returns false if it has changed since it was `seen`.
async fn put<K: Object>(
    context: &Context,
    seen: Option<&K>,
    planned: &K,
    outcome: &mut Outcome,
) -> Result<bool, WriteError> {
    if let Some(seen) = seen {
        return replace(context, seen, planned, outcome).await;
    }
    outcome.wrote(Some(context.writer.create(planned.clone()).await?.revision));
    Ok(true)
}

async fn delete(
    context: &Context,
    content: &VolumeSnapshotContent,
    outcome: &mut Outcome,
) -> Result<(), WriteError> {
    let (resource, name) = (VolumeSnapshotContent::resource(), content.object_name());
    let deleted = context
        .writer
        .delete(resource, &name, Some(content.uid()), Grace::Pod);
    outcome.wrote(deleted.await?);
    Ok(())
}

/// An error keeps its time for as long as its message stays.
fn set_error(slot: &mut Option<SnapshotError>, message: String, now: Timestamp) {
    if slot.as_ref().is_none_or(|error| error.message != message) {
        let time = Some(Time(now));
        *slot = Some(SnapshotError { message, time });
    }
}
