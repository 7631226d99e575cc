//! The life of the volumes in pools: it writes their records, and shows their PersistentVolumes what the nodes report.

mod classes;
mod placement;
mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use fairlead_api::storage::{
    self,
    copies::PoolVolume,
    pool::{self, StoragePool},
};
use fairlead_objects::{Cache, Change, Changed, Object, ObjectName, pools, trusted};
use fairlead_writer::{Grace, WriteError};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};

pub(super) use self::placement::{check_backlog, check_capacity};
use self::plan::{Plan, Seen};
pub(crate) use self::plan::{has_lease, is_dead};
use super::binder::{record, replace};
use crate::controller::{Context, Controller, Outcome, everything};

/// A key is a PoolVolume's name. The empty key stands for the pools and their classes.
pub(crate) struct PoolVolumeController;

impl Controller for PoolVolumeController {
    const NAME: &'static str = "pool-volume";
    /// Only one, so that each plan sees the space and the ports that earlier plans took.
    const WORKERS: usize = 1;

    fn affected(&self, change: &Change, cache: &Cache) -> Vec<ObjectName> {
        let key = |volume: &Arc<PersistentVolume>| pool::handle(volume).map(ObjectName::cluster);
        match &change.changed {
            Changed::PersistentVolume(delta) => delta.sides().filter_map(key).collect(),
            Changed::PersistentVolumeClaim(delta) => {
                let names = delta.sides().map(|claim| format!("pvc-{}", claim.uid()));
                let volumes = &cache.persistent_volumes;
                let found = names.filter_map(|name| volumes.get(&ObjectName::cluster(name)));
                found.filter_map(key).collect()
            }
            Changed::Pod(delta) => {
                let terms = |side: &Option<Arc<Pod>>| {
                    side.as_deref().map(trusted::of_pod).unwrap_or_default()
                };
                if terms(&delta.previous) == terms(&delta.current) {
                    return Vec::new();
                }
                let claims = delta.sides().flat_map(|pod| storage::claim_names(pod));
                let keys = claims.filter_map(|name| {
                    let name = ObjectName::new(&change.name.namespace, name);
                    key(cache.volume_of(cache.persistent_volume_claims.get(&name)?)?)
                });
                keys.collect()
            }
            Changed::PoolVolume(delta) => {
                let sources = delta.sides().map(|side| side.spec.source.as_str());
                let sources = sources.filter(|source| !source.is_empty());
                let names = sources.chain([change.name.name.as_str(), ""]);
                names.map(ObjectName::cluster).collect()
            }
            Changed::StoragePool(delta) if pools::changes_capacity(delta) => {
                let waiting = cache.persistent_volumes.iter().filter(|volume| {
                    let wanted = storage::capacity_bytes(volume);
                    pools::record(volume, cache).is_some_and(|it| it.spec.size_bytes < wanted)
                });
                waiting.filter_map(key).chain(everything()).collect()
            }
            Changed::Node(delta)
                if delta.current.is_none()
                    || has_lease(delta.previous.as_deref())
                        != has_lease(delta.current.as_deref()) =>
            {
                let records = cache.pool_volumes.iter();
                let held = records.filter(|it| it.concerns(&change.name.name));
                held.map(|it| it.object_name()).collect()
            }
            _ => Vec::new(),
        }
    }

    async fn reconcile(&self, context: &Context, name: &ObjectName) -> Result<Outcome, WriteError> {
        let (cache, mut outcome) = (context.cache(), Outcome::default());
        if name.name.is_empty() {
            publish_promises(context, &cache, &mut outcome).await?;
            classes::offer(context, &cache, &mut outcome).await?;
        } else {
            let seen = Seen::of(name, &cache);
            apply(context, seen, plan::plan(seen, &cache), &mut outcome).await?;
        }
        Ok(outcome)
    }
}

/// Stops at the first object that has changed since the plan was made.
async fn apply(
    context: &Context,
    seen: Seen<'_>,
    plan: Plan,
    outcome: &mut Outcome,
) -> Result<(), WriteError> {
    if let Some((old, new)) = seen.claim.zip(plan.claim.as_ref())
        && !replace(context, old, new, outcome).await?
    {
        return Ok(());
    }
    if let Some((old, new)) = seen.volume.zip(plan.volume.as_ref())
        && !replace(context, old, new, outcome).await?
    {
        return Ok(());
    }
    match (seen.record, plan.record) {
        (None, Some(new)) => outcome.wrote(Some(context.writer.create(new).await?.revision)),
        (Some(old), Some(new)) if !replace(context, old, &new, outcome).await? => return Ok(()),
        _ => {}
    }
    if let Some(claim) = seen.claim {
        record(context, claim, plan.events).await;
    }
    if let Some((name, uid)) = &plan.removal {
        let resource = match seen.record {
            Some(_) => PoolVolume::resource(),
            None => PersistentVolume::resource(),
        };
        let deleted = context.writer.delete(resource, name, Some(uid), Grace::Pod);
        outcome.wrote(deleted.await?);
    }
    Ok(())
}

async fn publish_promises(
    context: &Context,
    cache: &Cache,
    outcome: &mut Outcome,
) -> Result<(), WriteError> {
    let promises = pools::promises(cache);
    for found in cache.storage_pools.iter() {
        let name = found.object_name();
        let bytes = promises.get(name.name.as_str()).copied().unwrap_or(0);
        if found.status.promised_bytes != bytes {
            let set = |stored: &mut StoragePool| stored.status.promised_bytes = bytes;
            outcome.wrote(context.writer.update_uncounted(&name, None, set).await?);
        }
    }
    Ok(())
}
