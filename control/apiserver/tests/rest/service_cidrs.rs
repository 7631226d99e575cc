//! Further ranges of ClusterIPs.

use serde_json::{Value, json};

use crate::fixture::{ApiResponse, Client, Server, Setting};

const RANGES: &str = "/apis/networking.k8s.io/v1/servicecidrs";

async fn add(client: &Client, name: &str, range: &str) -> ApiResponse {
    let metadata = json!({"name": name, "finalizers": ["example.com/hold"]});
    client
        .post(
            RANGES,
            &json!({"metadata": metadata, "spec": {"cidrs": [range]}}),
        )
        .await
}

async fn service(client: &Client, address: Value) -> ApiResponse {
    let spec = json!({"clusterIP": address, "ports": [{"port": 80}]});
    let service = json!({"metadata": {"generateName": "s"}, "spec": spec});
    client
        .post("/api/v1/namespaces/default/services", &service)
        .await
}

#[tokio::test]
async fn further_range_gives_addresses_until_it_is_deleted() {
    let setting = Setting {
        service_cidr: "10.96.0.0/30",
        ..Setting::default()
    };
    let server = Server::with(setting).await;
    let admin = server.admin();
    service(&admin, json!("203.0.113.10")).await.expect(422);
    add(&admin, "more", "203.0.113.0/24").await.expect(201);
    service(&admin, json!("203.0.113.10")).await.expect(201);
    for expected in ["10.96.0.", "10.96.0.", "203.0.113."] {
        let created = service(&admin, Value::Null).await.expect(201);
        let address = created["spec"]["clusterIP"].as_str().unwrap();
        assert!(address.starts_with(expected), "{address}");
    }
    admin.delete(&format!("{RANGES}/more")).await.expect(200);
    service(&admin, json!("203.0.113.11")).await.expect(422);
}

#[tokio::test]
async fn range_overlaps_neither_pods_nor_nodes() {
    let server = Server::start().await;
    let admin = server.admin();
    let network = async |plural: &str, name: &str, spec: Value| {
        let path = format!("/apis/net.fairlead.io/v1alpha1/{plural}");
        admin
            .post(&path, &json!({"metadata": {"name": name}, "spec": spec}))
            .await
    };
    let subnet = |range| json!({"vpc": "shop", "cidrs": [range]});
    network("vpcs", "shop", json!({"cidrs": ["10.0.0.0/16"]}))
        .await
        .expect(201);
    network("subnets", "a", subnet("10.0.1.0/24"))
        .await
        .expect(201);
    let status = json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]});
    let node = json!({"metadata": {"name": "n"}, "status": status});
    admin.post("/api/v1/nodes", &node).await.expect(201);
    for (range, expected) in [("10.0.0.0/20", "Subnet a"), ("192.0.2.0/24", "Node n")] {
        let refused = add(&admin, "more", range).await;
        assert!(
            refused.code == 422 && refused.text.contains(expected),
            "{refused:?}"
        );
    }
    add(&admin, "more", "10.0.2.0/24").await.expect(201);
    network("subnets", "b", subnet("10.0.2.0/24"))
        .await
        .expect(422);
}
