use serde_json::{Value, json};

use crate::{
    fixture::{ApiResponse, Client, Server},
    rbac::{assert_refused, bind, grant},
};

const CLAIMS: &str = "fairlead.io/host-claims";

fn ingresses(namespace: &str) -> String {
    format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses")
}

fn rules(host: &str) -> Value {
    json!({"spec": {"ingressClassName": "ours", "rules": [{"host": host}]}})
}

async fn create(client: &Client, namespace: &str, name: &str, host: &str) -> ApiResponse {
    let mut ingress = rules(host);
    ingress["metadata"] = json!({"name": name});
    client.post(&ingresses(namespace), &ingress).await
}

async fn mark(client: &Client, namespace: &str, metadata: Value) {
    let (path, patch) = (
        format!("/api/v1/namespaces/{namespace}"),
        json!({"metadata": metadata}),
    );
    client.patch(&path, "merge", &patch).await.expect(200);
}

/// The namespace `bank` has `bank.example`, and `jane` may edit the namespace `default`.
async fn cluster(separation: &str) -> Server {
    let server = Server::start().await;
    let admin = server.admin();
    for name in ["kube-system", "bank"] {
        let namespace = json!({"metadata": {"name": name}});
        let response = admin.post("/api/v1/namespaces", &namespace).await;
        assert!(matches!(response.code, 201 | 409));
    }
    let labels = json!({"labels": {"fairlead.io/separation": separation}});
    mark(&admin, "kube-system", labels).await;
    let class = json!({"metadata": {"name": "ours"}, "spec": {"controller": "fairlead.io/proxy"}});
    let classes = "/apis/networking.k8s.io/v1/ingressclasses";
    admin.post(classes, &class).await.expect(201);
    bind(&admin, "edit", "jane").await.expect(201);
    let first = create(&admin, "bank", "web", "bank.example")
        .await
        .expect(201);
    assert!(first["metadata"]["annotations"].is_null());
    server
}

fn claim(ingress: &Value, host: &str) -> Value {
    let text = ingress["metadata"]["annotations"][CLAIMS].as_str().unwrap();
    serde_json::from_str::<Value>(text).unwrap()[host].clone()
}

