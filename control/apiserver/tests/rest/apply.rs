//! Server-side apply and `managedFields`.

use serde_json::{Value, json};

use crate::fixture::{ApiResponse, Client, Server};

const MAP: &str = "/api/v1/namespaces/default/configmaps/x";
const SERVICE: &str = "/api/v1/namespaces/default/services/x";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/x";

/// Further parameters may follow the name in `manager`.
async fn apply(client: &Client, path: &str, manager: &str, yaml: &str) -> ApiResponse {
    let headers = [("content-type", "application/apply-patch+yaml")];
    client
        .send(
            "PATCH",
            &format!("{path}?fieldManager={manager}"),
            &headers,
            yaml,
        )
        .await
}

fn map(rest: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\n{rest}")
}

fn deployment(replicas: u32) -> String {
    format!(
        "
        apiVersion: apps/v1
        kind: Deployment
        spec:
          replicas: {replicas}
          selector: {{matchLabels: {{app: x}}}}
          template:
            metadata: {{labels: {{app: x}}, creationTimestamp: null}}
            spec: {{containers: [{{name: c, image: x}}]}}
        status: {{replicas: {replicas}}}"
    )
}

fn entries(object: &Value) -> &[Value] {
    object["metadata"]["managedFields"].as_array().unwrap()
}

#[tokio::test]
async fn apply_creates_conflicts_and_forces() {
    let server = Server::start().await;
    let client = server.admin();
    let (red, blue) = (map("data: {color: red}"), map("data: {color: blue}"));
    let tried = apply(&client, MAP, "a&dryRun=All", &red).await.expect(201);
    assert_eq!(
        entries(&tried)[0]["fieldsV1"],
        json!({"f:data": {"f:color": {}}})
    );
    let created = apply(&client, MAP, "a", &red).await.expect(201);

    let refused = apply(&client, MAP, "b", &blue).await.expect(409);
    let cause = json!({"reason": "FieldManagerConflict", "message": "conflict with \"a\"", "field": ".data.color"});
    assert_eq!(refused["details"]["causes"], json!([cause]));
    apply(&client, MAP, "b&force=true&dryRun=All", &blue)
        .await
        .expect(200);
    assert_eq!(apply(&client, MAP, "a", &red).await.expect(200), created);
    assert_eq!(client.put(MAP, &created).await.expect(200), created);

    let shared = apply(&client, MAP, "b", &red).await.expect(200);
    assert_eq!(entries(&shared).len(), 2);
    let forced = apply(&client, MAP, "b&force=true", &blue).await.expect(200);
    assert_eq!(entries(&forced).len(), 1);
    assert_eq!(forced["data"]["color"], "blue");
}

#[tokio::test]
async fn conflict_does_not_repeat_a_managers_long_texts() {
    let server = Server::start().await;
    let client = server.admin();
    let mut stored = apply(&client, MAP, "a", &map("data: {color: red}"))
        .await
        .expect(201);
    let entry = &mut stored["metadata"]["managedFields"][0];
    entry["operation"] = json!("Update");
    entry["subresource"] = json!("s".repeat(100_000));
    entry["apiVersion"] = json!("v".repeat(100_000));
    client.put(MAP, &stored).await.expect(200);
    let refused = apply(&client, MAP, "b", &map("data: {color: blue}")).await;
    assert_eq!(refused.code, 409);
    assert!(refused.text.contains("sss...") && refused.text.len() < 10_000);
}

#[tokio::test]
async fn bad_apply_is_refused_and_changes_nothing() {
    let server = Server::start().await;
    let client = server.admin();
    apply(&client, MAP, "a", &map("metadata: {uid: gone}"))
        .await
        .expect(409);
    let created = apply(&client, MAP, "a", &map("data: {k: v}"))
        .await
        .expect(201);
    for (manager, body, code, text) in [
        ("", map(""), 422, "is required for apply patch"),
        (&"a".repeat(129), map(""), 422, "fieldManager: Too long"),
        ("a%0A", map(""), 422, "invalid character U+000A"),
        ("a", "[]".into(), 400, "invalid object type: /, Kind="),
        ("a", "{".into(), 400, "error decoding YAML"),
        (
            "a&fieldValidation=Strict",
            map("data: {k: a, k: b}"),
            400,
            "already set in map",
        ),
        ("a", map("metadata: {name: z}"), 400, "name on the URL"),
        ("a", map("metadata: {namespace: z}"), 400, "namespace"),
        ("a", map("metadata: {uid: z}"), 409, "Precondition"),
        (
            "a",
            map("metadata: {resourceVersion: '1'}"),
            409,
            "modified",
        ),
        ("a", map("data: {a/b: c}"), 422, "is invalid"),
    ] {
        let response = apply(&client, MAP, manager, &body).await;
        assert!(
            response.code == code && response.text.contains(text),
            "{response:?}"
        );
    }
    client
        .patch(&format!("{MAP}?force=true"), "merge", &json!({}))
        .await
        .expect(422);
    assert_eq!(client.get(MAP).await.expect(200), created);
}

