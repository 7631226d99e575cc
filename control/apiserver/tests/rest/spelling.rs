//! Zero values, which Go cannot tell from absent ones: in new objects, in those that version 0.1.0 has stored, and in
//! what clients get.

use fairlead_api::{object, resource::Resource, schema};
use fairlead_rules::kinds;
use fairlead_store::{Expect, Key, Op, Transaction};
use serde_json::{Value, json};

use crate::fixture::Server;

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// With zero values that Go drops, and without the `divisor` that Go adds.
fn pod_spec() -> Value {
    let limit = json!({"resourceFieldRef": {"resource": "limits.memory"}});
    json!({
        "hostNetwork": false,
        "nodeSelector": {},
        "tolerations": [{"key": "k", "operator": "Exists", "value": ""}],
        "volumes": [{"name": "v", "emptyDir": {}}],
        "containers": [{
            "name": "c", "image": "i:1", "args": [],
            "env": [{"name": "A", "value": ""}, {"name": "B", "valueFrom": limit}],
            "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": false}],
        }],
    })
}

fn workload(name: &str) -> Value {
    let labels = json!({"app": "web"});
    json!({"metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": labels, "matchExpressions": []},
        "template": {"metadata": {"labels": labels}, "spec": pod_spec()},
    }})
}

/// What a Go client sends after it has read `object`.
fn through_go(resource: &Resource, object: &Value) -> Value {
    schema::go_form(resource.go_type().unwrap(), object)
}

/// Stores an object as version 0.1.0 did: with its defaults, and with every zero value that the client sent.
async fn store_literally(server: &Server, resource: &Resource, mut old: Value) -> String {
    old["metadata"] = json!({
        "name": "old", "namespace": "default", "uid": "u", "generation": 1,
        "creationTimestamp": "2026-01-01T00:00:00Z", "labels": {"app": "web"}, "annotations": {},
    });
    (resource.default)(&mut old);
    let encoded = object::encode(resource, &old, "");
    let put = Op::Put {
        key: Key::object(&resource.group, &resource.plural, Some("default"), "old"),
        expect: Expect::Absent,
        value: encoded.bytes,
        index: encoded.index,
    };
    let transaction = Transaction {
        checks: Vec::new(),
        ops: vec![put],
    };
    server.store.commit(transaction).await.unwrap();
    let root = if resource.group.is_empty() {
        "api"
    } else {
        "apis"
    };
    format!(
        "/{root}/{}/namespaces/default/{}/old",
        resource.api_version(),
        resource.plural
    )
}

/// The spec of the object `old`, as the store holds it.
fn stored_spec(server: &Server, resource: &Resource) -> Value {
    let key = Key::object(&resource.group, &resource.plural, Some("default"), "old");
    let snapshot = server.store.snapshot();
    let mut stored: Value = serde_json::from_slice(&snapshot.get(&key).unwrap().value).unwrap();
    stored["spec"].take()
}

#[tokio::test]
async fn unset_times_are_null_in_every_response() {
    const EVENTS: &str = "/api/v1/namespaces/default/events";
    let server = Server::start().await;
    let admin = server.admin();
    let check = |event: &Value, keys: &[&str]| {
        for key in keys {
            assert_eq!(event.get(key), Some(&Value::Null), "{key} in {event}");
        }
    };
    let unset = ["eventTime", "firstTimestamp", "lastTimestamp"];
    let event = json!({"metadata": {"name": "new"}, "involvedObject": {"namespace": "default"}});
    let old = store_literally(&server, &kinds::EVENT, event.clone()).await;
    let mut watch = admin.watch(&format!("{EVENTS}?watch=1")).await;
    for path in [format!("{EVENTS}?dryRun=All").as_str(), EVENTS] {
        check(&admin.post(path, &event).await.expect(201), &unset);
    }
    check(&admin.get(&old).await.expect(200), &unset);
    let list = admin.get(EVENTS).await.expect(200);
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let path = format!("{EVENTS}?includeObject=Object");
    let table = admin.send("GET", &path, &accept, "").await.expect(200);
    for index in 0..2 {
        check(&list["items"][index], &unset);
        check(&table["rows"][index]["object"], &unset);
    }
    let renamed = admin.get("/apis/events.k8s.io/v1/namespaces/default/events/old");
    let keys = [
        "eventTime",
        "deprecatedFirstTimestamp",
        "deprecatedLastTimestamp",
    ];
    check(&renamed.await.expect(200), &keys);

    let replace =
        json!([{"op": "replace", "path": "/lastTimestamp", "value": "2026-01-01T00:00:00Z"}]);
    admin.patch(&old, "json", &replace).await.expect(200);
    let deleted = admin.delete(EVENTS).await.expect(200);
    check(&deleted["items"][0], &unset);
    for expected in ["ADDED", "ADDED", "MODIFIED", "DELETED", "DELETED"] {
        let event = watch.next().await.unwrap();
        assert_eq!(event["type"], expected);
        check(&event["object"], &unset[..2]);
    }
}

