use fairlead_api::balancing::ANNOUNCE_EXTERNAL_IPS;
use serde_json::{Value, json};

use crate::{
    fixture::{ApiResponse, Client, Server},
    identity::{make_strict, make_tenant},
    rbac::{assert_refused, bind, grant},
};

const NETWORKS: &str = "/apis/net.fairlead.io/v1alpha1";

async fn expose(client: &Client, namespace: &str, address: &str, port: u16) -> ApiResponse {
    let service = json!({
        "metadata": {"generateName": "s"},
        "spec": {"externalIPs": [address], "ports": [{"port": port}]},
    });
    let path = format!("/api/v1/namespaces/{namespace}/services");
    client.post(&path, &service).await
}

async fn create(client: &Client, path: &str, metadata: Value, spec: Value) {
    let object = json!({"metadata": metadata, "spec": spec});
    client.post(path, &object).await.expect(201);
}

fn rule(verb: &str, address: &str) -> Value {
    json!({
        "verbs": [verb], "apiGroups": ["net.fairlead.io"], "resources": ["externalips"], "resourceNames": [address],
    })
}

#[tokio::test]
async fn address_of_another_namespace_or_a_node_needs_a_grant() {
    let server = Server::start().await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    // All rights within the namespace are no grant.
    bind(&admin, "cluster-admin", "jane").await.expect(201);
    let named = |name: &str| json!({"name": name});
    create(&admin, "/api/v1/namespaces", named("bank"), json!({})).await;
    let services = "/api/v1/namespaces/bank/services";
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
    create(&admin, services, named("web"), spec).await;
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.2"}]}}});
    let path = format!("{services}/web/status");
    admin.patch(&path, "merge", &status).await.expect(200);
    create(&admin, "/api/v1/nodes", named("n1"), json!({})).await;
    let status = json!({"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
    let path = "/api/v1/nodes/n1/status";
    admin.patch(path, "merge", &status).await.expect(200);
    let pools = format!("{NETWORKS}/addresspools");
    for (name, range) in [("bank", "203.0.113.16/28"), ("default", "203.0.113.32/28")] {
        let spec = json!({"addresses": [range], "namespaces": [name]});
        create(&admin, &pools, named(name), spec).await;
    }
    expose(&jane, "default", "203.0.113.33", 80)
        .await
        .expect(201);

    for (address, port, code, says) in [
        ("203.0.113.17", 80, 403, "AddressPool bank has the address"),
        ("203.0.113.2", 80, 422, "bank/web has its port 80/TCP"),
        ("203.0.113.2", 81, 403, "Service bank/web has the address"),
        ("192.0.2.1", 22, 403, "spec.externalIPs[0]: Node n1 has"),
        ("10.96.0.1", 443, 422, "the range of ClusterIPs"),
    ] {
        assert_refused(expose(&jane, "default", address, port).await, code, says);
    }
    grant(&server, "jane", rule("share", "192.0.2.1")).await;
    expose(&jane, "default", "192.0.2.1", 443).await.expect(201);
    let other = expose(&jane, "default", "203.0.113.2", 81).await;
    assert_refused(other, 403, r#"the verb "share" on externalips"#);
}

#[tokio::test]
async fn of_namespaces_that_race_for_an_address_one_gets_it() {
    let server = Server::start().await;
    let admin = server.admin();
    let names = ["a", "b", "c", "d"];
    for name in names {
        let metadata = json!({"name": name});
        create(&admin, "/api/v1/namespaces", metadata, json!({})).await;
    }
    let responses = names.map(|name| expose(&admin, name, "203.0.113.1", 80));
    let responses = futures::future::join_all(responses).await;
    let mut codes = Vec::from_iter(responses.iter().map(|response| response.code));
    codes.sort_unstable();
    assert_eq!(codes, [201, 422, 422, 422]);
}

#[tokio::test]
async fn tenant_needs_a_grant_and_stays_out_of_its_pods_ranges() {
    let server = Server::start().await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    let (red, cidrs) = (json!({"name": "red"}), ["10.0.1.0/24"]);
    let spec = json!({"cidrs": cidrs});
    create(&admin, &format!("{NETWORKS}/vpcs"), red.clone(), spec).await;
    let spec = json!({"vpc": "red", "cidrs": cidrs});
    create(&admin, &format!("{NETWORKS}/subnets"), red, spec).await;
    let metadata = json!({"name": "red", "labels": {"net.fairlead.io/vpc": "red"}});
    create(&admin, "/api/v1/namespaces", metadata, json!({})).await;
    let services = json!({"verbs": ["create"], "apiGroups": [""], "resources": ["services"]});
    grant(&server, "jane", services).await;

    let refused = expose(&jane, "red", "203.0.113.1", 80).await;
    assert_refused(refused, 403, "the namespace is in Vpc red");
    grant(&server, "jane", rule("use", "203.0.113.1")).await;
    expose(&jane, "red", "203.0.113.1", 80).await.expect(201);
    let refused = expose(&admin, "red", "10.0.1.7", 80).await;
    assert_refused(refused, 422, "the range of Subnet red");
    // The default VPC does not see that subnet.
    expose(&jane, "default", "10.0.1.7", 80).await.expect(201);
}

#[tokio::test]
async fn separated_namespace_needs_a_grant_or_a_pool() {
    const ROUTER: &str = "192.0.2.254";
    const NEEDS_USE: &str = r#"the verb "use" on externalips"#;
    let server = Server::start().await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    bind(&admin, "edit", "jane").await.expect(201);
    let pools = format!("{NETWORKS}/addresspools");
    let open = json!({"addresses": ["203.0.113.16/28"]});
    create(&admin, &pools, json!({"name": "open"}), open).await;
    let own = json!({"addresses": ["203.0.113.32/28"], "namespaces": ["default"]});
    create(&admin, &pools, json!({"name": "own"}), own).await;
    let earlier = expose(&jane, "default", "192.0.2.9", 80).await.expect(201);
    let earlier = earlier["metadata"]["name"].as_str().unwrap();
    let earlier = format!("/api/v1/namespaces/default/services/{earlier}");

    make_strict(&admin).await;
    assert_refused(expose(&jane, "default", ROUTER, 53).await, 403, NEEDS_USE);
    expose(&admin, "default", "192.0.2.8", 80).await.expect(201);
    expose(&jane, "default", "203.0.113.17", 80)
        .await
        .expect(201);
    let moved = json!({"spec": {"ports": [{"port": 81}]}});
    jane.patch(&earlier, "merge", &moved).await.expect(200);
    let announced = json!({"metadata": {"annotations": {ANNOUNCE_EXTERNAL_IPS: "true"}}});
    let refused = jane.patch(&earlier, "merge", &announced).await;
    assert_refused(refused, 403, NEEDS_USE);

    make_tenant(&admin, "default").await;
    let refused = expose(&jane, "default", "203.0.113.18", 80).await;
    assert_refused(refused, 403, NEEDS_USE);
    expose(&jane, "default", "203.0.113.33", 80)
        .await
        .expect(201);
    grant(&server, "jane", rule("use", ROUTER)).await;
    expose(&jane, "default", ROUTER, 53).await.expect(201);
}
