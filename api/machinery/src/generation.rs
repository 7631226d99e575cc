//! `metadata.generation`: how often somebody changed what an object should be. Controllers say with their status
//! which generation it is about. Which changes count, each resource says (`Definition::generation`).
//!
//! Source: the strategies in `k8s.io/kubernetes/pkg/registry`, and `BeforeDelete` in
//! `k8s.io/apiserver/pkg/registry/rest`.

use serde_json::{Map, Value};

use crate::resource::Resource;

/// Gives a new object its first generation, or none.
pub fn begin(resource: &Resource, object: &mut Value) {
    set(object, u64::from(resource.generation.is_some()));
}

/// Gives `after` the generation that follows from what is different from `before`.
pub fn advance(resource: &Resource, before: &Value, after: &mut Value) {
    let counts = resource
        .generation
        .is_some_and(|counts| counts(before, after));
    set(after, of(before) + u64::from(counts));
}

/// Counts the beginning of an object's deletion, if its generations are counted.
pub fn begin_deletion(object: &mut Value) {
    let generation = of(object);
    if generation > 0 {
        set(object, generation + 1);
    }
}

fn of(object: &Value) -> u64 {
    let generation = object.pointer("/metadata/generation");
    generation.and_then(Value::as_u64).unwrap_or(0)
}

fn set(object: &mut Value, generation: u64) {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else {
        return;
    };
    if generation == 0 {
        metadata.shift_remove("generation");
    } else {
        metadata.insert("generation".to_owned(), generation.into());
    }
}

/// Whether anything but `metadata` and `status` differs.
pub fn content(before: &Value, after: &Value) -> bool {
    let members = [before, after]
        .into_iter()
        .filter_map(Value::as_object)
        .flatten();
    let mut keys = members
        .map(|(key, _)| key)
        .filter(|key| !matches!(key.as_str(), "metadata" | "status"));
    keys.any(|key| before.get(key) != after.get(key))
}

/// The same, or `status`, for a custom kind without the subresource.
pub fn content_or_status(before: &Value, after: &Value) -> bool {
    content(before, after) || before.get("status") != after.get("status")
}

/// The same, or the annotations, which a Deployment hands down to its ReplicaSets.
pub fn content_or_annotations(before: &Value, after: &Value) -> bool {
    content(before, after) || differs(before, after, "annotations")
}

/// The same, or the labels, by which EndpointSlices are found.
pub fn content_or_labels(before: &Value, after: &Value) -> bool {
    content(before, after) || differs(before, after, "labels")
}

fn differs(before: &Value, after: &Value, key: &str) -> bool {
    let of = |object: &Value| -> Map<String, Value> {
        let map = object
            .get("metadata")
            .and_then(|metadata| metadata.get(key));
        map.and_then(Value::as_object).cloned().unwrap_or_default()
    };
    of(before) != of(after)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn deletion_counts_where_changes_do() {
        for (metadata, expect) in [(json!({"generation": 3}), 4), (json!({}), 0)] {
            let mut object = json!({ "metadata": metadata });
            begin_deletion(&mut object);
            assert_eq!(of(&object), expect);
        }
    }
}
