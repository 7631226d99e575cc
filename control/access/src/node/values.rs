//! Checks the values in a node's reports, which pass no validation as requests do.

use fairlead_api::{names, resource::Resource, schema};
use serde_json::Value;

/// The first value in a reported object that its readers could not take. One such amount keeps a client in Go from
/// decoding a whole list, and a zone's label is copied into every endpoint of the node.
///
/// A faulty label that is already stored does not count. `stored` is called only if there is a fault.
pub fn value_fault(resource: &Resource, new: &Value, stored: impl Fn() -> Value) -> Option<String> {
    if let Some(error) = schema::check(resource.go_type()?, new).wrong_type {
        return Some(format!("a node's report has a faulty value: {error}"));
    }
    let labels = new["metadata"]["labels"].as_object().into_iter().flatten();
    let mut old = None;
    for (key, value) in labels {
        let rule = names::qualified_name(key).into_iter().next();
        if let Some(rule) = rule.or_else(|| names::label_value(value.as_str()?))
            && old.get_or_insert_with(&stored)["metadata"]["labels"][key] != *value
        {
            let key = String::from_iter(key.chars().take(100));
            return Some(format!(
                "a node's report has the faulty label {key:?}: {rule}"
            ));
        }
    }
    None
}
