//! Changes to requests and responses, and the proxy's own responses.

use std::{collections::BTreeSet, io::Write as _};

use fairlead_proto_proxy::{
    Affinity, Filters, Header, HeaderChanges, Mirror, PathChange, Redirect, Rewrite, Route,
    Settings, Target, path_change::Change,
};
use flate2::write::GzDecoder;
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use tokio::sync::mpsc;

use crate::harness::*;

pub(crate) fn filtered(change: impl FnOnce(&mut Filters)) -> Route {
    let mut route = route("web");
    change(route.filters.get_or_insert_default());
    route
}

fn setting(name: &str, value: &str) -> Option<HeaderChanges> {
    let (name, value) = (name.into(), value.into());
    Some(HeaderChanges {
        set: vec![Header { name, value }],
        ..HeaderChanges::default()
    })
}

fn mirror(upstream: &str, numerator: u32) -> Mirror {
    Mirror {
        upstream: upstream.into(),
        numerator,
        denominator: 1,
    }
}

#[tokio::test]
async fn targets_filters_follow_the_routes() {
    let pod = Pod::start("a").await;
    let mut route = filtered(|filters| {
        filters.request_headers = setting("level", "route");
        filters.response_headers = setting("route", "yes");
        filters.rewrite = Some(Rewrite {
            hostname: "inner".into(),
            path: Some(PathChange {
                change: Some(Change::Prefix("/v2".into())),
            }),
        });
    });
    route.targets[0].filters = Some(Filters {
        request_headers: setting("level", "target"),
        response_headers: setting("pod", "hidden"),
        ..Filters::default()
    });
    let proxy = Proxy::with([item("route", route), item("web", upstream(&[&pod]))]).await;
    for mut client in [proxy.http1().await, proxy.http2().await] {
        let response = client.get("/cart?q").await;
        for (name, expected) in [
            ("target", "/v2/cart?q"),
            ("got-host", "inner"),
            ("got-x-forwarded-host", "shop.example"),
            ("got-level", "target"),
            ("route", "yes"),
            ("pod", "hidden"),
        ] {
            assert_eq!(response.header(name), expected, "{name}");
        }
    }
}

#[tokio::test]
async fn redirect_needs_no_target_and_gets_the_headers() {
    let mut route = filtered(|filters| {
        filters.response_headers = setting("route", "yes");
        filters.redirect = Some(Redirect {
            status: 307,
            port: 8080,
            ..Redirect::default()
        });
    });
    route.targets.clear();
    let response = Proxy::with([item("route", route)]).await.get("/a?b").await;
    assert_eq!((response.status, response.header("route")), (307, "yes"));
    assert_eq!(response.header("location"), "http://shop.example:8080/a?b");
}

#[tokio::test]
async fn own_errors_are_text_or_grpc_statuses() {
    let mut proxy = Proxy::with([item("empty", upstream(&[]))]).await;
    let response = proxy.get("/").await;
    assert_eq!(
        response.body,
        "404 Not Found: no route matches this host and path\n"
    );
    let fixed = Route {
        status: 403,
        grpc: true,
        ..route("empty")
    };
    let routes = [
        None,
        Some(route("unknown")),
        Some(route("empty")),
        Some(fixed),
    ];
    let responses = [(404, "12"), (500, "14"), (503, "14"), (403, "7")];
    for (route, (status, code)) in routes.into_iter().zip(responses) {
        proxy.put(route.map(|route| item("route", route))).await;
        assert_eq!(proxy.get("/").await.status, status);
        let call = request(
            "POST",
            "/",
            &[("content-type", "application/grpc")],
            full(""),
        );
        let response = proxy.http2().await.send(call).await;
        assert_eq!(
            (response.status, response.header("grpc-status")),
            (200, code)
        );
    }
    let traffic = proxy.traffic().await;
    let closed = proxy.get("/").await;
    assert_eq!(closed.body, "403 Forbidden: this path is closed\n");
    assert_eq!(traffic.unmatched, 3);
    assert_eq!(traffic.routes[0].statuses, [0, 0, 0, 2, 4]);
}

#[tokio::test]
async fn mirrors_get_the_request_with_its_body() {
    let (seen, mut copies) = mpsc::unbounded_channel();
    let watcher = Pod::raw("watcher", move |mut stream| {
        let seen = seen.clone();
        async move {
            let copy = read_until(&mut stream, "the end").await;
            write(&mut stream, "HTTP/1.1 500 No\r\nConnection: close\r\n\r\n").await;
            seen.send(copy).unwrap();
        }
    });
    let (watcher, pod, unused) = (watcher.await, Pod::start("a").await, Pod::start("b").await);
    let route = filtered(|filters| {
        filters.request_headers = setting("level", "route");
        filters.mirrors = vec![
            mirror("watcher", 1),
            mirror("unused", 0),
            mirror("watcher", 1),
        ];
    });
    let proxy = Proxy::with([
        item("route", route),
        item("web", upstream(&[&pod])),
        item("watcher", upstream(&[&watcher])),
        item("unused", upstream(&[&unused])),
    ])
    .await;
    let request = request("PUT", "/collect?q", &[], full("to the end"));
    let response = proxy.http1().await.send(request).await;
    assert_eq!(
        (response.status, &response.body[..]),
        (200, &b"to the end"[..])
    );
    for _ in 0..2 {
        let copy = in_time(copies.recv()).await.unwrap();
        assert!(copy.starts_with("PUT /collect?q HTTP/1.1\r\n"), "{copy}");
        assert!(copy.contains("level: route\r\n") && copy.ends_with("\r\n\r\nto the end"));
    }
    assert_eq!(unused.connections(), 0);
}

