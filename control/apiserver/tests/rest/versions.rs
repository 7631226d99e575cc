//! Kinds that are served in several versions.

use std::sync::{Arc, Mutex};

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{Request, Response, header::WARNING};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::{Value, json};

use crate::{
    backend::{self, Backend, Secured},
    custom_resources::{DEFINITION, define, listed},
    fixture::{ApiResponse, Client, Server},
};

const V1: &str = "/apis/example.com/v1/namespaces/default/widgets";
const V2: &str = "/apis/example.com/v2/namespaces/default/widgets";

/// A version with one selectable field.
fn version(name: &str, field: &str) -> Value {
    json!({
        "name": name, "served": true, "storage": name == "v1",
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {field: {"type": "string"}}}},
        "selectableFields": [{"jsonPath": format!(".{field}")}],
    })
}

/// Starts a webhook that turns a review's request into its response, and returns its `clientConfig`.
fn webhook(respond: impl Fn(Value) -> Value + Clone + Send + Sync + 'static) -> (Backend, Value) {
    let (secured, authority) = Secured::named("127.0.0.1");
    let backend = backend::serve(Some(secured), move |request: Request<Incoming>| {
        let respond = respond.clone();
        async move {
            let body = request.collect().await.unwrap().to_bytes();
            let mut review: Value = serde_json::from_slice(&body).unwrap();
            let uid = review["request"]["uid"].clone();
            review["response"] = respond(review["request"].take());
            review["response"]["uid"] = uid;
            Response::new(review.to_string().into())
        }
    });
    let config = json!({
        "url": format!("https://127.0.0.1:{}/", backend.port()),
        "caBundle": BASE64_STANDARD.encode(authority),
    });
    (backend, config)
}

/// A webhook that renames `host` of v1 to `server` of v2, and records the number of objects in each call.
struct Renaming {
    backend: Backend,
    calls: Arc<Mutex<Vec<usize>>>,
}

impl Renaming {
    async fn define(client: &Client) -> Self {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&calls);
        let (backend, config) = webhook(move |mut request| {
            let mut objects = request["objects"].take();
            noted
                .lock()
                .unwrap()
                .push(objects.as_array().unwrap().len());
            for object in objects.as_array_mut().unwrap() {
                object["apiVersion"] = request["desiredAPIVersion"].clone();
                (object["host"], object["server"]) =
                    (object["server"].take(), object["host"].take());
            }
            json!({"result": {"status": "Success"}, "convertedObjects": objects})
        });
        let spec = json!({
            "versions": [version("v1", "host"), version("v2", "server")],
            "conversion": {"strategy": "Webhook", "webhook": {"clientConfig": config, "conversionReviewVersions": ["v1"]}},
        });
        define(client, spec).await;
        Self { backend, calls }
    }

    fn take_calls(&self) -> Vec<usize> {
        std::mem::take(&mut self.calls.lock().unwrap())
    }
}

async fn create(client: &Client, path: &str, name: &str, field: &str, value: &str) -> Value {
    let object = json!({"metadata": {"name": name}, field: value});
    client.post(path, &object).await.expect(201)
}

#[tokio::test]
async fn without_a_webhook_only_the_version_changes() {
    let server = Server::start().await;
    let client = server.admin();
    let mut old = version("v1", "host");
    old["deprecated"] = true.into();
    define(&client, json!({"versions": [old, version("v2", "host")]})).await;
    let group = client.get("/apis/example.com").await.expect(200);
    assert_eq!(group["preferredVersion"]["version"], "v2");
    let mut created = create(&client, V2, "a", "host", "h").await;
    assert_eq!(created["apiVersion"], "example.com/v2");
    let unchanged = client.put(&format!("{V2}/a"), &created).await.expect(200);
    assert_eq!(unchanged, created);
    let read = client.get(&format!("{V1}/a")).await;
    assert!(
        read.header(WARNING)
            .contains("is deprecated; use example.com/v2 Widget")
    );
    created["apiVersion"] = "example.com/v1".into();
    assert_eq!(read.expect(200), created);
}