#[tokio::test]
async fn concurrent_applies_create_once_and_all_take_effect() {
    let server = Server::start().await;
    let client = &server.admin();
    let applies = ["a", "b", "c", "d"].map(|name| async move {
        apply(client, MAP, name, &map(&format!("data: {{{name}: v}}")))
            .await
            .code
    });
    let mut codes = futures::future::join_all(applies).await;
    codes.sort_unstable();
    assert_eq!(codes, [200, 200, 200, 201]);
    assert_eq!(entries(&client.get(MAP).await.expect(200)).len(), 4);
}

#[tokio::test]
async fn second_protocol_at_a_port_comes_and_goes() {
    let server = Server::start().await;
    let client = server.admin();
    let service = |more| {
        format!(
            "apiVersion: v1\nkind: Service\nspec: {{type: NodePort, ports: [{{name: t, port: 53}}{more}]}}"
        )
    };
    let one = apply(&client, SERVICE, "a", &service("")).await.expect(201);
    let both = service(", {name: u, port: 53, protocol: UDP}");
    let two = apply(&client, SERVICE, "a", &both).await.expect(200);
    assert_eq!(two["spec"]["ports"][0], one["spec"]["ports"][0]);
    assert_eq!(two["spec"]["ports"][1]["protocol"], "UDP");
    let back = apply(&client, SERVICE, "a", &service("")).await.expect(200);
    assert_eq!(back["spec"], one["spec"]);
}

#[tokio::test]
async fn status_and_spec_have_separate_owners() {
    let server = Server::start().await;
    let client = server.admin();
    let status = format!("{DEPLOYMENT}/status");
    apply(&client, &status, "a", &deployment(2))
        .await
        .expect(404);
    apply(&client, DEPLOYMENT, "a", &deployment(2))
        .await
        .expect(201);
    let after = apply(&client, &status, "a", &deployment(5))
        .await
        .expect(200);
    assert_eq!(
        [&after["spec"]["replicas"], &after["status"]["replicas"]],
        [2, 5]
    );
    assert_eq!(
        entries(&after)[1]["fieldsV1"],
        json!({"f:status": {"f:replicas": {}}})
    );
    assert_eq!(
        apply(&client, DEPLOYMENT, "a", &deployment(2))
            .await
            .expect(200),
        after
    );
    apply(&client, &status, "b", &deployment(6))
        .await
        .expect(409);
}

#[tokio::test]
async fn scale_shares_the_owners_of_the_replicas() {
    let server = Server::start().await;
    let client = server.admin();
    let path = format!("{DEPLOYMENT}/scale");
    let scale = "{apiVersion: autoscaling/v1, kind: Scale, spec: {replicas: 4}}";
    apply(&client, &path, "b", scale).await.expect(404);
    apply(&client, DEPLOYMENT, "a", &deployment(2))
        .await
        .expect(201);
    apply(&client, &path, "b", &scale.replace("replicas", "replicaz"))
        .await
        .expect(400);
    apply(&client, &path, "b", scale).await.expect(409);
    let scaled = apply(&client, &path, "b&force=true", scale)
        .await
        .expect(200);
    assert_eq!(scaled["spec"]["replicas"], 4);

    let headers = [("user-agent", "scaler/v1 (linux)")];
    client
        .send("PUT", &path, &headers, r#"{"spec": {"replicas": 9}}"#)
        .await
        .expect(200);
    let refused = apply(&client, DEPLOYMENT, "a", &deployment(2))
        .await
        .expect(409);
    assert_eq!(
        refused["details"]["causes"][0]["message"],
        r#"conflict with "scaler" with subresource "scale" using apps/v1"#
    );
}

#[tokio::test]
async fn managed_fields_can_be_edited_and_survive_deletion() {
    let server = Server::start().await;
    let client = server.admin();
    apply(&client, MAP, "a", &map("metadata: {finalizers: [a.io/b]}"))
        .await
        .expect(201);
    let rename =
        json!([{"op": "replace", "path": "/metadata/managedFields/0/manager", "value": "b"}]);
    let renamed = client.patch(MAP, "json", &rename).await.expect(200);
    let malformed = json!({"metadata": {"managedFields": [{"operation": "Guess"}]}});
    assert_eq!(
        client.patch(MAP, "merge", &malformed).await.expect(200),
        renamed
    );
    assert_eq!(
        entries(&client.delete(MAP).await.expect(200)),
        entries(&renamed)
    );
    apply(&client, MAP, "b", &map("")).await.expect(200);
    client.get(MAP).await.expect(404);
}
