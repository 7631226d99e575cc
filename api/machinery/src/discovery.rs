//! Discovery documents: which groups, versions and resources there are, in the old form (one
//! document a group version) and the aggregated one (`apidiscovery.k8s.io/v2`).

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::catalog::Catalog;
use crate::resource::{Resource, Subresource};

/// The verbs of every stored resource.
const VERBS: &[&str] = &[
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
];

/// `/api` in the old form: `APIVersions`. `server_address` is `host:port` as clients see it.
pub fn core(server_address: &str) -> Value {
    json!({
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [{ "clientCIDR": "0.0.0.0/0", "serverAddress": server_address }],
    })
}

/// `/apis` in the old form: `APIGroupList`.
pub fn apis(catalog: &Catalog) -> Value {
    let groups: Vec<Value> = catalog
        .named_groups()
        .into_iter()
        .map(|name| api_group(catalog, name))
        .collect();
    json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups })
}

/// `/apis/<group>`: `APIGroup`; `None` for a group that is not served.
pub fn group(catalog: &Catalog, name: &str) -> Option<Value> {
    let found = catalog
        .named_groups()
        .into_iter()
        .find(|group| *group == name)?;
    let mut document = api_group(catalog, found);
    if let Value::Object(members) = &mut document {
        members.insert("kind".to_owned(), "APIGroup".into());
        members.insert("apiVersion".to_owned(), "v1".into());
    }
    Some(document)
}

/// `/api/v1` and `/apis/<group>/<version>`: `APIResourceList`; `None` for one that is not served.
pub fn resources(catalog: &Catalog, group: &str, version: &str) -> Option<Value> {
    let served: Vec<Value> = catalog
        .in_version(group, version)
        .flat_map(api_resources)
        .collect();
    if served.is_empty() {
        return None;
    }
    let group_version = if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    };
    Some(json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": group_version,
        "resources": served,
    }))
}

/// The aggregated document: of `/api` when `core`, of `/apis` otherwise.
pub fn aggregated(catalog: &Catalog, core: bool) -> Value {
    let groups: Vec<Value> = if core {
        vec![aggregated_group(catalog, "")]
    } else {
        catalog
            .named_groups()
            .into_iter()
            .map(|name| aggregated_group(catalog, name))
            .collect()
    };
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": groups,
    })
}

fn api_group(catalog: &Catalog, name: &str) -> Value {
    let versions: Vec<Value> = catalog
        .versions(name)
        .into_iter()
        .map(|version| json!({ "groupVersion": format!("{name}/{version}"), "version": version }))
        .collect();
    json!({ "name": name, "versions": versions, "preferredVersion": versions[0] })
}

fn api_resources(resource: &Resource) -> Vec<Value> {
    let mut own = Map::from_iter([
        ("name".to_owned(), resource.plural.as_str().into()),
        ("singularName".to_owned(), resource.singular.as_str().into()),
        ("namespaced".to_owned(), resource.is_namespaced().into()),
        ("kind".to_owned(), resource.kind.as_str().into()),
        ("verbs".to_owned(), json!(verbs(resource))),
    ]);
    if !resource.short_names.is_empty() {
        own.insert("shortNames".to_owned(), json!(resource.short_names));
    }
    if !resource.categories.is_empty() {
        own.insert("categories".to_owned(), json!(resource.categories));
    }
    if resource.review.is_none() && !resource.read_only {
        let hash = storage_version_hash(resource.stored());
        own.insert("storageVersionHash".to_owned(), hash.into());
    }
    let below = resource.subresources.iter().map(|sub| {
        let [group, version, body] = body_kind(resource, sub);
        let mut entry = Map::from_iter([
            (
                "name".to_owned(),
                format!("{}/{}", resource.plural, sub.name()).into(),
            ),
            ("singularName".to_owned(), "".into()),
            ("namespaced".to_owned(), resource.is_namespaced().into()),
        ]);
        if group != resource.group || version != resource.version {
            entry.insert("group".to_owned(), group.into());
            entry.insert("version".to_owned(), version.into());
        }
        entry.insert("kind".to_owned(), body.into());
        entry.insert("verbs".to_owned(), json!(sub.verbs()));
        Value::Object(entry)
    });
    std::iter::once(Value::Object(own)).chain(below).collect()
}

/// Changes with the storage version, which tells a migrator to rewrite the objects.
///
/// Source: `StorageVersionHash` in `k8s.io/apiserver/pkg/endpoints/discovery`.
fn storage_version_hash(stored: &Resource) -> String {
    let name = format!("{}/{}/{}", stored.group, stored.version, stored.kind);
    STANDARD.encode(&Sha256::digest(name)[..8])
}

fn aggregated_group(catalog: &Catalog, name: &str) -> Value {
    let versions: Vec<Value> = catalog
        .versions(name)
        .into_iter()
        .map(|version| {
            let resources: Vec<Value> = catalog
                .in_version(name, version)
                .map(aggregated_resource)
                .collect();
            json!({ "version": version, "resources": resources, "freshness": "Current" })
        })
        .collect();
    let mut metadata = Map::from_iter([("creationTimestamp".to_owned(), Value::Null)]);
    if !name.is_empty() {
        metadata.insert("name".to_owned(), name.into());
    }
    json!({ "metadata": metadata, "versions": versions })
}

fn aggregated_resource(resource: &Resource) -> Value {
    let kind = |group: &str, version: &str, kind: &str| json!({ "group": group, "version": version, "kind": kind });
    let mut entry = json!({
        "resource": resource.plural,
        "responseKind": kind(&resource.group, &resource.version, &resource.kind),
        "scope": if resource.is_namespaced() { "Namespaced" } else { "Cluster" },
        "singularResource": resource.singular,
        "verbs": verbs(resource),
    });
    let members = entry.as_object_mut().expect("written as an object above");
    if !resource.short_names.is_empty() {
        members.insert("shortNames".to_owned(), json!(resource.short_names));
    }
    if !resource.categories.is_empty() {
        members.insert("categories".to_owned(), json!(resource.categories));
    }
    let below: Vec<Value> = resource
        .subresources
        .iter()
        .map(|sub| {
            let [group, version, body] = body_kind(resource, sub);
            json!({
                "subresource": sub.name(),
                "responseKind": kind(group, version, body),
                "verbs": sub.verbs(),
            })
        })
        .collect();
    if !below.is_empty() {
        members.insert("subresources".to_owned(), Value::Array(below));
    }
    entry
}

fn verbs(resource: &Resource) -> &'static [&'static str] {
    match resource.review {
        Some(_) => &["create"],
        None if resource.read_only => &["get", "list"],
        None => VERBS,
    }
}

/// Group, version and kind of a subresource's bodies.
fn body_kind<'a>(resource: &'a Resource, subresource: &Subresource) -> [&'a str; 3] {
    subresource
        .body_kind()
        .unwrap_or([&resource.group, &resource.version, &resource.kind])
}
