//! How a mutating webhook's patch is applied.

use serde_json::{Value, json};

use super::{Hooks, MAPS, MUTATING, PODS, VALIDATING, configure, named};
use crate::{
    backend::{self, expose},
    custom_resources::define,
    fixture::Server,
    objects::pod,
};

fn add(path: &str, value: Value) -> Value {
    json!([{"op": "add", "path": path, "value": value}])
}

#[tokio::test]
async fn mutated_object_is_pruned_defaulted_and_unowned() {
    let hooks = Hooks::patching(|_, _| {
        add(
            "/spec/initContainers",
            json!([{"name": "added", "image": "i", "unknown": 1}]),
        )
    });
    let (server, hooks) = (Server::start().await, hooks.await);
    let client = server.admin();
    configure(
        &client,
        MUTATING,
        &[hooks.webhook("patch", &["pods"], json!({}))],
    )
    .await;
    configure(
        &client,
        VALIDATING,
        &[hooks.webhook("allow", &["pods"], json!({}))],
    )
    .await;
    let mut pod = pod("");
    pod["metadata"] = json!({"generateName": "web-"});
    let created = client.post(PODS, &pod).await.expect(201);
    let added = &created["spec"]["initContainers"][0];
    assert_eq!(added["terminationMessagePolicy"], "File");
    assert_eq!(added["unknown"], Value::Null);
    let owners = created["metadata"]["managedFields"].to_string();
    assert!(owners.contains("f:containers") && !owners.contains("f:initContainers"));

    let calls = hooks.take();
    let (mutating, validating) = (&calls[0].1, &calls[1].1);
    assert_eq!(mutating["object"]["spec"]["restartPolicy"], "Always");
    for member in ["name", "uid"] {
        assert_eq!(mutating["object"]["metadata"][member], Value::Null);
        assert_eq!(
            validating["object"]["metadata"][member],
            created["metadata"][member]
        );
    }
    assert_eq!(validating["name"], created["metadata"]["name"]);
    assert_eq!(validating["object"]["spec"], created["spec"]);
}

#[tokio::test]
async fn later_change_reinvokes_a_webhook_that_asks_for_it() {
    let hooks = Hooks::patching(|path, request| {
        let seen = request["object"]["data"].as_object().unwrap().len();
        add(
            &format!("/data/{}", &path["/patch/".len()..]),
            seen.to_string().into(),
        )
    });
    let (server, hooks) = (Server::start().await, hooks.await);
    let webhooks = [("a", "IfNeeded"), ("b", "Never"), ("c", "IfNeeded")].map(|(name, policy)| {
        hooks.webhook(
            &format!("patch/{name}"),
            &["configmaps"],
            json!({"reinvocationPolicy": policy}),
        )
    });
    configure(&server.admin(), MUTATING, &webhooks).await;
    let map = json!({"metadata": {"name": "a"}, "data": {"start": ""}});
    let created = server.admin().post(MAPS, &map).await.expect(201);
    assert_eq!(
        hooks.take_paths(),
        ["/patch/a", "/patch/b", "/patch/c", "/patch/a", "/patch/c"]
    );
    assert_eq!(
        created["data"],
        json!({"start": "", "a": "4", "b": "2", "c": "4"})
    );
}

#[tokio::test]
async fn bad_patch_fails_even_under_ignore() {
    let hooks = Hooks::patching(|path, _| match path {
        "/patch/invalid" => add("/data", json!({"a b": ""})),
        "/patch/mistyped" => add("/data", json!(7)),
        "/patch/huge" => add("/data", json!({"a": "a".repeat(3 << 20)})),
        _ => add("/no/such", json!(7)),
    });
    let (server, hooks) = (Server::start().await, hooks.await);
    let client = server.admin();
    client.post(MAPS, &named("old")).await.expect(201);
    for (path, code) in [
        ("patch/invalid", 422),
        ("patch/mistyped", 500),
        ("patch/huge", 413),
        ("patch/missing", 500),
    ] {
        let webhook = hooks.webhook(path, &["configmaps"], json!({"failurePolicy": "Ignore"}));
        configure(&client, MUTATING, &[webhook]).await;
        client.post(MAPS, &named("a")).await.expect(code);
    }
    let refused = client.delete(&format!("{MAPS}/old")).await;
    assert!(
        refused.text.contains("attempted to modify the object"),
        "{}",
        refused.text
    );
}