#[tokio::test]
async fn host_of_another_namespace_needs_a_writer_who_may_write_there() {
    let server = cluster("strict").await;
    let jane = server.client("jane", None);
    create(&jane, "default", "web", "shop.example")
        .await
        .expect(201);
    let path = format!("{}/web", ingresses("default"));
    let alias = json!({"nginx.ingress.kubernetes.io/server-alias": "Bank.example"});
    let mut forged = rules("bank.example");
    forged["metadata"] =
        json!({"annotations": {CLAIMS: r#"{"bank.example":{"since":0,"shared":true}}"#}});
    for (patch, says) in [
        (
            forged,
            "spec.rules[0].host: bank.example belongs to the namespace bank",
        ),
        (rules("*.example"), "*.example overlaps with bank.example"),
        (
            json!({"metadata": {"annotations": alias}}),
            "server-alias]: bank.example",
        ),
    ] {
        assert_refused(jane.patch(&path, "merge", &patch).await, 403, says);
    }
    let rule = json!({"verbs": ["create"], "apiGroups": ["networking.k8s.io"], "resources": ["ingresses"]});
    grant(&server, "jane", rule).await;
    let shared = jane
        .patch(&path, "merge", &rules("bank.example"))
        .await
        .expect(200);
    assert_eq!(claim(&shared, "bank.example")["shared"], true);
    let removal = json!({"metadata": {"annotations": null}});
    let kept = jane.patch(&path, "merge", &removal).await.expect(200);
    assert_eq!(claim(&kept, "bank.example"), claim(&shared, "bank.example"));
}

#[tokio::test]
async fn ingress_that_another_writer_has_shared_gives_its_namespace_no_right_to_the_host() {
    let server = cluster("strict").await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    create(&admin, "default", "solver", "bank.example")
        .await
        .expect(201);
    let (path, says) = (
        format!("{}/solver", ingresses("default")),
        "belongs to the namespace bank",
    );
    assert_refused(
        create(&jane, "default", "own", "bank.example").await,
        403,
        says,
    );
    let backend =
        json!({"spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}});
    let root = json!({"metadata": {"annotations": {"nginx.ingress.kubernetes.io/app-root": "/a"}}});
    for patch in [backend, root] {
        assert_refused(jane.patch(&path, "merge", &patch).await, 403, says);
        admin.patch(&path, "merge", &patch).await.expect(200);
    }
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    jane.patch(&path, "merge", &label).await.expect(200);
}

#[tokio::test]
async fn upgraded_cluster_shares_hosts_but_keeps_a_tenant_to_its_grant() {
    let server = cluster("tenants").await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    let guest = create(&jane, "default", "guest", "bank.example")
        .await
        .expect(201);
    assert_eq!(claim(&guest, "bank.example")["shared"], false);
    let tenant = json!({"labels": {"fairlead.io/tenant": "true"}, "annotations": {"fairlead.io/hosts": "*.shop.example"}});
    mark(&admin, "default", tenant).await;
    create(&jane, "default", "web", "a.shop.example")
        .await
        .expect(201);
    let other = create(&admin, "default", "other", "b.example").await;
    assert_refused(other, 403, "b.example is not granted to this tenant");
    assert_refused(
        create(&jane, "default", "any", "").await,
        403,
        "must name a host",
    );
    let taken = create(&admin, "bank", "shop", "b.shop.example").await;
    assert_refused(taken, 403, "is granted to another namespace");
    let (path, label) = (
        format!("{}/guest", ingresses("default")),
        json!({"metadata": {"labels": {"a": "b"}}}),
    );
    jane.patch(&path, "merge", &label).await.expect(200);
}

#[tokio::test]
async fn administrator_who_creates_one_host_in_several_namespaces_at_once_shares_it() {
    let server = cluster("strict").await;
    let admin = server.admin();
    let hosts = [
        ("bank", "a.both.example"),
        ("default", "*.both.example"),
        ("kube-system", "a.both.example"),
    ];
    let writes = hosts.map(|(namespace, host)| create(&admin, namespace, "both", host));
    let mut first_claims = 0;
    for (response, (_, host)) in futures::future::join_all(writes)
        .await
        .into_iter()
        .zip(hosts)
    {
        let ingress = response.expect(201);
        if ingress["metadata"]["annotations"].is_null() {
            first_claims += 1;
        } else {
            assert_eq!(claim(&ingress, host)["shared"], true);
        }
    }
    assert_eq!(first_claims, 1);
}

fn routes(namespace: &str) -> String {
    format!("/apis/traefik.io/v1alpha1/namespaces/{namespace}/ingressroutes")
}

fn route(name: &str, host: &str) -> Value {
    let spec =
        json!({"ingressClassName": "ours", "routes": [{"match": format!("Host(`{host}`)")}]});
    json!({"apiVersion": "traefik.io/v1alpha1", "kind": "IngressRoute", "metadata": {"name": name}, "spec": spec})
}

async fn serve_routes(admin: &Client) {
    let profile = json!({"metadata": {"annotations": {"fairlead.io/profile": "traefik"}}});
    let class = "/apis/networking.k8s.io/v1/ingressclasses/ours";
    admin.patch(class, "merge", &profile).await.expect(200);
}

#[tokio::test]
async fn tenant_gets_no_ingress_route_and_its_stored_one_claims_nothing() {
    let server = cluster("strict").await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    serve_routes(&admin).await;
    let (all, old) = (routes("bank"), route("old", "old.example"));
    admin.post(&all, &old).await.expect(201);
    create(&jane, "default", "web", "old.example")
        .await
        .expect(403);

    let tenant = json!({"labels": {"fairlead.io/tenant": "true"}, "annotations": {"fairlead.io/hosts": "*"}});
    mark(&admin, "bank", tenant).await;
    let (path, says) = (format!("{all}/old"), "use an Ingress or an HTTPRoute");
    let new = route("new", "new.example");
    assert_refused(admin.post(&all, &new).await, 403, says);
    for patch in [
        json!({"spec": new["spec"]}),
        json!({"metadata": {"annotations": {CLAIMS: "{}"}}}),
    ] {
        assert_refused(admin.patch(&path, "merge", &patch).await, 403, says);
    }
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    admin.patch(&path, "merge", &label).await.expect(200);
    create(&jane, "default", "web", "old.example")
        .await
        .expect(201);
    admin.delete(&path).await.expect(200);
}

#[tokio::test]
async fn ingress_route_claims_hosts_once_its_class_has_the_profile() {
    let server = cluster("strict").await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    admin
        .post(&routes("bank"), &route("pay", "Pay.example"))
        .await
        .expect(201);
    admin
        .post(&routes("bank"), &route("old", "old.example"))
        .await
        .expect(201);
    create(&jane, "default", "old", "old.example")
        .await
        .expect(201);

    serve_routes(&admin).await;
    create(&jane, "default", "pay", "pay.example")
        .await
        .expect(403);
    let shared = admin
        .post(&routes("default"), &route("web", "bank.example"))
        .await
        .expect(201);
    assert_eq!(claim(&shared, "bank.example")["shared"], true);

    mark(
        &admin,
        "bank",
        json!({"annotations": {"fairlead.io/hosts": "vault.example"}}),
    )
    .await;
    admin
        .post(&routes("default"), &route("vault", "vault.example"))
        .await
        .expect(403);
}
