//! A Service's Endpoints follow its labels and its deletion.

use fairlead_api::{
    k8s_openapi::api::core::v1::{Endpoints, Service},
    kinds,
};
use fairlead_objects::Grace;
use serde_json::{Value, json};

use crate::{Cluster, web};

fn service(selector: Value) -> Value {
    json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"clusterIP": "None", "selector": selector}})
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_get_a_later_label_of_their_service() {
    let cluster = Cluster::start().await;
    cluster
        .create::<Service>(service(json!({"app": "web"})))
        .await;
    cluster.exists::<Endpoints>(&web()).await;
    cluster
        .patch::<Service>(&web(), json!({"metadata": {"labels": {"team": "a"}}}))
        .await;
    let label = || {
        cluster
            .writer
            .get::<Endpoints>(&web())
            .unwrap()?
            .metadata
            .labels?
            .remove("team")
    };
    assert_eq!(cluster.until("the label", label).await, "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_endpoints_wait_for_their_service_and_go_with_it() {
    let cluster = Cluster::start().await;
    let subsets = json!([{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80}]}]);
    let manual = json!({"metadata": {"name": "web", "namespace": "default"}, "subsets": subsets});
    cluster.create::<Endpoints>(manual).await;
    cluster.create::<Service>(service(Value::Null)).await;
    let get = || cluster.writer.get::<Endpoints>(&web()).unwrap();
    assert!(get().is_some());
    cluster
        .writer
        .delete(&kinds::SERVICE, &web(), None, Grace::Pod)
        .await
        .unwrap();
    cluster
        .until("they are gone", || get().is_none().then_some(()))
        .await;
}
