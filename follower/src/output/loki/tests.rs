use bytes::Bytes;
use fairlead_proto_follower::log_output::output::Receiver;
use http_body_util::Full;
use hyper::{Request, Response};
use serde::Deserialize;
use serde_json::json;

use super::*;
use crate::output::{
    Receipt,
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

/// Loki with the default limits and the words of its `pkg/validation`. Like Loki, it stores the valid lines of a request
/// that it refuses, and ignores a repeat only if that is not too far behind.
#[derive(Default)]
struct Mock {
    entries: Vec<Entry>,
    planned: Option<(u16, &'static str)>,
    requests: usize,
}

const HOUR_NS: i64 = 3_600_000_000_000;

fn handle(loki: &mut Mock, request: &Request<Bytes>) -> Response<Full<Bytes>> {
    assert_eq!(request.uri(), "/loki/api/v1/push");
    assert_eq!(request.headers()["content-type"], "application/json");
    assert_eq!(request.headers()["x-scope-orgid"], "team");
    loki.requests += 1;
    if let Some((status, words)) = loki.planned.take() {
        return reply(status, words);
    }
    let is_name = |name: &String| {
        let mut rest = name.bytes();
        !name.starts_with(|c: char| c.is_ascii_digit())
            && rest.all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let (mut invalid, mut of_ingester) = (BTreeMap::<String, usize>::new(), None);
    let push: Push = serde_json::from_slice(request.body()).unwrap();
    for Lines { stream, values } in push.streams {
        assert!((1..=15).contains(&stream.len()) && stream.keys().all(is_name));
        let (total, mut behind) = (values.len(), 0);
        for (time, line, metadata) in values {
            assert!(metadata.len() <= 128 && metadata.keys().all(is_name));
            let entry = Entry {
                labels: stream.clone(),
                time_ns: time.parse().unwrap(),
                line,
                metadata,
            };
            let is_far_ahead =
                |other: &Entry| other.labels == stream && other.time_ns - entry.time_ns > HOUR_NS;
            if entry.time_ns < TIME_NS - 7 * 24 * HOUR_NS {
                let second = entry.time_ns / 1_000_000_000;
                let words =
                    format!("entry for stream '{stream:?}' has timestamp too old: {second}");
                *invalid.entry(words).or_default() += 1;
            } else if entry.line.len() > 256 << 10 {
                let words =
                    format!("max entry size '262144' bytes exceeded for stream '{stream:?}'");
                *invalid.entry(words).or_default() += 1;
            } else if loki.entries.iter().any(is_far_ahead) {
                behind += 1;
            } else if !loki.entries.contains(&entry) {
                loki.entries.push(entry);
            }
        }
        if behind > 0 {
            of_ingester = Some(format!(
                "entry with timestamp 0 ignored, reason: 'entry too far behind',\n\
                 user 'team', total ignored: {behind} out of {total} for stream: {stream:?}"
            ));
        }
    }
    let is_single = invalid.values().sum::<usize>() == 1;
    let groups = invalid.iter().map(|(words, count)| match is_single {
        true => words.clone(),
        false => format!("{count} errors like: {words}"),
    });
    match of_ingester.unwrap_or_else(|| Vec::from_iter(groups).join("; ")) {
        words if words.is_empty() => reply(204, ""),
        words => reply(400, words),
    }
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
    assert_eq!(output.send().await, Ok(Receipt::default()));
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
async fn old_lines_cost_no_request_and_only_they_are_counted() {
    let server = Server::start(None, handle);
    let mut output = open(&loki(&server.url, "cluster"));
    let (web, long) = (origin("web"), "x".repeat(300_000));
    let hours_ago = |hours: i64, number: usize, text| {
        let mut record = record(&web, number, text);
        record.time_ns -= hours * HOUR_NS;
        record
    };
    for number in 0..1_500 {
        output.push(&hours_ago(200, number, "old"));
    }
    output.push(&hours_ago(5, 0, "quiet"));
    output.push(&hours_ago(0, 1, &long));
    output.push(&hours_ago(0, 2, "new"));
    let receipt = output.send().await.unwrap();
    assert_eq!(receipt.refused, 1_501);
    assert!(receipt.reason.contains("timestamp too old"), "{receipt:?}");

    let late = origin("late");
    output.push(&hours_ago(2, 3, "behind its own stream"));
    output.push(&hours_ago(2, 4, "behind its own stream"));
    output.push(&Record {
        origin: &late,
        ..hours_ago(2, 5, "behind another pod")
    });
    assert_eq!(output.send().await.unwrap().refused, 2);
    server.with(|loki| {
        let lines = Vec::from_iter(loki.entries.iter().map(|entry| entry.line.as_str()));
        assert_eq!(lines, ["quiet", "new", "behind another pod"]);
        assert_eq!(loki.requests, 2);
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
        assert_eq!(output.send().await, Ok(Receipt::default()));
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
