//! Who may write which part of a ResourceClaim's status.

use serde_json::{Value, json};

use crate::{fixture::Server, rbac::grant};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";

fn rule(verb: &str, subresource: &str, name: Option<&str>) -> Value {
    json!({
        "verbs": [verb], "apiGroups": ["resource.k8s.io"],
        "resources": [format!("resourceclaims/{subresource}")], "resourceNames": Vec::from_iter(name),
    })
}

#[tokio::test]
async fn scheduler_allocates_and_each_driver_reports_for_itself() {
    let server = Server::start().await;
    let (admin, path) = (server.admin(), format!("{CLAIMS}/c/status"));
    let requests = json!([{"name": "r", "exactly": {"deviceClassName": "gpu"}}]);
    let claim = json!({
        "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
        "metadata": {"name": "c"}, "spec": {"devices": {"requests": requests}},
    });
    admin.post(CLAIMS, &claim).await.expect(201);
    let account = |name: &str| format!("system:serviceaccount:default:{name}");
    for (user, verb, subresource, name) in [
        ("scheduler", "patch", "binding", None),
        ("local", "associated-node:patch", "driver", Some("a.io")),
        ("central", "arbitrary-node:update", "driver", Some("a.io")),
        ("other", "arbitrary-node:patch", "driver", Some("b.io")),
    ] {
        grant(&server, &account(user), rule("patch", "status", None)).await;
        grant(&server, &account(user), rule(verb, subresource, name)).await;
    }
    let term =
        json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]});
    let allocate = json!({"allocation": {
        "devices": {"results": [{"request": "r", "driver": "a.io", "pool": "p", "device": "d"}]},
        "nodeSelector": {"nodeSelectorTerms": [term]},
    }});
    let reserve = json!({"reservedFor": [{"resource": "pods", "name": "p", "uid": "u"}]});
    let report = |heat: u8| json!({"devices": [{"driver": "a.io", "pool": "p", "device": "d", "data": {"heat": heat}}]});
    let (forget, release) = (json!({"devices": null}), json!({"allocation": null}));
    for (user, node, status, refusal) in [
        ("central", "n1", &allocate, "resourceclaims/binding"),
        ("scheduler", "n1", &allocate, ""),
        ("local", "n1", &reserve, "status.reservedFor: Forbidden"),
        ("scheduler", "n1", &report(1), "resourceclaims/driver"),
        ("local", "n2", &report(1), "cannot arbitrary-node:update"),
        ("local", "n1", &report(1), ""),
        ("other", "n1", &report(2), "resourceclaims/driver"),
        ("other", "n1", &forget, "resourceclaims/driver"),
        ("central", "n2", &report(2), ""),
        ("local", "n1", &release, "status.allocation: Forbidden"),
        ("scheduler", "n1", &release, ""),
    ] {
        let (name, body) = (account(user), json!({"status": status}).to_string());
        let headers = [
            ("content-type", "application/merge-patch+json"),
            ("impersonate-user", name.as_str()),
            (
                "impersonate-extra-authentication.kubernetes.io%2fnode-name",
                node,
            ),
        ];
        let response = admin.send("PATCH", &path, &headers, &body).await;
        assert!(response.text.contains(refusal), "{user}: {}", response.text);
        response.expect(if refusal.is_empty() { 200 } else { 422 });
    }
}
