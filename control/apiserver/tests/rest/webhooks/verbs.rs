//! What a webhook learns about each kind of request.

use serde_json::{Value, json};

use super::{Hooks, MAPS, PODS, VALIDATING, configure, named};
use crate::{fixture::Server, objects::pod};

#[track_caller]
fn check(request: &Value, expected: Value) {
    for (pointer, expected) in expected.as_object().unwrap() {
        let found = request.pointer(pointer).unwrap_or(&Value::Null);
        assert_eq!(found, expected, "{pointer} in {request:#}");
    }
}

#[tokio::test]
async fn review_describes_each_write_to_an_object() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let (client, path) = (server.admin(), format!("{MAPS}/a"));
    configure(
        &client,
        VALIDATING,
        &[hooks.webhook("allow", &["*"], json!({}))],
    )
    .await;

    let dry = format!("{MAPS}?dryRun=All&fieldManager=me");
    client.post(&dry, &named("a")).await.expect(201);
    let resource = json!({"group": "", "version": "v1", "resource": "configmaps"});
    check(
        &hooks.take_one(),
        json!({
            "/operation": "CREATE", "/name": "a", "/namespace": "default", "/dryRun": true,
            "/resource": resource, "/requestResource": resource, "/requestKind/kind": "ConfigMap",
            "/userInfo": {"username": "admin", "groups": ["system:masters", "system:authenticated"]},
            "/object/kind": "ConfigMap", "/oldObject": null,
            "/options": {"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1", "dryRun": ["All"], "fieldManager": "me"},
        }),
    );

    let apply = [("content-type", "application/apply-patch+yaml")];
    let applied = format!("{path}?fieldManager=me");
    for (value, code, operation, old) in [
        ("1", 201, "CREATE", Value::Null),
        ("2", 200, "UPDATE", json!("1")),
    ] {
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": value}});
        client
            .send("PATCH", &applied, &apply, &body.to_string())
            .await
            .expect(code);
        let expected =
            json!({"/operation": operation, "/object/data/k": value, "/oldObject/data/k": old});
        check(&hooks.take_one(), expected);
    }

    client.patch(&path, "merge", &json!({})).await.expect(200);
    check(
        &hooks.take_one(),
        json!({"/operation": "UPDATE", "/options/kind": "UpdateOptions"}),
    );
    client.get(&path).await.expect(200);
    client
        .delete(&format!("{MAPS}?propagationPolicy=Background"))
        .await
        .expect(200);
    check(
        &hooks.take_one(),
        json!({
            "/operation": "DELETE", "/object": null, "/oldObject/metadata/name": "a", "/dryRun": false,
            "/options/kind": "DeleteOptions", "/options/propagationPolicy": "Background",
        }),
    );
}

#[tokio::test]
async fn subresources_are_reviewed_with_their_own_bodies() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let (client, accounts) = (server.admin(), "/api/v1/namespaces/default/serviceaccounts");
    client.post(PODS, &pod("p")).await.expect(201);
    client.post(accounts, &named("p")).await.expect(201);
    configure(
        &client,
        VALIDATING,
        &[hooks.webhook("deny", &["*/*"], json!({}))],
    )
    .await;
    for (collection, target, body, operation, kind, expected) in [
        (
            PODS,
            "binding",
            json!({"target": {"name": "n"}}),
            "CREATE",
            "Binding",
            json!({"/object/target/name": "n"}),
        ),
        (
            PODS,
            "eviction",
            named("p"),
            "CREATE",
            "Eviction",
            json!({"/object/apiVersion": "policy/v1"}),
        ),
        (
            accounts,
            "token",
            json!({"spec": {}}),
            "CREATE",
            "TokenRequest",
            json!({"/object/spec/expirationSeconds": 3600}),
        ),
        (
            PODS,
            "exec?command=a&command=b",
            json!({}),
            "CONNECT",
            "PodExecOptions",
            json!({"/object/command": ["a", "b"]}),
        ),
        (
            PODS,
            "attach?stdin=1&container=c",
            json!({}),
            "CONNECT",
            "PodAttachOptions",
            json!({"/object/stdin": true, "/object/container": "c"}),
        ),
        (
            PODS,
            "portforward?ports=80",
            json!({}),
            "CONNECT",
            "PodPortForwardOptions",
            json!({"/object/ports": [80], "/options": null}),
        ),
        (
            PODS,
            "proxy/%61",
            json!({}),
            "CONNECT",
            "PodProxyOptions",
            json!({"/object/path": "/a"}),
        ),
    ] {
        client
            .post(&format!("{collection}/p/{target}"), &body)
            .await
            .expect(403);
        let (request, subresource) = (hooks.take_one(), target.split(['?', '/']).next());
        check(&request, expected);
        check(
            &request,
            json!({
                "/operation": operation, "/name": "p", "/subResource": subresource, "/kind/kind": kind, "/object/kind": kind,
            }),
        );
    }
}

#[tokio::test]
async fn eviction_is_not_reviewed_again_as_a_deletion() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let client = server.admin();
    client.post(PODS, &pod("p")).await.expect(201);
    configure(
        &client,
        VALIDATING,
        &[hooks.webhook("deny", &["pods"], json!({}))],
    )
    .await;
    client.delete(&format!("{PODS}/p")).await.expect(403);
    client
        .post(&format!("{PODS}/p/eviction"), &named("p"))
        .await
        .expect(201);
    client.get(&format!("{PODS}/p")).await.expect(404);
}

#[tokio::test]
async fn sections_of_a_pod_are_reviewed_as_updates() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let client = server.admin();
    client.post(PODS, &pod("p")).await.expect(201);
    configure(
        &client,
        VALIDATING,
        &[hooks.webhook("deny", &["pods/*"], json!({}))],
    )
    .await;
    let policy = json!([{"resourceName": "cpu", "restartPolicy": "NotRequired"}]);
    for (name, list, container) in [
        (
            "ephemeralcontainers",
            "ephemeralContainers",
            json!({"name": "e", "image": "b"}),
        ),
        (
            "resize",
            "containers",
            json!({"name": "c", "resizePolicy": policy}),
        ),
    ] {
        let (path, patch) = (
            format!("{PODS}/p/{name}"),
            json!({"spec": {list: [container]}}),
        );
        client
            .patch(&path, "strategic-merge", &patch)
            .await
            .expect(403);
        let expected = json!({
            "/operation": "UPDATE", "/subResource": name, "/object/kind": "Pod", "/object/metadata/generation": 2,
        });
        check(&hooks.take_one(), expected);
    }
}
