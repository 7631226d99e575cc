//! Kinds that are added while the server runs, and built-in kinds that have no controller.

use std::sync::Arc;

use fairlead_api::{
    generation,
    resource::{Cell, Column, Definition, Resource, Schema, Subresource},
    status::FieldError,
};
use fairlead_rules::kinds;
use http::header::WARNING;
use serde_json::{Value, json};

use crate::fixture::Server;

const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";

/// A kind whose hooks own a schema: they prune `spec` and limit `spec.size` by it.
fn widgets(size_max: u64) -> Resource {
    let fields = json!({"size": {"type": "integer", "maximum": size_max}});
    let schema = json!({"type": "object", "properties": {"spec": {"properties": fields}}});
    let plain = kinds::plain(
        "example.com",
        "v1",
        "Widget",
        "widgets",
        Schema::OpenApi(schema.into()),
    );
    let validate_metadata = plain.validate;
    let size = move |widget: &Value, _| format!("{}/{size_max}", widget["spec"]["size"]).into();
    Resource::new(Definition {
        subresources: vec![Subresource::Status],
        generation: Some(generation::content),
        columns: vec![Column {
            name: "Size".into(),
            kind: "string",
            format: "",
            priority: 0,
            description: "".into(),
            cell: Cell::Closure(Arc::new(size)),
        }],
        normalize: Box::new(move |given| {
            let mut widget = given.clone();
            if let Some(Value::Object(spec)) = widget.get_mut("spec") {
                spec.retain(|key, _| fields.get(key).is_some());
            }
            Ok(widget)
        }),
        validate: Box::new(move |new, old| {
            let mut errors = validate_metadata(new, old);
            let excess = new["spec"]["size"].as_u64().filter(|size| *size > size_max);
            errors.extend(excess.map(|size| FieldError::invalid("spec.size", size, "too large")));
            errors
        }),
        ..plain
    })
}

#[tokio::test]
async fn added_kind_serves_every_verb_until_it_is_removed() {
    let server = Server::start().await;
    let client = server.admin();
    client.get(WIDGETS).await.expect(404);
    let kind = widgets(5);
    server.registry.insert(kind.clone()).unwrap();
    let mut watch = client.watch(&format!("{WIDGETS}?watch")).await;

    let widget = json!({"metadata": {"name": "a"}, "spec": {"size": 1, "colour": "red"}});
    let created = client.post(WIDGETS, &widget).await;
    assert!(created.header(WARNING).contains("spec.colour"));
    assert_eq!(created.expect(201)["spec"], json!({"size": 1}));
    let list = client.get(WIDGETS).await.expect(200);
    assert_eq!(list["kind"], "WidgetList");
    assert_eq!(list["items"][0]["apiVersion"], "example.com/v1");
    server.client("jane", None).get(WIDGETS).await.expect(403);

    let one = format!("{WIDGETS}/a");
    let change = json!({"spec": {"size": 2}, "status": {"ready": true}});
    client
        .patch(&one, "strategic-merge", &change)
        .await
        .expect(415);
    let patched = client.patch(&one, "merge", &change).await.expect(200);
    assert_eq!(patched["status"], Value::Null);
    let patched = client
        .patch(&format!("{one}/status"), "merge", &change)
        .await
        .expect(200);
    assert_eq!(patched["status"]["ready"], true);
    assert_eq!(patched["metadata"]["generation"], 2);
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let table = client.send("GET", &one, &accept, "").await.expect(200);
    assert_eq!(table["rows"][0]["cells"], json!(["2/5"]));

    client.delete(&one).await.expect(200);
    for event in ["ADDED", "MODIFIED", "MODIFIED", "DELETED"] {
        assert_eq!(watch.next_named().await, (event.to_owned(), "a".to_owned()));
    }
    server.registry.remove(&kind).unwrap();
    assert_eq!(watch.next().await, None);
    client.get(WIDGETS).await.expect(404);
}

#[tokio::test]
async fn added_kind_validates_by_its_newest_definition() {
    let server = Server::start().await;
    let client = server.admin();
    server.registry.insert(widgets(5)).unwrap();
    let large = json!({"metadata": {"name": "a"}, "spec": {"size": 7}});
    for (widget, code) in [
        (&large, 422),
        (&json!({"metadata": {"name": "a/b"}}), 422),
        (&json!({"metadata": {"name": "a", "labels": 1}}), 400),
    ] {
        client.post(WIDGETS, widget).await.expect(code);
    }
    server.registry.insert(widgets(9)).unwrap();
    client.post(WIDGETS, &large).await.expect(201);
}

#[tokio::test]
async fn discovery_and_openapi_follow_the_registry() {
    let server = Server::start().await;
    let client = server.admin();
    let check = async |is_served: bool| {
        let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        let protobuf = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
        for (path, accept, text) in [
            ("/apis", "*/*", "example.com/v1"),
            ("/apis", aggregated, "widgets"),
            ("/apis/example.com", "*/*", "example.com/v1"),
            ("/apis/example.com/v1", "*/*", "widgets/status"),
            ("/openapi/v3", "*/*", "apis/example.com/v1"),
            ("/openapi/v3/apis/example.com/v1", "*/*", r#""maximum":5"#),
            ("/openapi/v2", protobuf, "com.example.v1.Widget"),
        ] {
            let response = client.send("GET", path, &[("accept", accept)], "").await;
            assert_eq!(response.text.contains(text), is_served, "{path}");
        }
    };
    let kind = widgets(5);
    check(false).await;
    server.registry.insert(kind.clone()).unwrap();
    check(true).await;
    server.registry.remove(&kind).unwrap();
    check(false).await;
}

#[tokio::test]
async fn write_of_a_kind_that_nothing_enforces_warns() {
    let server = Server::start().await;
    let client = server.admin();
    let pod = json!({"spec": {"containers": [{"name": "a", "image": "b"}]}});
    for (path, mut object, warns) in [
        (
            "/api/v1/namespaces/default/resourcequotas",
            json!({}),
            false,
        ),
        ("/api/v1/namespaces/default/limitranges", json!({}), false),
        (
            "/apis/scheduling.k8s.io/v1/priorityclasses",
            json!({}),
            false,
        ),
        (
            "/apis/storage.k8s.io/v1/storageclasses",
            json!({"provisioner": "a"}),
            false,
        ),
        (
            "/apis/node.k8s.io/v1/runtimeclasses",
            json!({"handler": "a"}),
            false,
        ),
        (
            "/apis/networking.k8s.io/v1/ingressclasses",
            json!({"spec": {"controller": "a.io/b"}}),
            false,
        ),
        (
            "/api/v1/namespaces/default/podtemplates",
            json!({"template": pod}),
            false,
        ),
        (
            "/apis/apps/v1/namespaces/default/controllerrevisions",
            json!({"data": {}}),
            false,
        ),
    ] {
        object["metadata"] = json!({"name": "a"});
        let one = format!("{path}/a");
        let label = json!({"metadata": {"labels": {"a": "b"}}});
        for (response, code) in [
            (client.post(path, &object).await, 201),
            (client.patch(&one, "strategic-merge", &label).await, 200),
        ] {
            let warning = response.header(WARNING).to_owned();
            response.expect(code);
            assert_eq!(warning.contains("not enforced"), warns, "{path}");
        }
        client.delete(&one).await.expect(200);
    }
}
