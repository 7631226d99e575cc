use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use bytes::BufMut;
use fairlead_proto_follower::log_output::{
    Basic,
    output::{Credentials, Receiver},
};
use serde_json::Value;
use testbed::receivers::MockKafka;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{
    messages::{Api, METADATA, PRODUCE, SASL_AUTHENTICATE, SASL_HANDSHAKE, read_metadata},
    wire::{Reader, put_sized, put_string},
    *,
};
use crate::{
    dial::Stream,
    output::{
        Output, Receipt,
        fixtures::{
            Certificates, TIME_NS, listen, numbered, open, origin, record, refusal, send,
            send_patiently, settings,
        },
        sifter::NOTICE,
    },
};

fn kafka(brokers: Vec<String>, topic: &str) -> log_output::Output {
    settings(Receiver::Kafka(log_output::Kafka {
        brokers,
        topic: topic.into(),
        ..log_output::Kafka::default()
    }))
}

/// A broker with one partition, for the errors and logins that kcat's cannot be told to give. It refuses more than
/// 5 kB, and the message "poison".
#[derive(Default)]
struct Scripted {
    /// The messages that it has stored, as "line N".
    stored: Vec<String>,
    /// The code for the next records.
    planned: Option<i16>,
    metadata_requests: usize,
    /// It refuses a batch that begins earlier.
    oldest_ms: i64,
}

/// The position of a batch's first time in a request for the topic "logs".
const FIRST_TIME: usize = 57;

impl Scripted {
    fn produce(&mut self, request: &[u8]) -> i16 {
        let text = String::from_utf8_lossy(request);
        let starts = text.split(r#""message":""#).skip(1);
        let messages = Vec::from_iter(starts.map(|rest| rest.split('"').next().unwrap()));
        if let Some(code) = self.planned.take() {
            code
        } else if request.len() > 5_000 {
            10
        } else if messages.contains(&"poison") {
            87
        } else if i64::from_be_bytes(*request[FIRST_TIME..].first_chunk().unwrap()) < self.oldest_ms
        {
            32
        } else {
            self.stored.extend(messages.into_iter().map(str::to_owned));
            0
        }
    }
}

fn write_metadata(out: &mut Vec<u8>, own: SocketAddr) {
    let numbers = |out: &mut Vec<u8>, all: &[i32]| all.iter().for_each(|one| out.put_i32(*one));
    // One broker, with the id 7 and no rack.
    numbers(out, &[1, 7]);
    put_string(out, &own.ip().to_string());
    out.put_i32(own.port().into());
    out.put_i16(-1);
    // The controller, and one topic.
    numbers(out, &[7, 1]);
    out.put_i16(0);
    put_string(out, "logs");
    out.put_u8(0);
    // Partition 0, with its leader and replicas.
    out.put_i32(1);
    out.put_i16(0);
    numbers(out, &[0, 7, 1, 7, 1, 7]);
}

async fn serve(mut stream: Box<dyn Stream>, state: Arc<Mutex<Scripted>>) {
    let (own, mut is_known) = (stream.tcp().local_addr().unwrap(), false);
    while let Ok(size) = stream.read_u32().await {
        let mut request = vec![0; size as usize];
        stream.read_exact(&mut request).await.unwrap();
        let mut reader = Reader(&request);
        let api = Api(reader.i16().unwrap(), reader.i16().unwrap());
        let (correlation, _client) = (reader.i32().unwrap(), reader.string());
        let mut out = correlation.to_be_bytes().to_vec();
        match api {
            SASL_HANDSHAKE => {
                assert_eq!(reader.string().unwrap(), b"PLAIN");
                out.extend([0; 6]);
            }
            SASL_AUTHENTICATE => {
                let message = reader.bytes().unwrap();
                is_known = message == b"\0user\0right";
                out.put_i16(if is_known { 0 } else { 58 });
                put_string(&mut out, &String::from_utf8_lossy(message));
                out.put_i32(0);
            }
            METADATA if is_known => {
                state.lock().unwrap().metadata_requests += 1;
                write_metadata(&mut out, own);
            }
            PRODUCE if is_known => {
                out.put_i32(1);
                put_string(&mut out, "logs");
                out.put_i32(1);
                out.put_i32(0);
                out.put_i16(state.lock().unwrap().produce(reader.0));
                out.extend([0; 20]);
            }
            _ => return,
        }
        let mut response = Vec::new();
        put_sized(&mut response, |sized| sized.extend(out));
        stream.write_all(&response).await.unwrap();
        stream.flush().await.unwrap();
    }
}

/// An output that reaches a [`Scripted`] broker over TLS.
async fn scripted(password: Option<&str>) -> (Box<dyn Output>, Arc<Mutex<Scripted>>) {
    let (certificates, state) = (Certificates::new(), Arc::<Mutex<Scripted>>::default());
    let shared = Arc::clone(&state);
    let tls = Some(certificates.acceptor());
    let address = listen(tls, move |stream| serve(stream, shared.clone())).await;
    let basic = password.map(|password| Basic {
        username: "user".into(),
        password: password.into(),
    });
    let output = open(&log_output::Output {
        tls: Some(certificates.for_client()),
        credentials: basic.map(Credentials::Basic),
        ..kafka(vec![address.to_string()], "logs")
    });
    (output, state)
}

#[tokio::test]
async fn librdkafka_reads_each_pods_records_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = MockKafka::start(3, folder.path()).unwrap();
    // The first broker of the list is dead.
    let dead = listen(None, |_| async {}).await;
    let brokers = [vec![dead.to_string()], cluster.brokers()].concat();
    let mut output = open(&kafka(brokers, "logs"));
    let pods = Vec::from_iter((0..10).map(|number| origin(&format!("web-{number}"))));
    let lines = numbered(3_000);
    for (number, line) in lines.iter().enumerate() {
        output.push(&record(&pods[number % 10], number, line));
        if output.is_full() || number + 1 == lines.len() {
            assert_eq!(output.send().await, Ok(Receipt::default()));
        }
    }
    let messages = cluster.messages("logs").unwrap();
    assert_eq!(messages.len(), lines.len());
    assert!(
        messages
            .iter()
            .any(|one| one.partition != messages[0].partition)
    );
    for pod in 0..10 {
        let key = format!("shop/web-{pod}");
        let own = Vec::from_iter(messages.iter().filter(|one| one.key == key));
        assert_eq!(own.len(), 300);
        for (message, number) in own.iter().zip((pod..).step_by(10)) {
            let value: Value = serde_json::from_str(&message.value).unwrap();
            assert_eq!(value["message"], format!("line {number}"));
            assert_eq!(message.time_ms, TIME_NS / 1_000_000 + number);
            assert_eq!(message.partition, own[0].partition);
        }
    }
}

