//! HTTP/1, HTTP/2 and upgrades, in both directions.

use bytes::Bytes;
use fairlead_proto_proxy::{Listener, Settings, Upstream};
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::Frame;

use crate::harness::*;

/// Calls `check` with a client of each version, before a pod of each version.
async fn with_all_versions(mut check: impl AsyncFnMut(&mut Client, &str)) {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    for (http2, version) in [(false, "HTTP/1.1"), (true, "HTTP/2.0")] {
        let web = Upstream {
            http2,
            ..upstream(&[&pod])
        };
        proxy.put([item("web", web)]).await;
        check(&mut proxy.http1().await, version).await;
        check(&mut proxy.http2().await, version).await;
    }
}

#[tokio::test]
async fn requests_pass_between_all_versions() {
    let large: Bytes = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    with_all_versions(async |client, version| {
        let response = client.get("/a?b=c").await;
        let seen = ["version", "target"].map(|name| response.header(name));
        assert_eq!((response.status, seen), (200, [version, "/a?b=c"]));
        let host = [response.header("got-host"), response.header("authority")];
        assert_eq!(host.concat(), "shop.example");
        let echoed = client.send(request("POST", "/", &[], full(large.clone())));
        assert!(echoed.await.body == large);
        let head = client
            .send(request("HEAD", "/bytes/7", &[], full("")))
            .await;
        assert_eq!((head.header("content-length"), head.body.len()), ("7", 0));
        assert_eq!(client.get("/status/204").await.status, 204);
        assert_eq!(client.get("/bytes/1000000").await.body.len(), 1_000_000);
    })
    .await;
}

#[tokio::test]
async fn bodies_stream_both_ways_and_end_with_trailers() {
    with_all_versions(async |client, _| {
        let (frames, body) = streamed();
        let headers = [("te", "trailers"), ("trailer", "grpc-status")];
        let response = client.begin(request("POST", "/", &headers, body)).await;
        let (head, mut body) = response.unwrap().into_parts();
        assert_eq!(head.headers["got-te"], "trailers");
        for text in ["ping", "pong"] {
            frames.send(Frame::data(text.into())).unwrap();
            let frame = in_time(body.frame()).await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), text);
        }
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 5.into())]);
        frames.send(Frame::trailers(trailers.clone())).unwrap();
        drop(frames);
        let rest = WholeResponse::read(http::Response::from_parts(head, body)).await;
        assert_eq!(rest.trailers, Some(trailers));
    })
    .await;
}

#[tokio::test]
async fn own_response_to_head_has_no_body() {
    let proxy = Proxy::with([]).await;
    for mut client in [proxy.http1().await, proxy.http2().await] {
        let response = client.send(request("HEAD", "/", &[], full(""))).await;
        assert_eq!((response.status, response.body.len()), (404, 0));
    }
}

#[tokio::test]
async fn connections_to_a_pod_are_kept() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut client = proxy.http1().await;
    for path in ["/", "/bytes/10", "/bytes/300000", "/status/304", "/"] {
        assert_eq!(client.get(path).await.header("pod"), "a");
    }
    assert_eq!(pod.connections(), 1);
}

#[tokio::test]
async fn pipelined_and_old_requests_are_answered_in_order() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let responses = proxy.exchange(
        "POST /collect HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n1!\r\n0\r\n\r\n\
         GET /collect HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n2!\r\n0\r\n\r\n\
         POST http://b/collect HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n3!\r\n\
         GET /bytes/2 HTTP/1.0\r\n\r\n",
    );
    let responses = responses.await;
    let bodies = responses.split("\r\n\r\n").skip(1).map(|rest| &rest[..2]);
    assert_eq!(bodies.collect::<String>(), "1!2!3!xx", "{responses}");
    assert!(responses.contains("got-host: b\r\n"), "{responses}");
}

