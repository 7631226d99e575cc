//! Workloads that were stored with zero values, and that a Go client then writes without them.

use fairlead_api::k8s_openapi::api::{
    apps::v1::{DaemonSet, Deployment, StatefulSet},
    core::v1::Pod,
};
use fairlead_objects::Object;
use serde_json::{Value, json};

use crate::{Cluster, web, workloads::workload};

async fn keeps_its_pod<K: Object>(ready: Value) {
    let cluster = Cluster::with_nodes(&["n1"]).await;
    let template = |container: Value| json!({"template": {"spec": {"containers": [container]}}});
    let old =
        json!({"name": "web", "image": "web:1", "tty": false, "env": [{"name": "A", "value": ""}]});
    cluster.create::<K>(workload(template(old))).await;
    cluster.status_of::<K>(ready.clone()).await;
    let uids = || Vec::from_iter(cluster.list::<Pod>().iter().map(|pod| pod.uid().to_owned()));
    let before = uids();
    let new = json!({"name": "web", "image": "web:1", "env": [{"name": "A"}]});
    cluster
        .patch::<K>(&web(), json!({"spec": template(new)}))
        .await;
    cluster.status_of::<K>(ready).await;
    assert_eq!(before.len(), 1);
    assert_eq!(uids(), before, "{}", K::KIND);
}

#[tokio::test]
async fn template_that_loses_its_zero_values_does_not_roll() {
    let ready = json!({"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1});
    Box::pin(keeps_its_pod::<Deployment>(ready.clone())).await;
    Box::pin(keeps_its_pod::<StatefulSet>(ready)).await;
    let ready = json!({"updatedNumberScheduled": 1, "numberAvailable": 1});
    Box::pin(keeps_its_pod::<DaemonSet>(ready)).await;
}
