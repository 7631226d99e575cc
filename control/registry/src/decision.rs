//! The input and the result of a write, and the steps that all verbs share.

use std::borrow::Cow;

use fairlead_api::{
    FamilyRanges, RevisionedBytes, metadata, object,
    ownership::{Manager, Tracker},
    resource::{Admission, Resource, Subresource},
    schema::{self, Type},
    state::Record,
    status::{FieldError, Status},
};
use fairlead_plugins::Write;
use fairlead_store::{Check, Expect, Key, Op, Snapshot, Transaction};
use jiff::Timestamp;
use serde_json::Value;

use crate::{
    ORDINARY_STATUS_BYTES, Part, SnapshotState, Subject, large_status, put_record, step_aside_if,
};

/// The origin of a write.
#[derive(Clone, Copy, Debug)]
pub enum Author {
    /// A client of the API. Its objects are validated and admitted.
    Client {
        /// The ranges that ClusterIPs are allocated from.
        service_cidr: FamilyRanges,
    },
    /// The control plane itself. Its objects skip the kind's validation and admission, so a stricter check never
    /// blocks the status of an older object. It may create an object with a status, and brings its own claims.
    ControlPlane,
}

/// The circumstances of one attempt to write.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The object to write.
    pub subject: Subject<'a>,
    /// The origin of the write.
    pub author: Author,
    /// The owner of the fields that the write sets.
    pub manager: Manager<'a>,
    /// The revision of the store that the decision is based on.
    pub snapshot: &'a Snapshot,
    /// The time for timestamps.
    pub now: Timestamp,
}

/// The effect of a write on the stored object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The object stays as it is; no commit is needed.
    Unchanged,
    /// The object is created or replaced.
    Put,
    /// The object is removed.
    Remove,
}

/// The result of the rules for one write.
#[derive(Debug)]
pub struct Decision {
    /// The effect on the stored object.
    pub effect: Effect,
    /// The object after the write, or its last state if it is removed. It has no `managedFields`.
    pub object: Value,
    /// `Warning: 299` headers for a client.
    pub warnings: Vec<String>,
    /// Keys and values for the request's event in the audit log.
    pub audit_annotations: Vec<(String, String)>,
    pub(crate) is_subject_to_quota: bool,
    /// The stored object and the same in Go's spelling, if they differ.
    pub(crate) old_spelling: Option<(Value, Value)>,
    /// The new `managedFields` as JSON; `None` keeps the stored ones.
    pub(crate) managed_fields: Option<String>,
    pub(crate) checks: Vec<Check>,
    pub(crate) records: Vec<Record>,
    /// The keys of the claims that the object gives up.
    pub(crate) released: Vec<String>,
}

impl<'a> Context<'a> {
    /// The same circumstances for an object of another name.
    pub fn named(&self, name: &'a str) -> Self {
        let subject = Subject {
            name,
            ..self.subject
        };
        Self { subject, ..*self }
    }

    pub(crate) fn plugin_input(
        &self,
        state: &'a SnapshotState<'a>,
        old: Option<&'a Value>,
    ) -> Write<'a> {
        Write {
            state,
            resource: self.subject.resource,
            namespace: self.subject.namespace,
            name: self.subject.name,
            old,
            section: match self.subject.resource.subresource(self.manager.subresource) {
                Some(Subresource::Section(section)) => Some(*section),
                _ => None,
            },
            now: self.now,
        }
    }

    /// The control plane's objects are exempt, so an admitted template always gets its pods and revisions.
    pub(crate) fn check_bulk(&self, old: Option<&Value>, new: &Value) -> Result<(), Status> {
        if !self.is_client() {
            return Ok(());
        }
        let state = SnapshotState(self.snapshot);
        fairlead_plugins::bulk::check(&self.plugin_input(&state, old), new)
    }

    pub(crate) fn tracker(&self) -> Result<Tracker<'a>, Status> {
        Tracker::new(
            self.subject.resource,
            self.manager,
            self.now,
            self.stored_managed_fields(),
        )
    }

    fn stored_managed_fields(&self) -> &str {
        let stored = self.snapshot.get(&self.subject.key());
        stored.map_or("", |entry| object::managed_fields(&entry.value))
    }

    /// Gives a client's object Go's spelling. The control plane's objects keep their spelling, so that a controller
    /// reads back what it has written.
    pub fn spell_as_go(&self, object: &mut Value) {
        if let Some(kind) = self.go_type() {
            schema::spell_as_go(kind, object);
        }
    }

    /// `stored` in Go's spelling, if this write is a client's and that spelling differs.
    pub(crate) fn respelled(&self, stored: &Value) -> Option<Value> {
        let (kind, mut object) = (self.go_type()?, stored.clone());
        schema::spell_as_go(kind, &mut object).then_some(object)
    }

    pub(crate) fn is_client(&self) -> bool {
        matches!(self.author, Author::Client { .. })
    }

    fn go_type(&self) -> Option<&'static Type> {
        self.subject.resource.go_type().filter(|_| self.is_client())
    }

    /// Validates a client's object, and the control plane's if a mutation has replaced it. `errors` are those that
    /// the caller has already found.
    pub(crate) fn validate(
        &self,
        old: Option<(&Value, Part)>,
        new: &Value,
        mut errors: Vec<FieldError>,
        is_replaced: bool,
    ) -> Result<(), Status> {
        if !is_replaced && !self.is_client() {
            return Ok(());
        }
        let Subject { resource, name, .. } = self.subject;
        errors.extend(step_aside_if((resource.checks_take_long)(new), || {
            let found = match old {
                Some((old, Part::Section(section))) => (section.validate)(new, old),
                _ => (resource.validate)(new, old.map(|(old, _)| old)),
            };
            resource.new_errors(found, old.map(|(old, _)| old))
        }));
        match errors.is_empty() {
            true => Ok(()),
            false => Err(resource.invalid(name, errors)),
        }
    }

    /// Checks a client's valid object against other objects, and allocates what it needs.
    pub(crate) fn admit(
        &self,
        old: Option<&Value>,
        new: &mut Value,
    ) -> Result<Vec<Record>, Status> {
        let Author::Client { service_cidr } = self.author else {
            return Ok(Vec::new());
        };
        let Subject {
            resource,
            namespace,
            name,
        } = self.subject;
        let admission = Admission {
            state: &SnapshotState(self.snapshot),
            service_cidr,
            resource,
            namespace,
            name,
            old,
        };
        step_aside_if((resource.checks_take_long)(new), || {
            (resource.admit)(&admission, new)
        })
    }
}

