//! Turns the quota plugin's charges into operations of a write's transaction.

use fairlead_api::{Revision, kinds::RESOURCE_QUOTA, metadata, object, status::Status};
use fairlead_plugins::quota::{self, History, Tallies, Visitor};
use fairlead_store::{Entry, Expect, Key, Op, Snapshot, Store};
use serde_json::Value;

use crate::{Context, Decision, Effect, SnapshotState, Subject, key_prefix, storage::stored};

/// Shared by the API server and the controllers.
static TALLIES: Tallies = Tallies::new();

/// The store's mutations of the keys with a prefix, up to a revision.
struct Mutations<'a> {
    store: &'a Store,
    prefix: String,
    last: Revision,
}

impl History for Mutations<'_> {
    fn revision(&self) -> Revision {
        self.last
    }

    fn replay(&self, after: Revision, visit: &mut Visitor<'_>) -> Option<()> {
        let mut watch = self.store.watch(&self.prefix, after).ok()?;
        while let Some(event) = watch.try_next().ok()?
            && event.revision <= self.last
        {
            visit(
                event.previous.as_ref().map(stored),
                event.current.as_ref().map(stored),
            );
        }
        Some(())
    }
}

impl Decision {
    /// The operations that add the write's usage to the quotas of its namespace. `snapshot` may be newer than the
    /// context's, so a write that loses the race for a quota need not be decided again.
    ///
    /// # Errors
    /// `Forbidden` if the write would exceed a quota.
    pub fn charges(
        &self,
        context: &Context<'_>,
        store: &Store,
        snapshot: &Snapshot,
    ) -> Result<Vec<Op>, Status> {
        let namespace = context.subject.namespace;
        let has_quota = || {
            let prefix = Key::prefix(&RESOURCE_QUOTA.group, &RESOURCE_QUOTA.plural, namespace);
            snapshot.range(&prefix, None).next().is_some()
        };
        if !(self.is_subject_to_quota
            && self.effect == Effect::Put
            && namespace.is_some()
            && has_quota())
        {
            return Ok(Vec::new());
        }
        let old = context.snapshot.get(&context.subject.key());
        let old = old.map(decode).transpose()?;
        let state = SnapshotState(snapshot);
        let write = context.plugin_input(&state, old.as_ref());
        let history = Mutations {
            store,
            prefix: key_prefix(context.subject.resource, namespace),
            last: snapshot.revision(),
        };
        let charges = quota::charge(&write, &self.object, &TALLIES, &history)?;
        let ops = charges.into_iter().map(|charge| {
            let subject = Subject {
                resource: &RESOURCE_QUOTA,
                namespace,
                name: metadata::name(&charge.quota),
            };
            let key = subject.key();
            let owners = snapshot
                .get(&key)
                .map_or("", |entry| object::managed_fields(&entry.value));
            let encoded = object::encode(&RESOURCE_QUOTA, &charge.quota, owners);
            Op::Put {
                key,
                expect: Expect::Revision(charge.revision),
                value: encoded.bytes,
                index: encoded.index,
            }
        });
        Ok(ops.collect())
    }
}

fn decode(entry: &Entry) -> Result<Value, Status> {
    serde_json::from_slice(&object::without_managed_fields(&entry.value))
        .map_err(|error| Status::internal(format!("{} cannot be decoded: {error}", entry.key)))
}
