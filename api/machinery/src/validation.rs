//! The checks of `metadata` that every object must pass, with upstream's words.
//!
//! Source: `k8s.io/apimachinery/pkg/api/validation`.

use fairlead_syntax::names;
use serde_json::Value;

use crate::json::{list, text};
use crate::metadata::ANNOTATIONS_BYTES_MAX;
use crate::status::FieldError;

/// The message for a change to a field that must stay.
pub const IMMUTABLE: &str = "field is immutable";

/// The rule that the name of a kind breaks.
pub fn kind_name(kind: &str) -> Option<String> {
    let rule = names::dns_1035_label(&kind.to_lowercase())?;
    Some(format!(
        "may have mixed case, but should otherwise match: {rule}"
    ))
}

/// Checks `metadata`, names by `name_rule`; on update also that identity stays.
pub fn generic_metadata(
    object: &Value,
    old: Option<&Value>,
    name_rule: fn(&str) -> Option<String>,
) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let prefix = text(object, "/metadata/generateName");
    if !prefix.is_empty() {
        // A suffix follows, so a prefix may end with a dash.
        let completed = prefix.strip_suffix('-').filter(|rest| !rest.is_empty());
        let completed = completed.map_or_else(
            || prefix.to_owned(),
            |rest| format!("{}a", &rest[..rest.floor_char_boundary(rest.len() - 1)]),
        );
        errors.extend(broken_rules(
            "metadata.generateName",
            prefix,
            name_rule(&completed).filter(|_| old.is_none()),
        ));
    }
    let name = text(object, "/metadata/name");
    if name.is_empty() {
        errors.push(FieldError::required(
            "metadata.name",
            "name or generateName is required",
        ));
    } else if let Some(rule) = name_rule(name) {
        errors.push(FieldError::invalid("metadata.name", name, &rule));
    }
    errors.extend(labels(object, "/metadata/labels", "metadata.labels"));
    errors.extend(annotations(object, "metadata.annotations"));
    errors.extend(finalizers_and_owners(object));
    if let Some(old) = old {
        for key in ["name", "namespace", "uid"] {
            let pointer = format!("/metadata/{key}");
            errors.extend(immutable(object, old, &pointer, &format!("metadata.{key}")));
        }
    }
    errors
}

/// Checks a map of labels.
pub fn labels(object: &Value, pointer: &str, field: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let members = object.pointer(pointer).and_then(Value::as_object);
    for (key, value) in members.into_iter().flatten() {
        for rule in names::qualified_name(key) {
            errors.push(FieldError::invalid(field, key.as_str(), &rule));
        }
        let value = value.as_str().unwrap_or_default();
        if let Some(rule) = names::label_value(value) {
            errors.push(FieldError::invalid(field, value, &rule));
        }
    }
    errors
}

/// Checks `metadata.annotations` of an object or a template. Errors call them `field`.
pub fn annotations(object: &Value, field: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut bytes = 0;
    let members = object
        .pointer("/metadata/annotations")
        .and_then(Value::as_object);
    for (key, value) in members.into_iter().flatten() {
        // Upper case is allowed in the prefix of annotations only.
        for rule in names::qualified_name(&key.to_lowercase()) {
            errors.push(FieldError::invalid(field, key.as_str(), &rule));
        }
        bytes += key.len() + value.as_str().map_or(0, str::len);
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        errors.push(FieldError::too_long(field, ANNOTATIONS_BYTES_MAX));
    }
    errors
}

fn finalizers_and_owners(object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for finalizer in list(object, "/metadata/finalizers") {
        let name = finalizer.as_str().unwrap_or_default();
        for rule in names::qualified_name(name) {
            errors.push(FieldError::invalid("metadata.finalizers", name, &rule));
        }
    }
    let finalizers = list(object, "/metadata/finalizers");
    if ["orphan", "foregroundDeletion"]
        .iter()
        .all(|name| finalizers.iter().any(|given| given == name))
    {
        let rule = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid("metadata.finalizers", finalizers, rule));
    }
    let owners = list(object, "/metadata/ownerReferences");
    for owner in owners {
        for (key, told) in [
            ("apiVersion", "version must not be empty"),
            ("kind", "must not be empty"),
            ("name", "must not be empty"),
            ("uid", "must not be empty"),
        ] {
            if text(owner, &format!("/{key}")).is_empty() {
                let field = format!("metadata.ownerReferences.{key}");
                errors.push(FieldError::invalid(field, "", told));
            }
        }
    }
    let controllers = owners.iter().filter(|owner| owner["controller"] == true);
    let mut names =
        controllers.map(|owner| format!("{}/{}", text(owner, "/kind"), text(owner, "/name")));
    let first = names.next().unwrap_or_default();
    // One error is enough, and each would repeat the whole list.
    if let Some(other) = names.next() {
        let rule = format!(
            r#"Only one reference can have Controller set to true. Found "true" in references for {first} and {other}"#
        );
        errors.push(FieldError::invalid(
            "metadata.ownerReferences",
            owners,
            &rule,
        ));
    }
    errors
}

/// Refuses a change of what is at `pointer`.
pub fn immutable(new: &Value, old: &Value, pointer: &str, field: &str) -> Option<FieldError> {
    let (after, before) = (new.pointer(pointer), old.pointer(pointer));
    let blank = |value: Option<&Value>| value.is_none_or(|v| v.is_null() || v == "");
    if after == before || (blank(after) && blank(before)) {
        return None;
    }
    let after = after.cloned().unwrap_or_default();
    Some(FieldError::invalid(field, after, IMMUTABLE))
}

/// Returns one error for each rule that `given` breaks.
pub fn broken_rules(
    field: &str,
    given: &str,
    rules: impl IntoIterator<Item = String>,
) -> Vec<FieldError> {
    rules
        .into_iter()
        .map(|rule| FieldError::invalid(field, given, &rule))
        .collect()
}