#[tokio::test]
async fn hop_by_hop_headers_stay_and_cookies_are_joined() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let headers = [
        ("connection", "upgrade, secret, x-forwarded-for"),
        ("upgrade", "h2c"),
        ("secret", "1"),
    ];
    let mut client = proxy.http1().await;
    let response = client.send(request("GET", "/", &headers, full(""))).await;
    let seen = ["got-connection", "got-upgrade", "got-secret"].map(|name| response.header(name));
    assert_eq!((response.status, seen), (200, [""; 3]));
    assert_ne!(response.header("got-x-forwarded-for"), "");

    let cookies = request(
        "GET",
        "/",
        &[("cookie", "a=1"), ("cookie", "b=2")],
        full(""),
    );
    let response = proxy.http2().await.send(cookies).await;
    assert_eq!(response.header("got-cookie"), "a=1; b=2");
}

#[tokio::test]
async fn continue_comes_only_if_the_body_is_wanted() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let head =
        "PUT /collect HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n";
    let mut stream = proxy.connect(HTTP).await;
    write(&mut stream, head).await;
    let interim = read_until(&mut stream, "\r\n\r\n").await;
    assert_eq!(interim, "HTTP/1.1 100 Continue\r\n\r\n");
    write(&mut stream, "!!").await;
    assert!(
        read_until(&mut stream, "!!")
            .await
            .starts_with("HTTP/1.1 200")
    );

    proxy.put([item("web", upstream(&[]))]).await;
    write(&mut stream, head).await;
    assert!(
        read_until(&mut stream, "\r\n")
            .await
            .starts_with("HTTP/1.1 503")
    );
}

#[tokio::test]
async fn websocket_uses_http1_and_outlasts_its_route() {
    let pod = Pod::start("a").await;
    let web = Upstream {
        http2: true,
        ..upstream(&[&pod])
    };
    let mut proxy = Proxy::with([item("route", route("web")), item("web", web)]).await;
    let mut socket = websocket(&proxy).await;
    assert_eq!(proxy.traffic().await.endpoints[0].active, 1);
    proxy.remove(&["route", "web"]).await;
    let long = "x".repeat(50_000) + "!";
    write(&mut socket, &long).await;
    assert!(read_until(&mut socket, "!").await == long);
    drop(socket);
    until(async || proxy.traffic().await.open_connections == 0).await;
}

#[tokio::test]
async fn websocket_that_its_pod_resets_ends_in_order_with_the_pods_last_words() {
    let pod = Pod::raw("a", |mut stream| async move {
        read_until(&mut stream, "\r\n\r\n").await;
        let head = "HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
        write(&mut stream, head).await;
        // The rest stays unread, so the close is a reset.
        read_until(&mut stream, "x").await;
        write(&mut stream, "too long").await;
    })
    .await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut socket = websocket(&proxy).await;
    write(&mut socket, vec![b'x'; 32 << 20]).await;
    assert_eq!(read_to_end(&mut socket).await, "too long");
}

#[tokio::test]
async fn proxy_protocol_is_believed_only_from_trusted_networks() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let plain = "GET / HTTP/1.0\r\nHost: a\r\n\r\n";
    let proxied = format!("PROXY TCP4 192.0.2.7 192.0.2.1 5 80\r\n{plain}");
    for (network, accepts_proxy_protocol, expected) in [
        ("10.0.0.0/8", true, " 400 "),
        ("127.0.0.0/8", false, " 400 "),
        ("127.0.0.0/8", true, "got-x-forwarded-for: 192.0.2.7\r\n"),
    ] {
        let settings = Settings {
            trusted_networks: vec![network.to_owned()],
            accepts_proxy_protocol,
            ..Settings::default()
        };
        proxy.put([item("settings", settings)]).await;
        let response = proxy.exchange(&proxied).await;
        assert!(response.contains(expected), "{network}: {response}");
        assert!(proxy.exchange(plain).await.contains(" 200 "));
    }
}

