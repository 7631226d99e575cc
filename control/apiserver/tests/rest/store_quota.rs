//! A store that has reached its quota.

use fairlead_store::Limits;
use serde_json::{Value, json};

use crate::fixture::{Server, Setting};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Of no namespace.
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
const PODS: &str = "/api/v1/namespaces/default/pods";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const QUOTA_BYTES: u64 = 100_000;

fn padded(name: &str, bytes: usize) -> Value {
    json!({"metadata": {"name": name, "annotations": {"a": "x".repeat(bytes)}}})
}

async fn small_server() -> Server {
    let limits = Limits {
        quota_bytes: QUOTA_BYTES,
        ..Limits::default()
    };
    let setting = Setting {
        limits,
        ..Setting::default()
    };
    Server::with(setting).await
}

#[tokio::test]
async fn large_namespace_leaves_space_for_the_others() {
    let server = small_server().await;
    let client = server.admin();
    client
        .post(CONFIG_MAPS, &padded("a", 70_000))
        .await
        .expect(201);
    let refusal = client
        .post(CONFIG_MAPS, &padded("b", 10_000))
        .await
        .expect(403);
    let message = refusal["message"].as_str().unwrap();
    assert!(message.contains("MiB of default"), "{message}");
    // Its reserve ends below the quota too.
    client.post(LEASES, &padded("a", 10_000)).await.expect(201);
    client.post(LEASES, &padded("b", 10_000)).await.expect(403);
    let others = CONFIG_MAPS.replace("default", "kube-public");
    client.post(&others, &padded("b", 10_000)).await.expect(201);

    // Deletions count, so it is small again.
    for path in [CONFIG_MAPS, LEASES] {
        client.delete(&format!("{path}/a")).await.expect(200);
    }
    client
        .post(ROLES, &padded("large", 75_000))
        .await
        .expect(201);
    client.post(CONFIG_MAPS, &padded("b", 0)).await.expect(201);
}

#[tokio::test]
async fn full_store_refuses_growth_and_lets_the_cluster_work() {
    let server = small_server().await;
    let client = server.admin();
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    let pod = json!({"metadata": {"name": "p"}, "spec": spec});
    client.post(PODS, &pod).await.expect(201);
    let (large, small) = (padded("large", 90_000), padded("small", 0));
    client.post(ROLES, &large).await.expect(201);

    // Leases may use the reserve, but no more.
    client.post(LEASES, &padded("a", 5_000)).await.expect(201);
    let others = LEASES.replace("default", "kube-public");
    client.post(&others, &padded("b", 40_000)).await.expect(403);
    client.post(&others, &padded("b", 24_000)).await.expect(201);
    assert!(server.store.bytes() > QUOTA_BYTES);
    let refusal = client.post(CONFIG_MAPS, &small).await.expect(403);
    let message = refusal["message"].as_str().unwrap();
    assert!(message.contains("--store-quota-mb"), "{message}");
    let large = format!("{ROLES}/large");
    for (bytes, code) in [(96_000, 403), (90_100, 200), (90_000, 200)] {
        let patch = padded("large", bytes);
        client.patch(&large, "merge", &patch).await.expect(code);
    }

    // With the reserve used up, a Lease is still renewed, and a pod is still marked for deletion.
    let lease = format!("{LEASES}/a");
    let renewal = |day| json!({"spec": {"renewTime": format!("2030-01-0{day}T00:00:00.000000Z")}});
    client.patch(&lease, "merge", &renewal(1)).await.expect(200);
    let space = QUOTA_BYTES * 5 / 4 - server.store.bytes();
    let filling = padded("a", 5_000 + space as usize);
    client.patch(&lease, "merge", &filling).await.expect(200);
    client.patch(&lease, "merge", &renewal(2)).await.expect(200);
    let pod = format!("{PODS}/p");
    let deleted = client.delete(&pod).await.expect(200);
    assert!(deleted["metadata"]["deletionTimestamp"].is_string());
    let growth = padded("p", 100);
    client.patch(&pod, "merge", &growth).await.expect(403);

    client.delete(&large).await.expect(200);
    client.post(CONFIG_MAPS, &small).await.expect(201);
}