#[tokio::test]
async fn empty_list_is_null_and_can_be_written_back() {
    let server = Server::start().await;
    let admin = server.admin();
    let empty =
        json!({"metadata": {"name": "new"}, "addressType": "IPv4", "endpoints": [], "ports": []});
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    admin.post(slices, &empty).await.expect(201);
    let old = store_literally(&server, &kinds::ENDPOINT_SLICE, empty).await;
    for path in [old, format!("{slices}/new")] {
        let slice = admin.get(&path).await.expect(200);
        assert_eq!(slice.get("endpoints"), Some(&Value::Null));
        assert_eq!(admin.put(&path, &slice).await.expect(200), slice);
    }
}

#[tokio::test]
async fn new_object_is_stored_as_go_writes_it() {
    let server = Server::start().await;
    let admin = server.admin();
    let created = admin.post(DEPLOYMENTS, &workload("new")).await.expect(201);
    assert_eq!(created["status"], json!({}));
    let owners = created["metadata"]["managedFields"].to_string();
    assert!(
        !owners.contains("readOnly") && !owners.contains("status"),
        "{owners}"
    );
    let container = &created["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(
        container["volumeMounts"],
        json!([{"name": "v", "mountPath": "/v"}])
    );
    let written_back = through_go(&kinds::DEPLOYMENT, &created);
    assert_eq!(written_back, created);

    let path = format!("{DEPLOYMENTS}/new");
    assert_eq!(
        admin.put(&path, &workload("new")).await.expect(200),
        created
    );
    let sets = "/apis/apps/v1/namespaces/default/replicasets";
    let set = admin.post(sets, &workload("new")).await.expect(201);
    assert_eq!(set["status"], json!({"replicas": 0}));
}

#[tokio::test]
async fn applied_zero_value_takes_a_field_and_then_changes_nothing() {
    let server = Server::start().await;
    let admin = server.admin();
    let apply = async |manager: &str, paused: bool| {
        let mut object = workload("new");
        (object["apiVersion"], object["kind"]) = ("apps/v1".into(), "Deployment".into());
        object["spec"]["paused"] = paused.into();
        let path = format!("{DEPLOYMENTS}/new?fieldManager={manager}");
        let headers = [("content-type", "application/apply-patch+yaml")];
        admin
            .send("PATCH", &path, &headers, &object.to_string())
            .await
    };
    apply("a", true).await.expect(201);
    apply("b", false).await.expect(409);
    let resumed = apply("a", false).await.expect(200);
    assert_eq!(resumed["spec"].get("paused"), None);
    assert_eq!(apply("a", false).await.expect(200), resumed);
}

#[tokio::test]
async fn old_object_that_go_writes_back_does_not_change() {
    let server = Server::start().await;
    let admin = server.admin();
    let mut job = workload("old");
    job["spec"]["manualSelector"] = true.into();
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    let mut pod = json!({"spec": pod_spec()});
    for key in [
        "node.kubernetes.io/not-ready",
        "node.kubernetes.io/unreachable",
    ] {
        let toleration = json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300});
        pod["spec"]["tolerations"]
            .as_array_mut()
            .unwrap()
            .push(toleration);
    }
    for (resource, old) in [
        (&kinds::DEPLOYMENT, workload("old")),
        (&kinds::REPLICA_SET, workload("old")),
        (&kinds::STATEFUL_SET, workload("old")),
        (&kinds::DAEMON_SET, workload("old")),
        (&kinds::JOB, job),
        (&kinds::POD, pod),
    ] {
        let path = store_literally(&server, resource, old).await;
        let stored = admin.get(&path).await.expect(200);
        let literal = stored_spec(&server, resource);
        assert!(literal.to_string().contains(r#""readOnly":false"#));
        let shown = stored.to_string();
        assert!(
            !shown.contains("readOnly") && shown.contains("divisor"),
            "{shown}"
        );
        let mut written_back = through_go(resource, &stored);
        for body in [&stored, &written_back] {
            assert_eq!(admin.put(&path, body).await.expect(200), stored, "{path}");
        }
        written_back["metadata"]["labels"]["more"] = "x".into();
        let labelled = admin.put(&path, &written_back).await.expect(200);
        assert_eq!(labelled["metadata"]["labels"]["more"], "x", "{path}");
        assert_eq!(labelled["metadata"]["generation"], 1, "{path}");
        assert_eq!(stored_spec(&server, resource), literal, "{path}");
    }

    let path = format!("{DEPLOYMENTS}/old");
    let template = stored_spec(&server, &kinds::DEPLOYMENT)["template"].take();
    let scale = json!({"spec": {"replicas": 5}});
    admin
        .patch(&format!("{path}/scale"), "merge", &scale)
        .await
        .expect(200);
    let scaled = stored_spec(&server, &kinds::DEPLOYMENT);
    assert_eq!(scaled["replicas"], 5);
    assert_eq!(scaled["template"], template, "the stored spelling stays");

    let path = "/api/v1/namespaces/default/pods/old";
    let mut pod = through_go(&kinds::POD, &admin.get(path).await.expect(200));
    pod["spec"]["containers"][0]["image"] = "i:2".into();
    let mut pod = admin.put(path, &pod).await.expect(200);
    pod["spec"]["containers"][0]["volumeMounts"][0]["readOnly"] = true.into();
    admin.put(path, &pod).await.expect(422);
}
