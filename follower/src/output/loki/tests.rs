use bytes::Bytes;
use fairlead_proto_follower::log_output::output::Receiver;
use http_body_util::Full;
use hyper::{Request, Response};
use serde::Deserialize;
use serde_json::json;

use super::*;
use crate::output::{
    Answer,
    fixtures::{Server, TIME_NS, open, origin, record, refusal, reply, send, settings},
};

type Labels = BTreeMap<String, String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Push {
    streams: Vec<Lines>,
}

/// A time is a string, and metadata is a flat object of strings.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Lines {
    stream: Labels,
    values: Vec<(String, String, Labels)>,
}

#[derive(Debug, PartialEq)]
struct Entry {
    labels: Labels,
    time_ns: i64,
    line: String,
    metadata: Labels,
}

/// Loki with the default limits of its `pkg/validation`. Like Loki, it stores the valid lines of a request that it
/// refuses, and ignores repeats.
#[derive(Default)]
struct Mock {
    entries: Vec<Entry>,
    planned: Option<(u16, &'static str)>,
}

fn handle(loki: &mut Mock, request: &Request<Bytes>) -> Response<Full<Bytes>> {
    assert_eq!(request.uri(), "/loki/api/v1/push");
    assert_eq!(request.headers()["content-type"], "application/json");
    assert_eq!(request.headers()["x-scope-orgid"], "team");
    if let Some((status, words)) = loki.planned.take() {
        return reply(status, words);
    }
    let is_name = |name: &String| {
        let mut rest = name.bytes();
        !name.starts_with(|c: char| c.is_ascii_digit())
            && rest.all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let mut error = None;
    let push: Push = serde_json::from_slice(request.body()).unwrap();
    for Lines { stream, values } in push.streams {
        assert!((1..=15).contains(&stream.len()) && stream.keys().all(is_name));
        for (time, line, metadata) in values {
            assert!(metadata.len() <= 128 && metadata.keys().all(is_name));
            let entry = Entry {
                labels: stream.clone(),
                time_ns: time.parse().unwrap(),
                line,
                metadata,
            };
            let is_far_ahead = |other: &Entry| {
                other.labels == stream && other.time_ns - entry.time_ns > 3_600_000_000_000
            };
            if entry.line.len() > 256 << 10 {
                error = Some("Max entry size '262144' bytes exceeded");
            } else if loki.entries.iter().any(is_far_ahead) {
                error = Some("entry too far behind");
            } else if !loki.entries.contains(&entry) {
                loki.entries.push(entry);
            }
        }
    }
    error.map_or_else(|| reply(204, ""), |words| reply(400, words))
}

fn loki(url: &str, label: &str) -> log_output::Output {
    settings(Receiver::Loki(log_output::Loki {
        url: url.into(),
        tenant: "team".into(),
        labels: [(label.to_owned(), "east".to_owned())].into(),
    }))
}

#[tokio::test]
async fn records_have_few_labels_and_the_rest_as_metadata() {
    let server = Server::start(None, handle);
    let mut output = open(&loki(&server.url, "cluster"));
    let (web, mut many) = (origin("web"), origin("many"));
    many.labels = Vec::from_iter((0..200).map(|n| (format!("k.{n}"), "v".to_owned())));
    for (number, origin) in [&web, &many, &web].into_iter().enumerate() {
        output.push(&record(origin, number, "a \"line\"\n\tand more"));
    }
    assert_eq!(output.send().await, Ok(Answer::default()));
    server.with(|loki| {
        assert_eq!(loki.entries.len(), 3);
        let first = &loki.entries[0];
        let labels = json!({
            "cluster": "east", "namespace": "shop", "pod": "web", "container": "server", "node": "node-1",
        });
        let metadata = json!({
            "id": "0".repeat(32), "stream": "stdout", "pod_uid": "uid-web",
            "label_app": "web", "label_app_kubernetes_io_name": "store",
        });
        assert_eq!((json!(first.labels), json!(first.metadata)), (labels, metadata));
        assert_eq!((first.time_ns, &*first.line), (TIME_NS, "a \"line\"\n\tand more"));
    });
}

#[tokio::test]
async fn only_the_lines_that_loki_refuses_are_counted() {
    let server = Server::start(None, handle);
    let mut output = open(&loki(&server.url, "cluster"));
    let (web, late, long) = (origin("web"), origin("late"), "x".repeat(300_000));
    let two_hours_ms = 7_200_000;
    output.push(&record(&web, two_hours_ms, "new"));
    output.push(&record(&web, 1, "behind its own stream"));
    output.push(&record(&late, 2, "behind another pod"));
    output.push(&record(&late, 3, &long));
    output.push(&record(&late, 4, "last"));
    let answer = output.send().await.unwrap();
    assert_eq!(answer.refused, 2);
    assert!(answer.reason.contains("Max entry size"), "{answer:?}");
    server.with(|loki| {
        let lines = Vec::from_iter(loki.entries.iter().map(|entry| entry.line.as_str()));
        assert_eq!(lines, ["new", "behind another pod", "last"]);
    });
}

#[tokio::test]
async fn limits_and_settings_of_loki_lose_no_line() {
    let server = Server::start(None, handle);
    let mut output = open(&loki(&server.url, "cluster"));
    for planned in [
        (429, "Ingestion rate limit exceeded"),
        (400, "Please see `limits_config.allow_structured_metadata`"),
        (400, "has 11 label names; limit 10"),
        (401, "no org id"),
        (404, "page not found"),
        (BLOCKED, "ingestion blocked"),
    ] {
        server.with(|loki| loki.planned = Some(planned));
        send(&mut output, &[planned.1]).await.unwrap_err();
        assert_eq!(output.send().await, Ok(Answer::default()));
    }
    server.with(|loki| assert_eq!(loki.entries.len(), 6));
}

#[test]
fn constant_label_must_be_valid_and_not_ours() {
    for label in ["", "1st", "a.b", "pod"] {
        let reason = refusal(&loki("http://127.0.0.1:1", label));
        assert!(reason.contains("cannot be a label"), "{reason}");
    }
}
