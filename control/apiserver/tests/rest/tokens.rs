use fairlead_apiserver::ROTATION_PATH;
use serde_json::{Value, json};

use crate::{
    fixture::{ApiResponse, Server},
    members::leader_and_follower,
    objects::pod,
    rbac::{WHOAMI, assert_refused, bind, grant},
};

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const PODS: &str = "/api/v1/namespaces/default/pods";
const ROBOT: &str = "system:serviceaccount:default:robot";

fn robot() -> Value {
    json!({"metadata": {"name": "robot"}})
}

async fn request_token(server: &Server, spec: Value) -> ApiResponse {
    let path = format!("{ACCOUNTS}/robot/token");
    server.admin().post(&path, &json!({"spec": spec})).await
}

async fn issue(server: &Server, spec: Value) -> String {
    let response = request_token(server, spec).await.expect(201);
    response["status"]["token"].as_str().unwrap().to_owned()
}

pub(crate) async fn send(server: &Server, token: &str, method: &str, path: &str) -> ApiResponse {
    let headers = [("authorization", &*format!("Bearer {token}"))];
    server.stranger().send(method, path, &headers, "{}").await
}

#[tokio::test]
async fn token_of_any_member_works_on_every_member() {
    let (leader, follower) = leader_and_follower().await;
    let account = leader.admin().post(ACCOUNTS, &robot()).await.expect(201);
    bind(&leader.admin(), "view", ROBOT).await.expect(201);
    grant(
        &leader,
        ROBOT,
        json!({"verbs": ["get"], "nonResourceURLs": ["/fairlead/v1/*"]}),
    )
    .await;
    // Both members try to create the key.
    let (first, second) = tokio::join!(issue(&leader, json!({})), issue(&follower, json!({})));
    for (server, token) in [(&follower, &first), (&leader, &second)] {
        for (path, code) in [
            (PODS, 200),
            ("/fairlead/v1/status", 200),
            ("/api/v1/pods", 403),
        ] {
            send(server, token, "GET", path).await.expect(code);
        }
        let review = send(server, token, "POST", WHOAMI).await.expect(201);
        assert_eq!(
            review["status"]["userInfo"]["uid"],
            account["metadata"]["uid"]
        );
    }
    leader.admin().delete(ACCOUNTS).await.expect(200);
    send(&follower, &first, "GET", PODS).await.expect(401);
    leader.admin().post(ACCOUNTS, &robot()).await.expect(201);
    send(&follower, &first, "GET", PODS).await.expect(401);
}

#[tokio::test]
async fn bound_token_ends_with_its_object() {
    let server = Server::start().await;
    let admin = server.admin();
    admin.post(ACCOUNTS, &robot()).await.expect(201);
    let mut pod = pod("robot");
    pod["spec"]["serviceAccountName"] = "robot".into();
    for (kind, path, object) in [
        ("Pod", PODS, pod),
        ("Secret", "/api/v1/namespaces/default/secrets", robot()),
        ("Node", "/api/v1/nodes", robot()),
    ] {
        admin.post(path, &object).await.expect(201);
        let mut spec =
            json!({"boundObjectRef": {"apiVersion": "v1", "kind": kind, "name": "robot"}});
        let token = issue(&server, spec.clone()).await;
        send(&server, &token, "GET", "/api").await.expect(200);
        spec["boundObjectRef"]["uid"] = "other".into();
        request_token(&server, spec).await.expect(409);
        admin.delete(path).await.expect(200);
        send(&server, &token, "GET", "/api").await.expect(401);
    }
}

#[tokio::test]
async fn token_is_valid_only_for_its_audiences() {
    let server = Server::start().await;
    let admin = server.admin();
    admin.post(ACCOUNTS, &robot()).await.expect(201);
    let token = issue(&server, json!({"audiences": ["vault", "mesh"]})).await;
    send(&server, &token, "GET", "/api").await.expect(401);
    for (asked, confirmed) in [
        (json!(["vault", "other"]), json!(["vault"])),
        (json!(["other"]), Value::Null),
        (json!([]), Value::Null),
    ] {
        let review = json!({"spec": {"token": token, "audiences": asked}});
        let response = admin
            .post("/apis/authentication.k8s.io/v1/tokenreviews", &review)
            .await;
        let status = &response.expect(201)["status"];
        assert_eq!(status["audiences"], confirmed);
        assert_eq!(status["authenticated"] == true, confirmed.is_array());
        assert_eq!(status["user"]["username"] == ROBOT, confirmed.is_array());
    }
}

