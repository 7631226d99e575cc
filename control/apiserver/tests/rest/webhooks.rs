//! Admission webhooks, served over TLS on loopback.

mod matching;
mod mutation;
mod verbs;

use std::sync::{Arc, Mutex};

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{Request, Response, header::WARNING};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::sync::Barrier;

use crate::{
    audit::{audited, events_of},
    backend::{self, Backend, Secured, expose},
    fixture::{Client, Server},
    members::leader_and_follower,
};

const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
const VALIDATING: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// A server for any number of webhooks. The first segment of the path picks the behaviour.
struct Hooks {
    backend: Backend,
    authority: String,
    calls: Calls,
}

/// The path and the `AdmissionRequest` of each call.
type Calls = Arc<Mutex<Vec<(String, Value)>>>;

impl Hooks {
    /// `/patch` answers with the JSON patch that `patch` returns for the path and the request.
    async fn patching(patch: fn(&str, &Value) -> Value) -> Self {
        Self::named("127.0.0.1", patch).await
    }

    async fn start() -> Self {
        Self::patching(|_, _| json!([])).await
    }

    async fn named(name: &str, patch: fn(&str, &Value) -> Value) -> Self {
        let (secured, authority) = Secured::named(name);
        let (calls, pair) = (Calls::default(), Arc::new(Barrier::new(2)));
        let noted = Arc::clone(&calls);
        let backend = backend::serve(Some(secured), move |call: Request<Incoming>| {
            let (noted, pair) = (Arc::clone(&noted), Arc::clone(&pair));
            async move {
                let path = call.uri().path().to_owned();
                let body = call.collect().await.unwrap().to_bytes();
                let review: Value = serde_json::from_slice(&body).unwrap();
                let request = &review["request"];
                noted.lock().unwrap().push((path.clone(), request.clone()));
                let mut response = json!({"uid": request["uid"], "allowed": true});
                match path.split('/').nth(1).unwrap() {
                    "allow" => {}
                    "hang" => std::future::pending().await,
                    "pair" => _ = pair.wait().await,
                    "stranger" => response["uid"] = "other".into(),
                    "warn" => response["warnings"] = json!(["mind the gap"]),
                    "note" => response["auditAnnotations"] = json!({"key": "value"}),
                    "deny" => {
                        response["allowed"] = false.into();
                        response["status"] = json!({"code": 403, "message": "no"});
                    }
                    _ => {
                        let patch = patch(&path, request).to_string();
                        response["patch"] = BASE64_STANDARD.encode(patch).into();
                        response["patchType"] = "JSONPatch".into();
                    }
                }
                let review = json!({"apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response});
                Response::new(Full::from(review.to_string()))
            }
        });
        Self {
            backend,
            authority: BASE64_STANDARD.encode(authority),
            calls,
        }
    }

    /// A webhook at `path` for all operations on `resources`, with further members from `settings`.
    fn webhook(&self, path: &str, resources: &[&str], settings: Value) -> Value {
        let mut webhook = json!({
            "name": format!("{}.example.com", path.replace('/', "-")),
            "clientConfig": {
                "url": format!("https://127.0.0.1:{}/{path}", self.backend.port()),
                "caBundle": self.authority,
            },
            "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": resources}],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        });
        for (member, value) in settings.as_object().unwrap() {
            webhook[member] = value.clone();
        }
        webhook
    }

    /// The calls since the last look.
    fn take(&self) -> Vec<(String, Value)> {
        std::mem::take(&mut self.calls.lock().unwrap())
    }

    fn take_paths(&self) -> Vec<String> {
        self.take().into_iter().map(|(path, _)| path).collect()
    }

    #[track_caller]
    fn take_one(&self) -> Value {
        let mut calls = self.take();
        assert_eq!(calls.len(), 1, "{calls:#?}");
        calls.remove(0).1
    }
}

/// Creates or replaces the configuration `test`.
async fn configure(client: &Client, kind: &str, webhooks: &[Value]) {
    let configuration = json!({"metadata": {"name": "test"}, "webhooks": webhooks});
    client.delete(&format!("{kind}/test")).await;
    client.post(kind, &configuration).await.expect(201);
}

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

