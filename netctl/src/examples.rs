//! Builds replies for unit tests, so that a test spells out only the keys that it is about.

use fairlead_views::{Query, merge::OnNode};
use serde_json::Value;

/// The example reply of `node-1`, with `changes` applied.
pub(crate) fn reply<Q: Query>(changes: Value) -> OnNode<Q::Reply> {
    let examples = include_str!("../../lib/views/tests/answers/node-1.json");
    let examples: Value = serde_json::from_str(examples).unwrap();
    OnNode {
        body: serde_json::from_value(overlay(&examples[Q::VIEW.name()], changes)).unwrap(),
        node: "node-1".to_owned(),
    }
}

/// Fills the gaps in `changes` from `base`. The first item of a list is the base of every item.
fn overlay(base: &Value, changes: Value) -> Value {
    match changes {
        Value::Array(items) => items
            .into_iter()
            .map(|item| overlay(&base[0], item))
            .collect(),
        Value::Object(entries) => {
            let mut object = base.clone();
            for (key, value) in entries {
                object[&key] = match key.as_str() {
                    // These objects are maps, not structs, and so have no gaps.
                    "fields" | "dropsByReason" => value,
                    _ => overlay(&base[&key], value),
                };
            }
            object
        }
        scalar => scalar,
    }
}
