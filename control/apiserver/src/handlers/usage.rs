//! `metrics.k8s.io`, the source of `kubectl top`. Nothing is stored: the leader asks the nodes for each request.

use std::collections::BTreeSet;

use fairlead_api::{
    kinds::{NODE, POD},
    status::Status,
};
use fairlead_outbound::ask_nodes;
use fairlead_registry::step_aside;
use fairlead_store::{Entry, Key};
use fairlead_views::usage::{Rates, USAGE, Usage};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::{
    api::Api,
    query::Query,
    request::ObjectPath,
    response::{self, Response},
    selection::Selection,
    usage_group::{GROUP, VERSIONS, resources},
};

pub(crate) fn serves(api: &Api, group: &str, version: &str) -> bool {
    group == GROUP && VERSIONS.contains(&version) && api.aggregation.leaves_usage()
}

pub(crate) fn discovery(version: &str) -> Response {
    let list = json!({
        "kind": "APIResourceList", "apiVersion": "v1",
        "groupVersion": format!("{GROUP}/{version}"), "resources": resources(),
    });
    response::json_value(StatusCode::OK, &list)
}

/// Gets or lists the metrics of nodes or pods.
pub(crate) async fn respond(
    api: &Api,
    method: &Method,
    query: &Query,
    path: ObjectPath<'_>,
    watch: bool,
) -> Result<Response, Status> {
    let kind = match (path.plural, path.namespace, path.name, path.subresource) {
        ("nodes", None, _, None) => &NODE,
        ("pods", Some(_), _, None) | ("pods", None, None, None) => &POD,
        _ => return Err(Status::unknown_path()),
    };
    let resource = api.registry.rules().of(kind);
    if watch || !matches!(*method, Method::GET | Method::HEAD) {
        return Err(Status::method_not_allowed());
    }
    api.require_leader()?;
    let selection = match path.name {
        Some(name) => Selection::named(resource, name)?,
        None => Selection::parse(resource, query)?,
    };
    let snapshot = api.latest().await?;
    let all = snapshot.range(&Key::prefix("", &resource.plural, path.namespace), None);
    let selected: Vec<_> = all
        .filter(|entry| selection.matches(&entry.index))
        .collect();
    let nodes = selected.iter().map(|entry| node_of(entry).to_owned());
    let nodes = BTreeSet::from_iter(nodes.filter(|node| !node.is_empty()));
    let usages = ask_nodes::<Usage>(&*api.nodes, Vec::from_iter(nodes), USAGE).await;
    let mut items = selected
        .iter()
        .filter_map(|entry| item(entry, usages.get(node_of(entry))?));

    let (kind, version) = (&resource.kind, format!("{GROUP}/{}", path.version));
    let Some(name) = path.name else {
        return Ok(step_aside(|| {
            let list = json!({
                "kind": format!("{kind}MetricsList"), "apiVersion": version,
                "metadata": {}, "items": Vec::from_iter(items),
            });
            response::json_value(StatusCode::OK, &list)
        }));
    };
    let mut item = items.next().ok_or_else(|| Status {
        message: format!(
            "{}metrics.{GROUP} {name:?} not found: it must have run for 15 s",
            resource.singular
        ),
        ..Status::unknown_path()
    })?;
    item["kind"] = format!("{kind}Metrics").into();
    item["apiVersion"] = version.into();
    Ok(response::json_value(StatusCode::OK, &item))
}

/// The node itself, or the node of a pod. Empty for a pod that has none.
fn node_of(entry: &Entry) -> &str {
    let node = entry.index.fields.get("spec.nodeName");
    node.unwrap_or(entry.key.name())
}

fn item(entry: &Entry, usage: &Usage) -> Option<Value> {
    let mut object = response::decode(&entry.value).ok()?;
    let mut metadata = object["metadata"].take();
    let shown = ["name", "namespace", "labels", "creationTimestamp"];
    metadata
        .as_object_mut()?
        .retain(|key, _| shown.contains(&key.as_str()));
    let (key, content) = match metadata["namespace"].as_str() {
        None => ("usage", amounts(usage.node?)),
        Some(namespace) => {
            let mut pods = usage.pods.iter();
            let pod =
                pods.find(|pod| pod.namespace == namespace && pod.name == entry.key.name())?;
            let containers = pod.containers.iter();
            let containers =
                containers.map(|(name, rates)| json!({"name": name, "usage": amounts(*rates)}));
            ("containers", containers.collect())
        }
    };
    let window = format!("{}s", usage.window_ms as f64 / 1000.0);
    Some(json!({"metadata": metadata, "timestamp": usage.time, "window": window, key: content}))
}

fn amounts(rates: Rates) -> Value {
    json!({
        "cpu": format!("{}n", rates.cpu_nanocores),
        "memory": format!("{}Ki", rates.memory_bytes / 1024),
    })
}
