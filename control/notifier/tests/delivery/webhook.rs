use fairlead_api::notifier::{Notifier, TEST};
use fairlead_objects::{Object, ObjectName, annotate};
use fairlead_views::doctor::Severity::Warning;
use fairlead_writer::Grace;
use http_body_util::BodyExt;
use k8s_openapi::api::core::v1::Event;
use serde_json::{Value, from_value, json};
use testkit::{Call, Deadline, Listener, Server, reply};

use crate::Member;

fn listen() -> (Server<Call>, String) {
    let server = Listener::loopback().serve_calls();
    let url = format!("{}/hidden-path", server.url());
    (server, url)
}

/// Answers one request with `status` and the request's own head, and returns that head and the body.
async fn respond(server: &Server<Call>, status: u16) -> (String, Value) {
    let call = server.next().await;
    let (head, body) = call.request.into_parts();
    let head = format!("{} {} {:?}", head.method, head.uri, head.headers);
    let body = body.collect().await.unwrap().to_bytes();
    call.reply.send(reply(status, head.clone())).unwrap();
    (head, serde_json::from_slice(&body).unwrap())
}

fn names(body: &Value) -> [Vec<&str>; 3] {
    ["raised", "resolved", "events"].map(|list| {
        let items = body[list].as_array().unwrap().iter();
        items
            .map(|it| it["subject"]["name"].as_str().unwrap())
            .collect()
    })
}

async fn warn_of(member: &Member, pod: &str) {
    let event = json!({
        "metadata": {"namespace": "shop", "name": pod}, "type": "Warning", "reason": "BackOff",
        "involvedObject": {"kind": "Pod", "namespace": "shop", "name": pod},
    });
    member
        .writer
        .create::<Event>(from_value(event).unwrap())
        .await
        .unwrap();
}

#[tokio::test]
async fn refusal_is_retried_and_shows_no_secret() {
    let member = Member::start().await;
    let ((server, url), (_mute, mute_url)) = (listen(), listen());
    let key = |name: &str| json!({"namespace": "shop", "name": name, "key": "value"});
    let spec = json!({"findings": {}, "groupWaitSeconds": 0, "webhook": {"urlFrom": key("url")}, "bearerToken": key("token")});
    member.notifier("ops", spec).await;
    member
        .notifier(
            "mute",
            json!({"findings": {}, "groupWaitSeconds": 0, "webhook": {"url": mute_url}}),
        )
        .await;
    member.find(&["a"], Warning);
    let status = member.status("ops", |it| !it.conditions.is_empty()).await;
    assert_eq!(
        status.last_error,
        "spec.webhook.urlFrom: the Secret shop/url does not exist"
    );

    member.secret("url", &format!("{url}\n")).await;
    member.secret("token", "hidden-token").await;
    let (head, _) = respond(&server, 503).await;
    assert!(
        head.starts_with("POST /hidden-path ") && head.contains("Bearer hidden-token"),
        "{head}"
    );
    let status = member.status("ops", |it| it.failed_attempts == 1).await;
    assert_eq!(status.conditions[0].status, "False");
    assert_eq!(
        status.last_error,
        "the receiver responded with 503 Service Unavailable"
    );
    assert!(!format!("{status:?}").contains("hidden"));

    assert_eq!(names(&respond(&server, 200).await.1)[0], ["a"]);
    let status = member.status("ops", |it| it.sent_messages == 1).await;
    assert_eq!(
        (&*status.conditions[0].status, status.open_findings),
        ("True", 1)
    );
    assert_eq!(member.status("mute", |_| true).await.sent_messages, 0);

    let name = ObjectName::cluster("ops");
    let ask = |notifier: &mut Notifier| annotate(notifier, TEST, "now");
    member.writer.update(&name, None, ask).await.unwrap();
    assert_eq!(respond(&server, 204).await.1["test"], "now");
    member.status("ops", |it| it.last_test == "now").await;
}

#[tokio::test]
async fn short_kind_selects_and_a_misspelt_one_is_named() {
    let member = Member::start().await;
    let (server, url) = listen();
    let events = json!({"kinds": ["po", "Deploymnet"]});
    let spec = json!({"events": events, "groupWaitSeconds": 0, "webhook": {"url": url}});
    member.notifier("ops", spec).await;
    let status = member.status("ops", |it| !it.conditions.is_empty()).await;
    let ready = &status.conditions[0];
    assert_eq!((&*ready.status, &*ready.reason), ("False", "UnknownKind"));
    assert!(ready.message.contains("Deploymnet"), "{ready:?}");
    warn_of(&member, "web").await;
    let (_, body) = respond(&server, 200).await;
    assert_eq!(names(&body)[2], ["web"]);
}

