//! Kinds that a CustomResourceDefinition defines. No controller runs here, so the tests establish definitions.

use fairlead_api::kinds::custom_resource_definition::next_status;
use fairlead_rules::kinds;
use http::header::WARNING;
use serde_json::{Value, json};

use crate::{
    fixture::{Client, Server},
    members::leader_and_follower,
};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(crate) const DEFINITION: &str =
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.example.com";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const SPEC: &str = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";

/// Creates and establishes the kind Widget. `spec` has at least the versions.
pub(crate) async fn define(client: &Client, mut spec: Value) {
    spec["group"] = "example.com".into();
    spec["scope"] = "Namespaced".into();
    spec["names"] = json!({"plural": "widgets", "kind": "Widget", "listKind": "Widgets"});
    let definition = json!({"metadata": {"name": "widgets.example.com"}, "spec": spec});
    let mut definition = client.post(DEFINITIONS, &definition).await.expect(201);
    definition["status"] = next_status(&definition, &kinds::catalog(), jiff::Timestamp::now());
    client
        .put(&format!("{DEFINITION}/status"), &definition)
        .await
        .expect(200);
}

fn schema() -> Value {
    let port = json!({
        "type": "object",
        "required": ["name"],
        "properties": {"name": {"type": "string"}, "number": {"type": "integer"}},
    });
    json!({"type": "object", "description": "A widget.", "properties": {
        "spec": {"type": "object", "properties": {
            "size": {"type": "integer", "maximum": 5, "default": 1},
            "colour": {"type": "string", "enum": ["red", "blue"]},
            "ports": {"type": "array", "items": port, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
        }},
        "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
    }})
}

async fn define_widgets(client: &Client) {
    let scale = json!({
        "specReplicasPath": ".spec.size",
        "statusReplicasPath": ".status.size",
        "labelSelectorPath": ".status.selector",
    });
    let version = json!({
        "name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": schema()},
        "subresources": {"status": {}, "scale": scale},
        "additionalPrinterColumns": [{"name": "Size", "type": "integer", "jsonPath": ".spec.size"}],
        "selectableFields": [{"jsonPath": ".spec.colour"}],
    });
    define(client, json!({"versions": [version]})).await;
}

fn widget(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec})
}

/// The names of a list's items.
pub(crate) async fn listed(client: &Client, path: &str) -> Value {
    let list = client.get(path).await.expect(200);
    let items = list["items"].as_array().unwrap().iter();
    items.map(|item| item["metadata"]["name"].clone()).collect()
}

