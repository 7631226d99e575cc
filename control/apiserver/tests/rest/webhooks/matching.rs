//! Which requests reach a webhook.

use serde_json::{Value, json};

use super::{Hooks, MAPS, VALIDATING, configure};
use crate::fixture::Server;

const NAMESPACES: &str = "/api/v1/namespaces";

#[tokio::test]
async fn rules_selectors_and_conditions_narrow_the_calls() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let client = server.admin();
    let rule = |member: &str, value: Value| {
        let mut rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]});
        rule[member] = value;
        json!({"rules": [rule]})
    };
    let labels = |key: &str, value: &str| json!({"matchLabels": {key: value}});
    let condition =
        |source: &str| json!({"matchConditions": [{"name": "a", "expression": source}]});
    // Whether a ConfigMap in `default` and a Namespace reach it. Both have the label `team=a`.
    let cases = [
        (json!({}), [true, true]),
        (
            rule("operations", json!(["UPDATE", "DELETE"])),
            [false, false],
        ),
        (rule("apiGroups", json!(["apps"])), [false, false]),
        (rule("apiVersions", json!(["v2"])), [false, false]),
        (rule("resources", json!(["configmaps"])), [true, false]),
        (rule("resources", json!(["namespaces/*"])), [false, true]),
        (rule("resources", json!(["*/status"])), [false, false]),
        (rule("scope", json!("Namespaced")), [true, false]),
        (rule("scope", json!("Cluster")), [false, true]),
        (json!({"objectSelector": labels("team", "a")}), [true, true]),
        (
            json!({"objectSelector": labels("team", "b")}),
            [false, false],
        ),
        (
            json!({"namespaceSelector": labels("team", "a")}),
            [false, true],
        ),
        (
            json!({"namespaceSelector": labels("kubernetes.io/metadata.name", "default")}),
            [true, false],
        ),
        (
            condition("object.metadata.name != 'skip-me'"),
            [false, false],
        ),
        (
            condition("request.kind.kind == 'ConfigMap' && oldObject == null"),
            [true, false],
        ),
        (
            condition("authorizer.requestResource.check('create').allowed()"),
            [true, true],
        ),
        (
            condition(
                "authorizer.serviceAccount('a', 'b').group('').resource('pods').check('get').allowed()",
            ),
            [false, false],
        ),
    ];
    let webhooks: Vec<_> = (cases.iter().enumerate())
        .map(|(index, (settings, _))| {
            hooks.webhook(&format!("allow/{index}"), &["*"], settings.clone())
        })
        .collect();
    configure(&client, VALIDATING, &webhooks).await;
    let object = json!({"metadata": {"name": "skip-me", "labels": {"team": "a"}}});
    for (column, path) in [MAPS, NAMESPACES].into_iter().enumerate() {
        client.post(path, &object).await.expect(201);
        let called = hooks.take_paths();
        for (index, (settings, expected)) in cases.iter().enumerate() {
            let is_called = called.contains(&format!("/allow/{index}"));
            assert_eq!(is_called, expected[column], "{path}: {settings}");
        }
    }
}

#[tokio::test]
async fn removing_a_label_does_not_escape_an_object_selector() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let (client, path) = (server.admin(), format!("{MAPS}/a"));
    let map = json!({"metadata": {"name": "a", "labels": {"team": "a"}}});
    client.post(MAPS, &map).await.expect(201);
    let selector = json!({"objectSelector": {"matchLabels": {"team": "a"}}});
    configure(
        &client,
        VALIDATING,
        &[hooks.webhook("deny", &["*"], selector)],
    )
    .await;
    let unlabel = json!({"metadata": {"labels": null}});
    client.patch(&path, "merge", &unlabel).await.expect(403);
    client.delete(&path).await.expect(403);
}

#[tokio::test]
async fn failed_condition_follows_the_failure_policy() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let (client, map) = (server.admin(), json!({"metadata": {"generateName": "a"}}));
    for (policy, second, code) in [
        ("Fail", "true", 403),
        ("Fail", "false", 201),
        ("Ignore", "true", 201),
    ] {
        let conditions = json!([
            {"name": "fails", "expression": "object.data.missing == 'x'"},
            {"name": "second", "expression": second},
        ]);
        let settings = json!({"failurePolicy": policy, "matchConditions": conditions});
        configure(
            &client,
            VALIDATING,
            &[hooks.webhook("deny", &["*"], settings)],
        )
        .await;
        let response = client.post(MAPS, &map).await;
        assert_eq!(response.text.contains("resulted in error"), code == 403);
        response.expect(code);
    }
    assert_eq!(hooks.take(), []);
}
