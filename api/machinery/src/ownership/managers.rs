//! The entries of `metadata.managedFields`.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::field_set::FieldSet;
use crate::path::shortened;

/// Beyond this number, the oldest `Update` entries merge into one entry named [`ANCIENT`].
const UPDATERS_MAX: usize = 10;
const ANCIENT: &str = "ancient-changes";
/// The size of the list as JSON. With it, the largest ConfigMap still fits into a request body.
pub(super) const SIZE_BYTES_MAX: usize = 1024 * 1024;
/// The length of a path. A stored object must stay within the JSON parser's 128 levels.
pub(super) const DEPTH_MAX: usize = 100;

/// The identity under which a write owns fields.
#[derive(Clone, Copy, Debug)]
pub struct Manager<'a> {
    /// `kubectl`, `helm`.
    pub name: &'a str,
    /// The subresource that is written; empty for the object itself.
    pub subresource: &'a str,
}

impl<'a> Manager<'a> {
    /// The longest name, in bytes.
    pub const NAME_LENGTH_MAX: usize = 128;

    /// A manager that writes the object itself.
    pub const fn named(name: &'a str) -> Self {
        Self {
            name,
            subresource: "",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Operation {
    Apply,
    Update,
}

#[derive(Serialize, Deserialize)]
enum FieldsType {
    FieldsV1,
}

/// Manager, operation, subresource and API version. An apply replaces the previous one in any version, so it has none.
type Identity<'a> = (&'a str, Operation, &'a str, &'a str);

/// The fields that one manager owns through one operation.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entry {
    #[serde(default)]
    manager: String,
    operation: Operation,
    pub(super) api_version: String,
    /// RFC 3339 in UTC, so the texts sort by time.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    fields_type: FieldsType,
    #[serde(default, rename = "fieldsV1")]
    pub(super) fields: FieldSet,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    subresource: String,
}

impl Entry {
    pub(super) fn new(
        manager: Manager<'_>,
        operation: Operation,
        api_version: String,
        time: String,
        fields: FieldSet,
    ) -> Self {
        Self {
            manager: manager.name.to_owned(),
            operation,
            api_version,
            time: Some(time),
            fields_type: FieldsType::FieldsV1,
            fields,
            subresource: manager.subresource.to_owned(),
        }
    }

    fn identity(&self) -> Identity<'_> {
        let version = match self.operation {
            Operation::Apply => "",
            Operation::Update => &self.api_version,
        };
        (&self.manager, self.operation, &self.subresource, version)
    }
}

/// The manager as a conflict names it.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.manager)?;
        if !self.subresource.is_empty() {
            write!(f, " with subresource {:?}", shortened(&self.subresource))?;
        }
        if self.operation == Operation::Update {
            write!(f, " using {}", shortened(&self.api_version))?;
        }
        Ok(())
    }
}

/// All entries of one object. No two have the same [`Identity`].
#[derive(Default)]
pub(super) struct Managers(pub(super) Vec<Entry>);

impl Managers {
    /// Reads the result of [`encode`](Self::encode).
    pub(super) fn decode(json: &str) -> serde_json::Result<Self> {
        if json.is_empty() {
            return Ok(Self::default());
        }
        serde_json::from_str(json).map(Self)
    }

    /// Reads a list that a client wrote; `None` if it is malformed. `[{}]` asks for an empty list.
    pub(super) fn requested(list: Value) -> Option<Self> {
        if matches!(list.as_array()?.as_slice(), [Value::Object(only)] if only.is_empty()) {
            return Some(Self::default());
        }
        let mut entries: Vec<Entry> = serde_json::from_value(list).ok()?;
        entries.sort_by(|a, b| a.identity().cmp(&b.identity()));
        entries.dedup_by(|a, b| a.identity() == b.identity());
        let is_valid = |entry: &Entry| {
            !entry.api_version.is_empty() && entry.manager.len() <= Manager::NAME_LENGTH_MAX
        };
        entries.iter().all(is_valid).then_some(Self(entries))
    }

    /// The fields that anybody owns, by the API version that spells them.
    pub(super) fn by_version(&self) -> BTreeMap<&str, FieldSet> {
        let mut owned = BTreeMap::<_, FieldSet>::new();
        for entry in &self.0 {
            let fields = owned.entry(entry.api_version.as_str()).or_default();
            fields.extend(entry.fields.clone());
        }
        owned
    }

    /// Removes a manager's `Apply` entry and returns it.
    pub(super) fn take_applied(&mut self, manager: Manager<'_>) -> Option<Entry> {
        self.take((manager.name, Operation::Apply, manager.subresource, ""))
    }

    /// Adds an entry. It absorbs the fields of an earlier entry with the same identity.
    pub(super) fn add(&mut self, mut entry: Entry) {
        if !entry.fields.is_empty() {
            if let Some(earlier) = self.take(entry.identity()) {
                entry.fields.extend(earlier.fields);
            }
            self.0.push(entry);
        }
    }

    /// Whether both lists give the same fields to the same managers, whatever their times.
    pub(super) fn has_same_owners(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|managers| {
            let mut owners: Vec<_> = managers
                .0
                .iter()
                .map(|entry| (entry.identity(), &entry.fields))
                .collect();
            owners.sort_by_key(|(identity, _)| *identity);
            owners
        });
        ours == theirs
    }

    /// The list as JSON, or an empty text if no field has an owner. `None` if the list exceeds a limit.
    pub(super) fn encode(mut self) -> Option<String> {
        self.0.retain(|entry| !entry.fields.is_empty());
        if self.0.is_empty() {
            return Some(String::new());
        }
        self.sort();
        self.merge_oldest_updaters();
        if self.0.iter().any(|entry| entry.fields.depth() > DEPTH_MAX) {
            return None;
        }
        let json = serde_json::to_string(&self.0).expect("entries have only text keys");
        (json.len() <= SIZE_BYTES_MAX).then_some(json)
    }

    fn take(&mut self, identity: Identity<'_>) -> Option<Entry> {
        let index = self
            .0
            .iter()
            .position(|entry| entry.identity() == identity)?;
        Some(self.0.remove(index))
    }

    fn sort(&mut self) {
        self.0.sort_by(|a, b| {
            (a.operation, &a.time, a.identity()).cmp(&(b.operation, &b.time, b.identity()))
        });
    }

    /// The entries must be sorted, and stay so.
    fn merge_oldest_updaters(&mut self) {
        let first = self
            .0
            .partition_point(|entry| entry.operation == Operation::Apply);
        if self.0.len() - first <= UPDATERS_MAX {
            return;
        }
        let earlier = self.0[first..]
            .iter()
            .position(|entry| entry.manager == ANCIENT);
        let mut fields = earlier
            .map(|index| self.0.remove(first + index).fields)
            .unwrap_or_default();
        let last = self.0.len() - UPDATERS_MAX;
        for entry in self.0.drain(first..last) {
            fields.extend(entry.fields);
        }
        let ancient = &mut self.0[first];
        ancient.manager = ANCIENT.to_owned();
        ancient.subresource.clear();
        ancient.fields.extend(fields);
        self.sort();
    }
}