#[tokio::test]
async fn invalid_token_requests_are_refused() {
    let server = Server::start().await;
    request_token(&server, json!({})).await.expect(404);
    server.admin().post(ACCOUNTS, &robot()).await.expect(201);
    server.admin().post(PODS, &pod("p")).await.expect(201);
    let bound = |kind: &str| json!({"boundObjectRef": {"kind": kind, "name": "p"}});
    for (spec, code, says) in [
        (
            json!({"expirationSeconds": 599}),
            422,
            "less than 10 minutes",
        ),
        (
            json!({"expirationSeconds": i64::MAX}),
            422,
            "larger than 2^32",
        ),
        (json!({"audiences": "a"}), 400, "audiences"),
        (
            json!({"attestations": {"a": ["b"]}}),
            422,
            "spec.attestations",
        ),
        (bound("Service"), 400, "cannot bind token to object"),
        (bound("Pod"), 400, "different serviceaccount name"),
        (bound("Secret"), 404, "secrets \"p\" not found"),
    ] {
        assert_refused(request_token(&server, spec).await, code, says);
    }
}

#[tokio::test]
async fn service_accounts_can_discover_the_issuer() {
    let server = Server::start().await;
    server.admin().post(ACCOUNTS, &robot()).await.expect(201);
    let token = issue(&server, json!({})).await;
    let document = send(&server, &token, "GET", "/.well-known/openid-configuration")
        .await
        .expect(200);
    let [issuer, keys] = ["issuer", "jwks_uri"].map(|key| document[key].as_str().unwrap());
    let path = keys.strip_prefix(issuer).unwrap();
    let keys = send(&server, &token, "GET", path).await.expect(200);
    let members = keys["keys"][0].as_object().unwrap().keys();
    assert!(members.eq(["use", "kty", "kid", "crv", "alg", "x", "y"]));
    server.stranger().get(path).await.expect(401);
    server.client("jane", None).get(path).await.expect(403);
}

#[tokio::test]
async fn binding_opens_the_issuers_documents_and_nothing_else() {
    const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    let server = Server::start().await;
    let (admin, stranger) = (server.admin(), server.stranger());
    let documents = [
        "/.well-known/openid-configuration",
        "/openid/v1/jwks",
        "/openid/v1/jwks/",
    ];
    for (role, kind, name) in [
        (
            "system:service-account-issuer-discovery",
            "Group",
            "system:unauthenticated",
        ),
        ("cluster-admin", "Group", "system:unauthenticated"),
        ("cluster-admin", "User", "system:anonymous"),
    ] {
        for path in documents {
            stranger.get(path).await.expect(401);
        }
        let binding = json!({
            "metadata": {"name": "open"},
            "roleRef": {"kind": "ClusterRole", "name": role},
            "subjects": [{"kind": kind, "name": name}],
        });
        admin.post(BINDINGS, &binding).await.expect(201);
        for path in documents {
            stranger.get(path).await.expect(200);
            stranger.post(path, &json!({})).await.expect(401);
            for header in [
                ("impersonate-user", "admin"),
                ("authorization", "Bearer wrong"),
            ] {
                stranger.send("GET", path, &[header], "").await.expect(401);
            }
        }
        for path in [
            "/",
            "/apis",
            "/metrics",
            "/api/v1/secrets",
            "/openid/v1",
            "/openid/v1/jwks/../../../metrics",
        ] {
            stranger.get(path).await.expect(401);
        }
        admin.delete(&format!("{BINDINGS}/open")).await.expect(200);
    }
}

#[tokio::test]
async fn tokens_outlive_a_rotation_unless_it_revokes_them() {
    let (leader, follower) = leader_and_follower().await;
    leader.admin().post(ACCOUNTS, &robot()).await.expect(201);
    let first = issue(&leader, json!({})).await;
    let jane = leader.client("jane", None);
    jane.post(ROTATION_PATH, &json!({"revoke": true}))
        .await
        .expect(403);
    leader
        .admin()
        .post(ROTATION_PATH, &json!({}))
        .await
        .expect(400);
    for (revoke, code, key_count) in [(false, 200, 2), (true, 401, 1)] {
        let body = json!({"revoke": revoke});
        let rotated = follower
            .admin()
            .post(ROTATION_PATH, &body)
            .await
            .expect(200);
        for server in [&leader, &follower] {
            send(server, &first, "GET", "/api").await.expect(code);
            let new = issue(server, json!({})).await;
            let keys = send(&follower, &new, "GET", "/openid/v1/jwks")
                .await
                .expect(200);
            assert_eq!(keys["keys"][0]["kid"], rotated["kid"]);
            assert_eq!(keys["keys"].as_array().unwrap().len(), key_count);
        }
    }
}
