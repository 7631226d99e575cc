//! OpenAPI: version 3, one document a group version, and a version 2 document for clients that
//! ask for it. Schemas come from the table of types.

mod schemas;
mod v2;

use serde_json::{Map, Value, json};

pub use schemas::name_of;
pub use v2::{definitions_v2, document_v2_protobuf};

use crate::catalog::Catalog;
use crate::resource::{Resource, Schema};
use crate::structural::Dialect;

/// `/openapi/v3`: where the documents are. `hash` is put into their addresses, so that clients may
/// keep them for as long as it stays the same.
pub fn index(catalog: &Catalog, hash: &str) -> Value {
    let paths = catalog
        .group_versions()
        .into_iter()
        .map(|(group, version)| {
            let prefix = group_version_path(group, version);
            let address = format!("/openapi/v3/{prefix}?hash={hash}");
            (prefix, json!({ "serverRelativeURL": address }))
        });
    json!({ "paths": paths.collect::<Map<String, Value>>() })
}

/// `/openapi/v3/api/v1` and `/openapi/v3/apis/<group>/<version>`; `None` for one not served.
pub fn document(catalog: &Catalog, group: &str, version: &str) -> Option<Value> {
    let served: Vec<&Resource> = catalog.in_version(group, version).collect();
    if served.is_empty() {
        return None;
    }
    let mut paths = Map::new();
    for resource in &served {
        add_paths(&mut paths, resource);
    }
    Some(json!({
        "openapi": "3.0.0",
        "info": { "title": "Kubernetes", "version": "v1.37.0" },
        "paths": paths,
        "components": { "schemas": schemas::of(&served, Dialect::V3) },
    }))
}

/// The path of a group version: `api/v1`, `apis/apps/v1`.
pub fn group_version_path(group: &str, version: &str) -> String {
    if group.is_empty() {
        format!("api/{version}")
    } else {
        format!("apis/{group}/{version}")
    }
}

fn add_paths(paths: &mut Map<String, Value>, resource: &Resource) {
    let root = format!(
        "/{}",
        group_version_path(&resource.group, &resource.version)
    );
    let mut parameters = vec![path_parameter("name")];
    let collection = if resource.is_namespaced() {
        parameters.push(path_parameter("namespace"));
        format!("{root}/namespaces/{{namespace}}/{}", resource.plural)
    } else {
        format!("{root}/{}", resource.plural)
    };
    let patch = match resource.schema {
        Schema::Builtin(_) => "application/strategic-merge-patch+json",
        Schema::OpenApi(_) => "application/merge-patch+json",
    };
    let create = operation(resource, "post", "application/json");
    let mut of_collection = json!({ "post": create });
    if resource.is_namespaced() {
        of_collection["parameters"] = json!(parameters[1..]);
    }
    if resource.review.is_some() {
        paths.insert(collection, of_collection);
        return;
    }
    of_collection["get"] = operation(resource, "list", "");
    paths.insert(collection.clone(), of_collection);
    paths.insert(
        format!("{collection}/{{name}}"),
        json!({
            "get": operation(resource, "get", ""),
            "put": operation(resource, "put", "application/json"),
            "patch": operation(resource, "patch", patch),
            "delete": operation(resource, "delete", ""),
            "parameters": parameters,
        }),
    );
}

fn operation(resource: &Resource, action: &str, body: &str) -> Value {
    let reference =
        json!({ "$ref": format!("#/components/schemas/{}", schemas::name_of(resource)) });
    let responses = json!({
        "200": {
            "description": "OK",
            "content": { "application/json": { "schema": reference } },
        },
    });
    let mut operation = json!({
        "responses": responses,
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": gvk(resource),
    });
    let members = operation
        .as_object_mut()
        .expect("written as an object above");
    if !body.is_empty() {
        let mut parameters = vec!["dryRun", "fieldManager", "fieldValidation"];
        let mut content = json!({ body: { "schema": reference } });
        if action == "patch" {
            parameters.push("force");
            content["application/apply-patch+yaml"] = json!({ "schema": reference });
        }
        members.insert(
            "parameters".to_owned(),
            parameters.into_iter().map(query_parameter).collect(),
        );
        members.insert(
            "requestBody".to_owned(),
            json!({ "content": content, "required": true }),
        );
    }
    operation
}

fn gvk(resource: &Resource) -> Value {
    json!({ "group": resource.group, "version": resource.version, "kind": resource.kind })
}

fn path_parameter(name: &str) -> Value {
    json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string", "uniqueItems": true } })
}

fn query_parameter(name: &str) -> Value {
    json!({ "name": name, "in": "query", "schema": { "type": "string", "uniqueItems": true } })
}
