//! The steps by which one write changes the owners of an object's fields.

use std::mem;

use jiff::Timestamp;
use serde_json::Value;

use super::changes::Changes;
use super::configuration::Configuration;
use super::field_set::FieldSet;
use super::layout::Layout;
use super::managers::{DEPTH_MAX, Entry, Manager, Managers, Operation, SIZE_BYTES_MAX};
use super::versions::Versions;
use super::{conflict, last_applied, merge};
use crate::metadata;
use crate::resource::Resource;
use crate::status::Status;

/// At the first apply to an object without `managedFields`, this manager gets all existing fields.
const BEFORE_FIRST_APPLY: Manager<'_> = Manager::named("before-first-apply");

/// Follows one write: first [`update`](Self::update) or [`apply`](Self::apply), then
/// [`compare`](Self::compare), then [`finish`](Self::finish).
pub struct Tracker<'a> {
    resource: &'a Resource,
    manager: Manager<'a>,
    now: Timestamp,
    managers: Managers,
    /// Whether owners change even if no value does.
    has_new_owners: bool,
    applied: Option<Applied<'a>>,
    changes: Changes,
    versions: Option<&'a Versions>,
    /// The changes in each version that an entry uses and that has other paths.
    other_changes: Vec<(String, Changes)>,
}

struct Applied<'a> {
    configuration: &'a Configuration,
    fields: FieldSet,
    force: bool,
}

impl<'a> Tracker<'a> {
    /// `stored` is the object's `managedFields` as JSON, or empty if it has none.
    pub fn new(
        resource: &'a Resource,
        manager: Manager<'a>,
        now: Timestamp,
        stored: &str,
    ) -> Result<Self, Status> {
        let managers = Managers::decode(stored).map_err(|error| {
            Status::internal(format!("failed to decode managed fields: {error}"))
        })?;
        Ok(Self {
            resource,
            manager,
            now,
            managers,
            has_new_owners: false,
            applied: None,
            changes: Changes::default(),
            versions: None,
            other_changes: Vec::new(),
        })
    }

    /// Lets the tracker convert paths. Without `versions`, it reads all entries as if they had the write's version.
    #[must_use]
    pub fn across(self, versions: Option<&'a Versions>) -> Self {
        Self { versions, ..self }
    }

    /// Begins a create, update or patch, and takes `managedFields` out of its object. A well-formed list
    /// replaces the stored one, unless the write goes to a subresource.
    pub fn update(&mut self, proposed: &mut Value) {
        if let Some(list) = metadata::metadata_mut(proposed).shift_remove("managedFields")
            && self.manager.subresource.is_empty()
            && let Some(requested) = Managers::requested(list)
            && !requested.has_same_owners(&self.managers)
        {
            self.managers = requested;
            self.has_new_owners = true;
        }
    }

    /// Begins an apply, and returns the merged object. It is not yet normalised.
    pub fn apply(
        &mut self,
        current: Option<&Value>,
        configuration: &'a Configuration,
        force: bool,
    ) -> Value {
        if let Some(current) = current
            && self.managers.0.is_empty()
        {
            let existing = Changes::between(self.resource, None, current);
            self.record_update(BEFORE_FIRST_APPLY, existing.written);
        }
        let fields = configuration.fields(self.resource, self.manager.subresource);
        let previous = self.managers.take_applied(self.manager);
        let layout = Layout::of(self.resource);
        let mut merged = current.cloned().unwrap_or_default();
        merge::merge(layout, &mut merged, &configuration.object);
        let is_same = |entry: &Entry| {
            entry.fields == fields && entry.api_version == self.resource.api_version()
        };
        if previous
            .as_ref()
            .map_or(!fields.is_empty(), |entry| !is_same(entry))
        {
            self.has_new_owners = true;
            if let Some(previous) = previous {
                let previous = self.own_paths(&previous.api_version, previous.fields, &merged);
                // A translation can be as large as the object, and a client can write thousands of entries.
                let mut others = FieldSet::default();
                for (version, owned) in self.managers.by_version() {
                    others.extend(self.own_paths(version, owned, &merged));
                }
                merge::prune(layout, &mut merged, &previous, &[&others, &fields]);
            }
        }
        self.applied = Some(Applied {
            configuration,
            fields,
            force,
        });
        merged
    }