#[tokio::test]
async fn refusal_within_a_200_is_no_delivery() {
    check_refusal_within_a_200(r#"{"ok": false, "error": "hidden"}"#, "ok: false").await;
}

#[tokio::test]
async fn status_that_teams_wraps_in_a_200_is_no_delivery() {
    let body = "Webhook message delivery failed with error: hidden HTTP error 429 with hidden";
    check_refusal_within_a_200(body, "429 Too Many Requests").await;
}

async fn check_refusal_within_a_200(body: &'static str, words: &str) {
    let member = Member::start().await;
    let server = Listener::loopback().serve(move |_| reply(200, body));
    let webhook = json!({"url": server.url(), "format": "Slack"});
    let spec = json!({"findings": {}, "groupWaitSeconds": 0, "webhook": webhook});
    member.notifier("ops", spec).await;
    member.find(&["a"], Warning);
    let status = member.status("ops", |it| {
        it.conditions.iter().any(|ready| ready.status == "False")
    });
    let status = status.await;
    assert_eq!((status.sent_messages, status.left_out), (0, 0));
    let error = status.last_error;
    assert!(
        error.contains(words) && !error.contains("hidden"),
        "{error}"
    );
}

#[tokio::test]
async fn item_that_a_firewall_refuses_holds_up_no_other() {
    check_bad_item(403, "403 Forbidden").await;
}

#[tokio::test]
#[ignore = "cargo xtask test --long doctor"]
async fn item_that_always_causes_an_error_holds_up_no_other() {
    check_bad_item(500, "500 Internal Server Error").await;
}

/// The receiver answers with `code` to every request that names one pod.
async fn check_bad_item(code: u16, words: &str) {
    let member = Member::start().await;
    let (heard, bodies) = std::sync::mpsc::channel();
    let server = Listener::loopback().serve(move |request| {
        let body = String::from_utf8_lossy(request.body()).into_owned();
        if body.contains("etc-passwd") {
            return reply(code, "");
        }
        heard.send(body).unwrap();
        reply(200, "")
    });
    member.find(&["etc-passwd", "web"], Warning);
    for (name, format) in [("chat", "Discord"), ("am", "Alertmanager")] {
        let webhook = json!({"url": server.url(), "format": format});
        let spec = json!({"findings": {}, "groupWaitSeconds": 0, "webhook": webhook});
        member.notifier(name, spec).await;
    }
    let status = member.status("am", |it| it.sent_messages > 0).await;
    assert_eq!(
        status.conditions[0].message,
        format!("the receiver responded with {words} to 1 of 2 alerts")
    );
    let status = member.status("chat", |it| it.left_out == 1).await;
    assert_eq!(status.conditions[0].status, "True");
    let heard = String::from_iter(bodies.try_iter());
    for part in [r#""name":"web""#, "Pod shop/web", "left out: 1."] {
        assert!(heard.contains(part), "{part}: {heard}");
    }
}

#[tokio::test]
async fn new_leader_sends_just_what_the_old_one_missed() {
    let mut member = Member::start().await;
    let (server, url) = listen();
    warn_of(&member, "before").await;
    member
        .notifier(
            "ops",
            json!({"findings": {}, "events": {}, "groupWaitSeconds": 0, "webhook": {"url": url}}),
        )
        .await;
    member.status("ops", |it| !it.conditions.is_empty()).await;
    member.find(&["a", "b"], Warning);
    assert_eq!(
        names(&respond(&server, 200).await.1),
        [vec!["a", "b"], vec![], vec![]]
    );
    warn_of(&member, "first").await;
    assert_eq!(
        names(&respond(&server, 200).await.1),
        [vec![], vec![], vec!["first"]]
    );
    member.status("ops", |it| it.sent_messages == 2).await;

    member.resign().await;
    member.find(&["a"], Warning);
    warn_of(&member, "between").await;
    member.lead();
    assert_eq!(
        names(&respond(&server, 200).await.1),
        [vec![], vec!["b"], vec!["between"]]
    );

    let records = || member.writer.store().snapshot().count("/notifier/", None);
    assert_eq!(records(), 1);
    let name = ObjectName::cluster("ops");
    member
        .writer
        .delete(Notifier::resource(), &name, None, Grace::Immediate)
        .await
        .unwrap();
    Deadline::seconds(60)
        .until_async("the record's removal", async || records() == 0)
        .await
        .unwrap();
}