#[tokio::test]
async fn configuration_applies_at_once_on_every_member() {
    let (leader, follower) = leader_and_follower().await;
    let hooks = Hooks::named("hook.default.svc", |_, _| json!([])).await;
    expose(&leader.admin(), "hook", hooks.backend.port()).await;
    let service = json!({"namespace": "default", "name": "hook", "path": "/deny"});
    let config = json!({"clientConfig": {"service": service, "caBundle": hooks.authority}});
    let webhook = hooks.webhook("deny", &["configmaps"], config);
    configure(&leader.admin(), VALIDATING, &[webhook]).await;
    let refused = follower.admin().post(MAPS, &named("a")).await.expect(403);
    assert_eq!(
        refused["message"],
        r#"admission webhook "deny.example.com" denied the request: no"#
    );

    let patch =
        json!([{"op": "replace", "path": "/webhooks/0/rules/0/operations", "value": ["UPDATE"]}]);
    let path = format!("{VALIDATING}/test");
    leader
        .admin()
        .patch(&path, "json", &patch)
        .await
        .expect(200);
    follower.admin().post(MAPS, &named("a")).await.expect(201);
}

#[tokio::test]
async fn failure_policy_decides_after_a_failed_call() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let client = server.admin();
    let mut untrusted = hooks.webhook("allow", &["configmaps"], json!({}));
    untrusted["clientConfig"]["caBundle"] =
        BASE64_STANDARD.encode(Secured::named("other").1).into();
    for (kind, mut webhook, expected) in [
        (VALIDATING, untrusted, "invalid peer certificate"),
        (
            MUTATING,
            hooks.webhook("stranger", &["configmaps"], json!({})),
            "expected response.uid",
        ),
        (
            VALIDATING,
            hooks.webhook("hang", &["configmaps"], json!({"timeoutSeconds": 1})),
            "/hang?timeout=1s\": context deadline exceeded",
        ),
    ] {
        let map = json!({"metadata": {"generateName": "a"}});
        configure(&client, kind, &[webhook.clone()]).await;
        let failed = client.post(MAPS, &map).await.expect(500);
        let message = failed["message"].as_str().unwrap();
        assert!(message.starts_with("Internal error occurred: failed calling webhook \""));
        assert!(message.contains(expected), "{message}");
        webhook["failurePolicy"] = "Ignore".into();
        configure(&client, kind, &[webhook]).await;
        client.post(MAPS, &map).await.expect(201);
    }
}

#[tokio::test]
async fn validating_webhooks_run_in_parallel_and_may_warn() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let client = server.admin();
    let beta = json!({"admissionReviewVersions": ["v9", "v1beta1", "v1"]});
    // Each of the pair answers only when the other has been called, and only v1beta1 allows a wrong uid.
    let mut webhooks = ["pair/a", "pair/b", "warn", "stranger"]
        .map(|path| hooks.webhook(path, &["configmaps"], beta.clone()))
        .to_vec();
    for (name, code) in [("a", 201), ("b", 403)] {
        configure(&client, VALIDATING, &webhooks).await;
        let response = client.post(MAPS, &named(name)).await;
        assert_eq!(response.header(WARNING), "299 - \"mind the gap\"");
        response.expect(code);
        webhooks.push(hooks.webhook("deny", &["configmaps"], json!({})));
    }
}

#[tokio::test]
async fn webhooks_cannot_guard_their_own_configurations() {
    let (server, hooks) = (Server::start().await, Hooks::start().await);
    let client = server.admin();
    let everything = [hooks.webhook("deny", &["*/*"], json!({}))];
    for kind in [MUTATING, VALIDATING] {
        configure(&client, kind, &everything).await;
    }
    for kind in [MUTATING, VALIDATING] {
        client.post(MAPS, &named("a")).await.expect(403);
        client.delete(kind).await.expect(200);
    }
    client.post(MAPS, &named("a")).await.expect(201);
    assert_eq!(hooks.take().len(), 2);
}

#[tokio::test]
async fn audit_log_has_patches_only_where_it_has_bodies() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("audit.log");
    let hooks =
        Hooks::patching(|_, _| json!([{"op": "add", "path": "/data", "value": {"k": "dg=="}}]));
    let (server, hooks) = (audited(&log).await, hooks.await);
    let client = server.admin();
    let webhooks = ["patch", "note", "stranger"]
        .map(|path| hooks.webhook(path, &["*"], json!({"failurePolicy": "Ignore"})));
    configure(&client, MUTATING, &webhooks).await;
    for (path, has_bodies) in [(MAPS, true), ("/api/v1/namespaces/default/secrets", false)] {
        let response = client.post(path, &named("a")).await;
        let event = events_of(&log, &response).await.pop().unwrap();
        let note = |prefix: &str, index: u8| {
            event["annotations"][format!("{prefix}.webhook.admission.k8s.io/round_0_index_{index}")]
                .as_str()
        };
        assert!(note("mutation", 0).unwrap().contains(r#""mutated":true"#));
        assert_eq!(note("patch", 0).is_some(), has_bodies);
        assert_eq!(
            note("failed-open.mutation", 2),
            Some("stranger.example.com")
        );
        assert_eq!(event["annotations"]["note.example.com/key"], "value");
    }
}
