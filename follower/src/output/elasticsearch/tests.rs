use bytes::Bytes;
use fairlead_proto_follower::log_output::{self, output::Receiver};
use http_body_util::Full;
use hyper::{Request, Response};
use serde_json::{Value, json};
use testbed::{NetNs, receivers::OpenSearch};

use crate::output::{
    Answer,
    fixtures::{
        Server, json_lines, numbered, open, origin, record, refusal, reply, send, settings,
    },
};

/// Answers each item with the status that its message names, the first time. It refuses the field `conflict`.
#[derive(Default)]
struct Mock {
    /// The actions and documents of each request.
    requests: Vec<Vec<Value>>,
    stored: Vec<Value>,
}

fn handle(mock: &mut Mock, request: &Request<Bytes>) -> Response<Full<Bytes>> {
    assert_eq!(request.uri().path(), "/_bulk");
    let lines = json_lines(request.body());
    let mut items = Vec::new();
    for document in lines.iter().skip(1).step_by(2) {
        let message = document["message"].as_str().unwrap_or_default();
        let (status, kind) = match message.split_once(' ') {
            Some((status, kind)) if mock.requests.is_empty() => (status.parse().unwrap(), kind),
            _ if !document["fields"]["conflict"].is_null() => (400, "mapper_parsing_exception"),
            _ => (201_u16, ""),
        };
        items.push(if status == 201 {
            mock.stored.push(document.clone());
            json!({"create": {"status": status}})
        } else {
            json!({"create": {"status": status, "error": {"type": kind, "reason": "why"}}})
        });
    }
    mock.requests.push(lines);
    reply(200, json!({"items": items}).to_string())
}

fn search(url: &str, index: &str) -> log_output::Output {
    settings(Receiver::Elasticsearch(log_output::Elasticsearch {
        url: url.into(),
        index: index.into(),
    }))
}

#[tokio::test]
async fn only_failed_items_are_sent_again_in_their_order() {
    let server = Server::start(None, handle);
    let mut output = open(&search(&server.url, ""));
    let later = [
        "429 rejected",
        "503 unavailable",
        "400 index_closed_exception",
        "400 invalid_index_name_exception",
        "403 security_exception",
    ];
    let lines = [&["ok", "409 exists", "400 immense term"][..], &later[..]].concat();
    let failure = send(&mut output, &lines).await.unwrap_err();
    assert!(
        failure.reason.ends_with(r#"429: "rejected: why""#),
        "{failure:?}"
    );
    let answer = output.send().await.unwrap();
    assert_eq!(answer.refused, 1);
    assert!(
        answer.reason.ends_with(r#"400: "immense term: why""#),
        "{answer:?}"
    );
    server.with(|mock| {
        let stored = Vec::from_iter(mock.stored.iter().map(|one| one["message"].clone()));
        assert_eq!(stored, [&["ok"][..], &later[..]].concat());
        assert_eq!(mock.requests[0][6], mock.requests[1][0]);
    });
}

#[tokio::test]
async fn fields_that_the_index_refuses_are_stored_as_text() {
    let server = Server::start(None, handle);
    let mut output = open(&search(&server.url, "logs-{namespace}-{date}"));
    let lines = [r#"{"conflict":"é"}"#, r#"{"fine":1}"#];
    assert_eq!(send(&mut output, &lines).await, Ok(Answer::default()));
    server.with(|mock| {
        let action = json!({"create": {"_index": "logs-shop-2026.12.29", "_id": "0".repeat(32)}});
        assert_eq!(mock.requests[1][0], action);
        assert_eq!(mock.stored[0]["fields"], json!({"fine": 1}));
        assert_eq!(mock.stored[1]["message"], lines[0]);
        assert_eq!(mock.stored[1]["labels"]["app_kubernetes_io/name"], "store");
    });
}

#[tokio::test]
async fn success_without_results_is_no_success() {
    let server = Server::<()>::start(None, |_, _| reply(200, "Welcome"));
    let mut output = open(&search(&server.url, ""));
    let failure = send(&mut output, &["one"]).await.unwrap_err();
    assert!(failure.reason.contains("no result"), "{failure:?}");
}

#[test]
fn index_with_a_forbidden_character_is_refused() {
    for index in ["Logs", "_logs", "a\"b", "a,b", "{pod}", "{date"] {
        let reason = refusal(&search("http://127.0.0.1:1", index));
        assert!(reason.contains("may hold only"), "{reason}");
    }
}

#[tokio::test]
#[ignore = "needs OpenSearch: cargo xtask test --long logs"]
async fn opensearch_stores_each_record_once() {
    if testbed::skip_without_root() {
        return;
    }
    let (netns, folder) = (
        NetNs::unique("search").unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let address = "127.0.0.1:9200".parse().unwrap();
    let server = OpenSearch::start(&netns, address, folder.path()).unwrap();
    let network = fairlead_proto_follower::Network {
        namespace_path: netns.path().to_str().unwrap().into(),
        ..Default::default()
    };
    let mut output = crate::output::open(&search(&server.url(), "logs"), &network).unwrap();
    let mut lines = numbered(2_000);
    lines.extend([r#"{"user":{"id":1}}"#, r#"{"user":"ada"}"#].map(String::from));
    for _ in 0..2 {
        assert_eq!(send(&mut output, &lines).await, Ok(Answer::default()));
        assert_eq!(server.count("logs").unwrap(), 2_002);
    }
    let path = format!("/logs/_source/{:032x}", 2_001);
    let stored = server.request("GET", &path, None).unwrap();
    assert_eq!(stored["message"], lines[2_001]);

    server.request("POST", "/logs/_close", None).unwrap();
    output.push(&record(&origin("web"), 5_000, "while closed"));
    output.send().await.unwrap_err();
    let opened = "/logs/_open?wait_for_active_shards=1";
    server.request("POST", opened, None).unwrap();
    assert_eq!(output.send().await, Ok(Answer::default()));
    assert_eq!(server.count("logs").unwrap(), 2_003);
}