#[tokio::test]
async fn refused_records_take_no_others_with_them() {
    let (mut output, state) = scripted(Some("right")).await;
    let good = numbered(60);
    let mut lines = good.clone();
    lines.insert(20, "x".repeat(6_000));
    let receipt = send(&mut output, &lines).await.unwrap();
    assert_eq!(receipt.refused, 1);
    assert!(receipt.reason.contains("MESSAGE_TOO_LARGE"), "{receipt:?}");
    assert_eq!(state.lock().unwrap().stored, good);
}

#[tokio::test]
async fn record_that_a_validator_refuses_holds_up_no_other() {
    let (mut output, state) = scripted(Some("right")).await;
    let receipt = send_patiently(&mut output, &["first", "poison", "last"]).await;
    let is_named = receipt.reason.contains("INVALID_RECORD");
    assert!(receipt.refused == 1 && is_named, "{receipt:?}");
    let mut stored = state.lock().unwrap().stored.clone();
    stored.dedup();
    assert_eq!(stored, ["first", NOTICE, "last"]);
}

#[tokio::test]
async fn old_record_gets_a_new_time_and_a_wrong_clock_loses_none() {
    let (mut output, state) = scripted(Some("right")).await;
    state.lock().unwrap().oldest_ms = i64::MAX;
    let web = origin("web");
    let old = Record {
        time_ns: 0,
        ..record(&web, 0, "old")
    };
    output.push(&old);
    let failure = output.send().await.unwrap_err();
    assert!(failure.reason.contains("clock"), "{failure:?}");
    state.lock().unwrap().oldest_ms = 1_000;
    assert_eq!(output.send().await, Ok(Receipt::default()));
    output.push(&old);
    assert_eq!(output.send().await, Ok(Receipt::default()));
    assert_eq!(state.lock().unwrap().stored, ["old"; 2]);
}

#[tokio::test]
async fn change_of_leader_keeps_the_batch_and_asks_again() {
    let (mut output, state) = scripted(Some("right")).await;
    send(&mut output, &["one"]).await.unwrap();
    state.lock().unwrap().planned = Some(6);
    let failure = send(&mut output, &["two"]).await.unwrap_err();
    assert!(failure.reason.contains("NOT_LEADER"), "{failure:?}");
    assert_eq!(output.send().await, Ok(Receipt::default()));
    let state = state.lock().unwrap();
    assert_eq!(state.stored, ["one", "two"]);
    assert_eq!(state.metadata_requests, 2);
}

#[tokio::test]
async fn wrong_topic_or_missing_right_holds_records_back() {
    let (mut output, state) = scripted(Some("right")).await;
    for code in [3, 29, 87] {
        state.lock().unwrap().planned = Some(code);
        send(&mut output, &["one"]).await.unwrap_err();
        assert_eq!(output.send().await, Ok(Receipt::default()));
    }
    assert_eq!(state.lock().unwrap().stored, ["one"; 3]);
}

#[tokio::test]
async fn failed_login_is_named_without_the_password() {
    for (password, words) in [
        (Some("hidden"), "SASL_AUTHENTICATION_FAILED"),
        (None, "expects TLS or SASL"),
    ] {
        let (mut output, _) = scripted(password).await;
        let reason = send(&mut output, &["one"]).await.unwrap_err().reason;
        assert!(
            reason.contains(words) && !reason.contains("hidden"),
            "{reason}"
        );
    }
}

#[test]
fn cut_or_spoiled_metadata_causes_no_panic() {
    let mut whole = Vec::new();
    write_metadata(&mut whole, "127.0.0.1:9092".parse().unwrap());
    assert_eq!(read_metadata(&mut Reader(&whole)).unwrap().leaders, [7]);
    for offset in 0..whole.len() {
        assert!(read_metadata(&mut Reader(&whole[..offset])).is_none());
        for byte in [0x7f, 0xff] {
            let mut spoiled = whole.clone();
            spoiled[offset] = byte;
            read_metadata(&mut Reader(&spoiled));
        }
    }
}

#[test]
fn unusable_settings_are_refused() {
    let one = || vec!["127.0.0.1:1".to_owned()];
    let with_token = log_output::Output {
        credentials: Some(Credentials::BearerToken("t".into())),
        ..kafka(one(), "logs")
    };
    for (settings, words) in [
        (kafka(Vec::new(), "logs"), "at least one broker"),
        (kafka(vec!["127.0.0.1".into()], "logs"), "host:port"),
        (kafka(one(), "a b"), "name the topic"),
        (with_token, "no token"),
    ] {
        let reason = refusal(&settings);
        assert!(reason.contains(words), "{reason}");
    }
}
