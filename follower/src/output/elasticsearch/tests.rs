use bytes::Bytes;
use fairlead_proto_follower::log_output::{self, output::Receiver};
use http_body_util::Full;
use hyper::{Request, Response};
use serde_json::{Value, json};
use testbed::{NetNs, receivers::OpenSearch};

use crate::{
    output::{
        Receipt,
        fixtures::{
            Server, flush_patiently, json_lines, numbered, open, origin, record, refusal, reply,
            send, send_patiently, settings,
        },
    },
    record::Record,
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
    let receipt = output.send().await.unwrap();
    assert_eq!(receipt.refused, 1);
    assert!(
        receipt.reason.ends_with(r#"400: "immense term: why""#),
        "{receipt:?}"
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
    assert_eq!(send(&mut output, &lines).await, Ok(Receipt::default()));
    server.with(|mock| {
        let action = json!({"create": {"_index": "logs-shop-2026.12.29", "_id": "0".repeat(32)}});
        assert_eq!(mock.requests[1][0], action);
        assert_eq!(mock.stored[0]["fields"], json!({"fine": 1}));
        assert_eq!(mock.stored[1]["message"], lines[0]);
        assert_eq!(mock.stored[1]["labels"]["app_kubernetes_io/name"], "store");
    });
}

/// An index that has no capacity for the fields `new` and `file`. That of 1970 is read-only.
#[derive(Default)]
struct Crowded {
    has_failure_store: bool,
    /// The index and the document.
    stored: Vec<(Value, Value)>,
}

fn handle_when_full(mock: &mut Crowded, request: &Request<Bytes>) -> Response<Full<Bytes>> {
    let shows = |field: &str| request.uri().query().unwrap().contains(field);
    let mut items = Vec::new();
    for pair in json_lines(request.body()).chunks(2) {
        let (index, document) = (&pair[0]["create"]["_index"], &pair[1]);
        let fits = document["file"].is_null()
            && ["labels", "fields"].map(|key| document[key]["new"].is_null()) == [true; 2];
        let limit = json!({"reason": "Limit of total fields [1000] has been exceeded"});
        let create = if index == "fairlead-1970.01.01" {
            json!({"status": 403, "error": {"type": "cluster_block_exception", "reason": "FORBIDDEN/8"}})
        } else if fits {
            mock.stored.push((index.clone(), document.clone()));
            json!({"status": 201})
        } else if !mock.has_failure_store {
            let cause = shows("caused_by").then_some(limit);
            json!({"status": 400, "error": {"type": "mapper_parsing_exception", "reason": "failed to parse", "caused_by": cause}})
        } else if shows("failure_store") {
            json!({"status": 201, "failure_store": "used"})
        } else {
            json!({"status": 201})
        };
        items.push(json!({"create": create}));
    }
    reply(200, json!({"items": items}).to_string())
}

#[tokio::test]
async fn record_that_misses_the_index_is_shortened_or_counted() {
    for (has_failure_store, words) in [(false, "Limit of total"), (true, "failure store")] {
        let server = Server::start(None, handle_when_full);
        server.with(|mock| mock.has_failure_store = has_failure_store);
        let mut output = open(&search(&server.url, ""));
        let (web, mut labelled, mut file) = (origin("web"), origin("labelled"), origin("file"));
        labelled.labels.push(("new".into(), "}".into()));
        file.file = "access".into();
        let object = r#"{"new":1,"labels":{}}"#;
        output.push(&record(&web, 0, object));
        output.push(&record(&labelled, 1, object));
        let receipt = output.send().await.unwrap();
        assert!(
            receipt.refused == 0 && receipt.reason.contains(words),
            "{receipt:?}"
        );
        output.push(&record(&file, 2, "never"));
        let receipt = send(&mut output, &["later"]).await.unwrap();
        assert!(
            receipt.refused == 1 && receipt.reason.contains(words),
            "{receipt:?}"
        );
        let shown =
            |(_, one): &(Value, Value)| json!([one["pod"], one["labels"]["app"], one["message"]]);
        let stored = server.with(|mock| Value::from_iter(mock.stored.iter().map(shown)));
        let expected = json!([
            ["web", "web", object],
            ["labelled", null, object],
            ["web", "web", "later"]
        ]);
        assert_eq!(stored, expected);
    }
}

#[tokio::test]
async fn record_for_a_read_only_day_goes_to_a_later_index() {
    let (server, web) = (Server::start(None, handle_when_full), origin("web"));
    // A name without `{date}` is the user's choice, so the record waits.
    for (index, is_stored) in [("fairlead-1970.01.01", false), ("", true)] {
        let mut output = open(&search(&server.url, index));
        output.push(&Record {
            time_ns: 0,
            ..record(&web, 0, "1970.01.01")
        });
        assert_eq!(output.send().await.ok(), is_stored.then(Receipt::default));
    }
    let (index, document) = server.with(|mock| mock.stored.remove(0));
    assert!(
        index.as_str().unwrap().starts_with("fairlead-20"),
        "{index}"
    );
    assert_eq!(document["@timestamp"], "1970-01-01T00:00:00.000000000Z");
    assert_eq!(document["message"], "1970.01.01");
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
        // A busy server times out whenever a batch adds fields to an index, and asks for the batch again.
        let receipt = send_patiently(&mut output, &lines).await;
        assert_eq!(receipt, Receipt::default());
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
    assert_eq!(flush_patiently(&mut output).await, Receipt::default());
    assert_eq!(server.count("logs").unwrap(), 2_003);

    // Programs use up the fields of an index, and then a pod has a new label.
    let keys =
        |range: std::ops::Range<u32>| Value::from_iter(range.map(|key| (format!("k{key}"), key)));
    let mut lines = vec![keys(0..900).to_string()];
    lines.extend((900..1_000).map(|key| keys(key..key + 1).to_string()));
    let (web, mut labelled) = (origin("web"), origin("labelled"));
    labelled.labels.push(("new".into(), "a".into()));
    for (number, line) in lines.iter().enumerate() {
        output.push(&record(&web, 6_000 + number, line));
    }
    assert_eq!(flush_patiently(&mut output).await, Receipt::default());
    output.push(&record(&labelled, 7_000, "with a new label"));
    let receipt = flush_patiently(&mut output).await;
    assert!(receipt.reason.contains("Limit of total"), "{receipt:?}");
    assert_eq!((receipt.refused, server.count("logs").unwrap()), (0, 2_105));

    let mut daily = crate::output::open(&search(&server.url(), ""), &network).unwrap();
    for (number, change) in ["_block/write", "_close", ""].into_iter().enumerate() {
        daily.push(&Record {
            time_ns: 0,
            ..record(&origin("web"), number, "old")
        });
        assert_eq!(flush_patiently(&mut daily).await, Receipt::default());
        let method = if change == "_close" { "POST" } else { "PUT" };
        if !change.is_empty() {
            let path = format!("/fairlead-1970.01.01/{change}");
            server.request(method, &path, None).unwrap();
        }
    }
    assert_eq!(server.count("fairlead-2*").unwrap(), 2);
}