impl Decision {
    /// Replaces `current` by `next`, or removes it if `next` is deleted and waits for nothing.
    pub(crate) fn replace(
        resource: &Resource,
        current: &Value,
        next: Value,
        records: Vec<Record>,
    ) -> Self {
        let mut released = (resource.claims)(current);
        let effect = if is_finalized(resource, &next) {
            Effect::Remove
        } else {
            let kept = (resource.claims)(&next);
            released.retain(|key| !kept.contains(key));
            if next == *current {
                Effect::Unchanged
            } else {
                Effect::Put
            }
        };
        Self {
            effect,
            object: next,
            warnings: Vec::new(),
            audit_annotations: Vec::new(),
            is_subject_to_quota: false,
            old_spelling: None,
            managed_fields: None,
            checks: Vec::new(),
            records,
            released,
        }
    }

    /// Makes the write fail, and so be decided again, if a write of another namespace has taken a turn at `key` since
    /// the snapshot. The writes of one namespace do not hold each other up.
    pub fn take_turn(&mut self, context: &Context<'_>, key: String) {
        let holder = format!("{} ", context.subject.namespace.unwrap_or_default());
        let raw = Key::raw(key.as_str());
        match context.snapshot.get(&raw) {
            Some(last) if last.value.starts_with(holder.as_bytes()) => {
                let expect = Expect::Revision(last.revision);
                self.checks.push(Check { key: raw, expect });
            }
            last => self.records.push(Record {
                key,
                replaces: last.map(|last| last.revision),
                value: RevisionedBytes {
                    head: holder.into(),
                    tail: Default::default(),
                },
            }),
        }
    }

    /// The object with its `managedFields`, for a response that does not come from the store.
    pub fn whole_object(&self, context: &Context<'_>) -> Value {
        let mut object = self.as_stored().into_owned();
        let list = serde_json::from_str(self.managed_fields(context)).ok();
        metadata::set(&mut object, "managedFields", list);
        object
    }

    /// The object as the store gets it: its unchanged parts keep the spelling that they have there.
    pub fn as_stored(&self) -> Cow<'_, Value> {
        let mut object = Cow::Borrowed(&self.object);
        if let Some((stored, as_go)) = &self.old_spelling {
            schema::keep_spelling(stored, as_go, object.to_mut());
        }
        object
    }

    fn managed_fields<'a>(&'a self, context: &'a Context<'_>) -> &'a str {
        self.managed_fields
            .as_deref()
            .unwrap_or_else(|| context.stored_managed_fields())
    }

    /// The transaction that carries the decision out. It fails if the object differs from the one in the
    /// context's snapshot. Its first operation is the object's.
    pub fn transaction(&self, context: &Context<'_>) -> Transaction {
        let key = context.subject.key();
        let stored = context.snapshot.get(&key);
        let expect = stored.map_or(Expect::Absent, |entry| Expect::Revision(entry.revision));
        let mut ops = vec![match self.effect {
            Effect::Remove => Op::Delete { key, expect },
            Effect::Put | Effect::Unchanged => {
                let mut encoded = object::encode(
                    context.subject.resource,
                    &self.as_stored(),
                    self.managed_fields(context),
                );
                // The log keeps tens of thousands of values, and up to half of an encoder's buffer is unused.
                encoded.bytes.tail = encoded.bytes.tail.to_vec().into();
                let bytes = encoded.bytes.head.len() + encoded.bytes.tail.len();
                if bytes as u64 > ORDINARY_STATUS_BYTES
                    && *context.subject.resource == *fairlead_api::kinds::POD
                    && let Some(index) = large_status::noted(&self.object, &encoded.index)
                {
                    encoded.index = index.into();
                }
                Op::Put {
                    key,
                    expect,
                    value: encoded.bytes,
                    index: encoded.index,
                }
            }
        }];
        ops.extend(self.records.iter().cloned().map(put_record));
        ops.extend(self.released.iter().map(|key| Op::Delete {
            key: Key::raw(key.as_str()),
            expect: Expect::Any,
        }));
        Transaction {
            checks: self.checks.clone(),
            ops,
        }
    }
}

/// Whether an object is deleted and has neither a grace period nor a finalizer left.
fn is_finalized(resource: &Resource, object: &Value) -> bool {
    let has_finalizers = |part: &str| {
        object[part]["finalizers"]
            .as_array()
            .is_some_and(|list| !list.is_empty())
    };
    let must_wait = || {
        let grace = object["metadata"]["deletionGracePeriodSeconds"].as_i64();
        grace.unwrap_or(0) != 0
            || has_finalizers("metadata")
            || (resource.subresources.contains(&Subresource::Finalize) && has_finalizers("spec"))
    };
    metadata::is_terminating(object) && !must_wait()
}
