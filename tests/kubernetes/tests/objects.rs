//! Sends one object and its variants to an API server, and collects what the server stores or refuses.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::{Value, json};

use crate::cases::{ObjectCase, merge};
use crate::http::{Api, is_refusal};

pub(crate) fn observe(api: &Api, case: &ObjectCase) -> Result<Value> {
    if case.exists {
        let mut object = api.get(&case.path)?;
        object["metadata"]["managedFields"].take();
        forget_values(&mut object);
        return Ok(json!({"keys": object}));
    }
    let mut object = json!({"metadata": {"name": "x"}});
    if case.object.is_object() {
        json_patch::merge(&mut object, &case.object);
    }
    let stored = api.send("POST", &case.path, &object)?;
    if is_refusal(&stored) {
        return Ok(json!({"refused": refusal(&stored)}));
    }
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let path = format!("{}/{name}", case.path);
    let mut response = json!({"stored": stored});
    let refused = case.refused_changes.iter().map(|(patch, _)| patch);
    for (number, patch) in (1..).zip(case.changes.iter().chain(refused)) {
        let changed = api.send("MERGE", &format!("{path}?dryRun=All"), patch)?;
        response[format!("change-{number}")] = outcome(changed);
    }
    api.ok("DELETE", &path, &json!({"propagationPolicy": "Background"}))?;
    for (patch, expected) in &case.invalid {
        let mut variant = object.clone();
        json_patch::merge(&mut variant, patch);
        let created = api.send("POST", &format!("{}?dryRun=All", case.path), &variant)?;
        let field = expected.split(':').next().unwrap_or_default();
        let entry = json!([{"name": field, "outcome": outcome(created)}]);
        merge(&mut response["invalid"], &entry);
    }
    Ok(response)
}

/// Keeps only the keys, the nulls, and the texts by which a list's items go.
fn forget_values(value: &mut Value) {
    match value {
        Value::Null => {}
        Value::Object(members) => (members.iter_mut())
            .filter(|(key, _)| !matches!(key.as_str(), "name" | "type"))
            .for_each(|(_, member)| forget_values(member)),
        Value::Array(items) => items.iter_mut().for_each(forget_values),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => *value = "set".into(),
    }
}

/// Leaves out what controllers may have written in the meantime.
fn outcome(mut response: Value) -> Value {
    if is_refusal(&response) {
        return refusal(&response).into();
    }
    response["metadata"] = json!({"generation": response["metadata"]["generation"]});
    response["status"].take();
    response
}

/// The code, and the fields that are blamed. Messages change from release to release.
pub(crate) fn refusal(status: &Value) -> String {
    let causes = status["details"]["causes"].as_array().into_iter().flatten();
    let fields = BTreeSet::from_iter(causes.filter_map(|cause| cause["field"].as_str()));
    format!("{} {}", status["code"], Vec::from_iter(fields).join(" "))
}