#[tokio::test]
async fn mirror_that_does_not_read_delays_nothing() {
    let stuck = Pod::raw("stuck", |stream| async move {
        let _held = stream;
        std::future::pending().await
    });
    let (stuck, pod, dead) = (stuck.await, Pod::start("a").await, Pod::dead("dead"));
    let route = filtered(|f| f.mirrors = ["stuck", "dead", "unknown"].map(|m| mirror(m, 1)).into());
    let proxy = Proxy::with([
        item("route", route),
        item("web", upstream(&[&pod])),
        item("stuck", upstream(&[&stuck])),
        item("dead", upstream(&[&dead])),
    ])
    .await;
    // More than the mirrors' backlog and the sockets' buffers.
    let bytes = 48 << 20;
    let request = request("PUT", "/collect", &[], full(vec![0; bytes]));
    assert_eq!(proxy.http1().await.send(request).await.body.len(), bytes);
}

#[tokio::test]
async fn cookie_keeps_a_client_with_its_target_and_pod() {
    let [a, b, c] = [
        Pod::start("a").await,
        Pod::start("b").await,
        Pod::start("c").await,
    ];
    let mut route = route("web");
    route.targets.push(Target {
        upstream: "canary".into(),
        ..route.targets[0].clone()
    });
    route.affinity = Some(Affinity {
        cookie: "pin".into(),
        max_age_seconds: 60,
        same_site: "Lax".into(),
        domain: "shop.test".into(),
        path: String::new(),
    });
    let mut proxy = Proxy::with([
        item("route", route),
        item("web", upstream(&[&a, &b])),
        item("canary", upstream(&[&c])),
    ])
    .await;
    let mut client = proxy.http1().await;
    let mut cookies = BTreeSet::new();
    until(async || {
        let response = client.get("/").await;
        let (cookie, attributes) = response.header("set-cookie").split_once("; ").unwrap();
        assert_eq!(
            attributes,
            "Path=/; HttpOnly; Domain=shop.test; Max-Age=60; SameSite=Lax"
        );
        cookies.insert((response.header("pod").to_owned(), cookie.to_owned()));
        cookies.len() == 3
    })
    .await;
    let again = |cookie: &str| request("GET", "/", &[("cookie", cookie)], full(""));
    for (pod, cookie) in cookies.iter().cycle().take(24) {
        let response = client.send(again(cookie)).await;
        assert_eq!(
            (response.header("pod"), response.header("set-cookie")),
            (&**pod, "")
        );
    }

    proxy.put([item("web", upstream(&[&b]))]).await;
    let [of_a, of_b, _] = Vec::from_iter(cookies).try_into().unwrap();
    let response = client.send(again(&of_a.1)).await;
    assert_eq!(response.header("pod"), "b");
    assert!(response.header("set-cookie").starts_with(&of_b.1));
}

/// Its responses have the content type `kind`.
async fn compressing(kind: &str, pod: &Pod) -> Proxy {
    let settings = Settings {
        compresses: true,
        ..Settings::default()
    };
    let route = filtered(|filters| filters.response_headers = setting("content-type", kind));
    let upstream = item("web", upstream(&[pod]));
    Proxy::with([item("settings", settings), item("route", route), upstream]).await
}

#[tokio::test]
async fn only_long_text_is_compressed_and_only_if_accepted() {
    let pod = Pod::start("a").await;
    let mut proxy = compressing("text/plain", &pod).await;
    for (kind, bytes, accepted, is_compressed) in [
        ("text/html; charset=utf-8", 5000, "br, GZIP;q=0.5", true),
        ("image/svg+xml", 5000, "gzip", true),
        ("text/html", 5000, "br, gzip;q=0", false),
        ("text/html", 100, "gzip", false),
        ("text/event-stream", 5000, "gzip", false),
        ("image/png", 5000, "gzip", false),
    ] {
        let route = filtered(|filters| filters.response_headers = setting("content-type", kind));
        proxy.put([item("route", route)]).await;
        let headers = [("accept-encoding", accepted)];
        let request = request("GET", &format!("/bytes/{bytes}"), &headers, full(""));
        let response = proxy.http1().await.send(request).await;
        let mut body = response.body.to_vec();
        assert_eq!(
            response.header("content-encoding") == "gzip",
            is_compressed,
            "{kind}"
        );
        if is_compressed {
            assert_eq!(response.header("vary"), "Accept-Encoding");
            let mut decoder = GzDecoder::new(Vec::new());
            decoder.write_all(&body).unwrap();
            body = decoder.finish().unwrap();
        }
        assert_eq!(body, vec![b'x'; bytes]);
    }
}

#[tokio::test]
async fn compression_does_not_hold_a_stream_back() {
    let pod = Pod::start("a").await;
    let proxy = compressing("application/json", &pod).await;
    let (sender, body) = streamed();
    sender.send(Frame::data("first".into())).unwrap();
    let request = request("POST", "/", &[("accept-encoding", "gzip")], body);
    let mut response = proxy.http2().await.begin(request).await.unwrap();
    let mut decoder = GzDecoder::new(Vec::new());
    while decoder.get_ref() != b"first" {
        let frame = in_time(response.body_mut().frame()).await.unwrap().unwrap();
        decoder.write_all(frame.data_ref().unwrap()).unwrap();
        decoder.flush().unwrap();
    }
    drop(sender);
    decoder
        .write_all(&WholeResponse::read(response).await.body)
        .unwrap();
    assert_eq!(decoder.finish().unwrap(), b"first");
}
