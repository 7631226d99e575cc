//! Reading and completing the members of a decoded object.

use serde_json::{Map, Value};

/// The text at a pointer, or nothing.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// The number at a pointer, or 0.
pub fn number(object: &Value, pointer: &str) -> i64 {
    object
        .pointer(pointer)
        .and_then(Value::as_i64)
        .unwrap_or_default()
}

/// The items at a pointer, or none.
pub fn list<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// The object at `key`, created if absent.
pub fn object<'a>(parent: &'a mut Value, key: &str) -> Option<&'a mut Value> {
    let members = parent.as_object_mut()?;
    let child = members
        .entry(key)
        .or_insert_with(|| Value::Object(Map::new()));
    Some(child)
}

/// Sets a member that is absent or empty text.
pub fn set(parent: &mut Value, key: &str, value: impl Into<Value>) {
    let Some(members) = parent.as_object_mut() else {
        return;
    };
    let missing = members
        .get(key)
        .is_none_or(|old| old.is_null() || old.as_str() == Some(""));
    if missing {
        members.insert(key.to_owned(), value.into());
    }
}

/// The items of a list, or none.
pub fn items<'a>(
    parent: &'a mut Value,
    key: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    let list = parent.get_mut(key).and_then(Value::as_array_mut);
    list.into_iter().flatten()
}

/// Sets the value at a JSON pointer, making the objects on the way.
pub fn set_at(object: &mut Value, pointer: &str, value: Value) {
    let mut current = object;
    let mut segments = pointer.trim_start_matches('/').split('/').peekable();
    while let Some(segment) = segments.next() {
        if segments.peek().is_none() {
            current[segment] = value;
            return;
        }
        crate::metadata::member_mut(current, segment);
        current = &mut current[segment];
    }
}

/// Gives `to` the member `key` of `from`, or removes it if `from` has none.
pub fn copy_member(from: &Value, to: &mut Value, key: &str) {
    let Some(members) = to.as_object_mut() else {
        return;
    };
    match from.get(key) {
        Some(value) => members.insert(key.to_owned(), value.clone()),
        None => members.shift_remove(key),
    };
}
