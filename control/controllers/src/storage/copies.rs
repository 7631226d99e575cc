//! The copies of the volumes in pools: which one is written, which one is replaced, and where the pods go.

mod plan;
mod state;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use fairlead_api::storage::{
    self,
    copies::{KEY_SECRET, PoolVolume},
};
use fairlead_objects::{About, Cache, Change, Changed, Object, ObjectName, pod_state, pools};
use fairlead_writer::WriteError;
use jiff::Timestamp;
use k8s_openapi::{
    ByteString,
    api::core::v1::{Pod, Secret},
};

use self::plan::{Plan, Seen, silent_since};
use crate::controller::{Context, Controller, Outcome};

/// A key is a PoolVolume's name.
pub(crate) struct CopiesController;

impl Controller for CopiesController {
    const NAME: &'static str = "volume-copies";
    /// Only one, so that each new copy sees the space that earlier ones took.
    const WORKERS: usize = 1;

    fn affected(&self, change: &Change, cache: &Cache) -> Vec<ObjectName> {
        let records = cache.pool_volumes.iter();
        match &change.changed {
            Changed::PoolVolume(_) => vec![change.name.clone()],
            Changed::Node(delta) => {
                let silence =
                    [&delta.previous, &delta.current].map(|it| silent_since(it.as_deref()));
                if silence[0] == silence[1] {
                    return Vec::new();
                }
                let held = records.filter(|it| it.concerns(&change.name.name));
                held.map(|it| it.object_name()).collect()
            }
            Changed::Pod(delta) => {
                let pods = delta.sides().filter(|pod| pod_state::node(pod).is_some());
                pods.flat_map(|pod| records_of(pod, cache)).collect()
            }
            Changed::Other(_) if change.resource.kind == "Secret" && change.name == key_name() => {
                let first = records.filter(|it| it.is_replicated()).take(1);
                first.map(|it| it.object_name()).collect()
            }
            _ => Vec::new(),
        }
    }

    async fn reconcile(&self, context: &Context, name: &ObjectName) -> Result<Outcome, WriteError> {
        let (cache, mut outcome) = (context.cache(), Outcome::default());
        let Some(known) = cache.pool_volumes.get(name) else {
            return Ok(outcome);
        };
        let seen = Seen::new(
            known,
            &cache,
            Timestamp::now(),
            context.writer.store().pauses(),
        );
        let (writer, mut plan) = (&context.writer, Plan::default());
        // A node's request may have changed the record since, so the plan is made inside the compare-and-swap.
        let decide = |volume: &mut PoolVolume| plan = seen.plan(volume);
        outcome.wrote(
            writer
                .update_uncounted(name, Some(known.uid()), decide)
                .await?,
        );
        outcome.again = plan
            .again
            .map(|delay| delay.max(Duration::from_millis(100)));
        if let Some(claim) = seen.claim {
            for (event_type, reason, message) in plan.events {
                let about = About::object(claim);
                context
                    .recorder
                    .record(&about, event_type, reason, message)
                    .await;
            }
        }
        for (pod, grace) in plan.evictions {
            let (name, uid) = (pod.object_name(), Some(pod.uid()));
            outcome.wrote(writer.delete(Pod::resource(), &name, uid, grace).await?);
        }
        if known.is_replicated() && writer.get::<Secret>(&key_name())?.is_none() {
            outcome.wrote(Some(writer.create(new_key()).await?.revision));
        }
        Ok(outcome)
    }
}

/// The records of replicated volumes behind a pod's claims.
fn records_of(pod: &Pod, cache: &Cache) -> Vec<ObjectName> {
    let records = storage::claim_names(pod).filter_map(|name| {
        let name = ObjectName::new(pod.namespace_name(), name);
        let claim = cache.persistent_volume_claims.get(&name)?;
        pools::record(cache.volume_of(claim)?, cache)
    });
    let replicated = records.filter(|it| it.is_replicated());
    replicated.map(|it| it.object_name()).collect()
}

fn key_name() -> ObjectName {
    ObjectName::new("kube-system", KEY_SECRET)
}

fn new_key() -> Secret {
    let (high, low) = (rand::random::<u128>(), rand::random::<u128>());
    let key = ByteString(format!("{high:032x}{low:032x}").into_bytes());
    let ObjectName { namespace, name } = key_name();
    let mut secret = Secret {
        data: Some(BTreeMap::from([("key".to_owned(), key)])),
        ..Secret::default()
    };
    secret.metadata.namespace = Some(namespace);
    secret.metadata.name = Some(name);
    secret
}
