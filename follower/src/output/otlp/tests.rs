use bytes::Bytes;
use fairlead_proto_follower::log_output::{self, output::Receiver};
use http_body_util::Full;
use hyper::{Request, Response as Http};

use super::*;
use crate::output::{
    Receipt,
    fixtures::{Server, TIME_NS, open, origin, record, reply, send, settings},
};

// The messages of `opentelemetry/proto`, with the fields that the output writes.

#[derive(Message)]
struct Export {
    #[prost(message, repeated, tag = "1")]
    resource_logs: Vec<ResourceLogs>,
}

#[derive(Message)]
struct ResourceLogs {
    #[prost(message, required, tag = "1")]
    resource: Resource,
    #[prost(message, repeated, tag = "2")]
    scope_logs: Vec<ScopeLogs>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct ScopeLogs {
    #[prost(message, repeated, tag = "2")]
    log_records: Vec<LogRecord>,
}

#[derive(Message)]
struct LogRecord {
    #[prost(fixed64, tag = "1")]
    time_unix_nano: u64,
    #[prost(message, required, tag = "5")]
    body: AnyValue,
    #[prost(message, repeated, tag = "6")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, required, tag = "2")]
    value: AnyValue,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, required, tag = "1")]
    string_value: String,
}

#[derive(Default)]
struct Collector {
    received: Vec<ResourceLogs>,
    planned: Option<(u16, Vec<u8>)>,
}

fn handle(collector: &mut Collector, request: &Request<Bytes>) -> Http<Full<Bytes>> {
    assert_eq!(request.uri(), "/v1/logs");
    assert_eq!(request.headers()["content-type"], "application/x-protobuf");
    let export = Export::decode(request.body().clone()).unwrap();
    // No byte was skipped as unknown.
    assert!(export.encode_to_vec() == request.body()[..]);
    collector.received.extend(export.resource_logs);
    let (status, body) = collector.planned.take().unwrap_or((200, Vec::new()));
    reply(status, body)
}

fn otlp(url: &str) -> log_output::Output {
    settings(Receiver::Otlp(log_output::Otlp { url: url.into() }))
}

fn pairs(attributes: &[KeyValue]) -> Vec<String> {
    let pair = |one: &KeyValue| format!("{}={}", one.key, one.value.string_value);
    attributes.iter().map(pair).collect()
}

#[tokio::test]
async fn records_of_any_size_are_grouped_by_resource() {
    let server = Server::start(None, handle);
    let mut output = open(&otlp(&server.url));
    let (web, other) = (origin("web"), origin("other"));
    let texts = [0, 125, 126, 128, 16_384].map(|size| "x".repeat(size));
    for (number, text) in texts.iter().enumerate() {
        output.push(&record(&web, number, text));
    }
    output.push(&Record {
        stream: Stream::None,
        ..record(&other, 0, "from a file")
    });
    assert_eq!(output.send().await, Ok(Receipt::default()));
    let received = server.with(|collector| std::mem::take(&mut collector.received));
    assert_eq!(received.len(), 2);
    let resource = [
        "service.name=store",
        "k8s.namespace.name=shop",
        "k8s.pod.name=web",
        "k8s.pod.uid=uid-web",
        "k8s.container.name=server",
        "k8s.node.name=node-1",
        "k8s.pod.label.app=web",
        "k8s.pod.label.app.kubernetes.io/name=store",
    ];
    assert_eq!(pairs(&received[0].resource.attributes), resource);
    let records = &received[0].scope_logs[0].log_records;
    assert!(records.iter().map(|one| &one.body.string_value).eq(&texts));
    assert_eq!(records[0].time_unix_nano, TIME_NS as u64);
    let id = format!("log.record.uid={}", "0".repeat(32));
    assert_eq!(pairs(&records[0].attributes), [&*id, "log.iostream=stdout"]);
    assert_eq!(
        pairs(&received[1].scope_logs[0].log_records[0].attributes),
        [id]
    );
}

#[tokio::test]
async fn only_rejected_records_are_given_up() {
    let server = Server::start(None, handle);
    let mut output = open(&otlp(&server.url));
    let message = "why".to_owned();
    let failure = Status { message }.encode_to_vec();
    let partial = |rejected_log_records| {
        let partial_success = Some(PartialSuccess {
            rejected_log_records,
            error_message: "why".into(),
        });
        Response { partial_success }.encode_to_vec()
    };
    for (status, body, refused) in [
        (429, failure.clone(), None),
        (401, failure.clone(), None),
        (500, failure.clone(), None),
        (200, partial(2), Some(2)),
        (200, partial(99), Some(3)),
        (200, partial(0), Some(0)),
    ] {
        server.with(|collector| collector.planned = Some((status, body)));
        let (found, reason) = match send(&mut output, &["a", "b", "c"]).await {
            Ok(receipt) => (Some(receipt.refused), receipt.reason),
            Err(failure) => {
                output.send().await.unwrap();
                (None, failure.reason)
            }
        };
        assert_eq!(found, refused, "{status}");
        assert_eq!(
            reason.ends_with(r#": "why""#),
            refused != Some(0),
            "{reason}"
        );
    }
    server.with(|collector| collector.planned = Some((400, failure)));
    assert_eq!(send(&mut output, &["bad"]).await.unwrap().refused, 1);
}

/// Loki at `/otlp`. It stores the valid records of a request that it refuses, and takes no empty request.
#[derive(Default)]
struct Loki {
    stored: Vec<String>,
    /// An error for every record.
    setting: Option<&'static str>,
}

fn handle_as_loki(loki: &mut Loki, request: &Request<Bytes>) -> Http<Full<Bytes>> {
    let refuse = |status, message: String| reply(status, Status { message }.encode_to_vec());
    let resources = Export::decode(request.body().clone())
        .unwrap()
        .resource_logs;
    let scopes = resources.into_iter().flat_map(|one| one.scope_logs);
    let records = scopes.flat_map(|one| one.log_records);
    let (old, valid): (Vec<_>, Vec<_>) = records.partition(|one| one.time_unix_nano == 0);
    if old.is_empty() && valid.is_empty() {
        return refuse(422, "error at least one valid stream is required".into());
    } else if let Some(words) = loki.setting {
        return refuse(400, words.into());
    }
    (loki.stored).extend(valid.into_iter().map(|one| one.body.string_value));
    let words = "entry for stream '{}' has timestamp too old: 1970-01-01T00:00:00Z";
    match old.len() {
        0 => reply(204, ""),
        1 => refuse(400, words.into()),
        count => refuse(400, format!("{count} errors like: {words}")),
    }
}

#[tokio::test]
async fn loki_refuses_old_lines_and_its_settings_lose_none() {
    let server = Server::start(None, handle_as_loki);
    let (mut output, web) = (open(&otlp(&server.url)), origin("web"));
    for count in [1, 5] {
        for number in 0..count {
            output.push(&Record {
                time_ns: 0,
                ..record(&web, number, "old")
            });
        }
        let receipt = send(&mut output, &["new"]).await.unwrap();
        assert_eq!(receipt.refused, count as u64);
    }
    for setting in [
        "Please see `limits_config.allow_structured_metadata`",
        "missing required labels 'team'",
        "a new kind of error",
    ] {
        server.with(|loki| loki.setting = Some(setting));
        send(&mut output, &["a", "b"]).await.unwrap_err();
        server.with(|loki| loki.setting = None);
        assert_eq!(output.send().await, Ok(Receipt::default()));
    }
    server.with(|loki| assert_eq!(loki.stored, [vec!["new"; 2], ["a", "b"].repeat(3)].concat()));
}
