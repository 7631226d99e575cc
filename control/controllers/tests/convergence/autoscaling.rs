//! Autoscalers whose metrics come from an adapter.

use fairlead_api::k8s_openapi::{
    api::{
        apps::v1::Deployment,
        autoscaling::v2::HorizontalPodAutoscaler,
        core::v1::{Namespace, Pod, Service},
    },
    kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use fairlead_objects::{Object, ObjectName};
use serde_json::{Value, json};

use crate::{Cluster, deployment, https, is_rolled_out, web};

const CUSTOM: &str = "/apis/custom.metrics.k8s.io/v1beta1/namespaces/default";
const EXTERNAL: &str = "/apis/external.metrics.k8s.io/v1beta1/namespaces/default";

impl Cluster {
    /// Registers an adapter that knows three metrics, and only at the URLs that Kubernetes' autoscaler uses.
    async fn adapter(&self, pods: Vec<String>) {
        let (address, _) = https::serve(move |request, _| {
            let account = "system:serviceaccount:kube-system:horizontal-pod-autoscaler";
            assert_eq!(request.headers["x-remote-user"], account);
            let url = request
                .uri
                .to_string()
                .replace(CUSTOM, "custom")
                .replace(EXTERNAL, "external");
            let items = match url.as_str() {
                "custom/pods/*/sessions?labelSelector=app%3Dweb&metricLabelSelector=" => pods
                    .iter()
                    .map(|name| json!({"describedObject": {"name": name}, "value": "15"}))
                    .collect(),
                "custom/deployments.apps/web/backlog?metricLabelSelector=" => {
                    json!([{"value": "40"}])
                }
                "external/queue?labelSelector=topic%3Dorders" => {
                    json!([{"value": "20"}, {"value": "29500m"}])
                }
                _ => json!([]),
            };
            Some(json!({"items": items}))
        });
        let spec = json!({"type": "ExternalName", "externalName": "127.0.0.1"});
        self.create::<Service>(
            json!({"metadata": {"name": "adapter", "namespace": "default"}, "spec": spec}),
        )
        .await;
        for group in ["custom.metrics.k8s.io", "external.metrics.k8s.io"] {
            self.create::<APIService>(json!({
                "metadata": {"name": format!("v1beta1.{group}")},
                "spec": {
                    "group": group, "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
                    "service": {"namespace": "default", "name": "adapter", "port": address.port()},
                    "insecureSkipTLSVerify": true,
                },
            }))
            .await;
        }
    }
}

fn metric(kind: &str, mut source: Value) -> Value {
    source["target"] = json!({"type": "AverageValue", "averageValue": "10"});
    json!([{"type": kind, kind.to_lowercase(): source}])
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_follows_the_metrics_of_an_adapter() {
    let cluster = Cluster::start().await;
    cluster.node("n1", "10").await;
    cluster.create::<Deployment>(deployment(2, "web")).await;
    cluster
        .until_with_agents("two pods", || is_rolled_out(&cluster, 2))
        .await;
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let sessions = metric("Pods", json!({"metric": {"name": "sessions"}}));
    cluster
        .create::<HorizontalPodAutoscaler>(json!({
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {"scaleTargetRef": target, "maxReplicas": 9, "metrics": sessions},
        }))
        .await;
    let says = |text: &str| {
        let autoscaler = cluster
            .writer
            .get::<HorizontalPodAutoscaler>(&web())
            .unwrap()?;
        json!(autoscaler.status)
            .to_string()
            .contains(text)
            .then_some(())
    };
    cluster.until("advice", || says("install an adapter")).await;

    cluster
        .adapter(
            cluster
                .list::<Pod>()
                .iter()
                .map(|pod| pod.object_name().name)
                .collect(),
        )
        .await;
    let backlog = metric(
        "Object",
        json!({"describedObject": target, "metric": {"name": "backlog"}}),
    );
    let queue = metric(
        "External",
        json!({"metric": {"name": "queue", "selector": {"matchLabels": {"topic": "orders"}}}}),
    );
    for (metrics, replicas) in [(sessions, 3), (backlog, 4), (queue, 5)] {
        cluster
            .patch::<HorizontalPodAutoscaler>(&web(), json!({"spec": {"metrics": metrics}}))
            .await;
        cluster
            .until_with_agents(&format!("{replicas} pods"), || {
                is_rolled_out(&cluster, replicas)
            })
            .await;
    }
    cluster
        .until("the value of one pod", || says("9900m"))
        .await;

    let tenant = json!({"metadata": {"name": "shop", "labels": {"fairlead.io/tenant": "true"}}});
    cluster.create::<Namespace>(tenant).await;
    let node = json!({"apiVersion": "v1", "kind": "Node", "name": "n1"});
    cluster
        .create::<HorizontalPodAutoscaler>(json!({
            "metadata": {"name": "node", "namespace": "shop"},
            "spec": {"scaleTargetRef": node, "maxReplicas": 9},
        }))
        .await;
    let is_refused = || {
        let name = ObjectName::new("shop", "node");
        let found = cluster.writer.get::<HorizontalPodAutoscaler>(&name);
        let status = json!(found.unwrap()?.status).to_string();
        status.contains("are in no namespace").then_some(())
    };
    cluster.until("a refusal", is_refused).await;
}
