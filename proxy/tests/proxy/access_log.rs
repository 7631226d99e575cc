//! The lines of the access log.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, fchown},
};

use fairlead_proto_proxy::{Origin, Route, Settings};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};

use crate::harness::*;

pub(crate) fn lines(proxy: &Proxy) -> Vec<Value> {
    let text = fs::read_to_string(proxy.folder.path().join("access.log")).unwrap();
    let whole = text.split_inclusive('\n').filter(|l| l.ends_with('\n'));
    whole.map(|l| serde_json::from_str(l).unwrap()).collect()
}

pub(crate) async fn start_logging(proxy: &mut Proxy) {
    let settings = Settings {
        logs_requests: true,
        ..Settings::default()
    };
    proxy.put([item("settings", settings)]).await;
}

#[tokio::test]
async fn line_describes_its_request_and_keeps_text_as_text() {
    let pod = Pod::start("web-1").await;
    let origin = Some(Origin {
        kind: "Ingress".into(),
        namespace: "shop".into(),
        name: "web".into(),
        rule: "/".into(),
    });
    let route = item(
        "route",
        Route {
            origin,
            ..route("web")
        },
    );
    let mut proxy = Proxy::with([route, item("web", upstream(&[&pod]))]).await;
    proxy.get("/before-logging").await;
    start_logging(&mut proxy).await;
    let agent = "\",\"status\":1,\"x\":\t\"\\";
    let request = request("GET", "/bytes/7?secret", &[("user-agent", agent)], full(""));
    proxy.http1().await.send(request).await;
    until(async || !lines(&proxy).is_empty()).await;

    let [mut line] = lines(&proxy).try_into().unwrap();
    let mut take = |key| line.as_object_mut().unwrap().remove(key).unwrap();
    take("time")
        .as_str()
        .unwrap()
        .parse::<jiff::Timestamp>()
        .unwrap();
    assert!(take("client").as_str().unwrap().starts_with("127."));
    assert!(take("durationMs").as_f64().unwrap() > 0.0);
    let expected = json!({
        "protocol": "HTTP/1.1", "method": "GET", "scheme": "http", "host": "shop.example",
        "path": "/bytes/7", "userAgent": agent,
        "kind": "Ingress", "namespace": "shop", "name": "web", "rule": "/",
        "upstream": "web", "endpoint": "web-1", "attempts": 1, "status": 200, "bytes": 7,
    });
    assert_eq!(line, expected);
}

#[tokio::test]
async fn client_that_leaves_is_logged_and_counted() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    start_logging(&mut proxy).await;
    for (earlier, connection) in ["keep-alive", "close"].into_iter().enumerate() {
        let mut stream = proxy.connect(HTTP).await;
        let head = format!("GET /hang HTTP/1.1\r\nHost: a\r\nConnection: {connection}\r\n\r\n");
        write(&mut stream, head).await;
        until(async || pod.connections() > earlier).await;
        drop(stream);
        until(async || lines(&proxy).len() > earlier).await;
        assert_eq!(lines(&proxy)[earlier]["status"], 499);
    }
    assert_eq!(proxy.traffic().await.routes[0].statuses, [0, 0, 0, 2, 0]);
}

#[tokio::test]
async fn last_lines_are_written_before_the_process_ends() {
    let mut proxy = Proxy::with([]).await;
    start_logging(&mut proxy).await;
    let head = request("HEAD", "/", &[], full(""));
    proxy.http1().await.send(head).await;
    proxy.stop().await;
    in_time(proxy.process.wait()).await.unwrap();
    assert_eq!(
        lines(&proxy)[0]["error"],
        "no route matches this host and path"
    );
    assert_eq!(lines(&proxy)[0].get("bodyError"), None);
}

#[tokio::test]
async fn last_lines_survive_sigterm() {
    let mut proxy = Proxy::with([]).await;
    start_logging(&mut proxy).await;
    let mut client = proxy.http1().await;
    for _ in 0..20 {
        client.get("/").await;
    }
    let id = proxy.process.id().unwrap().cast_signed();
    kill(Pid::from_raw(id), Signal::SIGTERM).unwrap();
    in_time(proxy.process.wait()).await.unwrap();
    assert_eq!(lines(&proxy).len(), 20);
}

#[tokio::test]
async fn lines_go_to_the_new_file_after_a_rename() {
    let pod = Pod::start("web-1").await;
    let mut proxy =
        Proxy::with([item("route", route("web")), item("web", upstream(&[&pod]))]).await;
    start_logging(&mut proxy).await;
    proxy.get("/old").await;
    until(async || !lines(&proxy).is_empty()).await;

    // As logrotate does with `create`.
    let log = proxy.folder.path().join("access.log");
    let old = fs::metadata(&log).unwrap();
    fs::rename(&log, log.with_added_extension("1")).unwrap();
    let new = fs::File::create_new(&log).unwrap();
    new.set_permissions(old.permissions()).unwrap();
    fchown(new, Some(old.uid()), Some(old.gid())).unwrap();
    proxy.get("/new").await;
    until(async || !lines(&proxy).is_empty()).await;
    assert_eq!(lines(&proxy)[0]["path"], "/new");
}
