//! Converts objects between the store and the version of a request, by webhook where the kind has one.
//!
//! A kind with one version passes through untouched. So does a custom object that was written in the request's
//! version under its current schema.

use std::{borrow::Cow, sync::Arc};

use fairlead_admission::convert;
use fairlead_api::{
    conversion::Conversion,
    kinds::{CUSTOM_RESOURCE_DEFINITION, custom_resource_definition::deletion_key},
    object,
    resource::Resource,
    status::Status,
};
use fairlead_outbound::{Outbound, RESPONSE_BYTES_MAX};
use fairlead_registry::{Context, Decision};
use fairlead_store::{Check, Entry, Event, Expect, Key, Op, Snapshot, Transaction};

use crate::{response, selection::Selection};

/// A list goes to the webhook in one call up to this size, which leaves room for the reply to grow.
const CALL_BYTES_MAX: usize = RESPONSE_BYTES_MAX / 4;
/// If a field selector leaves a page short, at least this many more objects are converted at once.
const BATCH_MIN: usize = 500;

/// The store as one version of a kind sees it.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) outbound: &'a Outbound,
    pub(crate) resource: &'a Resource,
}

impl View<'_> {
    /// One object, with the index of this version.
    pub(crate) async fn entry<'e>(self, entry: &'e Entry) -> Result<Cow<'e, Entry>, Status> {
        let mut entries = [Cow::Borrowed(entry)];
        self.convert(&mut entries).await?;
        let [entry] = entries;
        Ok(entry)
    }

    /// The first `count` selected objects below `prefix` and behind the key `after`.
    pub(crate) async fn select<'e>(
        self,
        snapshot: &'e Snapshot,
        (prefix, after): (&str, Option<&str>),
        selection: &Selection,
        count: usize,
    ) -> Result<Vec<Cow<'e, Entry>>, Status> {
        let mut selected = self.candidates(snapshot, (prefix, after), selection, count);
        if self.resource.storage.is_none() {
            return Ok(selected);
        }
        let (mut batch, mut asked) = (std::mem::take(&mut selected), count);
        loop {
            let resume = batch
                .last()
                .filter(|_| batch.len() == asked)
                .map(|last| last.key.clone());
            self.convert(&mut batch).await?;
            selected.extend(
                batch
                    .into_iter()
                    .filter(|entry| selection.matches(&entry.index)),
            );
            let Some(resume) = resume.filter(|_| selected.len() < count) else {
                selected.truncate(count);
                return Ok(selected);
            };
            asked = count.max(BATCH_MIN);
            batch = self.candidates(snapshot, (prefix, Some(resume.as_str())), selection, asked);
        }
    }

    /// Converts the sides of an event that `selection` or the client will look at.
    pub(crate) async fn event(
        self,
        event: &mut Event,
        selection: &Selection,
    ) -> Result<(), Status> {
        if self.resource.storage.is_none() {
            return Ok(());
        }
        let is_selected = |entry: &Entry| selection.matches_labels(&entry.index);
        let needs_previous =
            selection.has_fields() || !event.current.as_ref().is_some_and(is_selected);
        let previous = event.previous.as_mut().filter(|_| needs_previous);
        let mut sides: Vec<&mut Entry> = previous.into_iter().chain(&mut event.current).collect();
        sides.retain(|side| is_selected(side));
        let mut entries: Vec<_> = sides
            .iter()
            .map(|side| Cow::Owned(Entry::clone(side)))
            .collect();
        self.convert(&mut entries).await?;
        for (side, entry) in sides.into_iter().zip(entries) {
            *side = entry.into_owned();
        }
        Ok(())
    }

    /// Whether an object is stored in a former storage version. A write that changes nothing must still rewrite
    /// it, because that is how objects are migrated.
    pub(crate) fn is_outdated(self, stored: &Entry) -> bool {
        self.resource.custom().is_some()
            && !object::is_in_version(&stored.value, self.resource.stored())
    }

    /// The transaction of a decision, with the object in the storage version.
    pub(crate) async fn transaction(
        self,
        context: &Context<'_>,
        decision: &Decision,
    ) -> Result<Transaction, Status> {
        let (mut transaction, stored) = (decision.transaction(context), self.resource.stored());
        let Some(Op::Put {
            value,
            index,
            expect,
            ..
        }) = transaction.ops.first_mut()
        else {
            return Ok(transaction);
        };
        if stored != self.resource {
            let conversion = Conversion::to_stored(self.resource, decision.object.clone());
            for converted in convert(self.outbound, conversion).await? {
                let encoded =
                    object::encode(stored, &converted, object::managed_fields(&value.head));
                (*value, *index) = (encoded.bytes, encoded.index);
            }
        }
        if stored.custom().is_some() {
            stored.mark_current(Arc::make_mut(index));
        }
        if let Some(name) = stored.stored_definition()
            && *expect == Expect::Absent
        {
            transaction.checks.extend(definition_is_alive(name));
        }
        Ok(transaction)
    }

    /// The objects that may be selected. Only the labels of an object that needs conversion can be trusted.
    fn candidates<'e>(
        self,
        snapshot: &'e Snapshot,
        (prefix, after): (&str, Option<&str>),
        selection: &Selection,
        count: usize,
    ) -> Vec<Cow<'e, Entry>> {
        let is_unchanged = self.resource.serves_unchanged();
        let may_match = |entry: &&Entry| match is_unchanged(&entry.index) {
            true => selection.matches(&entry.index),
            false => selection.matches_labels(&entry.index),
        };
        snapshot
            .range(prefix, after)
            .filter(may_match)
            .take(count)
            .map(Cow::Borrowed)
            .collect()
    }

    async fn convert(self, entries: &mut [Cow<'_, Entry>]) -> Result<(), Status> {
        let is_unchanged = self.resource.serves_unchanged();
        let (mut call, mut size_bytes) = (Vec::new(), 0);
        for entry in entries {
            if is_unchanged(&entry.index) {
                continue;
            }
            size_bytes += entry.value.len();
            call.push(entry.to_mut());
            if size_bytes >= CALL_BYTES_MAX {
                self.convert_at_once(std::mem::take(&mut call)).await?;
                size_bytes = 0;
            }
        }
        if !call.is_empty() {
            self.convert_at_once(call).await?;
        }
        Ok(())
    }

    async fn convert_at_once(self, entries: Vec<&mut Entry>) -> Result<(), Status> {
        let mut objects = Vec::new();
        for entry in &entries {
            objects.push(response::decode(&object::without_managed_fields(
                &entry.value,
            ))?);
        }
        let converted = convert(
            self.outbound,
            Conversion::from_stored(self.resource, objects),
        )
        .await?;
        for (entry, converted) in entries.into_iter().zip(converted) {
            let encoded = object::encode(
                self.resource,
                &converted,
                object::managed_fields(&entry.value),
            );
            (entry.value, entry.index) = (encoded.bytes.stamp(entry.revision), encoded.index);
        }
        Ok(())
    }
}

/// The bytes that selected objects take beside the store: their list, and the converted copies.
pub(crate) fn own_bytes(selected: &[Cow<'_, Entry>]) -> usize {
    let copies = selected.iter().map(|entry| match entry {
        Cow::Owned(entry) => entry.value.len(),
        Cow::Borrowed(_) => 0,
    });
    selected.len() * size_of::<Entry>() + copies.sum::<usize>()
}

/// The conditions for a new custom object. Without them it could outlive its definition.
fn definition_is_alive(name: &str) -> [Check; 2] {
    let definition = fairlead_registry::key(&CUSTOM_RESOURCE_DEFINITION, None, name);
    [
        (definition, Expect::Present),
        (Key::raw(deletion_key(name)), Expect::Absent),
    ]
    .map(|(key, expect)| Check { key, expect })
}
