use fairlead_api::openapi::{definitions_v2, document, group_version_path, index, name_of};
use serde_json::{Value, json};

use crate::kinds;

#[test]
fn the_index_lists_every_group_version() {
    let catalog = &kinds::catalog();
    let index = index(catalog, "abc");
    assert_eq!(
        index["paths"]["apis/apps/v1"]["serverRelativeURL"],
        "/openapi/v3/apis/apps/v1?hash=abc"
    );
    for resource in catalog.iter() {
        let prefix = group_version_path(&resource.group, &resource.version);
        assert!(index["paths"][prefix].is_object(), "{resource:?}");
    }
}

#[test]
fn every_patch_has_what_kubectl_looks_for() {
    let catalog = &kinds::catalog();
    let document = document(catalog, "apps", "v1").expect("served");
    let patch =
        &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
    assert_eq!(
        patch["x-kubernetes-group-version-kind"]["kind"],
        "Deployment"
    );
    let names: Vec<&Value> = patch["parameters"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|parameter| &parameter["name"])
        .collect();
    assert!(names.contains(&&json!("fieldValidation")));
}

#[test]
fn every_reference_leads_to_a_schema() {
    let catalog = &kinds::catalog();
    for (group, version) in catalog.group_versions() {
        let document = document(catalog, group, version).expect("served");
        let text = document.to_string();
        let schemas = &document["components"]["schemas"];
        for reference in text.split("\"#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap_or_default();
            assert!(schemas.get(name).is_some(), "{name}");
        }
    }
}

#[test]
fn every_kind_and_its_spec_have_descriptions() {
    let catalog = &kinds::catalog();
    let definitions = definitions_v2(catalog);
    for resource in catalog.iter() {
        let schema = &definitions[&name_of(resource)];
        assert!(
            schema["description"].is_string(),
            "add {resource:?} to descriptions/src/generate.rs"
        );
    }
    let containers = &definitions["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
    assert!(containers["description"].is_string());
}

#[test]
fn patch_markers_are_published() {
    let catalog = &kinds::catalog();
    let document = document(catalog, "", "v1").expect("served");
    let containers = &document["components"]["schemas"]["io.k8s.api.core.v1.PodSpec"]["properties"]
        ["containers"];
    assert_eq!(containers["x-kubernetes-patch-merge-key"], "name");
    assert_eq!(containers["x-kubernetes-list-type"], "map");
    let spec = &document["components"]["schemas"]["io.k8s.api.core.v1.Pod"]["properties"]["spec"];
    assert!(spec["description"].is_string() && spec["allOf"][0]["$ref"].is_string());
}

/// Go's types omit such members, so a client that reads and writes the document would get another one.
#[test]
fn no_member_is_empty_unless_it_is_a_schema() {
    fn check(value: &Value) {
        value.as_array().into_iter().flatten().for_each(check);
        for (key, member) in value.as_object().into_iter().flatten() {
            let is_empty = *member == json!([]) || *member == json!({});
            let is_omitted = matches!(key.as_str(), "parameters" | "properties" | "required");
            assert!(!(is_empty && is_omitted), "{key} in {value}");
            // The keys below `properties` are names of fields.
            match member.as_object().filter(|_| key == "properties") {
                Some(fields) => fields.values().for_each(check),
                None => check(member),
            }
        }
    }
    let catalog = &kinds::catalog();
    for (group, version) in catalog.group_versions() {
        check(&document(catalog, group, version).expect("served"));
    }
}
