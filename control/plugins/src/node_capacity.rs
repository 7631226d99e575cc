//! PodResizeValidator: refuses a resize that the pod's node could not grant even if it were empty.

use fairlead_api::{
    footprint::{self, Side},
    json::text,
    quantity::Quantity,
    status::Status,
};
use serde_json::{Value, json};

use crate::{Write, amounts};

pub(crate) fn validate(write: &Write<'_>, old: &Value, pod: &Value) -> Result<(), Status> {
    let name = text(pod, "/spec/nodeName");
    if name.is_empty() || old["spec"] == pod["spec"] {
        return Ok(());
    }
    let node = write
        .get(("", "nodes"), None, name)
        .ok_or_else(|| write.forbidden(pod, &format!("node {name:?} not found")))?;
    let allocatable = amounts::read(&node["status"]["allocatable"]);
    let mut requests = footprint::total_desired_json(pod, Side::Requests);
    amounts::add(&mut requests, &amounts::read(&pod["spec"]["overhead"]));
    let mut lacking = Vec::new();
    for (resource, unit) in [
        ("cpu", Quantity::millis as fn(Quantity) -> i64),
        ("memory", Quantity::value),
    ] {
        let [asked, has] = [&requests, &allocatable].map(|list| unit(amounts::of(list, resource)));
        if asked > has {
            lacking.push(format!(
                "{resource}, requested: {asked}, allocatable: {has}"
            ));
        }
    }
    if lacking.is_empty() {
        return Ok(());
    }
    let lacking = lacking.join("; ");
    let why = format!("node didn't have enough allocatable resources: {lacking}");
    let mut refusal = write.forbidden(pod, &why);
    // Autoscalers evict the pod when they see this cause.
    refusal.details.get_or_insert_default()["causes"] = json!([{"reason": "NodeCapacity"}]);
    Err(refusal)
}
