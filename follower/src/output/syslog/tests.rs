use std::net::{Ipv4Addr, SocketAddr};

use fairlead_proto_follower::log_output::output::Receiver;
use serde_json::{Value, json};
use testbed::{
    Deadline,
    receivers::{Rsyslog, RsyslogTls},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    net::{TcpListener, TcpSocket, TcpStream},
};

use super::*;
use crate::{
    output::{
        Receipt,
        fixtures::{
            Certificates, listen, numbered, open, origin, record, refusal, send, send_patiently,
            settings,
        },
    },
    record,
};

fn syslog(address: SocketAddr) -> log_output::Output {
    settings(Receiver::Syslog(log_output::Syslog {
        address: address.to_string(),
        ..log_output::Syslog::default()
    }))
}

fn wait_for(server: &Rsyslog, is_last: impl Fn(&str) -> bool) -> Vec<Value> {
    let look = || {
        let messages = server.messages()?;
        let last = messages.last().and_then(|last| last["message"].as_str());
        let is_complete = last.is_some_and(&is_last);
        Ok(is_complete.then_some(messages))
    };
    Deadline::seconds(60)
        .wait_for("the last message", look)
        .unwrap()
}

/// Reads one frame, and returns the text behind its structured data.
async fn read_text(stream: &mut BufReader<TcpStream>) -> String {
    let mut size = Vec::new();
    stream.read_until(b' ', &mut size).await.unwrap();
    let mut frame = vec![0; str::from_utf8(&size).unwrap().trim().parse().unwrap()];
    stream.read_exact(&mut frame).await.unwrap();
    let frame = String::from_utf8(frame).unwrap();
    frame.split_once("] ").unwrap().1.to_owned()
}

async fn accept(listener: &TcpListener) -> BufReader<TcpStream> {
    BufReader::new(listener.accept().await.unwrap().0)
}

#[tokio::test]
async fn rsyslog_reads_each_field_and_cuts_no_record() {
    let folder = tempfile::tempdir().unwrap();
    let server = Rsyslog::start(None, Ipv4Addr::LOCALHOST.into(), None, folder.path()).unwrap();
    let mut output = open(&syslog(server.address()));
    let (mut web, mut many, long) = (origin("web"), origin("many"), "é".repeat(10_000));
    web.file = r#"a"b]\c"#.into();
    many.labels = Vec::from_iter((0..500).map(|n| (format!("key-{n}"), "value".to_owned())));
    output.push(&Record {
        stream: record::Stream::Stderr,
        ..record(&web, 0, "panic\n\tat main")
    });
    output.push(&record(&many, 1, &long));
    output.push(&record(&web, 2, "end"));
    assert_eq!(output.send().await, Ok(Receipt::default()));
    let messages = wait_for(&server, |last| last == "end");
    let data = concat!(
        r#"[fairlead@32473 namespace="shop" pod="web" podUid="uid-web" container="server" "#,
        r#"file="a\"b\]\\c" label="app=web" label="app.kubernetes.io/name=store" "#,
        r#"stream="stderr" id="00000000000000000000000000000000"]"#,
    );
    let first = json!({
        "priority": "11", "time": "2026-12-29T07:53:16.123456Z", "host": "node-1", "app": "server",
        "process": "web", "type": "-", "data": data, "message": "panic#012#011at main",
    });
    assert_eq!(messages[0], first);
    let parts = &messages[1..messages.len() - 1];
    let text = String::from_iter(parts.iter().map(|part| part["message"].as_str().unwrap()));
    assert!(text == long, "{} bytes arrived", text.len());
    assert!(
        parts[1]["data"]
            .as_str()
            .unwrap()
            .ends_with(r#" part="2"]"#)
    );
}

#[tokio::test]
async fn rsyslog_cuts_nothing_after_it_has_escaped_a_trace() {
    let folder = tempfile::tempdir().unwrap();
    let server = Rsyslog::start(None, Ipv4Addr::LOCALHOST.into(), None, folder.path()).unwrap();
    let mut output = open(&syslog(server.address()));
    let mut web = origin("web");
    web.file = "\t".repeat(500);
    let trace = |frames: usize| "\n\tat shop.Cart.pay(Cart.java:46)".repeat(frames);
    // The second is too long only with its escapes. Each part of the third could end with a line feed.
    let texts = [trace(900), trace(170), "\n\né".repeat(5_000), "end".into()];
    for (number, text) in texts.iter().enumerate() {
        output.push(&record(&web, number, text));
    }
    assert_eq!(output.send().await, Ok(Receipt::default()));
    let messages = wait_for(&server, |last| last == "end");
    let text = String::from_iter(messages.iter().map(|one| one["message"].as_str().unwrap()));
    let text = text.replace("#012", "\n").replace("#011", "\t");
    assert!(text == texts.concat(), "{} bytes arrived", text.len());
}

#[tokio::test]
async fn rsyslog_gets_all_lines_in_order_over_mutual_tls() {
    let (folder, certificates) = (tempfile::tempdir().unwrap(), Certificates::new());
    let tls = RsyslogTls {
        authority: &certificates.authority,
        certificate: &certificates.server.certificate_pem,
        key: &certificates.server.key_pem,
    };
    let host = Ipv4Addr::LOCALHOST.into();
    let server = Rsyslog::start(None, host, Some(tls), folder.path()).unwrap();
    let mut output = open(&log_output::Output {
        tls: Some(certificates.for_client()),
        ..syslog(server.address())
    });
    let lines = numbered(testbed::by_suite(2_000, 50_000));
    for batch in lines.chunks(500) {
        send(&mut output, batch).await.unwrap();
    }
    let messages = wait_for(&server, |last| last == lines[lines.len() - 1]);
    assert!(messages.iter().map(|one| &one["message"]).eq(&lines));
}

#[tokio::test]
async fn unread_batch_is_sent_again_and_a_read_one_is_not() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut output = open(&syslog(listener.local_addr().unwrap()));
    let mut deliver = async |text: &str| {
        // The first attempt may meet the end of the old connection.
        if send(&mut output, &[text]).await.is_err() {
            output.send().await.unwrap();
        }
    };
    deliver("unread").await;
    // The kernel answers a close with unread bytes by a reset.
    drop(accept(&listener).await);
    deliver("second").await;
    let mut stream = accept(&listener).await;
    assert_eq!(read_text(&mut stream).await, "unread");
    assert_eq!(read_text(&mut stream).await, "second");
    drop(stream);
    deliver("third").await;
    assert_eq!(read_text(&mut accept(&listener).await).await, "third");
}

