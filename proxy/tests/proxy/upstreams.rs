//! Balancing, retries, ejection and time-outs.

use fairlead_proto_proxy::{Retry, Route, Timeouts, Upstream};
use http_body_util::BodyExt;
use hyper::body::Frame;
use tokio::sync::mpsc;

use crate::harness::*;

async fn attempts(proxy: &mut Proxy) -> u64 {
    let endpoints = proxy.traffic().await.endpoints;
    endpoints.iter().map(|endpoint| endpoint.requests).sum()
}

#[tokio::test]
async fn missing_backends_have_their_statuses() {
    let dead = Pod::dead("dead");
    let mut proxy = Proxy::with([item("route", route("web"))]).await;
    assert_eq!(proxy.get("/").await.status, 500);
    proxy.put([item("web", upstream(&[]))]).await;
    assert_eq!(proxy.get("/").await.status, 503);
    proxy.put([item("web", upstream(&[&dead]))]).await;
    assert_eq!(proxy.get("/").await.status, 502);
}

#[tokio::test]
async fn dead_pod_fails_no_request_and_is_ejected() {
    let (pod, dead) = (Pod::start("a").await, Pod::dead("dead"));
    let mut proxy = Proxy::before(&[&dead, &pod]).await;
    let mut client = proxy.http1().await;
    for _ in 0..60 {
        let response = client.send(request("POST", "/", &[], full("order"))).await;
        assert_eq!((response.status, &response.body[..]), (200, &b"order"[..]));
    }
    let [dead, alive] = &proxy.traffic().await.endpoints[..] else {
        panic!("both were tried");
    };
    assert!(dead.ejected && (3..10).contains(&dead.failures), "{dead:?}");
    assert_eq!((alive.requests, alive.failures, alive.active), (60, 0, 0));
}

