//! The built-in admission plugins. No controller runs here, so quotas are counted by admission alone.

use futures::future::join_all;
use http::header::WARNING;
use serde_json::{Value, json};

use crate::{
    custom_resources::define,
    fixture::{ApiResponse, Client, Server},
    members::leader_and_follower,
    objects::{deployment, pod},
};

const NAMESPACE: &str = "/api/v1/namespaces/default";
const PODS: &str = "/api/v1/namespaces/default/pods";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const QUOTA: &str = "/api/v1/namespaces/default/resourcequotas/a";

/// Creates the object `a` in a collection.
async fn create(client: &Client, path: &str, mut object: Value) -> ApiResponse {
    object["metadata"]["name"] = "a".into();
    client.post(path, &object).await
}

async fn limit(client: &Client, hard: Value) {
    let path = format!("{NAMESPACE}/resourcequotas");
    create(client, &path, json!({"spec": {"hard": hard}}))
        .await
        .expect(201);
}

async fn used(client: &Client) -> Value {
    client.get(QUOTA).await.expect(200)["status"]["used"].take()
}

fn pod_with(name: &str, field: &str, value: Value) -> Value {
    let mut pod = pod(name);
    pod["spec"][field] = value;
    pod
}

#[tokio::test]
async fn new_pod_is_completed_and_can_be_updated() {
    let server = Server::start().await;
    let client = server.admin();
    let range =
        json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "1", "memory": "1Gi"}}]}});
    for (path, object) in [
        (
            "/apis/scheduling.k8s.io/v1/priorityclasses",
            json!({"value": 7, "globalDefault": true}),
        ),
        (
            "/apis/node.k8s.io/v1/runtimeclasses",
            json!({"handler": "runc", "overhead": {"podFixed": {"cpu": "10m"}}}),
        ),
        ("/api/v1/namespaces/default/limitranges", range),
    ] {
        create(&client, path, object).await.expect(201);
    }
    let response = client
        .post(PODS, &pod_with("p", "runtimeClassName", json!("a")))
        .await;
    assert_eq!(response.header(WARNING), "");
    let mut created = response.expect(201);
    for (pointer, expected) in [
        ("/spec/priority", json!(7)),
        ("/spec/overhead/cpu", json!("10m")),
        ("/spec/tolerations/1/tolerationSeconds", json!(300)),
        (
            "/spec/volumes/0/projected/sources/0/serviceAccountToken/path",
            json!("token"),
        ),
        ("/spec/containers/0/resources/limits/memory", json!("1Gi")),
        ("/status/qosClass", json!("Guaranteed")),
    ] {
        assert_eq!(created.pointer(pointer), Some(&expected), "{pointer}");
    }
    assert!(
        !created["metadata"]["managedFields"]
            .to_string()
            .contains("f:volumes")
    );

    created["spec"]["containers"][0]["image"] = "other".into();
    let response = client.put(&format!("{PODS}/p"), &created).await;
    assert_eq!(response.header(WARNING), "");
    response.expect(200);
}

