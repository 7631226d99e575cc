//! The mirror pods of a node's static pods.

use fairlead_api::{
    k8s_openapi::api::core::v1::{Namespace, Pod},
    kinds::pod::mirror::MIRROR_ANNOTATION,
};
use fairlead_objects::ObjectName;
use fairlead_proto_node::{StaticPods, agent_message::Message};
use serde_json::json;

use crate::fixture::Control;

#[tokio::test(flavor = "multi_thread")]
async fn stored_mirror_in_another_namespace_gives_way() {
    let control = Control::start().await;
    let mut agent = control.agent("n1").await;
    agent.snapshot().await;
    control
        .create::<Namespace>(json!({"metadata": {"name": "a"}}))
        .await;
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]});
    let node = json!({"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": "n"});
    let metadata = json!({
        "namespace": "a", "name": "web-n1",
        "annotations": {MIRROR_ANNOTATION: "hash"}, "ownerReferences": [node],
    });
    control
        .create::<Pod>(json!({"metadata": metadata, "spec": spec}))
        .await;

    let metadata = json!({"namespace": "kube-system", "name": "web-n1", "uid": "hash"});
    let own = json!({"metadata": metadata, "spec": spec});
    let pods_json = vec![own.to_string().into()];
    agent
        .say(Message::StaticPods(StaticPods { pods_json }))
        .await;
    let stored = |namespace: &str| {
        let name = ObjectName::new(namespace, "web-n1");
        control.writer.get::<Pod>(&name).unwrap()
    };
    let mirror = control.until("a mirror", || stored("kube-system")).await;
    assert_eq!(
        mirror.metadata.annotations.unwrap()[MIRROR_ANNOTATION],
        "hash"
    );
    assert_eq!(stored("a"), None);
}
