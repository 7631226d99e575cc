//! The console's sessions, as a browser uses them.

use bytes::Bytes;
use fairlead_pki::JoinToken;
use http::{Response, header};
use http_body_util::Full;
use serde_json::{Value, json};

use crate::{
    audit::{audited, events},
    backend::{self, echo, expose},
    fixture::{ApiResponse, Client, Server},
    members::leader_and_follower,
    rbac::{bind, grant},
    tokens::send,
};

pub(crate) const SESSION: &str = "/console/api/session";
const LINK: &str = "/console/api/link";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// The secrets that a browser and its page keep.
pub(crate) struct Browser {
    cookie: String,
    key: String,
}

impl Browser {
    pub(crate) async fn sign_in(server: &Server, proof: &Value) -> Self {
        let response = post_as_page(server, SESSION, proof).await;
        assert_eq!(response.code, 200, "{}", response.text);
        let set = response.header(header::SET_COOKIE);
        assert!(set.ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"));
        let (_, cookie) = set.split(';').next().unwrap().split_once('=').unwrap();
        Self {
            cookie: cookie.to_owned(),
            key: response.body["key"].as_str().unwrap().to_owned(),
        }
    }

    pub(crate) async fn send(&self, server: &Server, method: &str, path: &str) -> ApiResponse {
        let (cookie, origin) = (self.cookie_for(server), origin(server));
        let headers = [
            ("cookie", &*cookie),
            ("fairlead-console", &*self.key),
            ("origin", &*origin),
        ];
        server.stranger().send(method, path, &headers, "").await
    }

    /// The headers that prove the session in a WebSocket's handshake.
    pub(crate) fn for_socket(&self, server: &Server) -> [(&'static str, String); 3] {
        let protocol = format!("key.console.fairlead.io.{}", self.key);
        [
            ("cookie", self.cookie_for(server)),
            ("origin", origin(server)),
            ("sec-websocket-protocol", protocol),
        ]
    }

    /// The members of a test have different ports, so their cookies have different names.
    fn cookie_for(&self, server: &Server) -> String {
        let port = server.address.port();
        format!("__Host-fairlead-console-{port}={}", self.cookie)
    }
}

pub(crate) async fn post_as_page(server: &Server, path: &str, body: &Value) -> ApiResponse {
    let (origin, body) = (origin(server), body.to_string());
    let headers = [("origin", &*origin)];
    server.stranger().send("POST", path, &headers, &body).await
}

fn origin(server: &Server) -> String {
    format!("https://{}", server.address)
}

fn proof_of(link: ApiResponse) -> Value {
    let link = link.expect(200);
    let path = link["path"].as_str().unwrap();
    json!({"link": path.strip_prefix("/console/sign-in#link=").unwrap()})
}

pub(crate) async fn link_of(client: &Client) -> Value {
    proof_of(client.post(LINK, &json!({})).await)
}

#[tokio::test]
async fn link_works_once_and_its_session_on_every_member() {
    let (leader, follower) = leader_and_follower().await;
    bind(&leader.admin(), "view", "jane").await.expect(201);
    let link = link_of(&leader.client("jane", None)).await;
    let preview = post_as_page(&leader, &format!("{SESSION}?dryRun=All"), &link).await;
    let preview = preview.expect(200);
    assert_eq!(preview["user"]["username"], "jane");
    assert!(preview["key"].is_null());
    let jane = Browser::sign_in(&follower, &link).await;
    post_as_page(&leader, SESSION, &link).await.expect(401);
    for server in [&leader, &follower] {
        let session = jane.send(server, "GET", SESSION).await.expect(200);
        assert_eq!(session["user"]["username"], "jane");
        jane.send(server, "GET", PODS).await.expect(200);
        jane.send(server, "GET", "/api/v1/pods").await.expect(403);
        // A session cannot prolong itself.
        jane.send(server, "POST", LINK).await.expect(403);
    }
    let views = json!({"verbs": ["get"], "nonResourceURLs": ["/fairlead/v1/*"]});
    grant(&leader, "jane", views).await;
    jane.send(&follower, "GET", "/fairlead/v1/status")
        .await
        .expect(200);
    jane.send(&leader, "DELETE", SESSION).await.expect(200);
    jane.send(&follower, "GET", PODS).await.expect(401);
}

#[tokio::test]
async fn session_from_a_token_ends_with_its_account() {
    let server = Server::start().await;
    let (admin, accounts) = (server.admin(), "/api/v1/namespaces/default/serviceaccounts");
    let robot = json!({"metadata": {"name": "robot"}});
    admin.post(accounts, &robot).await.expect(201);
    let request = json!({"spec": {"expirationSeconds": 600}});
    let issued = admin
        .post(&format!("{accounts}/robot/token"), &request)
        .await;
    let issued = issued.expect(201)["status"].take();
    let link = proof_of(send(&server, issued["token"].as_str().unwrap(), "POST", LINK).await);
    let browsers = [
        Browser::sign_in(&server, &json!({"token": issued["token"]})).await,
        Browser::sign_in(&server, &link).await,
    ];
    for browser in &browsers {
        let session = browser.send(&server, "GET", SESSION).await.expect(200);
        assert_eq!(session["expires"], issued["expirationTimestamp"]);
    }
    admin.delete(&format!("{accounts}/robot")).await.expect(200);
    for browser in &browsers {
        browser.send(&server, "GET", SESSION).await.expect(401);
    }
}

#[tokio::test]
async fn half_a_secret_or_another_origin_is_refused() {
    let server = Server::start().await;
    let (stranger, link) = (server.stranger(), link_of(&server.admin()).await);
    let other = ("origin", "https://other.example");
    for headers in [&[other][..], &[]] {
        stranger
            .send("POST", SESSION, headers, &link.to_string())
            .await
            .expect(403);
    }
    let browser = Browser::sign_in(&server, &link).await;
    let cookie = browser.cookie_for(&server);
    let (cookie, key) = (("cookie", &*cookie), ("fairlead-console", &*browser.key));
    for (headers, code) in [
        (vec![cookie, key], 200),
        (vec![cookie], 401),
        (vec![key], 401),
        (vec![cookie, key, other], 403),
    ] {
        stranger.send("GET", PODS, &headers, "").await.expect(code);
    }
    for (proof, code) in [
        (json!({"token": "wrong"}), 401),
        (json!({"link": "wrong"}), 401),
        (json!({"password": "a"}), 400),
        (json!({"oidc": {"code": "a", "verifier": "b"}}), 400),
    ] {
        post_as_page(&server, SESSION, &proof).await.expect(code);
    }
    stranger.post(LINK, &json!({})).await.expect(401);
    let as_jane = [("impersonate-user", "jane")];
    server
        .admin()
        .send("POST", LINK, &as_jane, "")
        .await
        .expect(403);
}

#[tokio::test]
async fn pods_page_can_neither_see_nor_set_nor_use_the_cookie() {
    let server = Server::start().await;
    let admin = server.admin();
    let backend = backend::serve(None, |request| async {
        let mut response: Response<Full<Bytes>> = echo(request).await;
        for cookie in ["__Host-fairlead-console-1=x", "own=2"] {
            response
                .headers_mut()
                .append(header::SET_COOKIE, cookie.parse().unwrap());
        }
        response
    });
    expose(&admin, "a", backend.port()).await;
    let page = format!("{PODS}/a/proxy/");
    let browser = Browser::sign_in(&server, &link_of(&admin).await).await;
    browser.send(&server, "GET", &page).await.expect(403);

    // A browser with a client certificate, and then one behind `kubectl proxy`.
    let cookies = format!("own=1; {}", browser.cookie_for(&server));
    let mut headers = vec![("cookie", &*cookies), ("sec-fetch-mode", "navigate")];
    let response = admin.send("GET", &page, &headers, "").await;
    assert_eq!(response.body["headers"]["cookie"], "own=1");
    assert_eq!(
        Vec::from_iter(response.headers.get_all(header::SET_COOKIE)),
        ["own=2"]
    );
    let policy = response.header(header::CONTENT_SECURITY_POLICY);
    assert!(policy.starts_with("sandbox ") && !policy.contains("allow-same-origin"));
    headers.push(("x-forwarded-for", "127.0.0.1"));
    let response = admin.send("GET", &page, &headers, "").await;
    assert!(
        !response
            .headers
            .contains_key(header::CONTENT_SECURITY_POLICY)
    );
}

#[tokio::test]
async fn sign_in_and_requests_are_audited_without_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit.log");
    let server = audited(&path).await;
    let link = link_of(&server.client("jane", None)).await;
    let jane = Browser::sign_in(&server, &link).await;
    jane.send(&server, "GET", PODS).await.expect(403);
    for uri in [LINK, SESSION, PODS] {
        let found = events(&path, "ResponseComplete", |event| {
            event["requestURI"] == uri
        })
        .await;
        assert_eq!(found[0]["user"]["username"], "jane", "{uri}");
    }
    let log = std::fs::read_to_string(&path).unwrap();
    for secret in [link["link"].as_str().unwrap(), &jane.cookie, &jane.key] {
        assert!(!log.contains(secret));
    }
}

#[tokio::test]
async fn only_a_cluster_admin_gets_a_join_command() {
    let (server, path) = (Server::start().await, "/console/api/join");
    let admin = server.admin();
    let namespace = json!({"metadata": {"name": "kube-system"}});
    admin
        .post("/api/v1/namespaces", &namespace)
        .await
        .expect(201);
    grant(
        &server,
        "jane",
        json!({"verbs": ["post"], "nonResourceURLs": [path]}),
    )
    .await;
    server
        .client("jane", None)
        .post(path, &json!({}))
        .await
        .expect(403);

    let response = admin.post(path, &json!({})).await.expect(200);
    let start = "fairlead join --server 127.0.0.1 --ranges 10.244.0.0/16 --token ";
    let token = response["command"].as_str().unwrap().strip_prefix(start);
    let token: JoinToken = token.unwrap().parse().unwrap();
    let secret = format!(
        "/api/v1/namespaces/kube-system/secrets/join-token-{}",
        token.id
    );
    admin.get(&secret).await.expect(200);
}