#[tokio::test]
async fn record_that_breaks_each_connection_holds_up_no_other() {
    let (heard, texts) = std::sync::mpsc::channel();
    let address = listen(None, move |mut stream| {
        let heard = heard.clone();
        async move {
            let mut bytes = [0; 4_096];
            while let Ok(size @ 1..) = stream.read(&mut bytes).await {
                let text = String::from_utf8_lossy(&bytes[..size]).into_owned();
                if text.contains("poison") {
                    return stream.tcp().set_zero_linger().unwrap();
                }
                heard.send(text).unwrap();
            }
        }
    });
    let (mut output, mut refused) = (open(&syslog(address.await)), 0);
    // The second batch may count as sent before its connection breaks.
    for batch in [&["first"][..], &["poison", "beside"], &["last"]] {
        refused += send_patiently(&mut output, batch).await.refused;
        // On one thread, the server reads only while the test waits.
        tokio::task::yield_now().await;
    }
    refused += send_patiently(&mut output, &["end"]).await.refused;
    let heard = String::from_iter(texts.try_iter());
    let has_all = ["first", "beside", "last"].map(|text| heard.contains(text));
    assert_eq!((refused, has_all), (1, [true; 3]), "{heard}");
}

#[tokio::test]
async fn batch_in_the_own_kernel_does_not_count_as_sent() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(2_048).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(1).unwrap();
    let mut output = open(&syslog(listener.local_addr().unwrap()));
    let lines = numbered(50);
    // The server leaves when the first bytes are there. Its small window has held back the others.
    let leave = async {
        let stream = accept(&listener).await;
        stream.get_ref().peek(&mut [0]).await.unwrap();
    };
    let (outcome, ()) = tokio::join!(send(&mut output, &lines), leave);
    assert!(outcome.unwrap_err().reason.contains("sending to"));
}

#[tokio::test]
async fn plain_text_to_a_server_of_tls_does_not_count_as_sent() {
    let address = listen(Some(Certificates::new().acceptor()), |_| async {}).await;
    let failure = send(&mut open(&syslog(address)), &["one"])
        .await
        .unwrap_err();
    assert!(failure.reason.contains("sending to"), "{failure:?}");
}

#[tokio::test]
async fn server_that_answers_gets_nothing_counted_as_sent() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut output = open(&syslog(listener.local_addr().unwrap()));
    // The server keeps the connection open.
    let respond = async {
        let mut stream = accept(&listener).await;
        read_text(&mut stream).await;
        let refusal = b"HTTP/1.1 400 Bad Request\r\n\r\n";
        stream.get_mut().write_all(refusal).await.unwrap();
        stream
    };
    let (outcome, _open) = tokio::join!(send(&mut output, &["one"]), respond);
    assert!(outcome.unwrap_err().reason.contains("another protocol"));
}

#[tokio::test]
async fn tls_to_a_plain_port_names_the_field() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut output = open(&log_output::Output {
        tls: Some(Certificates::new().for_client()),
        ..syslog(listener.local_addr().unwrap())
    });
    let respond = async {
        let mut stream = accept(&listener).await;
        stream.get_mut().write_all(b"HTTP/1.1 400").await.unwrap();
        stream
    };
    let (outcome, _open) = tokio::join!(send(&mut output, &["one"]), respond);
    assert!(outcome.unwrap_err().reason.contains("remove `tls`"));
}

#[tokio::test]
async fn receiver_of_lines_gets_one_record_in_each() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut output = open(&settings(Receiver::Syslog(log_output::Syslog {
        address: listener.local_addr().unwrap().to_string(),
        is_line_framed: true,
        ..log_output::Syslog::default()
    })));
    let texts = ["panic\n\tat\0main", "end"];
    let (outcome, stream) = tokio::join!(send(&mut output, &texts), accept(&listener));
    outcome.unwrap();
    let (mut lines, mut bytes) = (stream.lines(), String::new());
    for text in ["] panic#012\tat#000main", "] end"] {
        let line = lines.next_line().await.unwrap().unwrap();
        assert!(line.starts_with("<14>1 ") && line.ends_with(text), "{line}");
        bytes += &line;
        bytes.push('\n');
    }
    assert_eq!(frames(bytes.as_bytes()).count(), 2);
}

#[test]
fn unusable_settings_are_refused() {
    for (address, facility, message_bytes_max, words) in [
        ("127.0.0.1", 0, 0, "host:port"),
        ("127.0.0.1:1", 24, 0, "facility"),
        ("127.0.0.1:1", 0, 2_047, "at least 2048"),
    ] {
        let reason = refusal(&settings(Receiver::Syslog(log_output::Syslog {
            address: address.into(),
            facility,
            message_bytes_max,
            is_line_framed: false,
        })));
        assert!(reason.contains(words), "{reason}");
    }
}
