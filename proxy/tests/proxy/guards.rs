//! The checks that a request must pass before it reaches a pod.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use fairlead_proto_proxy::{
    BasicAuthentication, Challenge, Cors, Filters, ForwardAuthentication, Guards, Item, Match,
    RateLimit, Route, Settings, r#match::Path,
};
use futures::future::join_all;
use hyper::body::Frame;

use crate::{access_log, harness::*};

fn guarded(change: impl FnOnce(&mut Guards)) -> Route {
    let mut route = route("web");
    change(route.guards.get_or_insert_default());
    route
}

async fn proxy_with(route: Route, pod: &Pod) -> Proxy {
    Proxy::with([item("route", route), item("web", upstream(&[pod]))]).await
}

async fn get(proxy: &Proxy, path: &str, headers: &[(&str, &str)]) -> WholeResponse {
    let request = request("GET", path, headers, full(""));
    proxy.http1().await.send(request).await
}

fn trust_the_loopback() -> Item {
    let settings = Settings {
        trusted_networks: vec!["127.0.0.0/8".into()],
        ..Settings::default()
    };
    item("settings", settings)
}

fn basic() -> Option<BasicAuthentication> {
    // The password is "open sesame".
    let user = "ali:$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy";
    Some(BasicAuthentication {
        realm: "shop".into(),
        users: vec![user.into()],
    })
}

#[tokio::test]
async fn only_a_trusted_peer_can_name_the_client() {
    let pod = Pod::start("a").await;
    let inner = guarded(|guards| guards.allowed_networks = vec!["10.0.0.0/8".into()]);
    let mut proxy = proxy_with(inner, &pod).await;
    let claims = [
        ("x-forwarded-for", "10.0.0.1"),
        ("x-forwarded-proto", "https"),
        ("ssl-client-verify", "SUCCESS"),
    ];
    assert_eq!(get(&proxy, "/", &claims).await.status, 403);
    assert_eq!(pod.connections(), 0);

    proxy.put([trust_the_loopback()]).await;
    let response = get(&proxy, "/", &claims).await;
    assert_eq!(response.header("got-x-real-ip"), "10.0.0.1");
    assert_eq!(response.header("got-x-forwarded-proto"), "https");

    proxy.remove(&["settings"]).await;
    proxy.put([item("route", route("web"))]).await;
    let response = get(&proxy, "/", &claims).await;
    assert!(response.header("got-x-forwarded-for").starts_with("127."));
    assert_eq!(response.header("got-x-forwarded-proto"), "http");
    assert_eq!(response.header("got-x-forwarded-host"), "shop.example");
    assert_eq!(response.header("got-ssl-client-verify"), "");
}

#[tokio::test]
async fn log_explains_a_redirect_that_would_loop() {
    let pod = Pod::start("a").await;
    let mut proxy = proxy_with(guarded(|guards| guards.https_port = 443), &pod).await;
    access_log::start_logging(&mut proxy).await;
    for (at, (scheme, is_explained)) in [("http", false), ("https", true)].into_iter().enumerate() {
        let response = get(&proxy, "/", &[("x-forwarded-proto", scheme)]).await;
        assert_eq!(response.status, 308);
        until(async || access_log::lines(&proxy).len() > at).await;
        let error = access_log::lines(&proxy)[at]["error"].to_string();
        assert_eq!(error.contains("trustedNetworks"), is_explained, "{error}");
    }
}

#[tokio::test]
async fn plain_request_goes_to_https_unless_it_is_a_challenge() {
    let pod = Pod::start("a").await;
    let mut proxy = proxy_with(guarded(|guards| guards.https_port = 443), &pod).await;
    let challenge = Challenge {
        hostname: "shop.example".into(),
        token: "t".into(),
        key_authorization: "t.key".into(),
        ..Challenge::default()
    };
    let elsewhere = Challenge {
        token: "u".into(),
        listener: "another".into(),
        ..challenge.clone()
    };
    (proxy.put([item("challenge", challenge), item("elsewhere", elsewhere)])).await;
    let https = [("x-forwarded-proto", "https")];
    let response = get(&proxy, "/a?b", &https).await;
    assert_eq!(response.status, 308);
    assert_eq!(response.header("location"), "https://shop.example/a?b");

    let path = "/.well-known/acme-challenge/t";
    assert_eq!(proxy.get(path).await.body, "t.key");
    assert_eq!(proxy.get("/.well-known/acme-challenge/u").await.status, 308);
    assert_eq!(get(&proxy, path, &[("host", "other")]).await.status, 308);
    proxy.put([trust_the_loopback()]).await;
    assert_eq!(get(&proxy, "/", &https).await.status, 200);
}

