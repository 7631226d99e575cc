use bytes::Bytes;
use fairlead_proto_follower::log_output::{self, output::Receiver};
use hyper::Request;
use serde_json::json;
use testkit::Reply;

use super::*;
use crate::output::fixtures::{
    Server, open, origin, record, reply, send, send_patiently, settings,
};

/// A receiver of any format over HTTP, behind a firewall.
#[derive(Default)]
struct Guarded {
    /// The response to a request that has these words.
    rule: (u16, &'static str),
    /// Whether the rule concerns only the items of a bulk that have the words.
    is_by_item: bool,
    stored: String,
}

fn handle(guarded: &mut Guarded, request: &Request<Bytes>) -> Reply {
    let body = String::from_utf8_lossy(request.body());
    if guarded.is_by_item {
        let items = Vec::from_iter(body.lines().skip(1).step_by(2).map(|document| {
            let fails = document.contains(guarded.rule.1);
            guarded.stored += if fails { "" } else { document };
            json!({"create": {"status": if fails { guarded.rule.0 } else { 201 }}})
        }));
        return reply(200, json!({"items": items}).to_string());
    }
    if body.contains(guarded.rule.1) {
        return reply(guarded.rule.0, "");
    }
    guarded.stored += &body;
    let items = vec![json!({"create": {"status": 201}}); body.lines().count() / 2];
    match request.uri().path() {
        "/_bulk" => reply(200, json!({"items": items}).to_string()),
        _ => reply(200, ""),
    }
}

fn outputs(url: &str) -> [Box<dyn Output>; 4] {
    let loki = log_output::Loki {
        url: url.into(),
        ..Default::default()
    };
    let search = log_output::Elasticsearch {
        url: url.into(),
        ..Default::default()
    };
    [
        Receiver::Loki(loki),
        Receiver::Elasticsearch(search),
        Receiver::Otlp(log_output::Otlp { url: url.into() }),
        Receiver::Http(log_output::Http { url: url.into() }),
    ]
    .map(|receiver| open(&settings(receiver)))
}

#[tokio::test]
async fn line_that_always_fails_holds_up_no_other() {
    let server = Server::start(None, handle);
    for mut output in outputs(&server.url) {
        for status in [302, 403, 406, 500, 503] {
            server.with(|guarded| (guarded.rule, guarded.stored) = ((status, "poison"), "".into()));
            let receipt = send_patiently(&mut output, &["first", "poison", "poison", "last"]).await;
            let is_named = receipt.reason.contains(&format!("responded with {status}"));
            assert!(receipt.refused == 2 && is_named, "{receipt:?}");
            let stored = server.with(|guarded| guarded.stored.clone());
            let counts = ["first", "last"].map(|text| stored.matches(text).count());
            assert!(counts == [1, 1] && stored.contains(NOTICE), "{stored}");
        }
    }
}

/// A path that loses the messages for which its function is true.
struct Path(fn(&[u8]) -> bool);

impl Carrier for Path {
    const BATCH_BYTES: usize = usize::MAX;

    fn push(&self, batch: &mut Batch, record: &Record<'_>) {
        batch.push(record, b"", |out| out.extend(record.message.bytes()));
    }

