//! The filters for applications that expect nginx or Traefik before them.

use bytes::Bytes;
use fairlead_proto_proxy::{
    Cors, ForwardAuthentication, Header, HeaderChanges, Match, Route, Substitution, r#match::Path,
};
use hyper::body::Frame;

use crate::{access_log, filters::filtered, harness::*};

async fn serving(route: Route) -> (Pod, Proxy) {
    let pod = Pod::start("a").await;
    let proxy = Proxy::with([item("route", route), item("web", upstream(&[&pod]))]).await;
    (pod, proxy)
}

fn templates(fields: &[(&str, &str)]) -> Option<HeaderChanges> {
    let field = |&(name, value): &(&str, &str)| Header {
        name: name.into(),
        value: value.into(),
    };
    Some(HeaderChanges {
        templates: fields.iter().map(field).collect(),
        ..HeaderChanges::default()
    })
}

#[tokio::test]
async fn body_of_unknown_length_arrives_whole_and_with_its_length() {
    let mut route = filtered(|filters| filters.collects_body = true);
    route.guards.get_or_insert_default().body_bytes_max = 1_000_000;
    let (_pod, proxy) = serving(route).await;
    for mut client in [proxy.http1().await, proxy.http2().await] {
        for length in [0, 6, 65_536, 65_537, 1_000_000, 1_000_001] {
            let text = String::from_iter(('a'..='w').cycle().take(length));
            let (frames, body) = streamed();
            for piece in text.as_bytes().chunks(70_001) {
                frames
                    .send(Frame::data(Bytes::copy_from_slice(piece)))
                    .unwrap();
            }
            drop(frames);
            let response = client.send(request("PUT", "/collect", &[], body)).await;
            if length > 1_000_000 {
                assert_eq!(response.status, 413);
            } else {
                assert_eq!(response.header("got-content-length"), length.to_string());
                assert!(response.body == text, "{length}");
            }
        }
    }
}

#[tokio::test]
async fn grpc_stream_is_not_collected() {
    let (_pod, proxy) = serving(filtered(|filters| filters.collects_body = true)).await;
    let (_still_open, body) = streamed();
    let call = request("POST", "/", &[("content-type", "application/grpc")], body);
    let response = in_time(proxy.http2().await.begin(call)).await.unwrap();
    assert_eq!(response.headers()["pod"], "a");
}

#[tokio::test]
async fn log_explains_grpc_that_reaches_a_pod_over_http1() {
    let (_pod, mut proxy) = serving(route("web")).await;
    access_log::start_logging(&mut proxy).await;
    let call = request(
        "POST",
        "/",
        &[("content-type", "application/grpc")],
        full(""),
    );
    proxy.http2().await.send(call).await;
    until(async || !access_log::lines(&proxy).is_empty()).await;
    let error = access_log::lines(&proxy)[0]["error"].to_string();
    assert!(error.contains("backend-protocol: GRPC"), "{error}");
}

#[tokio::test]
async fn path_stays_as_sent_unless_it_could_pass_a_guard() {
    let open = filtered(|filters| filters.keeps_path = true);
    let (_pod, mut proxy) = serving(open.clone()).await;
    let below = |prefix: &str, status| Route {
        matches: vec![Match {
            path: Some(Path::Prefix(prefix.into())),
            ..Match::default()
        }],
        status,
        ..open.clone()
    };
    proxy
        .put([
            item("closed", below("/admin", 403)),
            item("hole", below("/admin/public", 0)),
        ])
        .await;
    for path in [
        "/bucket//key?a",
        "/resize/https://a.example/b",
        "/a%7Eb",
        "/@a%2fb",
        "//a/b",
    ] {
        assert_eq!(proxy.get(path).await.header("target"), path);
    }
    for (sent, tidied) in [
        ("/admin/../a", "/a"),
        ("/admin/%2e%2e/a", "/a"),
        ("/admin//public", "/admin/public"),
        ("/admin/%70ublic", "/admin/public"),
        ("/%61dmin//public", "/admin/public"),
        ("//host/admin", "/host/admin"),
    ] {
        assert_eq!(proxy.get(sent).await.header("target"), tidied);
    }
    assert_eq!(proxy.get("//%61dmin").await.status, 403);
}

#[tokio::test]
async fn templates_cannot_multiply_a_long_header() {
    let fourfold = || templates(&[("a", "$http_x$http_x"), ("b", "$http_x$http_x")]);
    for route in [
        filtered(|filters| filters.request_headers = fourfold()),
        filtered(|filters| filters.response_headers = fourfold()),
    ] {
        let (_pod, proxy) = serving(route).await;
        for (length, status) in [(1000, 200), (8193, 431)] {
            let value = "x".repeat(length);
            let asked = request("GET", "/", &[("x", value.as_str())], full(""));
            assert_eq!(proxy.http1().await.send(asked).await.status, status);
        }
    }
}