#[tokio::test]
async fn no_spelling_of_a_path_avoids_its_guard() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let mut admin = guarded(|guards| guards.basic = basic());
    admin.matches = vec![Match {
        path: Some(Path::Prefix("/admin".into())),
        ..Match::default()
    }];
    proxy.put([item("admin", admin)]).await;
    for mut client in [proxy.http1().await, proxy.http2().await] {
        for (path, status, target) in [
            ("//admin", 401, ""),
            ("/x/%2e%2e/%61dmin/", 401, ""),
            ("/admin%2Fx", 400, ""),
            ("/x/..%2Fadmin", 400, ""),
            ("/admin/..//%78/a%2fb?%2e/../", 200, "/x/a%2Fb?%2e/../"),
        ] {
            let response = client.get(path).await;
            assert_eq!(
                (response.status, response.header("target")),
                (status, target)
            );
        }
    }
}

#[tokio::test]
async fn rate_limit_outlasts_a_change_of_its_route() {
    let pod = Pod::start("a").await;
    let mut route = guarded(|guards| {
        guards.rate_limit = Some(RateLimit {
            per_minute: 1,
            burst_multiplier: 2,
            ..RateLimit::default()
        });
    });
    let mut proxy = proxy_with(route.clone(), &pod).await;
    for _ in 0..2 {
        assert_eq!(proxy.get("/").await.status, 200);
    }
    route.position = 1;
    proxy.put([item("route", route)]).await;
    let response = proxy.get("/").await;
    assert_eq!(response.status, 429);
    assert!((1..=60).contains(&response.header("retry-after").parse().unwrap()));
    assert_eq!(proxy.traffic().await.routes[0].statuses, [0, 2, 0, 1, 0]);
}

#[tokio::test]
async fn request_is_running_until_its_response_ends() {
    let pod = Pod::start("a").await;
    let route = guarded(|guards| guards.rate_limit.get_or_insert_default().concurrent = 1);
    let proxy = proxy_with(route, &pod).await;
    let (sender, body) = streamed();
    sender.send(Frame::data("a".into())).unwrap();
    let mut client = proxy.http2().await;
    let running = client.begin(request("POST", "/", &[], body)).await.unwrap();
    assert_eq!(proxy.get("/").await.status, 429);
    drop(sender);
    assert_eq!(WholeResponse::read(running).await.body, "a");
    until(async || proxy.get("/").await.status == 200).await;
}

#[tokio::test]
async fn websocket_is_running_until_it_closes() {
    let pod = Pod::start("a").await;
    let route = guarded(|guards| guards.rate_limit.get_or_insert_default().concurrent = 1);
    let proxy = proxy_with(route, &pod).await;
    let mut socket = websocket(&proxy).await;
    write(&mut socket, "ping").await;
    read_until(&mut socket, "ping").await;
    assert_eq!(proxy.get("/").await.status, 429);
    drop(socket);
    until(async || proxy.get("/").await.status == 200).await;
}

#[tokio::test]
async fn http2_upload_goes_on_after_an_early_response_up_to_a_limit() {
    let pod = Pod::raw("a", |mut stream| async move {
        read_until(&mut stream, "\r\n\r\n").await;
        write(&mut stream, "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n!").await;
        read_to_end(&mut stream).await;
    });
    let pod = pod.await;
    let proxy = proxy_with(guarded(|guards| guards.body_bytes_max = 3 << 20), &pod).await;
    let stream = proxy.connect(HTTP).await;
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    for (length, status, is_taken) in [
        (2 << 20, 200, true),
        (4 << 20, 413, true),
        (70 << 20, 413, false),
    ] {
        let head = http::Request::post("http://shop.example/").header("content-length", length);
        client = in_time(client.ready()).await.unwrap();
        let (response, mut upload) = client.send_request(head.body(()).unwrap(), false).unwrap();
        let mut response = in_time(response).await.unwrap();
        assert_eq!(response.status(), status);
        let mut left: usize = length;
        while left > 0 {
            let early = futures::FutureExt::now_or_never(response.body_mut().data());
            assert!(status != 200 || early.is_none(), "a success ends last");
            upload.reserve_capacity(left);
            let granted = in_time(std::future::poll_fn(|cx| upload.poll_capacity(cx))).await;
            let Some(Ok(bytes)) = granted else { break };
            let bytes = bytes.min(left);
            let data = bytes::Bytes::from(vec![0; bytes]);
            if upload.send_data(data, bytes == left).is_err() {
                break;
            }
            left -= bytes;
        }
        assert_eq!(left == 0, is_taken, "{left} of {length} bytes are left");
        if status == 200 {
            let data = in_time(response.body_mut().data()).await;
            assert_eq!(data.unwrap().unwrap(), "!");
        }
    }
}

