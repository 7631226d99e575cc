//! Calls from a member to URLs and Services.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use fairlead_api::{reachable, tenancy};
use fairlead_http::Proxies;
use fairlead_outbound::{Cause, Config, Destination, Outbound, Target, Tls, Trust};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Notify,
};

use crate::{
    backend::{self, Secured, expose},
    fixture::{Server, TIMEOUT},
    members::leader_and_follower,
};

async fn hook(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let response = Response::builder();
    let response = match request.uri().path() {
        "/hang" => std::future::pending().await,
        "/fail" => response.status(500).body("broken\n".into()),
        _ => {
            let uri = request.uri().to_string();
            let body = request.collect().await.unwrap().to_bytes();
            response.body([uri.as_bytes(), b" ", &body].concat().into())
        }
    };
    response.unwrap()
}

fn service(name: &str, path: &str, authority: &str) -> Value {
    json!({
        "service": {"namespace": "default", "name": name, "path": path},
        "caBundle": BASE64_STANDARD.encode(authority),
    })
}

async fn post(server: &Server, config: &Value, body: &str, timeout: Duration) -> String {
    let target = Target::from_client_config(config).unwrap();
    let body = Bytes::from(body.to_owned());
    match server.outbound.post_json(&target, body, timeout).await {
        Ok(response) => String::from_utf8(response.to_vec()).unwrap(),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn every_member_reaches_a_service_and_reuses_connections() {
    let (leader, follower) = leader_and_follower().await;
    let (secured, authority) = Secured::named("hook.default.svc");
    let backend = backend::serve(Some(secured), hook);
    expose(&follower.admin(), "hook", backend.port()).await;
    let config = service("hook", "/a", &authority);
    let body = "x".repeat(100_000);
    for server in [&leader, &follower] {
        for _ in 0..10 {
            let response = post(server, &config, &body, TIMEOUT).await;
            assert!(
                response == format!("/a?timeout=20s {body}"),
                "{response:.300}"
            );
        }
    }
    let asked = leader.nodes.asked.lock().unwrap();
    // A request may begin before its predecessor's connection is back in the pool.
    assert!((2..=4).contains(&asked.len()), "{}", asked.len());
    assert_eq!(asked[0].2["address"], backend::POD_IP);
    assert_eq!(asked[0].2["namespace"], "default");
    assert_eq!(asked[0].2["pod"], "hook");
    assert!(follower.nodes.asked.lock().unwrap().is_empty());
}

#[tokio::test]
async fn call_through_a_leader_that_stops_is_repeated() {
    let (mut leader, follower) = leader_and_follower().await;
    let (secured, authority) = Secured::named("hook.default.svc");
    let (arrived, was_asked) = (Arc::new(Notify::new()), Arc::new(AtomicBool::new(false)));
    let arrival = Arc::clone(&arrived);
    let holds_the_first = move |request| {
        let is_first = !was_asked.swap(true, Ordering::Relaxed);
        arrival.notify_one();
        async move {
            match is_first {
                true => std::future::pending().await,
                false => hook(request).await,
            }
        }
    };
    let backend = backend::serve(Some(secured), holds_the_first);
    expose(&follower.admin(), "hook", backend.port()).await;
    let config = service("hook", "/a", &authority);
    let restart = async {
        arrived.notified().await;
        leader.store.retire().await;
        leader.stop().await;
    };
    let (response, ()) = tokio::join!(post(&follower, &config, "{}", TIMEOUT), restart);
    assert_eq!(response, "/a?timeout=20s {}");
}

#[tokio::test]
async fn url_is_dialled_directly() {
    let server = Server::start().await;
    let (secured, authority) = Secured::named("127.0.0.1");
    // A bundle may list the server's own certificate instead of its authority's.
    let chain = secured.leaf.certificate_pem.clone();
    let own = chain.strip_suffix(&authority).unwrap();
    let backend = backend::serve(Some(secured), hook);
    for bundle in [authority.as_str(), own] {
        let config = json!({
            "url": format!("https://127.0.0.1:{}/b", backend.port()),
            "caBundle": BASE64_STANDARD.encode(bundle),
        });
        let response = post(&server, &config, "{}", TIMEOUT).await;
        assert_eq!(response, "/b?timeout=20s {}");
    }
    assert!(server.nodes.asked.lock().unwrap().is_empty());
}

#[tokio::test]
async fn failed_call_names_the_url_and_the_cause() {
    let (_leader, server) = leader_and_follower().await;
    let (secured, authority) = Secured::named("hook.default.svc");
    let backend = backend::serve(Some(secured), hook);
    expose(&server.admin(), "hook", backend.port()).await;
    expose(&server.admin(), "other", backend.port()).await;
    let stranger = Secured::named("hook.default.svc").1;

    let config = service("hook", "/hang", &authority);
    assert_eq!(
        post(&server, &config, "", Duration::from_millis(100)).await,
        "Post \"https://hook.default.svc:443/hang?timeout=1s\": context deadline exceeded"
    );
    for (config, expected) in [
        (service("hook", "/fail", &authority), "500: \"broken\""),
        (
            service("none", "/", &authority),
            "service \"none\" not found",
        ),
        (service("other", "/", &authority), "not valid for name"),
        (service("hook", "/", &stranger), "invalid peer certificate"),
        (service("hook", "/", "text"), "holds no PEM certificate"),
    ] {
        let error = post(&server, &config, "", TIMEOUT).await;
        assert!(error.contains(expected), "{error}");
    }
    drop(backend);
    let error = post(&server, &service("other", "/", &authority), "", TIMEOUT).await;
    assert!(error.contains("in the pod: Connection refused"), "{error}");

    let pod = "/api/v1/namespaces/default/pods/other?gracePeriodSeconds=0";
    server.admin().delete(pod).await.expect(200);
    let error = post(&server, &service("other", "/", &authority), "", TIMEOUT).await;
    assert!(error.contains("no endpoints available"), "{error}");
}

#[tokio::test]
async fn relay_is_only_for_administrators() {
    let server = Server::start().await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let role = json!({
        "metadata": {"name": "paths"},
        "rules": [{"nonResourceURLs": ["*"], "verbs": ["*"]}],
    });
    let binding = json!({
        "metadata": {"name": "paths"},
        "roleRef": {"kind": "ClusterRole", "name": "paths"},
        "subjects": [{"kind": "User", "name": "jane"}],
    });
    for (plural, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        let path = format!("{rbac}/{plural}");
        server.admin().post(&path, &object).await.expect(201);
    }
    for (client, code) in [(server.client("jane", None), 403), (server.admin(), 400)] {
        let response = client.post("/fairlead/v1/relay", &json!({})).await;
        response.expect(code);
    }
}

/// `open`, `closed`, or another failure.
async fn dial_for(server: &Server, namespace: &str, host: &str, port: u16) -> String {
    let destination = Destination::of_host(host, port);
    match server.outbound.dial_for(namespace, &destination).await {
        Ok(_) => "open".to_owned(),
        Err(Cause::Closed(_)) => "closed".to_owned(),
        Err(other) => other.to_string(),
    }
}

#[tokio::test]
async fn namespace_reaches_the_members_loopback_only_if_it_is_listed() {
    let server = Server::start().await;
    let (admin, backend) = (server.admin(), backend::serve(None, hook));
    let spec = json!({"type": "ExternalName", "externalName": "localhost"});
    let alias = json!({"metadata": {"name": "alias"}, "spec": spec});
    let services = "/api/v1/namespaces/default/services";
    admin.post(services, &alias).await.expect(201);
    let port = backend.port();
    for (listed, code, expected) in [
        ("localhost".to_owned(), 422, "closed"),
        ("127.0.0.0/8".to_owned(), 200, "closed"),
        (format!("127.0.0.1:{port}"), 200, "open"),
    ] {
        let patch = json!({"metadata": {"annotations": {reachable::ANNOTATION: listed}}});
        let patched = admin.patch("/api/v1/namespaces/default", "merge", &patch);
        patched.await.expect(code);
        let hosts = "127.0.0.1 localhost [::ffff:127.0.0.1] 2130706433 alias.default.svc";
        for host in hosts.split(' ') {
            let found = dial_for(&server, "default", host, port).await;
            assert_eq!(found, expected, "{host} with {listed}");
        }
    }
    let of_another = dial_for(&server, "kube-public", "127.0.0.1", port).await;
    assert_eq!(of_another, "closed");
}

#[tokio::test]
async fn tenant_reaches_its_own_service_by_name_and_by_cluster_ip() {
    let server = Server::start().await;
    let (admin, backend) = (server.admin(), backend::serve(None, hook));
    expose(&admin, "registry", backend.port()).await;
    let patch = json!({"metadata": {"labels": {tenancy::TENANT: "true"}}});
    let patched = admin.patch("/api/v1/namespaces/default", "merge", &patch);
    patched.await.expect(200);
    let service = admin.get("/api/v1/namespaces/default/services/registry");
    let service = service.await.expect(200);
    let cluster_ip = service["spec"]["clusterIP"].as_str().unwrap();
    for host in ["registry.default.svc", cluster_ip] {
        assert_eq!(dial_for(&server, "default", host, 443).await, "open");
    }
    assert_eq!(server.nodes.asked.lock().unwrap().len(), 2);
}

/// A name that only a proxy knows. No resolver is asked for it, because its label is too long.
fn far_host() -> String {
    format!("{}.invalid", "a".repeat(64))
}

fn behind_proxy(server: &Server, port: u16) -> Outbound {
    let url = format!("http://u:p@127.0.0.1:{port}");
    let config = Config {
        proxies: Proxies::from_variables(|name| name.starts_with("http").then(|| url.clone())),
        ..Config::default()
    };
    Outbound::new(server.store.clone(), config)
}

/// Leads one tunnel to `port` of loopback, and returns the head that asked for it.
async fn tunnel(listener: &TcpListener, port: u16) -> String {
    let (mut client, _) = listener.accept().await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await.unwrap());
    }
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
    String::from_utf8(head).unwrap()
}