#[tokio::test]
async fn busy_pod_is_avoided_until_its_client_leaves() {
    let (a, b) = (Pod::start("a").await, Pod::start("b").await);
    let mut proxy = Proxy::before(&[&a]).await;
    let mut waiting = proxy.connect(HTTP).await;
    write(&mut waiting, "GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until(async || a.connections() == 1).await;
    proxy.put([item("web", upstream(&[&a, &b]))]).await;
    let mut client = proxy.http1().await;
    for _ in 0..20 {
        assert_eq!(client.get("/").await.header("pod"), "b");
    }
    drop(waiting);
    until(async || client.get("/").await.header("pod") == "a").await;
}

#[tokio::test]
async fn removed_pod_gets_no_new_request_but_finishes_its_own() {
    let (a, b) = (Pod::start("a").await, Pod::start("b").await);
    let mut proxy = Proxy::before(&[]).await;
    for http2 in [false, true] {
        let only = |pod| {
            let web = upstream(&[pod]);
            [item("web", Upstream { http2, ..web })]
        };
        proxy.put(only(&a)).await;
        let mut client = proxy.http2().await;
        let (frames, body) = streamed();
        let running = client.begin(request("POST", "/", &[], body)).await.unwrap();
        assert_eq!(client.get("/").await.header("pod"), "a");
        proxy.put(only(&b)).await;
        assert_eq!(client.get("/").await.header("pod"), "b");
        frames.send(Frame::data("late".into())).unwrap();
        drop(frames);
        assert_eq!(WholeResponse::read(running).await.body, "late");
    }
}

#[tokio::test]
async fn http2_requests_share_connections_and_never_queue() {
    let pod = Pod::start("a").await;
    let grpc = Route {
        grpc: true,
        ..route("web")
    };
    let proxy = Proxy::with([item("route", grpc), item("web", upstream(&[&pod]))]).await;
    let mut streams = Vec::new();
    for _ in 0..3 {
        let mut client = proxy.http2().await;
        for _ in 0..80 {
            let (frames, body) = streamed();
            let response = client.begin(request("POST", "/", &[], body)).await.unwrap();
            assert_eq!(response.headers()["version"], "HTTP/2.0");
            streams.push((frames, response));
        }
    }
    // Each of the two threads has its own.
    assert!(
        (3..=4).contains(&pod.connections()),
        "{}",
        pod.connections()
    );
}

#[tokio::test]
async fn kept_connection_that_closes_is_retried_only_if_safe() {
    let pod = Pod::raw("a", |mut stream| async move {
        read_until(&mut stream, "\r\n\r\n").await;
        write(&mut stream, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
        read_until(&mut stream, "\r\n\r\n").await;
    });
    let pod = pod.await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let mut client = proxy.http1().await;
    for _ in 0..5 {
        assert_eq!(client.get("/").await.status, 200);
    }
    assert_eq!(proxy.traffic().await.endpoints[0].failures, 0);
    // On a slow machine a POST finds the kept connection too old, and the next one meets the close.
    until(async || {
        let earlier = attempts(&mut proxy).await;
        let status = client
            .send(request("POST", "/", &[], full("")))
            .await
            .status;
        assert_eq!(attempts(&mut proxy).await, earlier + 1);
        status == 502
    })
    .await;
}

#[tokio::test]
async fn policy_repeats_a_small_body_after_a_listed_status() {
    let (bodies, mut seen) = mpsc::unbounded_channel();
    let pod = Pod::raw("a", move |mut stream| {
        let bodies = bodies.clone();
        async move {
            read_until(&mut stream, "\r\n\r\n").await;
            bodies.send(read_until(&mut stream, "!").await).unwrap();
            write(
                &mut stream,
                "HTTP/1.1 503 No\r\nConnection: close\r\n\r\nbusy",
            )
            .await;
        }
    });
    let pod = pod.await;
    let retrying = Route {
        retry: Some(Retry {
            attempts: 2,
            statuses: vec![503],
            backoff_ms: 1,
            within_ms: 0,
        }),
        ..route("web")
    };
    let proxy = Proxy::with([item("route", retrying), item("web", upstream(&[&pod]))]).await;
    let large = "x".repeat(70_000) + "!";
    for (method, body, times) in [("PUT", "ab!", 3), ("POST", "ab!", 1), ("PUT", &large, 1)] {
        let sent = request(method, "/", &[], full(body.to_owned()));
        let response = proxy.http1().await.send(sent).await;
        assert_eq!((response.status, &response.body[..]), (503, &b"busy"[..]));
        let seen: Vec<_> = std::iter::from_fn(|| seen.try_recv().ok()).collect();
        assert!(seen == vec![body; times], "{method}: {}", seen.len());
    }
}

#[tokio::test]
async fn silence_ends_a_request_with_the_culprits_status() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let timed = |idle_ms, request_ms, attempt_ms| Route {
        timeouts: Some(Timeouts {
            connect_ms: 0,
            idle_ms,
            request_ms,
            attempt_ms,
        }),
        ..route("web")
    };
    for route in [timed(0, 50, 0), timed(0, 0, 50), timed(50, 0, 0)] {
        proxy.put([item("route", route)]).await;
        assert_eq!(proxy.get("/hang").await.status, 504);
    }
    assert_eq!(attempts(&mut proxy).await, 3);
    let unfinished = "PUT /collect HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nab";
    let mut stream = proxy.connect(HTTP).await;
    write(&mut stream, unfinished).await;
    assert!(read_until(&mut stream, "\r\n").await.contains(" 408 "));

    // On a slow machine the head itself may be late.
    until(async || {
        let (_frames, body) = streamed();
        let mut client = proxy.http1().await;
        let response = client.begin(request("POST", "/", &[], body)).await.unwrap();
        response.status() == 200 && in_time(response.collect()).await.is_err()
    })
    .await;
}

#[tokio::test]
async fn broken_response_never_looks_complete() {
    for (sent, expected) in [
        ("nonsense\r\n\r\n", Some(502)),
        (
            "HTTP/1.1 101 Go\r\nConnection: upgrade\r\nUpgrade: a\r\n\r\n",
            Some(502),
        ),
        ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nab", None),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n",
            None,
        ),
        (
            "HTTP/1.1 103 Soon\r\n\r\nHTTP/1.0 201 OK\r\n\r\nab",
            Some(201),
        ),
    ] {
        let pod = Pod::raw("a", move |mut stream| async move {
            read_until(&mut stream, "\r\n\r\n").await;
            write(&mut stream, sent).await;
        });
        let pod = pod.await;
        let proxy = Proxy::before(&[&pod]).await;
        for mut client in [proxy.http1().await, proxy.http2().await] {
            let whole = async {
                let response = client
                    .begin(request("GET", "/", &[], full("")))
                    .await
                    .ok()?;
                let status = response.status().as_u16();
                response.collect().await.ok().map(|_| status)
            };
            assert_eq!(in_time(whole).await, expected, "{sent}");
        }
    }
}

#[tokio::test]
async fn bytes_after_a_response_reach_no_other_client() {
    let pod = Pod::raw("a", |mut stream| async move {
        let response = |body| format!("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n{body}");
        read_until(&mut stream, "\r\n\r\n").await;
        write(&mut stream, response("a") + &response("b")).await;
        read_to_end(&mut stream).await;
    });
    let pod = pod.await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut client = proxy.http1().await;
    for _ in 0..3 {
        assert_eq!(client.get("/").await.body, "a");
    }
    assert_eq!(pod.connections(), 3);
}

#[tokio::test]
async fn response_before_the_bodys_end_passes_and_ends_the_pods_connection() {
    let (ends, mut ended) = mpsc::unbounded_channel();
    let pod = Pod::raw("a", move |mut stream| {
        let ends = ends.clone();
        async move {
            read_until(&mut stream, "\r\n\r\n").await;
            write(&mut stream, "HTTP/1.1 413 No\r\nContent-Length: 0\r\n\r\n").await;
            ends.send(read_to_end(&mut stream).await).unwrap();
        }
    });
    let pod = pod.await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut stream = proxy.connect(HTTP).await;
    let unfinished = "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n";
    write(&mut stream, unfinished).await;
    assert_eq!(read_until(&mut stream, "\r\n").await, "HTTP/1.1 413 No\r\n");
    assert_eq!(in_time(ended.recv()).await.unwrap(), "");
}
