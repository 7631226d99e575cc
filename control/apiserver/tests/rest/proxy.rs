//! `pods/proxy`, `services/proxy` and `nodes/proxy`.

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::Full;
use hyper::{body::Incoming, upgrade};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::{
    backend::{self, Secured, echo, expose},
    fixture::{Server, TIMEOUT},
    members::{bound_pod, leader_and_follower},
};

const CORE: &str = "/api/v1/namespaces/default";

async fn site(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let response = Response::builder();
    let response = match request.uri().path() {
        "/page" => response
            .header("content-type", "text/html; charset=utf-8")
            .body(r#"<a href="/rewriteme">test</a>"#.into()),
        "/old" => response
            .status(302)
            .header("location", "/new?a")
            .body(Full::default()),
        "/away" => response
            .status(307)
            .header("location", &request.headers()["x-to"])
            .body(Full::default()),
        "/chat" => {
            tokio::spawn(async move {
                let socket = TokioIo::new(upgrade::on(request).await.unwrap());
                let (mut reader, mut writer) = tokio::io::split(socket);
                tokio::io::copy(&mut reader, &mut writer).await
            });
            let switching = response.status(101).header("connection", "Upgrade");
            switching.header("upgrade", "echo").body(Full::default())
        }
        _ => return echo(request).await,
    };
    response.unwrap()
}

#[tokio::test]
async fn every_method_reaches_the_pod_without_credentials() {
    let (leader, follower) = leader_and_follower().await;
    let (client, backend) = (follower.admin(), backend::serve(None, site));
    expose(&client, "a", backend.port()).await;
    let headers = [("authorization", "Bearer t"), ("x-own", "1")];
    for object in ["pods/a", "services/a:web", "services/http:a:443"] {
        let path = format!("{CORE}/{object}/proxy/some//a%2Fb/?watch=it");
        for method in ["DELETE", "GET", "OPTIONS", "PATCH", "POST", "PUT"] {
            let seen = client.send(method, &path, &headers, "hi").await.expect(200);
            assert_eq!([&seen["method"], &seen["body"]], [method, "hi"]);
            assert_eq!(seen["uri"], "/some//a%2Fb/?watch=it");
            assert_eq!(seen["headers"]["x-own"], "1");
            assert_eq!(seen["headers"].get("authorization"), None);
        }
        assert_eq!(client.send("HEAD", &path, &[], "").await.code, 200);
    }
    // No connection outlasts its request.
    assert!(leader.nodes.asked.lock().unwrap().len() >= 21);
    // The limit on an object's size does not apply.
    let (path, body) = (format!("{CORE}/pods/a/proxy"), "x".repeat(3 << 20) + "x");
    let seen = client.send("POST", &path, &[], &body).await.expect(200);
    assert!(seen["uri"] == "/" && seen["body"] == body);
}

#[tokio::test]
async fn links_and_redirects_stay_inside_the_proxy() {
    let server = Server::start().await;
    let backend = backend::serve(Some(Secured::named("any").0), site);
    let client = server.admin();
    expose(&client, "a", backend.port()).await;
    let proxy = format!("{CORE}/pods/https:a:{}/proxy", backend.port());
    let page = client.get(&format!("{proxy}/page")).await;
    assert_eq!(
        page.text,
        format!(r#"<a href="{proxy}/rewriteme">test</a>"#)
    );
    for (method, rest, code, location) in [
        ("GET", "?a=b", 301, "/?a=b"),
        ("HEAD", "", 301, "/"),
        ("GET", "/old", 302, "/new?a"),
    ] {
        let response = client
            .send(method, &format!("{proxy}{rest}"), &[], "")
            .await;
        assert_eq!(response.code, code);
        assert_eq!(
            response.header(header::LOCATION),
            format!("{proxy}{location}")
        );
    }
    let seen = client.get(&format!("{proxy}/")).await.expect(200);
    assert_eq!(seen["headers"]["x-forwarded-uri"], format!("{proxy}/"));
}

#[tokio::test]
async fn tenants_pod_gets_no_use_of_its_callers_credentials() {
    let server = Server::start().await;
    let (client, backend) = (server.admin(), backend::serve(None, site));
    expose(&client, "a", backend.port()).await;
    let path = format!("{CORE}/pods/a/proxy/away");
    let redirect = async |to| client.send("GET", &path, &[("x-to", to)], "").await;
    assert_eq!(redirect("https://other.example/").await.code, 307);
    let tenant = json!({"metadata": {"labels": {"fairlead.io/tenant": "true"}}});
    client.patch(CORE, "merge", &tenant).await.expect(200);
    for (to, code) in [
        ("/login?back=https://a.example/../b", 307),
        ("login/", 307),
        ("https://other.example/", 502),
        ("HTTP://other.example", 502),
        ("//other.example", 502),
        ("\\\\other.example", 502),
        ("../../b/eviction", 502),
        ("/%2E./.%2e/b", 502),
    ] {
        assert_eq!(redirect(to).await.code, code, "{to}");
    }
    let page = client
        .get(&format!("{CORE}/services/a:web/proxy/page"))
        .await;
    let policy = page.header(header::CONTENT_SECURITY_POLICY);
    assert_eq!(policy, "sandbox allow-downloads");
}

#[tokio::test]
async fn upgrade_is_passed_through_a_follower() {
    let (_leader, follower) = leader_and_follower().await;
    let (client, backend) = (follower.admin(), backend::serve(None, site));
    expose(&client, "a", backend.port()).await;
    let headers = [("connection", "Upgrade"), ("upgrade", "echo")];
    let path = format!("{CORE}/services/a:web/proxy/chat");
    let response = client.request("GET", &path, &headers, "").await;
    let mut socket = TokioIo::new(upgrade::on(response).await.unwrap());
    socket.write_all(b"ping").await.unwrap();
    socket.shutdown().await.unwrap();
    let mut echoed = String::new();
    let read = timeout(TIMEOUT, socket.read_to_string(&mut echoed)).await;
    read.unwrap().unwrap();
    assert_eq!(echoed, "ping");
}

#[tokio::test]
async fn unreachable_target_is_explained() {
    let server = Server::start().await;
    let (client, backend) = (server.admin(), backend::serve(None, site));
    expose(&client, "a", backend.port()).await;
    expose(&client, "manual", backend.port()).await;
    drop(backend);
    let slice = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/manual";
    let without_pod = json!([{"op": "remove", "path": "/endpoints/0/targetRef"}]);
    client.patch(slice, "json", &without_pod).await.expect(200);
    bound_pod(&client).await;
    for (path, code, message) in [
        ("pods/none/proxy/", 404, "pods \"none\" not found"),
        ("services/none/proxy/", 404, "services \"none\" not found"),
        ("pods/ftp:a:21/proxy/", 400, "invalid pod request"),
        ("pods/p/proxy/", 400, "address not allowed"),
        ("pods/a/proxy/", 503, "Connection refused"),
        ("services/a:1/proxy/", 503, "no service port 1 found"),
        ("services/a/proxy/", 503, "no endpoints available"),
        ("services/manual:web/proxy/", 503, "no endpoints available"),
        ("pods/a/status/more", 404, "could not find"),
    ] {
        let status = client.get(&format!("{CORE}/{path}")).await.expect(code);
        assert!(
            status["message"].as_str().unwrap().contains(message),
            "{status}"
        );
    }
    // Everybody may read the paths below `/api` that name no resource.
    let path = format!("{CORE}/pods/a/proxy/deep/down");
    let refused = server.client("jane", None).get(&path).await;
    assert!(refused.text.contains("pods/proxy") && refused.code == 403);
}

#[tokio::test]
async fn node_proxy_serves_health_and_pods() {
    let (_leader, follower) = leader_and_follower().await;
    let client = follower.admin();
    for name in ["node-1", "away"] {
        let node = json!({"metadata": {"name": name}});
        client.post("/api/v1/nodes", &node).await.expect(201);
    }
    bound_pod(&client).await;
    for (path, code, text) in [
        ("node-1:10250/proxy/healthz", 200, "ok"),
        ("node-1/proxy/pods", 200, r#""name":"p""#),
        ("away/proxy/pods/", 200, r#""items":[]"#),
        ("away/proxy/healthz", 503, "is not connected"),
        ("node-1/proxy/logsx", 404, "is not served"),
        ("none/proxy/healthz", 404, "not found"),
    ] {
        let response = client.get(&format!("/api/v1/nodes/{path}")).await;
        assert!(
            response.code == code && response.text.contains(text),
            "{response:?}"
        );
    }
}