#[tokio::test]
async fn large_body_gets_413_with_or_without_a_length() {
    let pod = Pod::start("a").await;
    let proxy = proxy_with(guarded(|guards| guards.body_bytes_max = 4), &pod).await;
    for (text, status) in [("1234", 200), ("12345", 413)] {
        let (sender, unknown) = streamed();
        for byte in text.bytes() {
            sender.send(Frame::data(vec![byte].into())).unwrap();
        }
        drop(sender);
        for body in [full(text), unknown] {
            let request = request("POST", "/collect", &[], body);
            assert_eq!(proxy.http2().await.send(request).await.status, status);
        }
    }
}

#[tokio::test]
async fn password_admits_a_request_but_does_not_reach_the_pod() {
    let pod = Pod::start("a").await;
    let proxy = proxy_with(guarded(|guards| guards.basic = basic()), &pod).await;
    let log_in = async |credentials: &str| {
        let value = format!("Basic {}", STANDARD.encode(credentials));
        get(&proxy, "/", &[("authorization", &value)]).await
    };
    let response = proxy.get("/").await;
    assert_eq!(response.status, 401);
    assert_eq!(response.header("www-authenticate"), "Basic realm=\"shop\"");
    for response in join_all((0..8).map(|_| log_in("ali:open sesame"))).await {
        assert_eq!(
            (response.status, response.header("got-authorization")),
            (200, "")
        );
    }
    for wrong in ["ali:open barley", "cassim:open sesame"] {
        assert_eq!(log_in(wrong).await.status, 401);
    }
}

#[tokio::test]
async fn preflight_needs_no_password_and_a_refusal_is_readable() {
    let pod = Pod::start("a").await;
    let mut route = guarded(|guards| guards.basic = basic());
    route.filters = Some(Filters {
        cors: Some(Cors {
            origins: vec!["https://app".into()],
            methods: vec!["PUT".into()],
            ..Cors::default()
        }),
        ..Filters::default()
    });
    let proxy = proxy_with(route, &pod).await;
    let headers = [
        ("origin", "https://app"),
        ("access-control-request-method", "PUT"),
    ];
    for (method, status, methods) in [("OPTIONS", 204, "PUT"), ("PUT", 401, "")] {
        let request = request(method, "/", &headers, full(""));
        let response = proxy.http1().await.send(request).await;
        assert_eq!(response.status, status);
        assert_eq!(
            response.header("access-control-allow-origin"),
            "https://app"
        );
        assert_eq!(response.header("access-control-allow-methods"), methods);
    }
    assert_eq!(pod.connections(), 0);
}

#[tokio::test]
async fn authentication_server_decides() {
    let (pod, server) = (Pod::start("a").await, Pod::start("login").await);
    let asking = |sign_in: &str| {
        guarded(|guards| {
            guards.forward = Some(ForwardAuthentication {
                upstream: "login".into(),
                host: "login.example".into(),
                // The request's path is thus the server's response.
                path: "/status$request_uri".into(),
                response_headers: vec!["got-x-original-url".into(), "x-user".into()],
                sign_in: sign_in.into(),
                ..ForwardAuthentication::default()
            });
        })
    };
    let mut proxy = proxy_with(asking(""), &pod).await;
    assert_eq!(proxy.get("/200").await.status, 500);
    proxy.put([item("login", upstream(&[&server]))]).await;
    for (path, status, from) in [
        ("/401", 401, "login"),
        ("/403", 403, "login"),
        ("/302", 500, ""),
        ("/404", 500, ""),
    ] {
        let response = proxy.get(path).await;
        assert_eq!((response.status, response.header("pod")), (status, from));
    }
    assert_eq!(pod.connections(), 0);

    let request = request("POST", "/204", &[("x-user", "root")], full("body"));
    let response = proxy.http1().await.send(request).await;
    assert_eq!(
        (response.header("pod"), &response.body[..]),
        ("a", &b"body"[..])
    );
    let url = response.header("got-got-x-original-url");
    assert_eq!(
        (url, response.header("got-x-user")),
        ("http://shop.example/204", "")
    );

    proxy.put([item("route", asking("https://$host/in"))]).await;
    let response = proxy.get("/401").await;
    let location = "https://shop.example/in?rd=http%3A%2F%2Fshop.example%2F401";
    assert_eq!(
        (response.status, response.header("location")),
        (302, location)
    );
}
