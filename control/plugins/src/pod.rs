//! The containers of a pod or a template.

use fairlead_api::json::list;
use serde_json::Value;

/// The lists of containers that a new pod can have, and how messages name their items.
pub(crate) const CONTAINER_LISTS: [(&str, &str); 2] = [
    ("containers", "container"),
    ("initContainers", "init container"),
];

/// All containers, in the order in which they start.
pub(crate) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let lists = [
        "/spec/initContainers",
        "/spec/containers",
        "/spec/ephemeralContainers",
    ];
    lists.into_iter().flat_map(|at| list(pod, at))
}

/// The images of all containers.
pub(crate) fn images(pod: &Value) -> impl Iterator<Item = &Value> {
    containers(pod).map(|container| &container["image"])
}

/// Appends to the list `key` of a spec or a container, and creates the list if it is absent.
pub(crate) fn push(parent: &mut Value, key: &str, item: Value) {
    match &mut parent[key] {
        Value::Array(items) => items.push(item),
        absent => *absent = Value::Array(vec![item]),
    }
}

/// The containers that can have resources: all but the ephemeral ones.
pub(crate) fn sized_containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["/spec/initContainers", "/spec/containers"];
    lists.into_iter().flat_map(|at| list(pod, at))
}
