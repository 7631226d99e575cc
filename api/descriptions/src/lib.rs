//! The help texts of Kubernetes' types and fields, which `kubectl explain` prints. They are the Kubernetes
//! authors' (Apache-2.0), and `generate.rs` takes them from k8s-openapi.
//!
//! Refuses to know: which kinds are served, and everything else about their schemas.
#![forbid(unsafe_code)]

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::{Map, Value};

/// By the name of a schema: a JSON object with the texts of its fields.
static TEXTS: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
    include_str!("descriptions.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(' '))
        .collect()
});

/// Adds the descriptions to OpenAPI schemas, which have names such as `io.k8s.api.core.v1.Pod`.
pub fn describe(schemas: &mut Map<String, Value>) {
    for (name, schema) in schemas {
        let Some(texts) = TEXTS.get(name.as_str()) else {
            continue;
        };
        let texts: Map<String, Value> =
            serde_json::from_str(texts).expect("the generator writes JSON objects");
        for (field, text) in texts {
            if field.is_empty() {
                schema["description"] = text;
            } else if let Some(property) = schema.pointer_mut(&format!("/properties/{field}")) {
                property["description"] = text;
            }
        }
    }
}
