//! JSON patch (RFC 6902), with limits. A few operations that copy or move can make a document of any size and depth.

use json_patch::{Patch, PatchOperation, jsonptr::Pointer};
use serde_json::Value;

use crate::{decode::weight, status::Status};

/// Upstream's limit.
const OPERATIONS_MAX: usize = 10_000;
/// The values that one patch copies or moves, in bytes of JSON. No object is larger.
const CARRIED_BYTES_MAX: usize = 3 * 1024 * 1024;
/// The [weight] of the values that one patch copies.
pub const COPIED_WEIGHT_MAX: usize = 16 << 20;
/// The lengths of the lists that the operations insert into or remove from. Each such operation shifts its list.
const SHIFTED_ITEMS_MAX: usize = 100_000_000;
/// As deep as a JSON body.
const DEPTH_MAX: usize = 128;

/// Applies a JSON patch; an operation that does not apply is 422.
pub fn json_patch(base: &Value, patch: &Value) -> Result<Value, Status> {
    let Patch(operations) = serde_json::from_value(patch.clone())
        .map_err(|error| Status::bad_request(format!("error decoding patch: {error}")))?;
    if operations.len() > OPERATIONS_MAX {
        let count = operations.len();
        let message = format!(
            "Request entity too large: The allowed maximum operations in a JSON patch is {OPERATIONS_MAX}, got {count}"
        );
        return Err(Status::new(413, "RequestEntityTooLarge", message));
    }
    let (mut patched, mut carried_bytes, mut shifted_items) = (base.clone(), 0, 0);
    let mut copied_weight = 0;
    for (index, operation) in operations.iter().enumerate() {
        if tests_for_absence(operation, &patched) {
            continue;
        }
        let reject = |why: String| {
            let message = "the server rejected our request due to an error in our request";
            Status::new(422, "Invalid", format!("{message}: {why}"))
        };
        let (value, is_carried) = match operation {
            PatchOperation::Add(add) => (Some(&add.value), false),
            PatchOperation::Replace(replace) => (Some(&replace.value), false),
            PatchOperation::Copy(copy) => (patched.pointer(copy.from.as_str()), true),
            PatchOperation::Move(moved) => (patched.pointer(moved.from.as_str()), true),
            PatchOperation::Remove(_) | PatchOperation::Test(_) => (None, false),
        };
        if let Some(value) = value {
            let carried = is_carried.then(|| value.to_string());
            carried_bytes += carried.as_ref().map_or(0, String::len);
            if carried_bytes > CARRIED_BYTES_MAX {
                return Err(reject(format!(
                    "operation '/{index}': a patch may copy or move at most {CARRIED_BYTES_MAX} bytes"
                )));
            }
            if let (PatchOperation::Copy(_), Some(text)) = (operation, &carried) {
                copied_weight += weight::of_json(text.as_bytes());
            }
            if copied_weight > COPIED_WEIGHT_MAX {
                return Err(reject(format!(
                    "operation '/{index}': a patch may copy at most {} values",
                    COPIED_WEIGHT_MAX / weight::VALUE_BYTES
                )));
            }
            if operation.path().count() + depth(value) > DEPTH_MAX {
                return Err(reject(format!(
                    "operation '/{index}': values may be nested at most {DEPTH_MAX} levels deep"
                )));
            }
        }
        shifted_items += items_shifted_by(operation, &patched);
        if shifted_items > SHIFTED_ITEMS_MAX {
            return Err(reject(format!(
                "operation '/{index}': too many operations on long lists; replace the lists instead"
            )));
        }
        add_missing_member(operation, &mut patched);
        // It leaves a half-changed document behind an error, and that is dropped here.
        json_patch::patch_unsafe(&mut patched, std::slice::from_ref(operation)).map_err(
            |mut error| {
                error.operation = index;
                reject(error.to_string())
            },
        )?;
    }
    Ok(patched)
}

