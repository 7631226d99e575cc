//! The servers that a registry can lead a poll to.

use std::future::{pending, ready};

use fairlead_api::{json::text, reachable};
use fairlead_objects::Informer;
use fairlead_oci::Digest;
use http::{Request, header};
use hyper::body::Incoming;
use serde_json::{Value, json};
use testkit::{Deadline, Reply, reply};

use super::TRIGGERS;
use crate::{
    backend::{self, Backend},
    fixture::{Client, Server, Setting, TIMEOUT},
};

#[tokio::test]
async fn redirect_and_realm_lead_only_to_open_addresses() {
    let server = Server::start().await;
    let admin = server.admin();
    lead(&server);
    let account = json!({"metadata": {"name": "ci"}});
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.post(accounts, &account).await.expect(201);
    let other = backend::serve(None, |_| ready(found()));
    // Only the lookup shows that this name is the member's loopback.
    let url = format!("http://localhost:{}", other.port());
    let registry = backend::serve(None, move |request| ready(refer(&request, &url)));

    open(&admin, &registry.address().to_string()).await;
    for way in ["redirect", "realm"] {
        let trigger = poll(&admin, &format!("closed-{way}"), &registry, way).await;
        let condition = &trigger["status"]["conditions"][0];
        assert_eq!(condition["reason"], "PollFailed", "{trigger}");
        let refusal = format!(":{} belongs to a member", other.port());
        assert!(
            text(condition, "/message").contains(&refusal),
            "{condition}"
        );
        assert!(other.requests().is_empty(), "{way}");
    }

    let both = format!("{},{}", registry.address(), other.address());
    open(&admin, &both).await;
    let digest = Digest::of("image").to_string();
    for (way, path) in [("redirect", "/moved"), ("realm", "/token")] {
        let trigger = poll(&admin, &format!("open-{way}"), &registry, way).await;
        assert_eq!(text(&trigger, "/status/polledDigest"), digest, "{trigger}");
        assert!(other.requests().iter().any(|uri| uri.path() == path));
    }
}

/// Serves the Triggers as the leader does, until the test ends.
fn lead(server: &Server) {
    let informer = Informer::new(server.store.clone(), server.registry.clone());
    let following = informer.clone();
    tokio::spawn(async move { following.run().await });
    tokio::spawn(fairlead_trigger::run(
        informer,
        server.outbound.clone(),
        Setting::default().service_cidr.parse().unwrap(),
        Box::pin(pending()),
    ));
}

/// Serves as a manifest and as a token.
fn found() -> Reply {
    let digest = Digest::of("image").to_string();
    with_header(200, r#"{"token": "t"}"#, "docker-content-digest", &digest)
}

/// The repository `redirect` has its manifests at `url`, and any other its tokens.
fn refer(request: &Request<Incoming>, url: &str) -> Reply {
    if request.uri().path().starts_with("/v2/redirect/") {
        with_header(307, "", "location", &format!("{url}/moved"))
    } else if request.headers().contains_key(header::AUTHORIZATION) {
        found()
    } else {
        let challenge = format!(r#"Bearer realm="{url}/token""#);
        with_header(401, "", "www-authenticate", &challenge)
    }
}

fn with_header(status: u16, body: &'static str, name: &'static str, value: &str) -> Reply {
    let mut response = reply(status, body);
    response.headers_mut().insert(name, value.parse().unwrap());
    response
}

/// Opens only these addresses to the namespace.
async fn open(admin: &Client, addresses: &str) {
    let patch = json!({"metadata": {"annotations": {reachable::ANNOTATION: addresses}}});
    let patched = admin.patch("/api/v1/namespaces/default", "merge", &patch);
    patched.await.expect(200);
}

/// Creates a Trigger, and returns it as it is after its first poll.
async fn poll(admin: &Client, name: &str, registry: &Backend, repository: &str) -> Value {
    let image = json!({"repository": format!("r.example/{repository}"), "server": registry.url()});
    let spec = json!({
        "serviceAccountName": "ci", "image": image, "poll": {"intervalSeconds": 3600},
        "actions": [{"restart": {"name": "web"}}],
    });
    let trigger = json!({"metadata": {"name": name}, "spec": spec});
    admin.post(TRIGGERS, &trigger).await.expect(201);
    let path = format!("{TRIGGERS}/{name}");
    let look = async || admin.get(&path).await.expect(200);
    let is_polled = |trigger: &Value| trigger["status"]["conditions"][0].is_object();
    let deadline = Deadline::after(TIMEOUT);
    let polled = deadline.until_seen("the first poll", look, is_polled);
    polled.await.unwrap()
}
