//! Sequences of requests that widely installed controllers depend on. docs/reference/applications/tested-software.md names the programs.

use serde_json::{Value, json};

use crate::custom_resources::{define, listed};
use crate::fixture::{ApiResponse, Client, Server};
use crate::rbac::bind;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const APPLY: (&str, &str) = ("content-type", "application/apply-patch+yaml");

async fn apply(client: &Client, path: &str, object: &Value) -> ApiResponse {
    let body = object.to_string();
    client.send("PATCH", path, &[APPLY], &body).await
}

/// The fields that `manager` owns.
fn owned<'a>(object: &'a Value, manager: &str) -> &'a Value {
    let entries = object["metadata"]["managedFields"].as_array().unwrap();
    let entry = entries.iter().find(|entry| entry["manager"] == manager);
    &entry.unwrap()["fieldsV1"]
}

#[tokio::test]
async fn flux_finds_drift_and_takes_over_kubectls_fields() {
    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    const ACCOUNT: &str = "system:serviceaccount:default:deployer";
    let server = Server::start().await;
    let admin = server.admin();
    bind(&admin, "edit", ACCOUNT).await.expect(201);
    let map = |data: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": data});
    let by_hand = map(json!({"size": "1", "debug": "on"}));
    let as_kubectl = format!("{MAPS}?fieldManager=kubectl");
    let created = admin.post(&as_kubectl, &by_hand).await.expect(201);
    let (path, wanted) = (format!("{MAPS}/m"), map(json!({"size": "2"})).to_string());
    let sync = async |query: &str| {
        let path = format!("{path}?fieldManager=flux&force=true{query}");
        let headers = [APPLY, ("impersonate-user", ACCOUNT)];
        let response = admin.send("PATCH", &path, &headers, &wanted).await;
        response.expect(200)
    };

    let forecast = sync("&dryRun=All").await;
    assert_eq!(forecast["data"], json!({"size": "2", "debug": "on"}));
    assert_eq!(admin.get(&path).await.expect(200), created);

    let mut entry = created["metadata"]["managedFields"][0].clone();
    (entry["manager"], entry["operation"]) = (json!("flux"), json!("Apply"));
    let take_over = json!([{"op": "replace", "path": "/metadata/managedFields", "value": [entry]}]);
    admin.patch(&path, "json", &take_over).await.expect(200);
    let synced = sync("").await;
    assert_eq!(synced["data"], json!({"size": "2"}));
    assert_eq!(sync("").await, synced);
}

#[tokio::test]
async fn cert_managers_authority_survives_an_upgrade_of_the_chart() {
    const HOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/c";
    let server = Server::start().await;
    let admin = server.admin();
    let send = async |manager: &str, webhook: Value| {
        let object = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "c"}, "webhooks": [webhook],
        });
        apply(&admin, &format!("{HOOKS}?fieldManager={manager}"), &object).await
    };
    let of_chart = |seconds: u32| {
        json!({
            "name": "check.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "timeoutSeconds": seconds, "clientConfig": {"service": {"namespace": "default", "name": "check"}},
        })
    };
    send("helm", of_chart(10)).await.expect(201);
    // It lacks the required fields, which only the merged object has.
    let injected = json!({"name": "check.example.com", "clientConfig": {"caBundle": "Y2E="}});
    send("injector", injected).await.expect(200);
    let upgraded = send("helm", of_chart(30)).await.expect(200);
    assert_eq!(upgraded["webhooks"][0]["timeoutSeconds"], 30);
    assert_eq!(upgraded["webhooks"][0]["clientConfig"]["caBundle"], "Y2E=");
}

/// cert-manager and External Secrets cache their own Secrets whole and the others' metadata. Both read in
/// `managedFields` which keys they have written.
#[tokio::test]
async fn writers_of_secrets_find_their_keys_in_the_metadata() {
    const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    let server = Server::start().await;
    let admin = server.admin();
    for name in ["foreign", "shared"] {
        let secret = json!({"metadata": {"name": name}, "data": {"by-hand": "YQ=="}});
        admin.post(SECRETS, &secret).await.expect(201);
    }
    let path = format!("{SECRETS}/shared");
    let mut secret = admin.get(&path).await.expect(200);
    secret["data"]["tls.key"] = json!("Yg==");
    secret["metadata"]["labels"] = json!({"managed": "true"});
    let as_store = format!("{path}?fieldManager=stores.example.com%2Fshared");
    admin.put(&as_store, &secret).await.expect(200);

    let metadata = admin.send("GET", &path, &[("accept", METADATA)], "").await;
    let metadata = metadata.expect(200);
    assert_eq!(metadata.get("data"), None);
    let keys = &owned(&metadata, "stores.example.com/shared")["f:data"];
    assert_eq!(*keys, json!({"f:tls.key": {}}));
    for (selector, name) in [("managed%3Dtrue", "shared"), ("%21managed", "foreign")] {
        let path = format!("{SECRETS}?labelSelector={selector}");
        assert_eq!(listed(&admin, &path).await, json!([name]));
    }
}

/// The operator and each database's pod write one status. A stale patch must not name a second primary.
#[tokio::test]
async fn cloudnative_pgs_stale_patch_of_a_status_conflicts() {
    const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
    let server = Server::start().await;
    let admin = server.admin();
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let version = json!({
        "name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}},
    });
    define(&admin, json!({"versions": [version]})).await;
    let widget =
        json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "db"}});
    let created = admin.post(WIDGETS, &widget).await.expect(201);
    let path = format!("{WIDGETS}/db/status");
    for (primary, code) in [("db-1", 200), ("db-2", 409)] {
        let version = &created["metadata"]["resourceVersion"];
        let patch =
            json!({"metadata": {"resourceVersion": version}, "status": {"primary": primary}});
        admin.patch(&path, "merge", &patch).await.expect(code);
    }
    let stored = admin.get(&path).await.expect(200);
    assert_eq!(stored["status"]["primary"], "db-1");
    assert_eq!(stored["metadata"]["generation"], 1);
}