#[tokio::test]
async fn mutation_changes_no_more_than_the_request_could() {
    let hooks = Hooks::patching(|_, _| {
        json!([
            {"op": "add", "path": "/metadata/uid", "value": "chosen"},
            {"op": "add", "path": "/spec/activeDeadlineSeconds", "value": 7},
            {"op": "add", "path": "/status/message", "value": "mutated"},
        ])
    });
    let (server, hooks) = (Server::start().await, hooks.await);
    let client = server.admin();
    for (name, subresource, deadline, message) in [
        ("a", "", json!(7), Value::Null),
        ("b", "/status", Value::Null, json!("mutated")),
    ] {
        let created = client.post(PODS, &pod(name)).await.expect(201);
        configure(
            &client,
            MUTATING,
            &[hooks.webhook("patch", &["pods/*"], json!({}))],
        )
        .await;
        let path = format!("{PODS}/{name}{subresource}");
        let updated = client.patch(&path, "merge", &json!({})).await.expect(200);
        assert_eq!(updated["metadata"]["uid"], created["metadata"]["uid"]);
        assert_eq!(updated["spec"]["activeDeadlineSeconds"], deadline);
        assert_eq!(updated["status"]["message"], message);
        client.delete(MUTATING).await.expect(200);
    }
}

#[tokio::test]
async fn scale_is_shown_and_mutated_as_a_scale() {
    let hooks = Hooks::patching(|_, _| add("/spec/replicas", json!(3)));
    let (server, hooks) = (Server::start().await, hooks.await);
    let (client, path) = (
        server.admin(),
        "/apis/apps/v1/namespaces/default/deployments",
    );
    let webhook = hooks.webhook("patch", &["deployments/scale"], json!({}));
    configure(&client, MUTATING, &[webhook]).await;
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": pod("a")["spec"]});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    let deployment = json!({"metadata": {"name": "web"}, "spec": spec});
    client.post(path, &deployment).await.expect(201);
    let nine = json!({"spec": {"replicas": 9}});
    let scaled = client
        .patch(&format!("{path}/web/scale"), "merge", &nine)
        .await;
    assert_eq!(scaled.expect(200)["spec"]["replicas"], 3);
    let request = hooks.take_one();
    assert_eq!(
        request["kind"],
        json!({"group": "autoscaling", "version": "v1", "kind": "Scale"})
    );
    assert_eq!(request["resource"]["resource"], "deployments");
    assert_eq!(request["object"]["spec"], nine["spec"]);
    assert_eq!(request["oldObject"]["spec"], json!({"replicas": 1}));
}

#[tokio::test]
async fn added_container_passes_the_built_in_plugins() {
    let hooks =
        Hooks::patching(|_, _| add("/spec/containers/-", json!({"name": "added", "image": "i"})));
    let (server, hooks) = (Server::start().await, hooks.await);
    let client = server.admin();
    configure(
        &client,
        MUTATING,
        &[hooks.webhook("patch", &["pods"], json!({}))],
    )
    .await;
    let created = client.post(PODS, &pod("a")).await.expect(201);
    let volume = hooks.take_one()["object"]["spec"]["volumes"][0]["name"].take();
    assert!(volume.is_string());
    assert_eq!(
        created["spec"]["containers"][1]["volumeMounts"][0]["name"],
        volume
    );
}

