//! Further ranges of ClusterIPs.

use fairlead_api::k8s_openapi::api::networking::v1::ServiceCIDR;
use fairlead_proto_node::control_message::Message as ToAgent;
use serde_json::json;

use crate::fixture::Control;

#[tokio::test(flavor = "multi_thread")]
async fn further_range_reaches_a_connected_agent_in_a_snapshot() {
    let control = Control::start().await;
    let mut agent = control.agent("n1").await;
    agent.snapshot().await;
    let range = json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["203.0.113.0/24"]}});
    control.create::<ServiceCIDR>(range).await;
    let snapshot = loop {
        if let ToAgent::Snapshot(snapshot) = agent.next().await {
            break snapshot;
        }
    };
    let parameters = snapshot.dataplane.unwrap().parameters.unwrap();
    assert_eq!(parameters.dns.unwrap().service_cidrs, ["203.0.113.0/24"]);
}