#[tokio::test]
async fn webhook_converts_for_every_verb() {
    let server = Server::start().await;
    let client = server.admin();
    let webhook = Renaming::define(&client).await;
    create(&client, V1, "a", "host", "other").await;
    assert_eq!(listed(&client, V1).await, json!(["a"]));
    assert_eq!(webhook.take_calls(), [0; 0]);
    for name in ["b", "c"] {
        assert_eq!(
            create(&client, V2, name, "server", "h").await["server"],
            "h"
        );
    }
    assert_eq!(
        client.get(&format!("{V1}/b")).await.expect(200)["host"],
        "h"
    );
    webhook.take_calls();
    assert_eq!(listed(&client, V2).await, json!(["a", "b", "c"]));
    assert_eq!(webhook.take_calls(), [3]);

    let selected = format!("{V2}?fieldSelector=server=h");
    let page = client.get(&format!("{selected}&limit=1")).await.expect(200);
    assert_eq!(page["items"][0]["metadata"]["name"], "b");
    let next = format!(
        "{selected}&limit=1&continue={}",
        page["metadata"]["continue"].as_str().unwrap()
    );
    assert_eq!(listed(&client, &next).await, json!(["c"]));
    let mut watch = client.watch(&format!("{selected}&watch")).await;
    client
        .patch(&format!("{V2}/b"), "merge", &json!({"server": "other"}))
        .await
        .expect(200);
    let apply =
        json!({"apiVersion": "example.com/v2", "kind": "Widget", "server": "h"}).to_string();
    let headers = [("content-type", "application/apply-patch+yaml")];
    client
        .send(
            "PATCH",
            &format!("{V2}/a?fieldManager=m&force=true"),
            &headers,
            &apply,
        )
        .await
        .expect(200);
    client.delete(&selected).await.expect(200);
    for expected in [
        "ADDED b",
        "ADDED c",
        "DELETED b",
        "ADDED a",
        "DELETED a",
        "DELETED c",
    ] {
        let event = watch.next().await.unwrap();
        let (kind, object) = (event["type"].as_str().unwrap(), &event["object"]);
        assert_eq!(
            format!("{kind} {}", object["metadata"]["name"].as_str().unwrap()),
            expected
        );
        assert_eq!(object["server"], "h");
    }
}

#[tokio::test]
async fn rewrite_moves_an_object_to_the_new_storage_version() {
    let server = Server::start().await;
    let client = server.admin();
    let webhook = Renaming::define(&client).await;
    let first = create(&client, V1, "a", "host", "h").await;
    create(&client, V1, "b", "host", "h").await;
    let switch = json!([
        {"op": "replace", "path": "/spec/versions/0/storage", "value": false},
        {"op": "replace", "path": "/spec/versions/1/storage", "value": true},
    ]);
    let definition = client.patch(DEFINITION, "json", &switch).await.expect(200);
    assert_eq!(definition["status"]["storedVersions"], json!(["v1", "v2"]));
    client.put(&format!("{V1}/a"), &first).await.expect(200);
    webhook.take_calls();
    assert_eq!(listed(&client, V2).await, json!(["a", "b"]));
    assert_eq!(webhook.take_calls(), [1]);

    drop(webhook.backend);
    let untrusted = json!([{"op": "replace", "path": "/spec/conversion/webhook/clientConfig/caBundle", "value": "eA=="}]);
    client
        .patch(DEFINITION, "json", &untrusted)
        .await
        .expect(200);
    assert_eq!(
        client.get(&format!("{V2}/a")).await.expect(200)["server"],
        "h"
    );
    let failed = client.get(&format!("{V2}/b")).await;
    assert!(
        failed
            .text
            .contains("conversion webhook for example.com/v1, Kind=Widget failed")
    );
    failed.expect(500);
}

