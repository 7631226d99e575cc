use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use fairlead_proto_follower::log_output::{
    Basic, Header, Http, Tls,
    output::{Credentials, Receiver},
};
use http_body_util::Full;
use hyper::{Request, Response};

use super::*;
use crate::output::fixtures::{
    Certificates, Server, json_lines, numbered, open, refusal, reply, send, settings,
};
use crate::output::{Receipt, sifter::NOTICE};

/// A receiver of JSON lines. It refuses a request with the message "bad", and one of more than 20 kB.
#[derive(Default)]
struct Sink {
    /// Responses that come before all others.
    planned: VecDeque<Response<Full<Bytes>>>,
    messages: Vec<String>,
    statuses: Vec<u16>,
    target: String,
    headers: HeaderMap,
}

fn handle(sink: &mut Sink, request: &Request<Bytes>) -> Response<Full<Bytes>> {
    (sink.target, sink.headers) = (request.uri().to_string(), request.headers().clone());
    let lines = json_lines(request.body());
    let messages = lines.iter().map(|line| line["message"].as_str().unwrap());
    let response = if let Some(planned) = sink.planned.pop_front() {
        planned
    } else if request.body().len() > 20_000 {
        reply(413, "too large")
    } else if messages.clone().any(|message| message == "bad") {
        reply(400, "a bad line")
    } else {
        sink.messages.extend(messages.map(str::to_owned));
        reply(204, "")
    };
    sink.statuses.push(response.status().as_u16());
    response
}

fn http(url: &str) -> log_output::Output {
    settings(Receiver::Http(Http { url: url.into() }))
}

fn with_header(status: u16, name: &'static str, value: &str) -> Response<Full<Bytes>> {
    let mut response = reply(status, "");
    response.headers_mut().insert(name, value.parse().unwrap());
    response
}

fn header(name: &str, value: &str) -> Header {
    Header {
        name: name.into(),
        value: value.into(),
    }
}

#[tokio::test]
async fn large_batch_is_split_and_the_limit_is_remembered() {
    let server = Server::start(None, handle);
    let (mut output, lines) = (open(&http(&server.url)), numbered(500));
    assert_eq!(send(&mut output, &lines).await, Ok(Receipt::default()));
    server.with(|sink| {
        assert_eq!(sink.messages, lines);
        assert!(std::mem::take(&mut sink.statuses).contains(&413));
    });
    send(&mut output, &lines).await.unwrap();
    server.with(|sink| assert!(!sink.statuses.contains(&413)));
}