#[tokio::test]
async fn headers_follow_from_the_request_and_cannot_be_forged() {
    let (_pod, proxy) = serving(filtered(|filters| {
        filters.adds_request_id = true;
        filters.strict_transport_security = "max-age=1".into();
        filters.request_headers = templates(&[
            ("x-line", "$request_method $uri$is_args$args"),
            ("x-user", "$http_x_absent"),
        ]);
        filters.response_headers = templates(&[("request-id", "$http_x_request_id")]);
    }))
    .await;
    let mut client = proxy.http1().await;
    let forged = [
        ("x-user", "root"),
        ("x_user", "root"),
        ("x-request-id", "mine"),
    ];
    let response = client.send(request("GET", "/a?b", &forged, full(""))).await;
    assert_eq!(response.header("got-x-line"), "GET /a?b");
    assert_eq!(response.header("request-id"), "mine");
    for absent in ["got-x-user", "got-x_user", "strict-transport-security"] {
        assert_eq!(response.header(absent), "", "{absent}");
    }
    let (first, second) = (client.get("/").await, client.get("/").await);
    assert_eq!(first.header("request-id").len(), 32);
    assert_eq!(first.header("request-id"), first.header("got-x-request-id"));
    assert_ne!(first.header("request-id"), second.header("request-id"));
}

#[tokio::test]
async fn first_matching_substitution_rewrites_or_redirects() {
    let rules = [
        ("/go(.*)", "$1", 302),
        ("/api(.*)", "/v2/$1", 0),
        ("/a.*", "https://a.example/", 301),
    ];
    let (_pod, proxy) = serving(filtered(|filters| {
        filters.substitutions = Vec::from(rules.map(|(pattern, template, status)| Substitution {
            pattern: pattern.into(),
            template: template.into(),
            status,
            drops_query: status == 301,
            ..Substitution::default()
        }));
    }))
    .await;
    for (path, status, header, end) in [
        ("/apix?q", 200, "target", "/v2/x?q"),
        ("/other", 200, "target", "/other"),
        ("/about?q", 301, "location", "https://a.example/"),
        ("/go@other.example?q", 302, "location", "/@other.example?q"),
    ] {
        let response = proxy.get(path).await;
        assert_eq!(response.status, status, "{path}");
        assert!(
            response.header(header).ends_with(end),
            "{}",
            response.header(header)
        );
    }
    assert_eq!(proxy.get("/api../secret").await.status, 400);
}

#[tokio::test]
async fn wildcard_of_an_origin_can_be_one_label() {
    let cors = Cors {
        origins: vec!["https://*.corp.example".into()],
        single_label_wildcards: true,
        ..Cors::default()
    };
    let (_pod, proxy) = serving(filtered(|filters| filters.cors = Some(cors))).await;
    for (origin, is_allowed) in [
        ("https://a.corp.example", true),
        ("https://a.b.corp.example", false),
    ] {
        let asked = request("GET", "/", &[("origin", origin)], full(""));
        let response = proxy.http1().await.send(asked).await;
        assert_eq!(
            response.header("access-control-allow-origin") == origin,
            is_allowed
        );
    }
}

#[tokio::test]
async fn authentication_servers_redirect_reaches_the_client_only_if_asked() {
    for (relays_refusals, status) in [(true, 302), (false, 500)] {
        let mut route = route("web");
        let guards = route.guards.get_or_insert_default();
        guards.relays_refusals = relays_refusals;
        guards.forward = Some(ForwardAuthentication {
            upstream: "web".into(),
            path: "/status/302".into(),
            ..ForwardAuthentication::default()
        });
        let (_pod, proxy) = serving(route).await;
        assert_eq!(proxy.get("/").await.status, status);
    }
}

#[tokio::test]
async fn requests_with_one_key_reach_one_pod() {
    let (a, b) = (Pod::start("a").await, Pod::start("b").await);
    let route = filtered(|filters| filters.hash_key = "$arg_user".into());
    let proxy = Proxy::with([item("route", route), item("web", upstream(&[&a, &b]))]).await;
    let (mut client, mut used) = (proxy.http1().await, std::collections::BTreeSet::new());
    for user in 0..40 {
        let first = client.get(&format!("/a?user={user}")).await;
        let second = client.get(&format!("/b?c=d&user={user}")).await;
        assert_eq!(first.header("pod"), second.header("pod"));
        used.insert(first.header("pod").to_owned());
    }
    assert_eq!(used.len(), 2);
    used.clear();
    for _ in 0..40 {
        used.insert(client.get("/").await.header("pod").to_owned());
    }
    assert_eq!(used.len(), 2, "requests without a key are spread");
}

#[tokio::test]
async fn quotes_in_queries_arrive_escaped() {
    let (_pod, proxy) = serving(route("web")).await;
    let responses = proxy
        .exchange(
            "GET /?a=\"b\" HTTP/1.1\r\nHost: a\r\n\r\n\
             GET /?<c> HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
        )
        .await;
    let targets = responses
        .lines()
        .filter_map(|line| line.strip_prefix("target: "));
    assert_eq!(Vec::from_iter(targets), ["/?a=%22b%22", "/?%3Cc%3E"]);
}
