//! Lets kubectl move between client-side and server-side apply.
//!
//! Client-side apply keeps its last configuration in an annotation.

use serde_json::Value;

use super::changes::Changes;
use super::configuration::Configuration;
use super::field_set::FieldSet;
use crate::decode::{self, FieldValidation};
use crate::metadata::{self, ANNOTATIONS_BYTES_MAX};
use crate::resource::Resource;

/// The only manager that these rules apply to.
pub(super) const MANAGER: &str = "kubectl";
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The fields that still have the value that client-side apply gave them. kubectl takes them without a conflict.
pub(super) fn unchanged_fields(resource: &Resource, live: &Value) -> Option<FieldSet> {
    let last = Configuration::new(resource, serde_json::from_str(annotation(live)?).ok()?).ok()?;
    let mut fields = last.fields(resource, "");
    let mut last = decode::value(resource, last.object, FieldValidation::Ignore)
        .ok()?
        .value;
    (resource.default)(&mut last);
    Changes::between(resource, Some(&last), live).cut_from(&mut fields);
    Some(fields)
}

/// Keeps an existing annotation current, so that a later client-side apply removes the right fields.
pub(super) fn refresh(object: &mut Value, configuration: &Configuration) {
    if annotation(object).is_none() {
        return;
    }
    let mut applied = configuration.object.clone();
    if let Some(Value::Object(annotations)) = applied.pointer_mut("/metadata/annotations") {
        annotations.shift_remove(ANNOTATION);
    }
    applied.sort_all_objects();
    let annotations = metadata::member_mut(&mut object["metadata"], "annotations");
    annotations.insert(ANNOTATION.to_owned(), format!("{applied}\n").into());
    let sizes = annotations
        .iter()
        .map(|(key, value)| key.len() + value.as_str().map_or(0, str::len));
    if sizes.sum::<usize>() > ANNOTATIONS_BYTES_MAX {
        annotations.shift_remove(ANNOTATION);
    }
}

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION]
        .as_str()
        .filter(|text| !text.is_empty())
}
