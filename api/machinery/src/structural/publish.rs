//! The form in which a custom kind's schema appears in OpenAPI documents.

use serde_json::{Map, Value, json};

use super::check::int_or_string;
use super::members;

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// A version of OpenAPI.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// It has neither branches nor nulls. Old clients validate by it, so it must not refuse a valid object.
    V2,
    V3,
}

/// The schema of a whole object. `object_meta` is the reference to the schema of `metadata`.
pub(crate) fn publish(schema: &Value, dialect: Dialect, object_meta: &str) -> Value {
    if dialect == Dialect::V2 && schema[PRESERVE] == true {
        return json!({"type": "object"});
    }
    let mut schema = schema.clone();
    adapt(&mut schema, true, dialect, object_meta);
    schema
}

fn adapt(schema: &mut Value, is_root: bool, dialect: Dialect, object_meta: &str) {
    let is_embedded = schema["x-kubernetes-embedded-resource"] == true;
    let is_open = schema[PRESERVE] == true || schema["nullable"] == true;
    let Value::Object(keywords) = schema else {
        return;
    };
    match dialect {
        Dialect::V2 => reduce_to_v2(keywords, is_open),
        Dialect::V3 if keywords.contains_key("x-kubernetes-int-or-string") => {
            keywords.entry("anyOf").or_insert_with(int_or_string);
        }
        Dialect::V3 => {}
    }
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("items" | "additionalProperties", child) => adapt(child, false, dialect, object_meta),
            ("properties", Value::Object(properties)) => {
                for child in properties.values_mut() {
                    adapt(child, false, dialect, object_meta);
                }
            }
            _ => {}
        }
    }
    if (is_root || is_embedded) && (dialect == Dialect::V3 || !is_open) {
        add_resource_members(schema, dialect, object_meta);
    }
}

/// `is_open` is set if the value may be null or have unknown fields.
fn reduce_to_v2(keywords: &mut Map<String, Value>, is_open: bool) {
    keywords.retain(|keyword, _| match keyword.as_str() {
        "allOf" | "anyOf" | "oneOf" | "not" | "nullable" | "default" => false,
        "type" | "items" | "properties" => !is_open,
        _ => true,
    });
    let properties = keywords.get("properties").into_iter().flat_map(members);
    let nullable: Vec<Value> = properties
        .filter(|(_, property)| property["nullable"] == true)
        .map(|(name, _)| name.as_str().into())
        .collect();
    if let Some(Value::Array(required)) = keywords.get_mut("required") {
        required.retain(|name| !nullable.contains(name));
    }
}

fn add_resource_members(schema: &mut Value, dialect: Dialect, object_meta: &str) {
    let text = |description: &str| json!({"type": "string", "description": description});
    let properties = &mut schema["properties"];
    properties["apiVersion"] = text("APIVersion defines the group and version of this object.");
    properties["kind"] = text("Kind is the name of this object's type.");
    let reference = json!({"$ref": object_meta});
    // Version 3 ignores the siblings of a reference.
    properties["metadata"] = match dialect {
        Dialect::V2 => reference,
        Dialect::V3 => json!({"allOf": [reference]}),
    };
    properties["metadata"]["description"] = "Standard object's metadata.".into();
}