#[tokio::test]
async fn proxied_port_443_means_https_if_the_listener_heeds_it() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let settings = Settings {
        trusted_networks: vec!["127.0.0.0/8".to_owned()],
        accepts_proxy_protocol: true,
        ..Settings::default()
    };
    proxy.put([item("settings", settings)]).await;
    for (heeds_proxied_port, port, https_port, expected) in [
        (true, 443, 443, "got-x-forwarded-proto: https\r\n"),
        (true, 443, 443, "got-x-forwarded-port: 443\r\n"),
        (true, 80, 443, " 308 "),
        (true, 1234, 0, "got-x-forwarded-port: 1234\r\n"),
        (true, 0, 0, "got-x-forwarded-port: 80\r\n"),
        (false, 443, 443, " 308 "),
        (false, 1234, 0, "got-x-forwarded-port: 80\r\n"),
    ] {
        let http = Listener {
            heeds_proxied_port,
            ..listener(HTTP)
        };
        let mut route = route("web");
        route.guards.get_or_insert_default().https_port = https_port;
        proxy.put([item("http", http), item("route", route)]).await;
        let header = format!("PROXY TCP4 192.0.2.7 192.0.2.1 5 {port}\r\n");
        let response = proxy
            .exchange(header + "GET / HTTP/1.0\r\nHost: a\r\n\r\n")
            .await;
        assert!(response.contains(expected), "{port}: {response}");
    }
}

#[tokio::test]
async fn listener_can_drop_the_chain_that_a_client_may_have_forged() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let settings = Settings {
        trusted_networks: vec!["127.0.0.0/8".to_owned()],
        ..Settings::default()
    };
    proxy.put([item("settings", settings)]).await;
    let sent = "GET / HTTP/1.0\r\nHost: a\r\nX-Forwarded-For: 10.0.0.1, 192.0.2.7\r\n\r\n";
    for (drops_forwarded_chain, expected) in [
        (false, "got-x-forwarded-for: 10.0.0.1, 192.0.2.7, 127."),
        (true, "got-x-forwarded-for: 192.0.2.7\r\n"),
    ] {
        let http = Listener {
            drops_forwarded_chain,
            ..listener(HTTP)
        };
        proxy.put([item("http", http)]).await;
        let response = proxy.exchange(sent).await;
        assert!(response.contains(expected), "{response}");
    }
}

#[tokio::test]
async fn last_response_is_whole_before_the_connection_ends() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    for bytes in [0, 100, 1_000_000] {
        let last = format!("GET /bytes/{bytes} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
        let response = proxy.exchange(last).await;
        assert_eq!(response.split_once("\r\n\r\n").unwrap().1.len(), bytes);
    }
}

#[tokio::test]
async fn busy_thread_sends_every_response_whole_and_in_order() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::start(&["--threads=1"]).await;
    let web = [item("route", route("web")), item("web", upstream(&[&pod]))];
    proxy.put(plain_door().into_iter().chain(web)).await;
    let mut waiting = proxy.connect(HTTP).await;
    write(&mut waiting, "GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until(async || pod.connections() == 1).await;

    let lengths = [0, 100, 3_000, 5_000, 10, 1_000_000, 10, 20];
    let get = |bytes| format!("GET /bytes/{bytes} HTTP/1.1\r\nHost: a\r\n\r\n");
    for last in ["HTTP/1.0", "HTTP/1.1\r\nHost: a\r\nConnection: close"] {
        let requests = lengths.map(get).concat() + &format!("GET /bytes/7 {last}\r\n\r\n");
        let responses = proxy.exchange(requests).await;
        let bodies = responses.split("\r\n\r\n").skip(1);
        let got = bodies.map(|rest| rest.bytes().take_while(|&byte| byte == b'x').count());
        assert_eq!(Vec::from_iter(got), [&lengths[..], &[7]].concat());
    }
    let mut socket = websocket(&proxy).await;
    write(&mut socket, "ping!").await;
    assert_eq!(read_until(&mut socket, "!").await, "ping!");
}
