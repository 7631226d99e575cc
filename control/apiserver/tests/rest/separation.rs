//! The limits that an upgraded cluster has only where it is separated.

use serde_json::json;

use crate::{fixture::Server, rbac::grant};

const ROBOT: &str = "system:serviceaccount:shop:robot";

/// The namespace `shop` is a tenant's. `jane` and [`ROBOT`] may read all pods and their logs.
async fn cluster(separation: &str) -> Server {
    let server = Server::start().await;
    let admin = server.admin();
    for (name, labels) in [
        ("kube-system", json!({"fairlead.io/separation": separation})),
        ("shop", json!({"fairlead.io/tenant": "true"})),
    ] {
        let namespace = json!({"metadata": {"name": name, "labels": labels}});
        admin
            .post("/api/v1/namespaces", &namespace)
            .await
            .expect(201);
    }
    let rule =
        json!({"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods", "pods/log"]});
    for user in ["jane", ROBOT] {
        grant(&server, user, rule.clone()).await;
    }
    server
}

#[tokio::test]
async fn long_selector_is_refused_only_with_separation() {
    let query = format!("labelSelector={}", vec!["!a"; 257].join(","));
    for separation in ["tenants", "strict"] {
        let server = cluster(separation).await;
        for (user, below, is_of_tenant) in [
            ("jane", "pods", false),
            ("jane", "namespaces/default/pods", false),
            ("jane", "namespaces/shop/pods", true),
            (ROBOT, "pods", true),
        ] {
            let path = format!("/api/v1/{below}?{query}");
            let response = server.client(user, None).get(&path).await;
            let is_refused = is_of_tenant || separation == "strict";
            let expected = if is_refused { 400 } else { 200 };
            assert_eq!(response.code, expected, "{separation} {user} {below}");
            server.admin().get(&path).await.expect(200);
        }
    }
}

#[tokio::test]
async fn open_searches_are_limited_only_with_separation() {
    for (separation, namespace, last) in [
        ("tenants", "default", 200),
        ("tenants", "shop", 429),
        ("strict", "default", 429),
    ] {
        let server = cluster(separation).await;
        let jane = server.client("jane", None);
        let path = format!("/fairlead/v1/namespaces/{namespace}/logs?follow");
        let mut open = Vec::new();
        for _ in 0..21 {
            open.push(jane.watch(&path).await);
        }
        let response = jane.request("GET", &path, &[], "").await;
        assert_eq!(response.status().as_u16(), last, "{separation} {namespace}");
        drop(open);
    }
}
