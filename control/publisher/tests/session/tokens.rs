//! The tokens that nodes ask for on behalf of their pods.

use fairlead_access::token::{ISSUER, Rejection, Tokens};
use fairlead_api::k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use fairlead_objects::Object;
use fairlead_proto_node::{TokenRequest, node_client::NodeClient};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use tonic::{Code, Status};

use crate::fixture::Control;

/// Creates a pod on `n1` with two tokens, and returns the request for the one that admission adds.
async fn pod_with_tokens(control: &Control) -> TokenRequest {
    let metadata = json!({"name": "web", "namespace": "default"});
    let account = json!({"metadata": metadata});
    control.create::<ServiceAccount>(account).await;
    let volumes = json!([
        {"name": "kube-api-access-x", "projected": {"sources": [
            {"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}},
            {"configMap": {"name": "kube-root-ca.crt"}},
        ]}},
        {"name": "own", "projected": {"sources": [
            {"serviceAccountToken": {"path": "token", "expirationSeconds": 600, "audience": "vault"}},
        ]}},
    ]);
    let pod = json!({"metadata": metadata, "spec": {
        "nodeName": "n1", "serviceAccountName": "web", "volumes": volumes,
        "containers": [{"name": "c", "image": "i"}],
    }});
    let pod: Pod = control.create(pod).await;
    TokenRequest {
        namespace: "default".to_owned(),
        name: "web".to_owned(),
        uid: pod.uid().to_owned(),
        audience: String::new(),
        expiration_seconds: 3607,
    }
}

async fn ask(control: &Control, node: &str, request: TokenRequest) -> Result<String, Status> {
    let channel = control.channel(Some(&format!("system:node:{node}"))).await;
    let response = NodeClient::new(channel).token(request).await?;
    Ok(response.into_inner().token)
}

#[tokio::test(flavor = "multi_thread")]
async fn token_names_pod_and_node_and_has_the_volumes_terms() {
    let control = Control::start().await;
    let _agent = control.agent("n1").await;
    let request = pod_with_tokens(&control).await;
    let store = control.writer.store();
    let verify = |token: &str, audience, hours| {
        let at = Timestamp::now() + SignedDuration::from_hours(hours);
        let tokens = Tokens::new(store.clone());
        let claims = tokens.verify(token, &[audience], &store.snapshot(), at);
        claims.map(|claims| claims.user())
    };

    let token = ask(&control, "n1", request.clone()).await.unwrap();
    let user = verify(&token, ISSUER, 48).unwrap();
    assert_eq!(user.name, "system:serviceaccount:default:web");
    let extra = |key: &str| &user.extra[&format!("authentication.kubernetes.io/{key}")][0];
    assert_eq!(*extra("pod-uid"), request.uid);
    assert_eq!(extra("node-name"), "n1");
    assert_eq!(extra("node-uid").len(), 36);

    let own = TokenRequest {
        audience: "vault".to_owned(),
        expiration_seconds: 600,
        ..request
    };
    let token = ask(&control, "n1", own).await.unwrap();
    assert!(verify(&token, "vault", 0).is_ok() && verify(&token, ISSUER, 0).is_err());
    assert_eq!(verify(&token, "vault", 1), Err(Rejection::Expired));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_gets_only_the_tokens_that_its_pods_mount() {
    let control = Control::start().await;
    let request = pod_with_tokens(&control).await;
    let changed = |change: fn(&mut TokenRequest)| {
        let mut request = request.clone();
        change(&mut request);
        request
    };
    for (node, request) in [
        ("n2", request.clone()),
        ("n1", changed(|request| request.uid.clear())),
        ("n1", changed(|request| request.name.push('x'))),
        ("n1", changed(|request| request.audience.push('x'))),
        ("n1", changed(|request| request.expiration_seconds += 1)),
    ] {
        let refusal = ask(&control, node, request.clone()).await.unwrap_err();
        assert_eq!(refusal.code(), Code::PermissionDenied, "{request:?}");
    }
}
