//! Searches of logs on scripted nodes.

use bytes::Bytes;
use fairlead_stream::Stream;
use fairlead_views::logs::{Decoder, Item, Line};
use jiff::Timestamp;
use serde_json::json;

use crate::{
    audit::{audited, events_of},
    fixture::{ApiResponse, Server},
    members::leader_and_follower,
    objects::pod,
    rbac::grant,
};

const LOGS: &str = "/fairlead/v1/namespaces/default/logs";

/// A node's reply, with a line at each of these seconds.
fn reply(pods: usize, seconds: &[i64]) -> Bytes {
    let mut bytes = Vec::new();
    let containers = ["c".to_owned()].into();
    Item::Found { pods, containers }.encode(&mut bytes);
    for second in seconds {
        let time = Timestamp::from_second(*second).unwrap();
        Item::Line(Line {
            time,
            ..Line::default()
        })
        .encode(&mut bytes);
    }
    bytes.into()
}

/// The first node that is asked sends `first`, and the second one `second`.
async fn script(server: &Server, first: Bytes, second: Result<Bytes, &str>) {
    let (near, far) = Stream::pair();
    far.sender.send(first).await.unwrap();
    far.sender.finish();
    *server.nodes.live.lock().unwrap() = Some(near);
    *server.nodes.pieces.lock().unwrap() = vec![second.map_err(str::to_owned)];
}

fn shown(response: &ApiResponse) -> String {
    let items = Decoder::default().decode(response.text.as_bytes()).unwrap();
    let words = items.into_iter().map(|item| match item {
        Item::Line(line) => format!("{}@{}", line.time.as_second(), line.node),
        Item::Warning { message, .. } => format!("({message})"),
        other => format!("{other:?}"),
    });
    Vec::from_iter(words).join(" ")
}

#[tokio::test]
async fn any_member_merges_lines_and_names_a_failed_node() {
    let (leader, follower) = leader_and_follower().await;
    let node = json!({"metadata": {"name": "node-2"}});
    leader
        .admin()
        .post("/api/v1/nodes", &node)
        .await
        .expect(201);
    for (query, second, expected) in [
        (
            "",
            Ok(reply(1, &[2, 3])),
            "1@node-1 2@node-2 3@node-2 4@node-1 End",
        ),
        ("tail=2", Ok(reply(1, &[2, 3])), "3@node-2 4@node-1 End"),
        ("limit=2", Ok(reply(1, &[2, 3])), "1@node-1 2@node-2 End"),
        (
            "",
            Err("too old"),
            "(node node-2: its lines are missing: too old) 1@node-1 4@node-1 End",
        ),
    ] {
        script(&leader, reply(1, &[1, 4]), second).await;
        let response = follower
            .admin()
            .get(&format!("{LOGS}/deploy/web?{query}"))
            .await;
        assert_eq!(shown(&response), expected);
    }
    let namespace = leader
        .admin()
        .get("/api/v1/namespaces/default")
        .await
        .expect(200);
    let (_, _, search) = leader.nodes.asked.lock().unwrap().remove(0);
    assert_eq!(search["namespaceUid"], namespace["metadata"]["uid"]);
    assert_eq!(search["target"], json!(["Deployment", "web"]));
}

#[tokio::test]
async fn search_is_authorised_and_audited_as_pods_log() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let server = audited(&log).await;
    let rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]});
    let mut named = rule.clone();
    named["resourceNames"] = json!(["web"]);
    grant(&server, "all", rule).await;
    grant(&server, "one", named).await;
    for (user, below, code) in [
        ("all", "", 200),
        ("all", "/deployment/web", 200),
        ("one", "/pod/web", 200),
        ("one", "/pod/db", 403),
        ("one", "/deployment/web", 403),
        ("one", "", 403),
        ("none", "/pod/web", 403),
    ] {
        script(&server, reply(1, &[]), Err("unasked")).await;
        let response = server
            .client(user, None)
            .get(&format!("{LOGS}{below}"))
            .await;
        assert_eq!(response.code, code, "{user} {below}: {}", response.text);
        let event = events_of(&log, &response).await.pop().unwrap();
        let object = &event["objectRef"];
        assert_eq!(
            [
                &object["resource"],
                &object["subresource"],
                &object["namespace"]
            ],
            ["pods", "log", "default"]
        );
    }
}

#[tokio::test]
async fn typo_gets_a_helpful_error() {
    let server = Server::start().await;
    let client = server.admin();
    client
        .post("/api/v1/namespaces/default/pods", &pod("web"))
        .await
        .expect(201);
    for (path, pods, code, expected) in [
        ("default/logs/pod/wbe", 0, 404, "did you mean pod/web?"),
        ("default/logs/job/web", 0, 404, "did you mean pod/web?"),
        ("default/logs/pdo/web", 0, 400, "use one of pod, "),
        ("default/logs/svc/web", 0, 404, "by their labels"),
        ("default/logs/pod/web?container=d", 1, 400, "they have: c"),
        ("default/logs?node=node-9", 1, 404, "no node \"node-9\""),
        ("defualt/logs", 1, 404, "no namespace \"defualt\""),
    ] {
        script(&server, reply(pods, &[]), Err("unasked")).await;
        let status = client
            .get(&format!("/fairlead/v1/namespaces/{path}"))
            .await
            .expect(code);
        assert!(
            status["message"].as_str().unwrap().contains(expected),
            "{status}"
        );
    }
    // The right to read logs reveals no names.
    let rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]});
    grant(&server, "one", rule).await;
    script(&server, reply(0, &[]), Err("unasked")).await;
    let response = server
        .client("one", None)
        .get(&format!("{LOGS}/pod/wbe"))
        .await;
    assert!(
        response.code == 404 && !response.text.contains("pod/web"),
        "{response:?}"
    );
}

#[tokio::test]
async fn follower_resumes_after_a_nodes_last_line() {
    let server = Server::start().await;
    script(&server, reply(1, &[1]), Ok(reply(1, &[1, 1, 2]))).await;
    let response = server.admin().get(&format!("{LOGS}?follow&limit=3")).await;
    let shown = shown(&response);
    assert!(
        shown.starts_with("1@node-1 (node node-1: ") && shown.ends_with(") 1@node-1 2@node-1 End"),
        "{shown}"
    );
    let (_, _, again) = server.nodes.asked.lock().unwrap().remove(1);
    assert_eq!(again["since"], "1970-01-01T00:00:01Z");
}
