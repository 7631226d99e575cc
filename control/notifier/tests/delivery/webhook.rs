use fairlead_api::notifier::{Notifier, TEST};
use fairlead_objects::{Grace, Object, ObjectName, annotate};
use fairlead_views::doctor::Severity::Warning;
use k8s_openapi::api::core::v1::Event;
use serde_json::{Value, from_value, json};
use testbed::Deadline;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use crate::Member;

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hidden-path", listener.local_addr().unwrap());
    (listener, url)
}

/// Answers one request with `status` and the request's own head, and returns that head and the body.
async fn answer(listener: &TcpListener, status: u16) -> (String, Value) {
    let mut socket = BufReader::new(listener.accept().await.unwrap().0);
    let mut head = String::new();
    while socket.read_line(&mut head).await.unwrap() > 2 {}
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap().parse().unwrap()];
    socket.read_exact(&mut body).await.unwrap();
    let reply = format!(
        "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{head}",
        head.len()
    );
    socket.write_all(reply.as_bytes()).await.unwrap();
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
    let ((listener, url), (_mute, mute_url)) = (listen().await, listen().await);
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
    let (head, _) = answer(&listener, 503).await;
    assert!(
        head.starts_with("POST /hidden-path ") && head.contains("Bearer hidden-token"),
        "{head}"
    );
    let status = member.status("ops", |it| it.failed_attempts == 1).await;
    assert_eq!(status.conditions[0].status, "False");
    assert_eq!(
        status.last_error,
        "the receiver answered 503 Service Unavailable"
    );
    assert!(!format!("{status:?}").contains("hidden"));

    assert_eq!(names(&answer(&listener, 200).await.1)[0], ["a"]);
    let status = member.status("ops", |it| it.sent_messages == 1).await;
    assert_eq!(
        (&*status.conditions[0].status, status.open_findings),
        ("True", 1)
    );
    assert_eq!(member.status("mute", |_| true).await.sent_messages, 0);

    let name = ObjectName::cluster("ops");
    let ask = |notifier: &mut Notifier| annotate(notifier, TEST, "now");
    member.writer.update(&name, None, ask).await.unwrap();
    assert_eq!(answer(&listener, 204).await.1["test"], "now");
    member.status("ops", |it| it.last_test == "now").await;
}

#[tokio::test]
async fn new_leader_sends_just_what_the_old_one_missed() {
    let mut member = Member::start().await;
    let (listener, url) = listen().await;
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
        names(&answer(&listener, 200).await.1),
        [vec!["a", "b"], vec![], vec![]]
    );
    warn_of(&member, "first").await;
    assert_eq!(
        names(&answer(&listener, 200).await.1),
        [vec![], vec![], vec!["first"]]
    );
    member.status("ops", |it| it.sent_messages == 2).await;

    member.resign().await;
    member.find(&["a"], Warning);
    warn_of(&member, "between").await;
    member.lead();
    assert_eq!(
        names(&answer(&listener, 200).await.1),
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
