//! The body of an apply request.

use serde_json::{Map, Value};

use super::changes::UNOWNED;
use super::field_set::{FieldSet, display_step, field_step};
use super::layout::{Items, Layout, Role};
use super::merge::merge;
use crate::resource::{Resource, Subresource};
use crate::status::Status;
use crate::{metadata, schema};

/// A partial object that holds all the fields that one manager wants to own.
#[derive(Debug)]
pub struct Configuration {
    pub(super) object: Value,
    fields: FieldSet,
}

impl Configuration {
    /// Checks the structure of a partial object. Its values are checked after the merge.
    ///
    /// # Errors
    /// `BadRequest` for another kind, `managedFields`, an unknown field, or a list item without a unique key.
    pub fn new(resource: &Resource, object: Value) -> Result<Self, Status> {
        let mut fields = checked_fields(
            Layout::of(resource),
            &object,
            &resource.api_version(),
            &resource.kind,
        )?;
        fields.cut(&UNOWNED);
        if fields.child("f:metadata") == Some(&FieldSet::leaf()) {
            fields.split_off("metadata");
        }
        Ok(Self { object, fields })
    }

    /// Makes the same checks for a built-in type that is no resource, such as Scale.
    pub fn check_built_in(object: &Value, api_version: &str, kind: &str) -> Result<(), Status> {
        let layout = schema::type_of(api_version, kind).map_or(Layout::Atomic, Layout::Struct);
        checked_fields(layout, object, api_version, kind).map(drop)
    }

    /// Merges a policy's partial object into `live`, an object of `resource` or the body of a subresource. The
    /// policy owns nothing, so it may not replace an atomic value that could hold fields of others.
    pub fn merge_unowned(
        resource: &Resource,
        live: &Value,
        mut partial: Value,
    ) -> Result<Value, String> {
        let [api_version, kind] =
            ["apiVersion", "kind"].map(|key| live[key].as_str().unwrap_or_default());
        let layout = match schema::type_of(api_version, kind) {
            Some(body) if kind != resource.kind => Layout::Struct(body),
            _ => Layout::of(resource),
        };
        (partial["apiVersion"], partial["kind"]) = (api_version.into(), kind.into());
        checked_fields(layout, &partial, api_version, kind).map_err(|status| status.message)?;
        let atomic = atomic_values(layout, &partial, "");
        if !atomic.is_empty() {
            return Err(format!(
                "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}",
                atomic.join(", ")
            ));
        }
        let mut merged = live.clone();
        merge(layout, &mut merged, &partial);
        Ok(merged)
    }

    /// The partial object, as it was sent.
    pub fn object(&self) -> &Value {
        &self.object
    }

    /// The fields that a write to `subresource` can set.
    pub(super) fn fields(&self, resource: &Resource, subresource: &str) -> FieldSet {
        if let Some(Subresource::Section(section)) = resource.subresource(subresource) {
            let mut fields = FieldSet::default();
            for path in section.paths {
                fields.extend(self.fields.matching(path));
            }
            return fields;
        }
        let mut fields = self.fields.clone();
        if !resource.has_status() {
            return fields;
        }
        let mut status = fields.split_off("status");
        if !matches!(subresource, "status" | "approval") {
            return fields;
        }
        status.extend(fields.split_off("metadata"));
        status.cut(&FieldSet::of_fields(resource.status_keeps).below("metadata"));
        status
    }
}

fn checked_fields(
    layout: Layout<'_>,
    object: &Value,
    api_version: &str,
    kind: &str,
) -> Result<FieldSet, Status> {
    if object["apiVersion"] != api_version || object["kind"] != kind {
        return Err(Status::bad_request(format!(
            "invalid object type: {}",
            display_type(object)
        )));
    }
    if !object["metadata"]["managedFields"].is_null() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    fields_of(layout, object).map_err(|problem| {
        Status::bad_request(format!(
            "failed to create typed patch object ({}/{}; {}): {problem}",
            metadata::text(object, "namespace").unwrap_or_default(),
            metadata::name(object),
            display_type(object),
        ))
    })
}

/// The paths of the lists, maps and structs in `value` that a merge would replace as a whole. As upstream, it
/// does not look into the entries of maps.
fn atomic_values(layout: Layout<'_>, value: &Value, path: &str) -> Vec<String> {
    match (value, layout.items()) {
        (Value::Object(members), _) if layout.has_members() => members
            .iter()
            .flat_map(|(name, member)| match layout.member(name) {
                (_, Role::Entry | Role::Unknown) => Vec::new(),
                (layout, _) => atomic_values(layout, member, &format!("{path}.{name}")),
            })
            .collect(),
        (Value::Array(list), Some(items)) => list
            .iter()
            .enumerate()
            .flat_map(|(index, item)| {
                atomic_values(items.layout, item, &format!("{path}[{index}]"))
            })
            .collect(),
        (Value::Object(_) | Value::Array(_), _) => vec![path.to_owned()],
        _ => Vec::new(),
    }
}

/// `apps/v1, Kind=Deployment` or `/v1, Kind=Pod`.
fn display_type(object: &Value) -> String {
    let [version, kind] =
        ["apiVersion", "kind"].map(|key| object[key].as_str().unwrap_or_default());
    let slash = if version.contains('/') { "" } else { "/" };
    format!("{slash}{version}, Kind={kind}")
}

/// An error has the form `path: problem`. Each caller prepends its step.
fn fields_of(layout: Layout<'_>, value: &Value) -> Result<FieldSet, String> {
    match (value, layout.items()) {
        _ if layout.ignores(value) => Ok(FieldSet::default()),
        (Value::Object(members), _) if layout.has_members() && !members.is_empty() => {
            fields_of_members(layout, members)
        }
        (Value::Array(list), Some(items)) if !list.is_empty() => fields_of_items(&items, list),
        _ => Ok(FieldSet::leaf()),
    }
}

fn fields_of_members(layout: Layout<'_>, members: &Map<String, Value>) -> Result<FieldSet, String> {
    let mut fields = FieldSet::default();
    for (name, value) in members {
        let (layout, role) = layout.member(name);
        if role == Role::Unknown {
            return Err(format!(".{name}: field not declared in schema"));
        }
        let mut child = fields_of(layout, value).map_err(|problem| format!(".{name}{problem}"))?;
        child.is_member |= role == Role::Entry;
        fields.insert(field_step(name), child);
    }
    // If all its members are ignored, the object counts as `{}`.
    fields.is_member = fields.is_empty();
    Ok(fields)
}

fn fields_of_items(items: &Items<'_>, list: &[Value]) -> Result<FieldSet, String> {
    let mut fields = FieldSet::default();
    for (index, item) in list.iter().enumerate() {
        if let Some(key) = items.keys.iter().find(|key| items.key(item, key).is_none()) {
            return Err(format!(
                ": element {index}: associative list with keys has an element that omits key field {key:?} \
                 (and doesn't have default value)"
            ));
        }
        let step = items.step(item);
        if fields.child(&step).is_some() {
            return Err(format!(
                ": duplicate entries for key {}",
                display_step(&step)
            ));
        }
        let mut child =
            fields_of(items.layout, item).map_err(|problem| display_step(&step) + &problem)?;
        child.is_member = true;
        fields.insert(step, child);
    }
    Ok(fields)
}