#[tokio::test]
async fn both_groups_of_events_show_the_same_objects() {
    const CORE: &str = "/api/v1/namespaces/default/events";
    const EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/default/events";
    let server = Server::start().await;
    let client = server.admin();
    let mut watch = client.watch(&format!("{EVENTS}?watch")).await;
    let event = json!({
        "metadata": {"name": "a"}, "regarding": {"namespace": "default"}, "note": "hello",
        "eventTime": "2017-09-19T13:49:16.000000Z", "type": "Normal", "action": "Do", "reason": "Test",
        "reportingController": "tester", "reportingInstance": "node", "deprecatedSource": {},
    });
    let created = client.post(EVENTS, &event).await.expect(201);
    assert_eq!(watch.next().await.unwrap()["object"], created);
    assert_eq!(
        client.get(&format!("{CORE}/a")).await.expect(200)["message"],
        "hello"
    );
    for path in [
        format!("{CORE}?fieldSelector=source=tester"),
        format!("{EVENTS}?fieldSelector=reportingController=tester"),
    ] {
        assert_eq!(listed(&client, &path).await, json!(["a"]));
    }
    let one = format!("{EVENTS}/a");
    let series = json!({"series": {"count": 2, "lastObservedTime": "2017-09-19T13:49:17.000000Z"}});
    let patched = client
        .patch(&one, "strategic-merge", &series)
        .await
        .expect(200);
    assert_eq!(patched["series"], series["series"]);
    client
        .patch(&one, "merge", &json!({"note": "other"}))
        .await
        .expect(422);
    client.delete(EVENTS).await.expect(200);
    assert_eq!(listed(&client, CORE).await, json!([]));
}

#[tokio::test]
async fn admission_webhook_sees_the_version_that_it_names() {
    let server = Server::start().await;
    let client = server.admin();
    let _conversion = Renaming::define(&client).await;
    let (_backend, config) = webhook(|mut request| {
        let host = request["object"]["host"].take();
        let patch = json!([{"op": "add", "path": "/host", "value": format!("{}.test", host.as_str().unwrap())}]);
        json!({"allowed": true, "patchType": "JSONPatch", "patch": BASE64_STANDARD.encode(patch.to_string())})
    });
    let configuration = json!({"metadata": {"name": "a"}, "webhooks": [{
        "name": "a.example.com", "clientConfig": config, "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "rules": [{"operations": ["CREATE"], "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["widgets"]}],
    }]});
    let path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
    client.post(path, &configuration).await.expect(201);
    assert_eq!(
        create(&client, V2, "a", "server", "h").await["server"],
        "h.test"
    );
}

#[tokio::test]
async fn autoscaler_of_v1_is_stored_as_v2() {
    let server = Server::start().await;
    let client = server.admin();
    let [v1, v2] = ["v1", "v2"].map(|version| {
        format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers")
    });
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"});
    let scaler =
        json!({"metadata": {"name": "a"}, "spec": {"scaleTargetRef": target, "maxReplicas": 3}});
    client.post(&v1, &scaler).await.expect(201);
    let [v1, v2] = [v1, v2].map(|path| format!("{path}/a"));
    let behavior = json!({"spec": {"behavior": {"scaleDown": {"stabilizationWindowSeconds": 7}}}});
    let before = client.patch(&v2, "merge", &behavior).await.expect(200);
    let target = json!({"spec": {"targetCPUUtilizationPercentage": 50}});
    client
        .patch(&v1, "strategic-merge", &target)
        .await
        .expect(200);
    let status = json!({"metadata": {"annotations": null}, "status": {"currentCPUUtilizationPercentage": 9}});
    client
        .patch(&format!("{v1}/status"), "merge", &status)
        .await
        .expect(200);
    let after = client.get(&v2).await.expect(200);
    assert_eq!(after["spec"]["behavior"], before["spec"]["behavior"]);
    assert_eq!(
        after["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"],
        50
    );
    assert_eq!(
        after["status"]["currentMetrics"][0]["resource"]["current"]["averageUtilization"],
        9
    );
    assert_eq!(after["metadata"]["annotations"], Value::Null);
}