    async fn carry(&mut self, batch: &mut Batch) -> Result<(), Failure> {
        if batch.items.iter().any(|item| self.0(batch.own(item))) {
            return Err(Failure::new(Sign::Silence, "no answer".into()));
        }
        batch.items.clear();
        Ok(())
    }
}

#[tokio::test]
async fn silence_drops_a_line_for_its_words_but_not_for_its_size() {
    let mut output = Sifter::open(Path(|text| text == b"poison"));
    let receipt = send_patiently(&mut output, &["poison", "last"]).await;
    assert_eq!(receipt.refused, 1);

    let mut output = Sifter::open(Path(|text| text.len() > 1_400));
    send(&mut output, &["x".repeat(1_500)]).await.unwrap_err();
    for _ in 0..20 {
        output.send().await.unwrap_err();
    }
}

#[tokio::test]
async fn outage_wrong_key_and_rate_limit_lose_no_line() {
    let server = Server::start(None, handle);
    for mut output in outputs(&server.url) {
        // With the third rule, only the part of the receiver that has this pod's stream is down.
        for rule in [(500, ""), (403, ""), (500, "uid-web"), (429, "first")] {
            server.with(|guarded| (guarded.rule, guarded.stored) = (rule, String::new()));
            send(&mut output, &["first", "last"]).await.unwrap_err();
            for _ in 0..20 {
                output.send().await.unwrap_err();
            }
            server.with(|guarded| guarded.rule.1 = "nothing");
            assert_eq!(output.send().await, Ok(Receipt::default()), "{rule:?}");
            let stored = server.with(|guarded| guarded.stored.clone());
            let counts = ["first", "last", NOTICE].map(|text| stored.matches(text).count());
            assert_eq!(counts, [1, 1, 0], "{rule:?}");
        }
    }
}

/// Makes one attempt after the longest pause.
async fn send_later(output: &mut Box<dyn Output>) -> Result<Receipt, Failure> {
    tokio::time::pause();
    tokio::time::advance(crate::output::RETRY_AFTER_MAX).await;
    tokio::time::resume();
    output.send().await
}

async fn check_failing_source(server: &Server<Guarded>, output: &mut Box<dyn Output>, status: u16) {
    server.with(|guarded| (guarded.rule, guarded.stored) = ((status, "uid-web"), String::new()));
    let (web, shop) = (origin("web"), origin("shop"));
    output.push(&record(&web, 0, "one!"));
    output.push(&record(&shop, 1, "two!"));
    output.push(&record(&web, 2, "three!"));
    output.send().await.unwrap_err();
    for _ in 0..queue::LIMITS_MAX + 10 {
        send_later(output).await.unwrap();
    }
    output.push(&record(&shop, 3, "four!"));
    let receipt = output.send().await.unwrap();
    let waiting = receipt.waiting.unwrap();
    assert_eq!((receipt.refused, waiting.records), (0, 2));
    assert_eq!(waiting.sources, [web.source()]);
    assert!(waiting.reason.contains(&status.to_string()), "{waiting:?}");

    server.with(|guarded| guarded.rule.1 = "nothing");
    assert_eq!(send_later(output).await, Ok(Receipt::default()));
    let stored = server.with(|guarded| guarded.stored.clone());
    let positions = ["two!", "four!", "one!", "three!"].map(|text| {
        assert_eq!(stored.matches(text).count(), 1, "{text} in {stored}");
        stored.find(text)
    });
    assert!(positions.is_sorted(), "{stored}");
}

#[tokio::test]
async fn stream_or_index_that_is_down_holds_up_no_other_and_loses_nothing() {
    let server = Server::start(None, handle);
    let [mut loki, mut search, ..] = outputs(&server.url);
    check_failing_source(&server, &mut loki, 429).await;
    server.with(|guarded| guarded.is_by_item = true);
    for status in [403, 429, 503] {
        check_failing_source(&server, &mut search, status).await;
    }
}

#[tokio::test]
async fn line_that_no_rate_limit_ever_admits_is_counted_and_dropped() {
    let server = Server::start(None, handle);
    server.with(|guarded| guarded.rule = (429, "huge"));
    let [mut loki, ..] = outputs(&server.url);
    send(&mut loki, &["huge", "last"]).await.unwrap_err();
    let mut turns = 0;
    let receipt = loop {
        let receipt = send_later(&mut loki).await.unwrap();
        turns += 1;
        if receipt.waiting.is_none() || turns > 2 * queue::LIMITS_MAX {
            break receipt;
        }
    };
    let is_late = turns > queue::LIMITS_MAX;
    assert!(receipt.refused == 1 && is_late, "{turns}: {receipt:?}");
    assert!(server.with(|guarded| guarded.stored.contains("last")));
}

#[tokio::test]
async fn waiting_lines_of_a_source_that_has_left_are_counted() {
    let server = Server::start(None, handle);
    server.with(|guarded| guarded.rule = (429, ""));
    let [mut loki, ..] = outputs(&server.url);
    send(&mut loki, &["one", "two"]).await.unwrap_err();
    let waiting = send_later(&mut loki).await.unwrap().waiting;
    assert_eq!(waiting.unwrap().failures, 1);
    loki.give_up(&|origin| origin.pod == "web");
    let receipt = loki.send().await.unwrap();
    assert_eq!((receipt.refused, receipt.waiting), (2, None));
}