    /// Finds the fields that the write changes. Call it after defaulting, so that an omitted default is no
    /// change, and before admission, so that allocated values get no owner.
    ///
    /// # Errors
    /// `Conflict` if an apply without force changes another manager's field.
    pub fn compare(&mut self, current: Option<&Value>, next: &mut Value) -> Result<(), Status> {
        // An existing object without owners is not tracked by updates. A lone applier takes from nobody.
        if !self.managers.0.is_empty() || (current.is_none() && self.applied.is_none()) {
            self.changes = Changes::between(self.resource, current, next);
        }
        if let Some(current) = current {
            self.compare_other_versions(current, next);
        }
        let Some(applied) = &self.applied else {
            return Ok(());
        };
        let is_kubectl =
            self.manager.name == last_applied::MANAGER && self.manager.subresource.is_empty();
        if let (Some(current), false) = (current, applied.force) {
            let mut overwritten = self.changes.written.leaves_in(&applied.fields);
            let replaced = self.changes.removed.leaves_in(&applied.fields);
            overwritten.cut(&replaced);
            overwritten.extend(replaced);
            if is_kubectl && let Some(own) = last_applied::unchanged_fields(self.resource, current)
            {
                overwritten.cut(&overwritten.leaves_in(&own));
            }
            conflict::check(&self.managers, |version| {
                self.changes_in(version)
                    .map_or(&overwritten, |changes| &changes.written)
            })?;
        }
        if is_kubectl {
            // This follows the comparison because kubectl finds its old entries by the annotation's owner.
            last_applied::refresh(next, applied.configuration);
        }
        Ok(())
    }

    /// Returns the new `managedFields` in the form that [`new`](Self::new) takes, or `None` if the write changes
    /// neither a value nor an owner.
    ///
    /// # Errors
    /// 413 if an apply makes the list too large. An update succeeds and clears the list instead.
    pub fn finish(mut self, has_new_values: bool) -> Result<Option<String>, Status> {
        let changes = match (has_new_values, self.has_new_owners) {
            (true, _) => mem::take(&mut self.changes),
            (false, true) => Changes::default(),
            (false, false) => return Ok(None),
        };
        let mut entries = mem::take(&mut self.managers.0);
        for entry in &mut entries {
            let converted = self
                .changes_in(&entry.api_version)
                .filter(|_| has_new_values);
            converted.unwrap_or(&changes).cut_from(&mut entry.fields);
        }
        self.managers.0 = entries;
        let Some(applied) = self.applied.take() else {
            self.record_update(self.manager, changes.written);
            return Ok(Some(self.managers.encode().unwrap_or_default()));
        };
        self.record(self.manager, Operation::Apply, applied.fields);
        self.managers.encode().map(Some).ok_or_else(|| {
            let message = format!(
                "Request entity too large: metadata.managedFields would exceed {SIZE_BYTES_MAX} bytes or \
                 {DEPTH_MAX} levels; apply fewer fields, or use fewer field managers"
            );
            Status::new(413, "RequestEntityTooLarge", message)
        })
    }

    fn compare_other_versions(&mut self, current: &Value, next: &Value) {
        let Some(versions) = self.versions else {
            return;
        };
        for entry in &self.managers.0 {
            if let Some(other) = versions.other(self.resource, &entry.api_version)
                && self.changes_in(&entry.api_version).is_none()
                && let Some(changes) = versions.changes(self.resource, other, current, next)
            {
                self.other_changes
                    .push((entry.api_version.clone(), changes));
            }
        }
    }

    fn changes_in(&self, api_version: &str) -> Option<&Changes> {
        let found = self
            .other_changes
            .iter()
            .find(|(version, _)| version == api_version);
        found.map(|(_, changes)| changes)
    }

    /// An entry's fields as paths of `object`, which has the write's version.
    fn own_paths(&self, api_version: &str, fields: FieldSet, object: &Value) -> FieldSet {
        let translated = self.versions.and_then(|versions| {
            let other = versions.other(self.resource, api_version)?;
            versions.translate(self.resource, other, object, &fields)
        });
        translated.unwrap_or(fields)
    }

    /// The control plane writes spec and status at once. Its entries look as if it had used `/status`.
    fn record_update(&mut self, manager: Manager<'_>, mut fields: FieldSet) {
        if self.resource.has_status() {
            let through_status = Manager {
                subresource: "status",
                ..manager
            };
            self.record(
                through_status,
                Operation::Update,
                fields.split_off("status"),
            );
        }
        self.record(manager, Operation::Update, fields);
    }

    fn record(&mut self, manager: Manager<'_>, operation: Operation, fields: FieldSet) {
        let (api_version, time) = (self.resource.api_version(), metadata::timestamp(self.now));
        self.managers
            .add(Entry::new(manager, operation, api_version, time, fields));
    }
}