#[tokio::test]
async fn member_reaches_the_internet_through_its_proxy() {
    let (server, host) = (Server::start().await, far_host());
    let (secured, authority) = Secured::named("hook.example");
    let (secure, plain) = (
        backend::serve(Some(secured), hook),
        backend::serve(None, hook),
    );
    let trust = Trust::Bundle(authority.into_bytes().into());
    let mut target = Target {
        destination: Destination::of_host(&host, 443),
        tls: Some(Tls::new("hook.example".to_owned(), trust)),
        path: "/a".to_owned(),
    };
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let outbound = behind_proxy(&server, proxy.local_addr().unwrap().port());
    let headers = http::HeaderMap::new();
    let fetching = outbound.fetch(&target, &headers, TIMEOUT);
    let (body, head) = tokio::join!(
        async { fetching.await.unwrap() },
        tunnel(&proxy, secure.port())
    );
    assert_eq!(body, "/a ");
    assert!(head.starts_with(&format!("CONNECT {host}:443 ")), "{head}");
    assert!(head.contains("proxy-authorization: Basic dTpw"), "{head}");

    target.tls = None;
    let outbound = behind_proxy(&server, plain.port());
    let body = outbound.fetch(&target, &headers, TIMEOUT).await.unwrap();
    assert_eq!(body, format!("http://{host}:443/a "));
}

#[tokio::test]
async fn namespace_sends_a_name_to_the_proxy_only_if_the_proxy_is_listed() {
    let (server, backend) = (Server::start().await, backend::serve(None, hook));
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap();
    let outbound = behind_proxy(&server, address.port());
    let destination = Destination::of_host(&far_host(), 443);
    let Err(Cause::Closed(why)) = outbound.dial_for("default", &destination).await else {
        panic!("an address that was not checked is open");
    };
    assert!(
        why.contains(&format!("{address} to the annotation")),
        "{why}"
    );

    let patch = json!({"metadata": {"annotations": {reachable::ANNOTATION: address}}});
    let admin = server.admin();
    admin
        .patch("/api/v1/namespaces/default", "merge", &patch)
        .await
        .expect(200);
    let dialling = async { drop(outbound.dial_for("default", &destination).await.unwrap()) };
    let ((), head) = tokio::join!(dialling, tunnel(&proxy, backend.port()));
    assert!(head.starts_with(&format!("CONNECT {}:443 ", far_host())));
}
