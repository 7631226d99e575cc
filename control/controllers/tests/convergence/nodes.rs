//! Pods leave tainted nodes, and find those of the control plane. A node without a range learns why.

use fairlead_api::{
    k8s_openapi::api::core::v1::{Event, Node, Pod},
    node::CONTROL_PLANE_LABEL,
};
use fairlead_objects::{Object, ObjectName};
use serde_json::{Value, json};

use crate::Cluster;

async fn pod_on_n1(cluster: &Cluster, name: &str, tolerations: Value) -> ObjectName {
    let containers = json!([{"name": "c", "image": "x"}]);
    let spec = json!({"nodeName": "n1", "containers": containers, "tolerations": tolerations});
    let pod = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
    cluster.create::<Pod>(pod).await.object_name()
}

#[tokio::test(flavor = "multi_thread")]
async fn toleration_of_a_taint_without_a_time_ends() {
    let cluster = Cluster::start().await;
    cluster.node("n1", "10").await;
    let lasting = |seconds: i64| json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]);
    let patient = pod_on_n1(&cluster, "a-patient", lasting(i64::MAX)).await;
    let hasty = pod_on_n1(&cluster, "hasty", lasting(1)).await;
    let taint = json!({"spec": {"taints": [{"key": "maintenance", "effect": "NoExecute"}]}});
    cluster
        .patch::<Node>(&ObjectName::cluster("n1"), taint)
        .await;
    let is_evicted = |name| {
        cluster
            .writer
            .get::<Pod>(name)
            .unwrap()
            .unwrap()
            .is_terminating()
    };
    cluster
        .until("the eviction", || is_evicted(&hasty).then_some(()))
        .await;
    assert!(!is_evicted(&patient));
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_of_a_node_out_of_service_are_removed() {
    let cluster = Cluster::start().await;
    cluster.node("n1", "10").await;
    pod_on_n1(&cluster, "db-0", json!([])).await;
    let switched_off = json!({
        "spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]},
        "status": {"conditions": [{"type": "Ready", "status": "False"}]},
    });
    cluster
        .patch::<Node>(&ObjectName::cluster("n1"), switched_off)
        .await;
    cluster
        .until("no pod", || cluster.list::<Pod>().is_empty().then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_for_the_control_plane_waits_for_a_members_node() {
    let cluster = Cluster::start().await;
    cluster.node("n1", "10").await;
    let containers = json!([{"name": "c", "image": "x"}]);
    let spec = json!({"nodeSelector": {CONTROL_PLANE_LABEL: ""}, "containers": containers});
    let pod = json!({"metadata": {"name": "upgrader", "namespace": "default"}, "spec": spec});
    let name = cluster.create::<Pod>(pod).await.object_name();
    let pod = || json!(cluster.writer.get::<Pod>(&name).unwrap());
    let is_told = || {
        pod()["status"]
            .to_string()
            .contains("run an agent on a member's machine")
    };
    cluster
        .until("the advice", || is_told().then_some(()))
        .await;

    let member = cluster.writer.store().named_members().remove(0).name;
    cluster.node(&member, "10").await;
    let authority = fairlead_pki::Authority::generate("test").unwrap();
    let certificate = fairlead_pki::Summary::of_pem(authority.certificate_pem()).unwrap();
    let (store, source) = (cluster.writer.store(), "198.18.0.11".parse().ok());
    let noted =
        fairlead_credentials::nodes::note_session(store, &member, &certificate, &[], source);
    noted.await.unwrap();
    let address =
        json!({"status": {"addresses": [{"type": "InternalIP", "address": "198.18.0.11"}]}});
    cluster
        .patch::<Node>(&ObjectName::cluster(&member), address)
        .await;
    let is_bound = || pod()["spec"]["nodeName"] == member.as_str();
    cluster
        .until("the binding", || is_bound().then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_beyond_the_clusters_range_is_told_the_remedy() {
    let cluster = Cluster::start().await;
    for number in 0..257 {
        let node = json!({"metadata": {"name": format!("n{number}")}});
        cluster.create::<Node>(node).await;
    }
    let is_refusal = |event: &Event| event.reason.as_deref() == Some("CIDRNotAvailable");
    let refusal = || cluster.list::<Event>().into_iter().find(is_refusal);
    let event = cluster.until("the event", refusal).await;
    assert_eq!(event.type_.as_deref(), Some("Warning"));
    assert!(event.message.unwrap().contains("larger --cluster-cidr"));
}
