//! The doctor's findings, and who may read them.

use serde_json::json;

use crate::{
    members::leader_and_follower,
    rbac::{bind, grant},
};

#[tokio::test]
async fn lister_of_pods_gets_the_findings_of_that_namespace_only() {
    let (leader, follower) = leader_and_follower().await;
    let rule = json!({"verbs": ["list"], "apiGroups": [""], "resources": ["pods"]});
    let role = json!({"metadata": {"name": "lister"}, "rules": [rule]});
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    leader.admin().post(roles, &role).await.expect(201);
    bind(&leader.admin(), "lister", "jane").await.expect(201);
    let jane = follower.client("jane", None);
    let own = jane.get("/fairlead/v1/namespaces/default/findings").await;
    assert_eq!(own.expect(200)[0]["subject"]["namespace"], "default");
    for other in [
        "namespaces/shop/findings",
        "namespaces//findings",
        "findings",
    ] {
        jane.get(&format!("/fairlead/v1/{other}")).await.expect(403);
    }
    let urls = json!({"verbs": ["get"], "nonResourceURLs": ["/fairlead/v1/*"]});
    grant(&leader, "jane", urls).await;
    let all = jane.get("/fairlead/v1/findings").await.expect(200);
    assert_eq!(all[0]["subject"], json!({"kind": "Pod", "name": "web"}));
}