#[tokio::test]
async fn reinvoked_webhook_sees_what_the_plugins_added() {
    let hooks =
        Hooks::patching(
            |_, request| match request["object"]["spec"].get("initContainers") {
                None => add(
                    "/spec/initContainers",
                    json!([{"name": "added", "image": "i"}]),
                ),
                Some(_) => add("/metadata/labels", json!({})),
            },
        );
    let (server, hooks) = (Server::start().await, hooks.await);
    let client = server.admin();
    let limits = json!([{"type": "Container", "default": {"cpu": "1"}}]);
    let range = json!({"metadata": {"name": "a"}, "spec": {"limits": limits}});
    client
        .post("/api/v1/namespaces/default/limitranges", &range)
        .await
        .expect(201);
    let webhook = hooks.webhook(
        "patch",
        &["pods"],
        json!({"reinvocationPolicy": "IfNeeded"}),
    );
    configure(&client, MUTATING, &[webhook]).await;
    client.post(PODS, &pod("a")).await.expect(201);
    let added = &hooks.take()[1].1["object"]["spec"]["initContainers"][0];
    assert_eq!(added["resources"]["limits"]["cpu"], "1");
}

#[tokio::test]
async fn custom_object_is_mutated_in_the_rules_version_and_pruned() {
    let hooks = Hooks::patching(|_, request| {
        add(
            "/data",
            json!({"known": request["object"]["apiVersion"], "unknown": "x"}),
        )
    });
    let (server, hooks) = (Server::start().await, hooks.await);
    let client = server.admin();
    let data = json!({"type": "object", "properties": {"known": {"type": "string"}}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"data": data}}});
    let versions = ["v1", "v2"].map(
        |name| json!({"name": name, "served": true, "storage": name == "v2", "schema": schema}),
    );
    define(&client, json!({"versions": versions})).await;
    let rules = json!([{"operations": ["*"], "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["*"]}]);
    let widget = json!({"apiVersion": "example.com/v2", "kind": "Widget", "metadata": {"generateName": "a"}});
    for (policy, expected) in [
        ("Exact", Value::Null),
        ("Equivalent", json!({"known": "example.com/v1"})),
    ] {
        let webhook = hooks.webhook("patch", &[], json!({"rules": rules, "matchPolicy": policy}));
        configure(&client, MUTATING, &[webhook]).await;
        let created = client
            .post("/apis/example.com/v2/namespaces/default/widgets", &widget)
            .await
            .expect(201);
        assert_eq!(
            (&created["apiVersion"], &created["data"]),
            (&widget["apiVersion"], &expected)
        );
    }
    let request = hooks.take_one();
    assert_eq!(request["resource"]["version"], "v1");
    assert_eq!(request["requestResource"]["version"], "v2");
}

#[tokio::test]
async fn proxy_asks_for_the_mutated_path() {
    let hooks = Hooks::patching(|_, _| add("/path", json!("/a b")));
    let (server, hooks) = (Server::start().await, hooks.await);
    let backend = backend::serve(None, |request| {
        std::future::ready(http::Response::new(request.uri().to_string().into()))
    });
    let client = server.admin();
    expose(&client, "web", backend.port()).await;
    configure(
        &client,
        MUTATING,
        &[hooks.webhook("patch", &["pods/proxy"], json!({}))],
    )
    .await;
    let response = client.get(&format!("{PODS}/web/proxy/secret?c")).await;
    assert_eq!(response.text, "/a%20b?c");
}

#[tokio::test]
async fn webhook_gets_the_keys_that_go_writes() {
    let hooks = Hooks::patching(
        |_, _| json!([{"op": "replace", "path": "/lastTimestamp", "value": "2026-01-01T00:00:00Z"}]),
    );
    let (server, hooks) = (Server::start().await, hooks.await);
    let client = server.admin();
    configure(
        &client,
        MUTATING,
        &[hooks.webhook("patch", &["events"], json!({}))],
    )
    .await;
    let event = json!({"metadata": {"name": "a"}, "involvedObject": {"namespace": "default"}});
    let created = client.post("/api/v1/namespaces/default/events", &event);
    assert_eq!(
        created.await.expect(201)["lastTimestamp"],
        "2026-01-01T00:00:00Z"
    );
    assert_eq!(
        hooks.take_one()["object"].get("eventTime"),
        Some(&Value::Null)
    );
}
