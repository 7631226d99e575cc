//! What a user writes gives no privilege: the grants for PriorityClasses.

use fairlead_api::{
    kinds::priority_class::SYSTEM_CLASSES,
    tenancy::{SEPARATION, SETTINGS_NAMESPACE, STRICT, TENANT},
};
use serde_json::{Value, json};

use crate::{
    fixture::{ApiResponse, Client, Server},
    rbac::{assert_refused, bind, grant},
};

const NAMESPACES: &str = "/api/v1/namespaces";
const CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
const CRITICAL: &str = "system-node-critical";
const NEEDS_USE: &str = r#"the verb "use" on priorityclasses"#;

/// Separates all namespaces, as in a new cluster.
pub(crate) async fn make_strict(admin: &Client) {
    let metadata = json!({"name": SETTINGS_NAMESPACE, "labels": {SEPARATION: STRICT}});
    let namespace = json!({"metadata": metadata});
    admin.post(NAMESPACES, &namespace).await.expect(201);
}

pub(crate) async fn make_tenant(admin: &Client, namespace: &str) {
    let labelled = json!({"metadata": {"labels": {TENANT: "true"}}});
    let path = format!("{NAMESPACES}/{namespace}");
    admin.patch(&path, "merge", &labelled).await.expect(200);
}

/// A server with the system's classes, `high` and `low`, at which `jane` has the role `edit` in `default`.
async fn server() -> Server {
    let server = Server::start().await;
    let admin = server.admin();
    for (name, value) in SYSTEM_CLASSES.into_iter().chain([("high", 9), ("low", -9)]) {
        let class = json!({"metadata": {"name": name}, "value": value});
        admin.post(CLASSES, &class).await.expect(201);
    }
    bind(&admin, "edit", "jane").await.expect(201);
    server
}

/// The collection and a new object of each kind that makes pods of this class.
fn workloads(class: &str) -> Vec<(String, Value)> {
    let (labels, containers) = (json!({"app": "a"}), json!([{"name": "c", "image": "i"}]));
    let pod = |restart: &str| json!({"priorityClassName": class, "restartPolicy": restart, "containers": containers});
    let template = |restart| json!({"metadata": {"labels": labels}, "spec": pod(restart)});
    let set = json!({"selector": {"matchLabels": labels}, "template": template("Always")});
    let job = json!({"template": template("Never")});
    let cron = json!({"schedule": "@daily", "jobTemplate": {"spec": job}});
    let replicated = json!({"selector": labels, "template": template("Always")});
    let kinds = [
        ("api", "pods", pod("Always")),
        ("api", "replicationcontrollers", replicated),
        ("apis/apps", "daemonsets", set.clone()),
        ("apis/apps", "deployments", set.clone()),
        ("apis/apps", "replicasets", set.clone()),
        ("apis/apps", "statefulsets", set),
        ("apis/batch", "jobs", job),
        ("apis/batch", "cronjobs", cron),
    ];
    Vec::from(kinds.map(|(group, plural, spec)| {
        let object = json!({"metadata": {"generateName": "a"}, "spec": spec});
        (format!("/{group}/v1/namespaces/default/{plural}"), object)
    }))
}

async fn deploy(client: &Client, class: &str) -> ApiResponse {
    let mut all = workloads(class).into_iter();
    let (path, object) = all.find(|(path, _)| path.ends_with("deployments")).unwrap();
    client.post(&path, &object).await
}

fn use_of(class: &str) -> Value {
    json!({
        "verbs": ["use"], "apiGroups": ["scheduling.k8s.io"], "resources": ["priorityclasses"], "resourceNames": [class],
    })
}

#[tokio::test]
async fn system_class_needs_a_grant_in_a_separated_namespace() {
    let server = server().await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    let earlier = deploy(&jane, CRITICAL).await.expect(201);
    make_strict(&admin).await;
    for (path, object) in workloads(CRITICAL) {
        assert_refused(jane.post(&path, &object).await, 403, NEEDS_USE);
        admin.post(&path, &object).await.expect(201);
    }
    let (_, job) = workloads(CRITICAL).swap_remove(6);
    let action = json!({"job": {"spec": job["spec"]}});
    let spec = json!({"serviceAccountName": "default", "actions": [action]});
    let trigger = json!({"metadata": {"name": "a"}, "spec": spec});
    let triggers = "/apis/net.fairlead.io/v1alpha1/namespaces/default/triggers";
    assert_refused(jane.post(triggers, &trigger).await, 403, NEEDS_USE);
    let path = |deployment: Value| {
        let name = deployment["metadata"]["name"].as_str().unwrap();
        format!("/apis/apps/v1/namespaces/default/deployments/{name}")
    };
    let scaled = json!({"spec": {"replicas": 2}});
    jane.patch(&path(earlier), "merge", &scaled)
        .await
        .expect(200);
    let plain = path(deploy(&jane, "high").await.expect(201));
    let raised = json!({"spec": {"template": {"spec": {"priorityClassName": CRITICAL}}}});
    let refused = jane.patch(&plain, "merge", &raised).await;
    assert_refused(refused, 403, "spec.template.spec.priorityClassName");
    grant(&server, "jane", use_of(CRITICAL)).await;
    jane.patch(&plain, "merge", &raised).await.expect(200);

    let everywhere =
        json!({"verbs": ["create"], "apiGroups": ["apps"], "resources": ["deployments"]});
    grant(&server, "operator", everywhere).await;
    let operator = server.client("operator", None);
    deploy(&operator, CRITICAL).await.expect(201);
}

#[tokio::test]
async fn tenant_needs_a_grant_for_any_class_above_the_default() {
    let server = server().await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    make_tenant(&admin, "default").await;
    deploy(&jane, "low").await.expect(201);
    for class in ["high", "future"] {
        assert_refused(deploy(&jane, class).await, 403, NEEDS_USE);
    }
    for class in ["high", CRITICAL] {
        grant(&server, "jane", use_of(class)).await;
    }
    deploy(&jane, "high").await.expect(201);
    assert_refused(deploy(&jane, CRITICAL).await, 403, "a tenant's pods cannot");
    let (pods, pod) = workloads(CRITICAL).swap_remove(0);
    assert_refused(admin.post(&pods, &pod).await, 403, "a tenant's pods cannot");
}
