//! `exec`, `attach` and `portforward`. The tests act as the node.

use fairlead_stream::{
    Stream,
    pod::{Input, Output},
};
use http_body_util::BodyExt;
use hyper::upgrade::{self, Upgraded};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::{
    console::{Browser, SESSION, link_of},
    fixture::{Server, TIMEOUT},
    members::{bound_pod, leader_and_follower},
    objects::pod,
};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// The key is the example of RFC 6455 §1.3.
const WEBSOCKET: &[(&str, &str)] = &[
    ("connection", "Upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ("sec-websocket-version", "13"),
    ("sec-websocket-protocol", "v4.channel.k8s.io"),
];
const TARGETS: [&str; 3] = [
    "exec?command=a&stdout=1",
    "attach?stdout=1",
    "portforward?ports=80",
];

async fn connect(server: &Server, target: &str) -> TokioIo<Upgraded> {
    let path = format!("{PODS}/p/{target}");
    let response = server.admin().request("GET", &path, WEBSOCKET, "").await;
    assert_eq!(response.status(), 101);
    assert_eq!(
        response.headers()["sec-websocket-accept"],
        "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
    );
    TokioIo::new(upgrade::on(response).await.unwrap())
}

async fn read_to_end(mut connection: TokioIo<Upgraded>) -> String {
    let mut bytes = Vec::new();
    timeout(TIMEOUT, connection.read_to_end(&mut bytes))
        .await
        .unwrap()
        .unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}

#[tokio::test]
async fn exec_through_a_follower_reaches_the_node() {
    let (leader, follower) = leader_and_follower().await;
    bound_pod(&leader.admin()).await;
    let (near, mut node) = Stream::pair();
    *leader.nodes.live.lock().unwrap() = Some(near);
    let target = "exec?command=a+b&command=&stdin=1&stdout=1&stderr=1&tty=1";
    let mut client = connect(&follower, target).await;
    client.write_all(b"\x82\x83\0\0\0\0\0in").await.unwrap();
    let input = timeout(TIMEOUT, Input::recv(&mut node.receiver)).await;
    assert_eq!(input.unwrap(), Ok(Some(Input::Stdin("in".into()))));
    for output in [Output::Stdout("out".into()), Output::Exit(0)] {
        output.send(&node.sender).await.unwrap();
    }
    let text = read_to_end(client).await;
    assert!(
        text.contains("\x01out") && text.contains("Success"),
        "{text}"
    );

    let (name, kind, request) = leader.nodes.asked.lock().unwrap().remove(0);
    assert_eq!((name.as_str(), kind.as_str()), ("node-1", "exec"));
    assert_eq!([&request["namespace"], &request["pod"]], ["default", "p"]);
    assert!(request["uid"].is_string());
    assert_eq!(request["command"], json!(["a b", ""]));
    assert_eq!(
        request["stdio"],
        json!({"stdin": true, "stdout": true, "stderr": false, "tty": true})
    );
}

#[tokio::test]
async fn sign_out_ends_shells_and_logs_on_every_member() {
    let (leader, follower) = leader_and_follower().await;
    bound_pod(&leader.admin()).await;
    let browser = Browser::sign_in(&leader, &link_of(&leader.admin()).await).await;
    // The node keeps its ends open, so only the sign-out can end the streams.
    let (mut shells, mut logs, mut node_ends) = (Vec::new(), Vec::new(), Vec::new());
    for server in [&leader, &follower] {
        let (client, proof) = (server.stranger(), browser.for_socket(server));
        let mut headers = Vec::from_iter(proof.iter().map(|(name, value)| (*name, value.as_str())));

        let (near, node) = Stream::pair();
        *leader.nodes.live.lock().unwrap() = Some(near);
        let path = format!("{PODS}/p/log?follow=true");
        let log = client.request("GET", &path, &headers, "").await;
        assert_eq!(log.status(), 200);
        logs.push(log.into_body());
        node_ends.push(node);

        let (near, mut node) = Stream::pair();
        *leader.nodes.live.lock().unwrap() = Some(near);
        headers.extend_from_slice(WEBSOCKET);
        let path = format!("{PODS}/p/exec?command=a&stdin=1");
        let response = client.request("GET", &path, &headers, "").await;
        assert_eq!(response.status(), 101);
        let mut shell = TokioIo::new(upgrade::on(response).await.unwrap());
        shell.write_all(b"\x82\x83\0\0\0\0\0in").await.unwrap();
        let input = timeout(TIMEOUT, Input::recv(&mut node.receiver)).await;
        assert_eq!(input.unwrap(), Ok(Some(Input::Stdin("in".into()))));
        shells.push(shell);
        node_ends.push(node);
    }

    browser.send(&leader, "DELETE", SESSION).await.expect(200);
    for mut shell in shells {
        let mut rest = Vec::new();
        let ended = timeout(TIMEOUT, shell.read_to_end(&mut rest)).await;
        assert!(ended.is_ok(), "a shell outlives the session");
    }
    for log in logs {
        let ended = timeout(TIMEOUT, log.collect()).await;
        assert!(ended.expect("a log ends with the session").is_err());
    }
}

#[tokio::test]
async fn log_is_sent_over_websocket_through_a_follower() {
    let (leader, follower) = leader_and_follower().await;
    bound_pod(&leader.admin()).await;
    for protocol in [Some(("sec-websocket-protocol", "binary.k8s.io")), None] {
        *leader.nodes.pieces.lock().unwrap() = vec![Ok("alive\n".into())];
        let headers = [&WEBSOCKET[..4], protocol.as_slice()].concat();
        let (client, path) = (follower.admin(), format!("{PODS}/p/log"));
        let response = client.request("GET", &path, &headers, "").await;
        let agreed = response.headers().get("sec-websocket-protocol");
        assert_eq!(agreed.is_some(), protocol.is_some());
        let mut connection = TokioIo::new(upgrade::on(response).await.unwrap());
        let mut frames = [0; 14];
        let read = timeout(TIMEOUT, connection.read_exact(&mut frames)).await;
        read.unwrap().unwrap();
        assert_eq!(&frames, b"\x82\0\x82\x06alive\n\x88\x02\x03\xe8");
    }
}

#[tokio::test]
async fn refusal_of_an_agent_reaches_the_client() {
    let server = Server::start().await;
    bound_pod(&server.admin()).await;
    let reason = "the container has ended";
    for target in TARGETS {
        *server.nodes.pieces.lock().unwrap() = vec![Err(reason.to_owned())];
        let text = read_to_end(connect(&server, target).await).await;
        assert!(text.contains(reason), "{target}: {text}");
    }
}

#[tokio::test]
async fn get_needs_the_verb_create() {
    let server = Server::start().await;
    for target in TARGETS {
        for watch in [false, true] {
            let path = format!("{PODS}/p/{target}&watch={watch}");
            let response = server.client("jane", None).get(&path).await;
            assert_eq!(response.code, 403);
            assert!(
                response.text.contains("cannot create resource"),
                "{}",
                response.text
            );
        }
    }
}

#[tokio::test]
async fn bad_requests_never_reach_the_node() {
    let server = Server::start().await;
    let client = server.admin();
    bound_pod(&client).await;
    client.post(PODS, &pod("unbound")).await.expect(201);
    for (target, code, message) in [
        ("none/attach?stdout=1", 404, "not found"),
        ("unbound/portforward", 400, "does not have a host assigned"),
        ("p/exec?stdout=1", 400, "at least 1 command"),
        ("p/exec?command=a", 400, "at least 1 of stdin"),
        ("p/attach?container=x", 400, "container x is not valid"),
        ("p/attach?tty=maybe", 400, "parameter tty"),
        ("p/portforward", 400, "from 1 to 128 ports"),
        ("p/portforward?ports=80,0", 400, "from 1 to 65535"),
    ] {
        let response = client
            .send("GET", &format!("{PODS}/{target}"), WEBSOCKET, "")
            .await;
        assert_eq!(response.code, code, "{target}");
        assert!(response.text.contains(message), "{}", response.text);
    }
    for target in TARGETS {
        let path = format!("{PODS}/p/{target}");
        assert_eq!(
            client.get(&path).await.expect(400)["message"],
            "Upgrade request required"
        );
        client.delete(&path).await.expect(405);
    }
    assert!(server.nodes.asked.lock().unwrap().is_empty());
}