#[tokio::test]
async fn pod_that_names_a_missing_object_is_forbidden() {
    let server = Server::start().await;
    for field in [
        "priorityClassName",
        "runtimeClassName",
        "serviceAccountName",
    ] {
        let refused = server
            .admin()
            .post(PODS, &pod_with("p", field, json!("none")))
            .await
            .expect(403);
        let message = refused["message"].as_str().unwrap();
        assert!(
            message.starts_with(r#"pods "p" is forbidden: "#) && message.contains("none"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn concurrent_creates_fill_a_quota_exactly() {
    let (leader, follower) = leader_and_follower().await;
    let clients = [leader.admin(), follower.admin()];
    limit(&clients[0], json!({"configmaps": "40"})).await;
    let map = json!({"metadata": {"generateName": "m-"}});
    let responses = join_all((0..60).map(|index| clients[index % 2].post(MAPS, &map))).await;
    let count = |code| {
        responses
            .iter()
            .filter(|response| response.code == code)
            .count()
    };
    assert_eq!((count(201), count(403)), (40, 20));
    assert_eq!(used(&clients[1]).await, json!({"configmaps": "40"}));
    let listed = clients[1].get(MAPS).await.expect(200);
    assert_eq!(listed["items"].as_array().unwrap().len(), 40);
}

#[tokio::test]
async fn concurrent_creates_share_a_charge_and_names_count_once() {
    let server = Server::start().await;
    let client = server.admin();
    limit(&client, json!({"configmaps": "100"})).await;
    let revision = |object: &Value| -> u64 {
        let text = object["metadata"]["resourceVersion"].as_str();
        text.unwrap().parse().unwrap()
    };
    let before = revision(&client.get(QUOTA).await.expect(200));
    let map = |index| json!({"metadata": {"name": format!("m-{}", index / 2)}});
    let maps = Vec::from_iter((0..60).map(map));
    let responses = join_all(maps.iter().map(|map| client.post(MAPS, map))).await;
    let mut created = 0;
    for (response, map) in responses.into_iter().zip(&maps) {
        if response.code != 409 {
            assert_eq!(
                response.expect(201)["metadata"]["name"],
                map["metadata"]["name"]
            );
            created += 1;
        }
    }
    let quota = client.get(QUOTA).await.expect(200);
    assert_eq!(
        (created, &quota["status"]["used"]["configmaps"]),
        (30, &json!("30"))
    );
    let charges = revision(&quota) - before - created;
    assert!(charges < created, "each create had its own transaction");
}

#[tokio::test]
async fn dry_run_takes_nothing_and_deletion_frees_at_once() {
    let server = Server::start().await;
    let client = server.admin();
    limit(&client, json!({"pods": "1"})).await;
    let dry = format!("{PODS}?dryRun=All");
    client.post(&dry, &pod("p")).await.expect(201);
    assert_eq!(used(&client).await, Value::Null);
    client.post(PODS, &pod("p")).await.expect(201);
    for path in [PODS, &dry] {
        assert_eq!(
            client.post(path, &pod("q")).await.expect(403)["message"],
            r#"pods "q" is forbidden: exceeded quota: a, requested: pods=1, used: pods=1, limited: pods=1"#
        );
    }
    client.delete(&format!("{PODS}/p")).await.expect(200);
    client.post(PODS, &pod("q")).await.expect(201);
}

#[tokio::test]
async fn update_of_a_service_is_charged() {
    let server = Server::start().await;
    let client = server.admin();
    limit(
        &client,
        json!({"services.nodeports": "1", "services.loadbalancers": "0"}),
    )
    .await;
    let services = format!("{NAMESPACE}/services");
    create(
        &client,
        &services,
        json!({"spec": {"ports": [{"port": 80}]}}),
    )
    .await
    .expect(201);
    for (kind, code) in [("NodePort", 200), ("LoadBalancer", 403)] {
        let change = json!({"spec": {"type": kind}});
        client
            .patch(&format!("{services}/a"), "merge", &change)
            .await
            .expect(code);
        assert_eq!(used(&client).await["services.nodeports"], "1");
    }
}

#[tokio::test]
async fn level_refuses_new_pods_and_warns_of_the_rest() {
    let server = Server::start().await;
    let client = server.admin();
    client.post(PODS, &pod("old")).await.expect(201);
    let level = |level: &str| json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}});
    client
        .patch(NAMESPACE, "merge", &level("strict"))
        .await
        .expect(422);
    let tightened = client.patch(NAMESPACE, "merge", &level("restricted")).await;
    assert!(
        tightened
            .header(WARNING)
            .contains("existing pods in namespace")
    );
    tightened.expect(200);

    let refused = client.post(PODS, &pod("new")).await;
    assert!(refused.text.contains("violates PodSecurity"));
    refused.expect(403);
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    client
        .patch(&format!("{PODS}/old"), "merge", &label)
        .await
        .expect(200);
    let warned = client
        .post(
            "/apis/apps/v1/namespaces/default/deployments",
            &deployment("d"),
        )
        .await;
    assert!(warned.header(WARNING).contains("would violate PodSecurity"));
    warned.expect(201);
    let scale = "/apis/apps/v1/namespaces/default/deployments/d/scale";
    let scaled = client
        .patch(scale, "merge", &json!({"spec": {"replicas": 3}}))
        .await;
    assert_eq!(scaled.header(WARNING), "");
    scaled.expect(200);
}

