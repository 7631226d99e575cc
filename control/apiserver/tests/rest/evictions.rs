//! Evictions under disruption budgets. The tests write the status that the controller would.

use serde_json::{Value, json};

use crate::fixture::{ApiResponse, Client, Server};

const PODS: &str = "/api/v1/namespaces/default/pods";
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";

/// Ready pods, and a budget that allows one of them to go.
async fn set_up(client: &Client, pods: &[&str]) {
    for name in pods {
        let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}});
        client.post(PODS, &pod).await.expect(201);
        let ready = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        client
            .patch(&format!("{PODS}/{name}/status"), "merge", &ready)
            .await
            .expect(200);
    }
    client
        .post(
            BUDGETS,
            &json!({"metadata": {"name": "b"}, "spec": {"selector": {}}}),
        )
        .await
        .expect(201);
    let status = json!({"status": {"observedGeneration": 1, "disruptionsAllowed": 1, "currentHealthy": 3, "desiredHealthy": 2}});
    client
        .patch(&format!("{BUDGETS}/b/status"), "merge", &status)
        .await
        .expect(200);
}

async fn evict(client: &Client, name: &str, options: Value) -> ApiResponse {
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": options});
    client
        .post(&format!("{PODS}/{name}/eviction"), &eviction)
        .await
}

#[tokio::test]
async fn of_evictions_at_once_the_budget_grants_its_number() {
    let server = Server::start().await;
    let client = server.admin();
    let names = ["a", "b", "c"];
    set_up(&client, &names).await;
    let responses =
        futures::future::join_all(names.map(|name| evict(&client, name, json!({})))).await;
    let (granted, refused): (Vec<_>, Vec<_>) = names
        .into_iter()
        .zip(responses)
        .partition(|(_, response)| response.code == 201);
    let [(name, _)] = granted[..] else {
        panic!("{granted:?}")
    };
    for (_, response) in refused {
        assert_eq!(
            response.header(http::header::RETRY_AFTER),
            "",
            "clients would repeat it"
        );
        assert_eq!(
            response.expect(429)["details"]["causes"][0]["reason"],
            "DisruptionBudget"
        );
    }
    let budget = client.get(&format!("{BUDGETS}/b")).await.expect(200);
    assert!(budget["status"]["disruptedPods"][name].is_string());
    let pod = client.get(&format!("{PODS}/{name}")).await.expect(200);
    assert!(pod["metadata"]["deletionTimestamp"].is_string());
    assert_eq!(
        pod["status"]["conditions"][1]["reason"],
        "EvictionByEvictionAPI"
    );
}

#[tokio::test]
async fn dry_run_and_failed_precondition_cost_nothing() {
    let server = Server::start().await;
    let client = server.admin();
    set_up(&client, &["a"]).await;
    let pod = client.get(&format!("{PODS}/a")).await.expect(200);
    evict(&client, "a", json!({"dryRun": ["All"]}))
        .await
        .expect(201);
    evict(&client, "a", json!({"preconditions": {"uid": "other"}}))
        .await
        .expect(409);
    let unchanged =
        json!({"preconditions": {"resourceVersion": pod["metadata"]["resourceVersion"]}});
    evict(&client, "a", unchanged).await.expect(201);
}

#[tokio::test]
async fn pod_stays_until_its_volume_is_current_elsewhere() {
    const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    const RECORDS: &str = "/apis/net.fairlead.io/v1alpha1/poolvolumes";
    const NODES: &str = "/api/v1/nodes";
    let server = Server::start().await;
    let client = server.admin();
    let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Gi"}));
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": modes, "resources": {"requests": size}, "volumeName": "v"}});
    let claim = client.post(CLAIMS, &claim).await.expect(201);
    let owner = json!({"namespace": "default", "name": "data", "uid": claim["metadata"]["uid"]});
    let source = json!({"driver": "pool.fairlead.io", "volumeHandle": "v"});
    let volume = json!({"accessModes": modes, "capacity": size, "claimRef": owner, "csi": source});
    let record = json!({"nodes": ["n", "other"], "sizeBytes": 1, "port": 28_000});
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    let pod =
        json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}], "volumes": volumes});
    let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    for (path, name, spec, status) in [
        ("/api/v1/persistentvolumes", "v", volume, json!({})),
        (
            RECORDS,
            "v",
            record,
            json!({"primary": "n", "current": ["n"]}),
        ),
        (NODES, "other", json!({}), ready),
        (PODS, "db", pod, json!({"phase": "Running"})),
    ] {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        client.post(path, &object).await.expect(201);
        let (path, status) = (format!("{path}/{name}/status"), json!({"status": status}));
        client.patch(&path, "merge", &status).await.expect(200);
    }
    evict(&client, "db", json!({})).await.expect(429);
    let path = format!("{RECORDS}/v/status");
    for (is_connected, code) in [(false, 429), (true, 201)] {
        let copies = json!([{"node": "other", "isConnected": is_connected}]);
        let current = json!({"status": {"current": ["n", "other"], "copies": copies}});
        client.patch(&path, "merge", &current).await.expect(200);
        evict(&client, "db", json!({})).await.expect(code);
    }
}
