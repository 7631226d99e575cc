//! Requests for a Trigger's run, and the rights of its writer.

mod polls;

use fairlead_trigger::hook::signature;
use serde_json::{Value, json};

use crate::fixture::Server;

const TRIGGERS: &str = "/apis/net.fairlead.io/v1alpha1/namespaces/default/triggers";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";

fn trigger() -> Value {
    let webhook =
        json!({"format": "Plain", "secret": {"name": "hook", "key": "k"}, "branches": ["main"]});
    let spec = json!({"serviceAccountName": "ci", "webhook": webhook, "actions": [{"restart": {"name": "web"}}]});
    json!({"metadata": {"name": "shop"}, "spec": spec})
}

async fn grant(server: &Server, name: &str, verb: &str, group: &str, resource: &str) {
    let rule = json!({"verbs": [verb], "apiGroups": [group], "resources": [resource]});
    let role = json!({"metadata": {"name": name}, "rules": [rule]});
    let binding = json!({
        "metadata": {"name": name}, "subjects": [{"kind": "User", "name": "ann"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name},
    });
    for (plural, object) in [("roles", role), ("rolebindings", binding)] {
        server
            .admin()
            .post(&format!("{RBAC}/{plural}"), &object)
            .await
            .expect(201);
    }
}

#[tokio::test]
async fn only_a_new_signed_delivery_changes_the_trigger() {
    let server = Server::start().await;
    let (admin, sender) = (server.admin(), server.stranger());
    let secret = json!({"metadata": {"name": "hook"}, "stringData": {"k": "right\n"}});
    admin
        .post("/api/v1/namespaces/default/secrets", &secret)
        .await
        .expect(201);
    let mut before = admin.post(TRIGGERS, &trigger()).await.expect(201);
    for (name, secret, body, code) in [
        ("shop", "wrong", r#"{"id": "1", "branch": "main"}"#, 401),
        ("other", "right", r#"{"id": "1", "branch": "main"}"#, 401),
        ("shop", "right", r#"{"id": "1", "branch": "dev"}"#, 200),
        (
            "shop",
            "right",
            r#"{"id": "1", "branch": "main", "tag": "a b"}"#,
            400,
        ),
        ("shop", "right", r#"{"id": "1", "branch": "main"}"#, 202),
        ("shop", "right", r#"{"id": "1", "branch": "main"}"#, 200),
        ("shop", "right", r#"{"id": "2", "branch": "main"}"#, 202),
    ] {
        let signed = format!("sha256={}", signature(secret, body.as_bytes()));
        let (path, headers) = (
            format!("/hooks/default/{name}"),
            [("x-fairlead-signature", signed.as_str())],
        );
        sender
            .send("POST", &path, &headers, body)
            .await
            .expect(code);
        let after = admin.get(&format!("{TRIGGERS}/shop")).await.expect(200);
        assert_eq!(
            after["status"] != before["status"],
            code == 202,
            "{secret} {body}"
        );
        before = after;
    }
    assert_eq!(before["status"]["runs"][0]["number"], 2);
    assert_eq!(before["metadata"]["generation"], 1);
}

#[tokio::test]
async fn suspended_trigger_fails_a_user_but_not_a_forge() {
    let server = Server::start().await;
    let (admin, mut trigger) = (server.admin(), trigger());
    let secret = json!({"metadata": {"name": "hook"}, "stringData": {"k": "right"}});
    let secrets = "/api/v1/namespaces/default/secrets";
    admin.post(secrets, &secret).await.expect(201);
    trigger["spec"]["suspend"] = true.into();
    trigger["spec"]["webhook"]["format"] = "GitLab".into();
    admin.post(TRIGGERS, &trigger).await.expect(201);

    let push = r#"{"ref": "refs/heads/main", "after": "abcdef01"}"#;
    let (forge, headers) = (server.stranger(), [("x-gitlab-token", "right")]);
    let response = forge.send("POST", "/hooks/default/shop", &headers, push);
    let ignored = json!({"ignored": "the Trigger default/shop is suspended"});
    assert_eq!(response.await.expect(200), ignored);
    let path = "/fairlead/v1/namespaces/default/triggers/shop/run";
    admin.post(path, &json!({})).await.expect(409);
}

#[tokio::test]
async fn writer_and_runner_need_their_rights() {
    let server = Server::start().await;
    let ann = server.client("ann", None);
    grant(&server, "write", "create", "net.fairlead.io", "triggers").await;
    for (field, verb, resource) in [
        ("spec.serviceAccountName", "impersonate", "serviceaccounts"),
        ("spec.webhook.secret", "get", "secrets"),
    ] {
        let refusal = ann.post(TRIGGERS, &trigger()).await.expect(403);
        assert!(
            refusal["message"].as_str().unwrap().contains(field),
            "{refusal}"
        );
        grant(&server, verb, verb, "", resource).await;
    }
    ann.post(TRIGGERS, &trigger()).await.expect(201);

    let path = "/fairlead/v1/namespaces/default/triggers/shop/run";
    ann.post(path, &json!({})).await.expect(403);
    grant(&server, "run", "create", "net.fairlead.io", "triggers/run").await;
    ann.get(path).await.expect(405);
    let response = ann.post(path, &json!({"tag": "v1"})).await.expect(202);
    assert_eq!(
        [&response["run"]["cause"], &response["run"]["user"]],
        ["Manual", "ann"]
    );
}