#[tokio::test]
async fn refused_records_take_no_others_with_them() {
    let server = Server::start(None, handle);
    let (mut output, good) = (open(&http(&server.url)), numbered(40));
    let mut lines = good.clone();
    lines.insert(30, "x".repeat(30_000));
    for index in [41, 7, 7, 0] {
        lines.insert(index, "bad".into());
    }
    let receipt = send(&mut output, &lines).await.unwrap();
    assert_eq!(receipt.refused, 5);
    assert!(
        receipt.reason.ends_with(r#"400: "a bad line""#),
        "{receipt:?}"
    );
    server.with(|sink| assert_eq!(sink.messages, good));
    assert_eq!(send(&mut output, &good).await, Ok(Receipt::default()));
}

#[tokio::test]
async fn server_that_takes_no_empty_request_gets_a_notice() {
    let server = Server::start(None, |sink: &mut Sink, request| {
        match request.body().is_empty() {
            true => reply(400, "no data"),
            false => handle(sink, request),
        }
    });
    let mut output = open(&http(&server.url));
    let receipt = send(&mut output, &["bad", "good"]).await.unwrap();
    assert_eq!(receipt.refused, 1);
    server.with(|sink| assert_eq!(sink.messages, [NOTICE, "good"]));
}

#[tokio::test]
async fn batch_above_the_burst_of_a_rate_limit_passes_in_parts() {
    let server = Server::start(None, |sink: &mut Sink, request| {
        match request.body().len() {
            ..5_000 => handle(sink, request),
            _ => reply(429, "ingestion rate limit exceeded"),
        }
    });
    let (mut output, lines) = (open(&http(&server.url)), numbered(100));
    let mut outcome = send(&mut output, &lines).await;
    for _ in 0..20 {
        if outcome.is_err() {
            outcome = output.send().await;
        }
    }
    assert_eq!(outcome, Ok(Receipt::default()));
    server.with(|sink| assert_eq!(sink.messages, lines));
}

#[tokio::test]
async fn failure_keeps_the_batch_and_gives_the_servers_pause() {
    let server = Server::start(None, handle);
    let elsewhere = Server::start(None, handle);
    let mut output = open(&http(&server.url));
    for (planned, words, pause_s) in [
        (with_header(429, "retry-after", "7"), "429", Some(7)),
        (with_header(503, "retry-after", "soon"), "503", None),
        (with_header(500, "connection", "close"), "500", None),
        (with_header(400, "content-type", "text/html"), "400", None),
        (
            with_header(307, "location", &elsewhere.url),
            "redirects",
            None,
        ),
        (reply(401, "who?"), r#"401: "who?""#, None),
    ] {
        server.with(|sink| sink.planned.push_back(planned));
        let failure = send(&mut output, &["one"]).await.unwrap_err();
        assert!(failure.reason.contains(words), "{failure:?}");
        assert_eq!(failure.retry_after, pause_s.map(Duration::from_secs));
        assert_eq!(output.send().await, Ok(Receipt::default()));
    }
    server.with(|sink| assert_eq!(sink.messages, ["one"; 6]));
    elsewhere.with(|sink| assert!(sink.statuses.is_empty()));
}

#[tokio::test]
async fn wrong_setting_holds_back_the_records_of_every_format() {
    fn refuse(status: &mut u16, _: &Request<Bytes>) -> Response<Full<Bytes>> {
        let kind = if *status == 200 {
            "text/html"
        } else {
            "text/plain"
        };
        with_header(*status, "content-type", kind)
    }
    let server = Server::start(None, refuse);
    let url = || server.url.clone();
    let loki = log_output::Loki {
        url: url(),
        ..Default::default()
    };
    let search = log_output::Elasticsearch {
        url: url(),
        ..Default::default()
    };
    for receiver in [
        Receiver::Loki(loki),
        Receiver::Elasticsearch(search),
        Receiver::Otlp(log_output::Otlp { url: url() }),
        Receiver::Http(Http { url: url() }),
    ] {
        let takes_pages = matches!(receiver, Receiver::Http(_));
        let settings = settings(receiver);
        for status in [200, 400, 401, 403, 404, 405, 415, 422, 500] {
            server.with(|planned| *planned = status);
            match send(&mut open(&settings), &numbered(5)).await {
                Ok(_) => assert!(status == 200 && takes_pages, "{status}: {settings:?}"),
                Err(failure) => {
                    assert!(failure.reason.contains(&format!("responded with {status}")))
                }
            }
        }
    }
}

#[test]
fn retry_after_may_be_a_date() {
    let response = with_header(429, "retry-after", "Tue, 29 Dec 2026 08:00:30 GMT");
    let reply = Reply {
        status: response.status(),
        headers: response.headers().clone(),
        body: Vec::new(),
    };
    let at = |time: &str| reply.retry_after(time.parse().unwrap());
    assert_eq!(at("2026-12-29T08:00:00Z"), Some(Duration::from_secs(30)));
    assert_eq!(at("2026-12-29T09:00:00Z"), None);
}

#[tokio::test]
async fn credentials_are_sent_and_stay_out_of_errors() {
    let basic = Basic {
        username: "user".into(),
        password: "hidden".into(),
    };
    for (credentials, expected) in [
        (Credentials::Basic(basic), "Basic dXNlcjpoaWRkZW4="),
        (Credentials::BearerToken("hidden\n".into()), "Bearer hidden"),
        (Credentials::ApiKey("hidden".into()), "ApiKey hidden"),
    ] {
        let server = Server::start(None, handle);
        let mut output = open(&log_output::Output {
            credentials: Some(credentials),
            headers: vec![header("X-Key", "Splunk second")],
            ..http(&format!("{}/in/?key=third", server.url))
        });
        let echo = format!("{expected} hidden second third");
        server.with(|sink| sink.planned.push_back(reply(403, echo)));
        let reason = send(&mut output, &["one"]).await.unwrap_err().reason;
        assert!(reason.ends_with(r#" *** *** *** ***""#), "{reason}");
        server.with(|sink| {
            assert_eq!(sink.target, "/in/?key=third");
            assert_eq!(sink.headers["authorization"], expected);
            assert_eq!(sink.headers["x-key"], "Splunk second");
            assert_eq!(sink.headers["content-type"], "application/x-ndjson");
        });
    }
}

#[tokio::test]
async fn both_ends_of_tls_are_checked() {
    let (ours, others) = (Certificates::new(), Certificates::new());
    let server = Server::start(Some(ours.acceptor()), handle);
    let changed = |change: &dyn Fn(&mut Tls)| {
        let mut tls = ours.for_client();
        change(&mut tls);
        tls
    };
    let distrust = |tls: &mut Tls| tls.authorities = others.for_client().authorities;
    let skip = |tls: &mut Tls| (tls.insecure_skip_verify, tls.authorities) = (true, Bytes::new());
    let hide = |tls: &mut Tls| (tls.certificate, tls.key) = (Bytes::new(), Bytes::new());
    for (case, tls, works) in [
        ("unchanged", ours.for_client(), true),
        (
            "name",
            changed(&|tls| tls.server_name = "logs.test".into()),
            true,
        ),
        (
            "other name",
            changed(&|tls| tls.server_name = "x.test".into()),
            false,
        ),
        ("other authority", changed(&distrust), false),
        ("unverified", changed(&skip), true),
        ("no certificate", changed(&hide), false),
    ] {
        let mut output = open(&log_output::Output {
            tls: Some(tls),
            ..http(&server.url)
        });
        let outcome = send(&mut output, &[case]).await;
        assert_eq!(outcome.is_ok(), works, "{case}: {outcome:?}");
    }
}

#[test]
fn unusable_settings_are_named_without_their_secrets() {
    let with = |url: &str, change: fn(&mut log_output::Output)| {
        let mut settings = http(url);
        change(&mut settings);
        settings
    };
    let url = "http://127.0.0.1:1";
    for (settings, words) in [
        (log_output::Output::default(), "upgrade the node"),
        (http("ftp://127.0.0.1/hidden"), "malformed"),
        (http("http://127.0.0.1:99999"), "malformed"),
        (http("http://user:hidden@127.0.0.1"), "holds credentials"),
        (with(url, |all| all.tls = Some(Tls::default())), "https"),
        (
            with(url, |all| all.headers.push(header("a", "hidden\nb"))),
            "control",
        ),
        (
            with(url, |all| all.headers.push(header("Content-Length", "1"))),
            "cannot be set",
        ),
        (
            with("https://127.0.0.1", |all| {
                all.tls.get_or_insert_default().authorities = "hidden".into();
            }),
            "no certificate in PEM",
        ),
    ] {
        let reason = refusal(&settings);
        assert!(
            reason.contains(words) && !reason.contains("hidden"),
            "{reason}"
        );
    }
}

#[test]
fn path_of_the_api_is_added_once() {
    for (path, query, expected) in [
        ("/", None, "/v1/logs"),
        ("/otlp/", Some("a=b"), "/otlp/v1/logs?a=b"),
        ("/otlp/v1/logs", None, "/otlp/v1/logs"),
    ] {
        assert_eq!(target(path, "/v1/logs", "/v1/logs", query), expected);
    }
}