/// Unlike in the RFC, a missing member equals null in Kubernetes. kube-rs adds the first finalizer that way.
fn tests_for_absence(operation: &PatchOperation, document: &Value) -> bool {
    let PatchOperation::Test(test) = operation else {
        return false;
    };
    let parent = test
        .path
        .parent()
        .and_then(|path| document.pointer(path.as_str()));
    test.value.is_null()
        && parent.is_some_and(Value::is_object)
        && document.pointer(test.path.as_str()).is_none()
}

/// An upper bound.
fn items_shifted_by(operation: &PatchOperation, document: &Value) -> usize {
    let siblings = |path: &Pointer| {
        let parent = path
            .parent()
            .and_then(|path| document.pointer(path.as_str()));
        parent.and_then(Value::as_array).map_or(0, Vec::len)
    };
    match operation {
        PatchOperation::Replace(_) | PatchOperation::Test(_) => 0,
        PatchOperation::Move(moved) => siblings(&moved.from) + siblings(&moved.path),
        PatchOperation::Add(_) | PatchOperation::Copy(_) | PatchOperation::Remove(_) => {
            siblings(operation.path())
        }
    }
}

/// As in Kubernetes, `replace` accepts a member that is absent, because a zero value is not stored.
fn add_missing_member(operation: &PatchOperation, document: &mut Value) {
    if let PatchOperation::Replace(replace) = operation
        && let Some((parent, key)) = replace.path.split_back()
        && let Some(Value::Object(members)) = document.pointer_mut(parent.as_str())
    {
        members.entry(key.decoded()).or_insert(Value::Null);
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_member_of_an_object_tests_as_null() {
        let base = json!({ "metadata": { "name": "a" } });
        for (path, passes) in [
            ("/metadata/finalizers", true),
            ("/metadata/name", false),
            ("/spec/replicas", false),
        ] {
            let patch = json!([{ "op": "test", "path": path, "value": null }]);
            assert_eq!(json_patch(&base, &patch).is_ok(), passes, "{path}");
        }
    }

    #[test]
    fn replace_needs_the_parent_but_not_the_member() {
        let base = json!({ "spec": { "list": [] } });
        for (path, passes) in [
            ("/spec/paused", true),
            ("/status/replicas", false),
            ("/spec/list/0", false),
        ] {
            let patch = json!([{ "op": "replace", "path": path, "value": 1 }]);
            let patched = json_patch(&base, &patch).ok();
            let value = patched.as_ref().and_then(|patched| patched.pointer(path));
            assert_eq!(value, passes.then_some(&json!(1)), "{path}");
        }
    }

    #[test]
    fn patch_that_grows_without_bound_is_refused() {
        let base = json!({ "wide": ["x".repeat(100_000)], "deep": {}, "many": [0] });
        let multiply = json!({ "op": "copy", "from": "/many", "path": "/many/-" });
        let double = json!({ "op": "copy", "from": "/wide", "path": "/wide/-" });
        let nest = json!({ "op": "copy", "from": "/deep", "path": "/deep/a" });
        let test = json!({ "op": "test", "path": "/deep", "value": {} });
        for (operation, count, expected) in [
            (
                double,
                60,
                "operation '/5': a patch may copy or move at most",
            ),
            (
                nest,
                5_000,
                "operation '/126': values may be nested at most",
            ),
            (multiply, 18, "a patch may copy at most 32768 values"),
            (test, 10_001, "maximum operations in a JSON patch is 10000"),
        ] {
            let refused = json_patch(&base, &vec![operation; count].into()).unwrap_err();
            assert!(refused.message.contains(expected), "{refused}");
        }
    }

    #[test]
    fn many_operations_on_a_long_list_are_refused() {
        let base = json!({ "long": vec![0; 100_000] });
        let append = json!({ "op": "add", "path": "/long/-", "value": 0 });
        json_patch(&base, &vec![append.clone(); 900].into()).unwrap();
        let refused = json_patch(&base, &vec![append; 1_000].into()).unwrap_err();
        assert!(
            refused
                .message
                .contains("too many operations on long lists")
        );
    }
}