#[tokio::test]
async fn claim_and_ingress_get_the_default_class() {
    let server = Server::start().await;
    let client = server.admin();
    let marked = |kind: &str| json!({"annotations": {format!("{kind}.kubernetes.io/is-default-class"): "true"}});
    let storage = json!({"metadata": marked("storageclass"), "provisioner": "a"});
    create(&client, "/apis/storage.k8s.io/v1/storageclasses", storage)
        .await
        .expect(201);
    let class = json!({"metadata": marked("ingressclass"), "spec": {"controller": "a.io/b"}});
    create(&client, "/apis/networking.k8s.io/v1/ingressclasses", class)
        .await
        .expect(201);
    let of_class = "a.storageclass.storage.k8s.io/requests.storage";
    limit(&client, json!({of_class: "1Gi"})).await;

    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let claim = create(
        &client,
        &format!("{NAMESPACE}/persistentvolumeclaims"),
        claim,
    )
    .await;
    assert_eq!(claim.expect(201)["spec"]["storageClassName"], "a");
    assert_eq!(used(&client).await, json!({of_class: "1Gi"}));
    let ingress =
        json!({"spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}});
    let ingress = create(
        &client,
        "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
        ingress,
    )
    .await;
    assert_eq!(ingress.expect(201)["spec"]["ingressClassName"], "a");
}

#[tokio::test]
async fn custom_objects_count_across_their_versions() {
    let server = Server::start().await;
    let client = server.admin();
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let versions = ["v1", "v2"].map(
        |name| json!({"name": name, "served": true, "storage": name == "v1", "schema": schema}),
    );
    define(&client, json!({"versions": versions})).await;
    limit(&client, json!({"count/widgets.example.com": "1"})).await;
    for (version, code) in [("v2", 201), ("v1", 403)] {
        let path = format!("/apis/example.com/{version}/namespaces/default/widgets");
        let widget = json!({"apiVersion": format!("example.com/{version}"), "kind": "Widget", "metadata": {"name": version}});
        client.post(&path, &widget).await.expect(code);
    }
}

#[track_caller]
fn check_forbidden(response: ApiResponse, why: &str) {
    let refusal = response.expect(403);
    assert!(
        refusal["message"].as_str().unwrap().contains(why),
        "{refusal}"
    );
}

async fn debug(client: &Client, mut container: Value) -> ApiResponse {
    container["name"] = "e".into();
    container["image"] = "b".into();
    let patch = json!({"spec": {"ephemeralContainers": [container]}});
    let path = format!("{PODS}/p/ephemeralcontainers");
    client.patch(&path, "strategic-merge", &patch).await
}

#[tokio::test]
async fn ephemeral_container_obeys_pod_security_and_its_account() {
    let server = Server::start().await;
    let client = server.admin();
    let level = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    client.patch(NAMESPACE, "merge", &level).await.expect(200);
    let strict =
        json!({"metadata": {"annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}});
    create(&client, &format!("{NAMESPACE}/serviceaccounts"), strict)
        .await
        .expect(201);
    client
        .post(PODS, &pod_with("p", "serviceAccountName", json!("a")))
        .await
        .expect(201);

    let privileged = json!({"securityContext": {"privileged": true}});
    check_forbidden(debug(&client, privileged).await, "violates PodSecurity");
    let curious = json!({"envFrom": [{"secretRef": {"name": "s"}}]});
    check_forbidden(
        debug(&client, curious).await,
        "ephemeral container e with envFrom",
    );
    let labelled = json!({"securityContext": {"seLinuxOptions": {"level": "s0"}}});
    let response = debug(&client, labelled).await;
    assert!(
        response.header(WARNING).contains("has no effect"),
        "{}",
        response.text
    );
}

#[tokio::test]
async fn resize_obeys_range_node_and_quota() {
    let server = Server::start().await;
    let client = server.admin();
    let range = json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "8"}, "defaultRequest": {"cpu": "1"}}]}});
    create(&client, &format!("{NAMESPACE}/limitranges"), range)
        .await
        .expect(201);
    create(&client, "/api/v1/nodes", json!({}))
        .await
        .expect(201);
    let size = json!({"status": {"allocatable": {"cpu": "4"}}});
    client
        .patch("/api/v1/nodes/a/status", "merge", &size)
        .await
        .expect(200);
    limit(&client, json!({"requests.cpu": "3"})).await;
    client
        .post(PODS, &pod_with("p", "nodeName", json!("a")))
        .await
        .expect(201);
    // It has no resources, and needs none.
    debug(&client, json!({})).await.expect(200);

    let resize = async |side: &str, cpu: &str| {
        let container = json!({"name": "c", "image": "ignored", "resources": {side: {"cpu": cpu}}});
        let body = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": [container]}});
        let path = format!("{PODS}/p/resize?fieldManager=sizer&force=true");
        let headers = [("content-type", "application/apply-patch+yaml")];
        client
            .send("PATCH", &path, &headers, &body.to_string())
            .await
    };
    check_forbidden(
        resize("limits", "9").await,
        "maximum cpu usage per Container is 8",
    );
    check_forbidden(
        resize("requests", "5").await,
        "cpu, requested: 5000, allocatable: 4000",
    );
    check_forbidden(resize("requests", "4").await, "exceeded quota");
    let resized = resize("requests", "3").await.expect(200);
    assert_eq!(used(&client).await, json!({"requests.cpu": "3"}));
    let mut managers = resized["metadata"]["managedFields"]
        .as_array()
        .unwrap()
        .iter();
    let own = managers
        .find(|one| one["manager"] == "sizer")
        .unwrap()
        .to_string();
    assert!(own.contains("f:cpu") && !own.contains("f:image"), "{own}");

    // The quota is free only when the node has followed.
    resize("requests", "1").await.expect(200);
    for (allocated, code) in [("3", 403), ("1", 201)] {
        let own = json!({"name": "c", "resources": {}, "allocatedResources": {"cpu": allocated}});
        let status = json!({"status": {"containerStatuses": [own]}});
        client
            .patch(&format!("{PODS}/p/status"), "merge", &status)
            .await
            .expect(200);
        client.post(PODS, &pod("q")).await.expect(code);
    }
}

#[tokio::test]
async fn no_client_makes_a_mirror_pod() {
    const MIRROR: &str = "kubernetes.io/config.mirror";
    let server = Server::start().await;
    let client = server.admin();
    let refused = |response: ApiResponse| {
        let message = response.expect(422)["message"].to_string();
        assert!(message.contains(MIRROR), "{message}");
    };
    let node = json!({"apiVersion": "v1", "kind": "Node", "name": "node-1", "uid": "n"});
    for owners in [json!([node]), json!([])] {
        let mut mirror = pod("a");
        mirror["metadata"]["annotations"] = json!({MIRROR: "another"});
        mirror["metadata"]["ownerReferences"] = owners;
        refused(client.post(PODS, &mirror).await);
    }

    let mut stored = client.post(PODS, &pod("a")).await.expect(201);
    stored["metadata"]["annotations"] = json!({MIRROR: "another"});
    for path in ["a", "a/status"] {
        refused(client.put(&format!("{PODS}/{path}"), &stored).await);
    }

    let mut workload = deployment("a");
    workload["spec"]["template"]["metadata"]["annotations"] = json!({MIRROR: "another"});
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    refused(client.post(deployments, &workload).await);
}
