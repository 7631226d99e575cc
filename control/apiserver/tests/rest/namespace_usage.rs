//! A user with one namespace sees its usage and traffic, and no other's.

use fairlead_views::usage::Traffic;
use serde_json::json;

use crate::{fixture::Server, rbac::bind};

const NAMESPACES: &str = "/fairlead/v1/namespaces";

#[tokio::test]
async fn history_and_traffic_keep_to_the_namespace() {
    let server = Server::start().await;
    bind(&server.admin(), "view", "ann").await.expect(201);
    let ann = server.client("ann", None);
    for path in ["other/traffic", "other/history/node-1", "/history/node-1/"] {
        ann.get(&format!("{NAMESPACES}/{path}")).await.expect(403);
    }

    *server.nodes.pieces.lock().unwrap() = vec![Ok(r#"{"series":[]}"#.into())];
    let path = format!("{NAMESPACES}/default/history/node-1?namespace=other&pod=p");
    ann.get(&path).await.expect(200);
    let (node, _, request) = server.nodes.asked.lock().unwrap().pop().unwrap();
    assert_eq!(node, "node-1");
    assert_eq!(
        request,
        json!({"page": "History", "namespace": "default", "pod": "p"})
    );

    let ports = ["default/web:a", "default/web:b", "default-2/web"].map(|service| Traffic {
        service: service.to_owned(),
        packets_per_second: 2,
        ..Traffic::default()
    });
    *server.nodes.pieces.lock().unwrap() = vec![Ok(json!(ports).to_string().into())];
    let traffic = ann.get(&format!("{NAMESPACES}/default/traffic")).await;
    let web = json!({"name": "web", "packetsPerSecond": 4, "bytesPerSecond": 0, "connectionsPerSecond": 0});
    assert_eq!(
        traffic.expect(200),
        json!({"services": [web], "silentNodes": 0})
    );
}