/// Applies `fields` in the version of `path`. Further parameters may follow the name in `manager`.
async fn apply(
    client: &Client,
    (path, kind): (&str, &str),
    manager: &str,
    mut fields: Value,
) -> ApiResponse {
    let api_version: Vec<&str> = path.split('/').skip(2).take(2).collect();
    fields["apiVersion"] = api_version.join("/").into();
    fields["kind"] = kind.into();
    let headers = [("content-type", "application/apply-patch+yaml")];
    let path = format!("{path}/a?fieldManager={manager}");
    client
        .send("PATCH", &path, &headers, &fields.to_string())
        .await
}

fn managers(object: &Value) -> Vec<&str> {
    let entries = object["metadata"]["managedFields"].as_array().unwrap();
    entries
        .iter()
        .map(|entry| entry["manager"].as_str().unwrap())
        .collect()
}

#[tokio::test]
async fn renamed_field_has_one_owner_in_all_versions() {
    let server = Server::start().await;
    let client = server.admin();
    let _webhook = Renaming::define(&client).await;
    let (v1, v2) = ((V1, "Widget"), (V2, "Widget"));
    apply(&client, v1, "old", json!({"host": "a"}))
        .await
        .expect(201);
    let conflict = apply(&client, v2, "new", json!({"server": "b"}))
        .await
        .expect(409);
    assert_eq!(conflict["details"]["causes"][0]["field"], ".host");

    // A manager that drops a shared field leaves it to the owner in the other version.
    apply(&client, v2, "new", json!({"server": "a"}))
        .await
        .expect(200);
    assert_eq!(
        apply(&client, v2, "new", json!({})).await.expect(200)["server"],
        "a"
    );
    // The last owner removes it, although it has changed its version.
    assert_eq!(
        apply(&client, v2, "old", json!({})).await.expect(200)["server"],
        Value::Null
    );

    apply(&client, v1, "old", json!({"host": "a"}))
        .await
        .expect(200);
    let path = format!("{V2}/a?fieldManager=editor");
    let patched = client
        .patch(&path, "merge", &json!({"server": "c"}))
        .await
        .expect(200);
    assert_eq!(managers(&patched), ["editor"]);
}

#[tokio::test]
async fn autoscalers_target_has_one_owner_in_both_versions() {
    let server = Server::start().await;
    let client = server.admin();
    let [v1, v2] = ["v1", "v2"].map(|version| {
        format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers")
    });
    let [v1, v2] = [&v1, &v2].map(|path| (path.as_str(), "HorizontalPodAutoscaler"));
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"});
    let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let spec = json!({"spec": {"scaleTargetRef": target, "maxReplicas": 3, "metrics": [cpu]}});
    apply(&client, v2, "chart", spec).await.expect(201);
    let lower = json!({"spec": {"targetCPUUtilizationPercentage": 40}});
    let conflict = apply(&client, v1, "tuner", lower.clone()).await.expect(409);
    assert_eq!(conflict["details"]["causes"][0]["field"], ".spec.metrics");
    let forced = apply(&client, v1, "tuner&force=true", lower)
        .await
        .expect(200);
    assert!(
        !forced["metadata"]["managedFields"]
            .to_string()
            .contains("f:metrics"),
        "{forced}"
    );
}

#[tokio::test]
async fn events_note_and_message_are_one_field() {
    const CORE: &str = "/api/v1/namespaces/default/events";
    let server = Server::start().await;
    let client = server.admin();
    let event = json!({"metadata": {"name": "a"}, "involvedObject": {"namespace": "default"}, "message": "a"});
    client
        .post(&format!("{CORE}?fieldManager=core"), &event)
        .await
        .expect(201);
    let events = ("/apis/events.k8s.io/v1/namespaces/default/events", "Event");
    let conflict = apply(&client, events, "other", json!({"note": "b"}))
        .await
        .expect(409);
    assert_eq!(conflict["details"]["causes"][0]["field"], ".message");
}