#[tokio::test]
async fn objects_are_pruned_defaulted_and_validated() {
    let server = Server::start().await;
    let client = server.admin();
    client.get(WIDGETS).await.expect(404);
    define_widgets(&client).await;
    let odd = widget("a", json!({"odd": true}));
    let strict = client
        .post(&format!("{WIDGETS}?fieldValidation=Strict"), &odd)
        .await;
    assert!(strict.text.contains(r#"unknown field \"spec.odd\""#));
    let created = client.post(WIDGETS, &odd).await;
    assert!(created.header(WARNING).contains("spec.odd"));
    assert_eq!(created.expect(201)["spec"], json!({"size": 1}));
    let invalid = client.post(WIDGETS, &widget("b", json!({"size": 6}))).await;
    assert_eq!(
        invalid.expect(422)["message"],
        r#"Widget.example.com "b" is invalid: spec.size: Invalid value: 6: spec.size in body should be less than or equal to 5"#
    );
    assert_eq!(client.get(WIDGETS).await.expect(200)["kind"], "Widgets");

    let one = format!("{WIDGETS}/a");
    assert!(
        client
            .put(&one, &odd)
            .await
            .text
            .contains("must be specified for an update")
    );
    client
        .patch(&one, "strategic-merge", &odd)
        .await
        .expect(415);
    let protobuf = [("content-type", "application/vnd.kubernetes.protobuf")];
    client
        .send("POST", WIDGETS, &protobuf, "")
        .await
        .expect(415);
}

#[tokio::test]
async fn status_scale_and_columns_follow_the_definition() {
    let server = Server::start().await;
    let client = server.admin();
    define_widgets(&client).await;
    client
        .post(WIDGETS, &widget("a", json!({})))
        .await
        .expect(201);
    let one = format!("{WIDGETS}/a");
    let status = json!({"spec": {"size": 4}, "status": {"size": 2, "selector": "a=b"}});
    let patched = client
        .patch(&format!("{one}/status"), "merge", &status)
        .await
        .expect(200);
    assert_eq!(patched["spec"]["size"], 1);
    let replicas = json!({"spec": {"replicas": 3}});
    let scale = client
        .patch(&format!("{one}/scale"), "merge", &replicas)
        .await
        .expect(200);
    assert_eq!(scale["status"], json!({"replicas": 2, "selector": "a=b"}));
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let table = client.send("GET", &one, &accept, "").await.expect(200);
    assert_eq!(table["rows"][0]["cells"], json!(["a", 3]));
    assert_eq!(table["rows"][0]["object"]["metadata"]["generation"], 2);
}

#[tokio::test]
async fn older_objects_are_read_by_the_newest_schema() {
    let server = Server::start().await;
    let client = server.admin();
    define_widgets(&client).await;
    let created = client
        .post(WIDGETS, &widget("a", json!({"size": 5, "ports": []})))
        .await
        .expect(201);
    let change = json!([
        {"op": "add", "path": format!("{SPEC}/colour/default"), "value": "red"},
        {"op": "replace", "path": format!("{SPEC}/size/maximum"), "value": 2},
        {"op": "remove", "path": format!("{SPEC}/ports")},
    ]);
    client.patch(DEFINITION, "json", &change).await.expect(200);
    let one = format!("{WIDGETS}/a");
    let read = client.get(&one).await.expect(200);
    assert_eq!(read["spec"], json!({"size": 5, "colour": "red"}));
    assert_eq!(read["metadata"], created["metadata"]);
    assert_eq!(
        listed(&client, &format!("{WIDGETS}?fieldSelector=spec.colour=red")).await,
        json!(["a"])
    );
    // The size breaks the new limit, which matters only when it changes.
    client
        .patch(&one, "merge", &json!({"spec": {"colour": "blue"}}))
        .await
        .expect(200);
    client
        .patch(&one, "merge", &json!({"spec": {"size": 4}}))
        .await
        .expect(422);
}

#[tokio::test]
async fn apply_merges_by_the_schemas_list_keys() {
    let server = Server::start().await;
    let client = server.admin();
    define_widgets(&client).await;
    let apply = async |manager: &str, body: &str| {
        let path = format!("{WIDGETS}/a?fieldManager={manager}&fieldValidation=Strict");
        let body =
            format!("apiVersion: example.com/v1\nkind: Widget\nmetadata:\n  name: a\n{body}");
        client
            .send(
                "PATCH",
                &path,
                &[("content-type", "application/apply-patch+yaml")],
                &body,
            )
            .await
    };
    apply("one", "spec: {ports: [{name: a, number: 1}]}")
        .await
        .expect(201);
    let merged = apply("two", "spec: {ports: [{name: b}]}").await.expect(200);
    assert_eq!(merged["spec"]["ports"].as_array().unwrap().len(), 2);
    for (body, expected) in [
        ("spec: {ports: [{name: a, number: 2}]}", "conflict with"),
        ("odd: 1", ".odd: field not declared in schema"),
        ("  odd: 1", ".metadata.odd: field not declared in schema"),
        (
            "spec:\n  size: 1\n  size: 2",
            r#"line 7: key \"size\" already set in map"#,
        ),
    ] {
        let response = apply("two", body).await;
        assert!(response.text.contains(expected), "{}", response.text);
    }
}

#[tokio::test]
async fn kind_is_published_on_every_member_at_once() {
    let (leader, follower) = leader_and_follower().await;
    define_widgets(&leader.admin()).await;
    let client = follower.admin();
    client.get(WIDGETS).await.expect(200);
    let resources = client.get("/apis/example.com/v1").await.expect(200);
    assert_eq!(resources["resources"][2]["name"], "widgets/scale");
    let v2 = client.get("/openapi/v2").await.expect(200);
    let published = &v2["definitions"]["com.example.v1.Widget"];
    assert_eq!(published["description"], "A widget.");
    let v3 = client
        .get("/openapi/v3/apis/example.com/v1")
        .await
        .expect(200);
    let schemas = &v3["components"]["schemas"];
    let properties = &schemas["com.example.v1.Widget"]["properties"];
    assert_eq!(properties["spec"], schema()["properties"]["spec"]);
    let reference = properties["metadata"]["allOf"][0]["$ref"].as_str().unwrap();
    assert!(schemas[reference.rsplit('/').next().unwrap()].is_object());
}

#[tokio::test]
async fn deleted_definition_refuses_new_objects_until_it_goes() {
    let server = Server::start().await;
    let client = server.admin();
    define_widgets(&client).await;
    let mut watch = client.watch(&format!("{WIDGETS}?watch")).await;
    client
        .post(WIDGETS, &widget("a", json!({})))
        .await
        .expect(201);
    client.delete(DEFINITION).await.expect(200);
    let refused = client.post(WIDGETS, &widget("b", json!({}))).await;
    assert!(
        refused
            .text
            .contains("custom resource definition is terminating")
    );
    client.delete(&format!("{WIDGETS}/a")).await.expect(200);
    let finalize = json!({"metadata": {"finalizers": null}});
    client
        .patch(DEFINITION, "merge", &finalize)
        .await
        .expect(200);
    assert_eq!(watch.next_named().await.0, "ADDED");
    assert_eq!(watch.next_named().await.0, "DELETED");
    assert_eq!(watch.next().await, None);
    client.get(WIDGETS).await.expect(404);
    client.get("/apis/example.com").await.expect(404);

    define_widgets(&client).await;
    client
        .post(WIDGETS, &widget("b", json!({})))
        .await
        .expect(201);
}

#[tokio::test]
async fn rules_check_creates_updates_and_the_status() {
    let server = Server::start().await;
    let (admin, path) = (server.admin(), format!("{WIDGETS}/a"));
    let mut schema = schema();
    schema["x-kubernetes-validations"] = json!([{"rule": "!has(self.status) || self.spec.size > 1", "message": "too small for a status"}]);
    schema["properties"]["spec"]["properties"]["size"]["x-kubernetes-validations"] =
        json!([{"rule": "self >= oldSelf"}]);
    let version = json!({
        "name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}},
    });
    define(&admin, json!({"versions": [version]})).await;
    admin
        .post(WIDGETS, &widget("a", json!({})))
        .await
        .expect(201);

    let (status_path, status) = (format!("{path}/status"), json!({"status": {"up": true}}));
    let refused = admin.patch(&status_path, "merge", &status).await;
    assert!(
        refused.code == 422 && refused.text.contains("too small for a status"),
        "{}",
        refused.text
    );
    let size = |size: u32| json!({"spec": {"size": size}});
    admin.patch(&path, "merge", &size(3)).await.expect(200);
    admin
        .patch(&status_path, "merge", &status)
        .await
        .expect(200);
    let refused = admin.patch(&path, "merge", &size(2)).await.expect(422);
    let cause = &refused["details"]["causes"][0];
    assert_eq!(cause["field"], "spec.size");
    assert_eq!(
        cause["message"],
        "Invalid value: 2: failed rule: self >= oldSelf"
    );

    let rule = format!("{SPEC}/size/x-kubernetes-validations/0/rule");
    let unsound = json!([{"op": "replace", "path": rule, "value": "self.z"}]);
    admin.patch(DEFINITION, "json", &unsound).await.expect(422);
}

/// Flux gives its statuses a default, CloudNativePG's poolers have no selector, and Ceph's CSI operator has objects
/// without properties.
#[tokio::test]
async fn definitions_as_operators_write_them_work_with_apply_and_scale() {
    let server = Server::start().await;
    let client = server.admin();
    let integer = json!({"type": "integer"});
    let schema = json!({"type": "object", "properties": {
        "spec": {"type": "object", "properties": {"size": integer, "later": {"type": "object"}}},
        "status": {"type": "object", "default": {"seen": -1}, "properties": {"seen": integer, "size": integer}},
    }});
    let scale = json!({"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"});
    let version = json!({
        "name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}, "scale": scale},
    });
    define(&client, json!({"versions": [version]})).await;
    let apply = async |path: &str, object: Value| {
        let path = format!("{WIDGETS}/{path}?fieldManager=operator");
        let headers = [("content-type", "application/apply-patch+yaml")];
        let body = object.to_string();
        client
            .send("PATCH", &path, &headers, &body)
            .await
            .expect(200)
    };

    let created = client.post(WIDGETS, &widget("a", json!({"size": 2}))).await;
    assert_eq!(created.expect(201)["status"]["seen"], -1);
    let mut seen = widget("a", json!({}));
    seen["status"] = json!({"seen": 1});
    assert_eq!(apply("a/status", seen).await["status"]["seen"], 1);

    let scale = client.get(&format!("{WIDGETS}/a/scale")).await.expect(200);
    assert_eq!(scale["status"]["selector"].as_str().unwrap_or_default(), "");

    let pruned = apply("a", widget("a", json!({"later": {"b": 1}}))).await;
    assert_eq!(pruned["spec"], json!({"size": 2, "later": {}}));
}
