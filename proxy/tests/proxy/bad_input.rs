//! Ambiguous requests, slow clients and floods.

use fairlead_proto_proxy::Settings;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};

use crate::harness::*;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
/// END_STREAM and END_HEADERS.
const WHOLE: u8 = 5;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A GET in HPACK.
fn get(path: &str) -> Vec<u8> {
    [
        b"\x82\x86\x01\x01a\x04",
        &[path.len() as u8][..],
        path.as_bytes(),
    ]
    .concat()
}

/// The types of the frames that come until the connection ends.
async fn frame_types(stream: &mut TcpStream) -> Vec<u8> {
    let (mut bytes, mut types) = (Vec::new(), Vec::new());
    let _reset = in_time(stream.read_to_end(&mut bytes)).await;
    let mut rest = &bytes[..];
    while let [_, high, low, kind, ..] = *rest {
        types.push(kind);
        let length = 9 + usize::from(u16::from_be_bytes([high, low]));
        rest = rest.get(length..).unwrap_or_default();
    }
    types
}

async fn proxy_with(pod: &Pod, settings: Settings) -> Proxy {
    let mut proxy = Proxy::before(&[pod]).await;
    proxy.put([item("settings", settings)]).await;
    proxy
}

#[tokio::test]
async fn ambiguous_requests_get_400_and_reach_no_pod() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let post = |fields| format!("POST / HTTP/1.1\r\nHost: a\r\n{fields}\r\n0\r\n\r\n");
    let ambiguous = [
        post("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n"),
        post("Transfer-Encoding: chunked\r\nContent-Length: 5\r\n"),
        post("Content-Length: 5\r\nContent-Length: 5\r\n"),
        post("Transfer-Encoding: gzip, chunked\r\n"),
        post("Transfer-Encoding : chunked\r\n"),
        post("A: b\nContent-Length: 5\r\n"),
        post("A: b\rContent-Length: 5\r\n"),
        post("A: b\r\n c\r\n"),
        post("Host: b\r\n"),
        "GET / HTTP/1.1\nHost: a\n\n".to_owned(),
        "GET / HTTP/1.1\r\nHost: a\r\n\n".to_owned(),
        "GET / HTTP/1.1\r\n\r\n".to_owned(),
        "POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n".to_owned(),
    ];
    let good = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
    let statuses = |responses: String| {
        let lines = responses.lines().filter(|line| line.starts_with("HTTP/1."));
        lines.map(|line| &line[9..12]).collect::<Vec<_>>().join(" ")
    };
    for text in &ambiguous {
        let responses = proxy.exchange(format!("{text}{good}")).await;
        assert_eq!(statuses(responses), "400", "{text:?}");
    }
    let tunnel = proxy.exchange("CONNECT a:1 HTTP/1.1\r\nHost: a\r\n\r\n");
    assert_eq!(statuses(tunnel.await), "405");
    assert_eq!(pod.connections(), 0);
    for text in &ambiguous {
        let responses = proxy.exchange(format!("{good}{text}{good}")).await;
        assert_eq!(statuses(responses), "200 400", "{text:?}");
    }
    for chunks in [
        "1;a\nb\r\nx\r\n0\r\n\r\n",
        "1\r\nx\n0\r\n\r\n",
        "0\r\nA: b\n\r\n",
    ] {
        let head = "POST /collect HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
        let responses = proxy.exchange(format!("{head}{chunks}{good}")).await;
        assert!(!responses.contains(" 200 "), "{chunks:?}: {responses}");
    }
}

#[tokio::test]
async fn head_above_the_limit_gets_431() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    for (header_bytes_max, fitting, too_large) in [(0, 50_000, 70_000), (2_000, 1_000, 3_000)] {
        let settings = Settings {
            header_bytes_max,
            ..Settings::default()
        };
        proxy.put([item("settings", settings)]).await;
        let cookie = |size| request("GET", "/", &[("cookie", &"x".repeat(size))], full(""));
        assert_eq!(proxy.http1().await.send(cookie(fitting)).await.status, 200);
        for mut client in [proxy.http1().await, proxy.http2().await] {
            assert_eq!(client.send(cookie(too_large)).await.status, 431);
        }
    }
}

#[tokio::test]
async fn unfinished_heads_and_handshakes_are_closed() {
    let pod = Pod::start("a").await;
    let settings = Settings {
        header_timeout_ms: 100,
        client_idle_ms: u32::MAX,
        ..Settings::default()
    };
    let mut proxy = proxy_with(&pod, settings).await;
    proxy.put([item("https", listener(HTTPS))]).await;
    let mut kept = proxy.http1().await;
    assert_eq!(kept.get("/").await.status, 200);
    for (port, start) in [(HTTP, "PR"), (HTTPS, ""), (HTTPS, "\x16\x03\x01")] {
        let mut stream = proxy.connect(port).await;
        write(&mut stream, start).await;
        assert_eq!(read_to_end(&mut stream).await, "");
    }
    // Further bytes buy no time.
    let mut stream = proxy.connect(HTTP).await;
    write(&mut stream, "GET / HTTP/1.1\r\nA: ").await;
    until(async || stream.write_all(b"x").await.is_err()).await;
    assert_eq!(kept.get("/").await.status, 200);
}

#[tokio::test]
async fn idle_clients_and_those_that_do_not_read_are_closed() {
    let pod = Pod::start("a").await;
    let settings = Settings {
        header_timeout_ms: 200,
        client_idle_ms: 200,
        ..Settings::default()
    };
    let mut proxy = proxy_with(&pod, settings).await;
    let mut waiting = proxy.connect(HTTP).await;
    write(&mut waiting, "GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let mut streams = Vec::new();
    for bytes in [
        b"".to_vec(),
        b"GET / HTTP/1.1\r\nHost: a\r\n\r\n".to_vec(),
        b"GET /bytes/30000000 HTTP/1.1\r\nHost: a\r\n\r\n".to_vec(),
        [PREFACE, &frame(HEADERS, WHOLE, 1, &get("/bytes/1000000"))].concat(),
        [PREFACE, &frame(HEADERS, 0, 1, &get("/"))].concat(),
    ] {
        let mut stream = proxy.connect(HTTP).await;
        write(&mut stream, bytes).await;
        streams.push(stream);
    }
    let mut idle = proxy.connect(HTTP).await;
    write(&mut idle, PREFACE).await;
    assert!(frame_types(&mut idle).await.contains(&GOAWAY));
    let mut pinging = proxy.connect(HTTP).await;
    write(&mut pinging, PREFACE).await;
    until(async || {
        pinging
            .write_all(&frame(PING, 0, 0, &[0; 8]))
            .await
            .is_err()
    })
    .await;
    // The one that waits for its pod is not idle.
    until(async || {
        let traffic = proxy.traffic().await;
        (traffic.open_connections, traffic.endpoints[0].active) == (1, 1)
    })
    .await;
}

#[tokio::test]
async fn connections_above_the_limit_are_closed() {
    let pod = Pod::start("a").await;
    let settings = Settings {
        connections_max: 1,
        ..Settings::default()
    };
    let mut proxy = proxy_with(&pod, settings).await;
    let mut first = proxy.http1().await;
    assert_eq!(first.get("/").await.status, 200);
    assert_eq!(proxy.exchange("GET / HTTP/1.0\r\n\r\n").await, "");
    drop(first);
    until(async || proxy.traffic().await.open_connections == 0).await;
    assert_eq!(proxy.get("/").await.status, 200);
}

#[tokio::test]
async fn client_with_nearly_all_connections_leaves_the_rest_to_others() {
    let pod = Pod::start("a").await;
    let mut settings = Settings {
        connections_max: 20,
        ..Settings::default()
    };
    let mut proxy = proxy_with(&pod, settings.clone()).await;
    let (at, mut held) = (proxy.at(HTTP), Vec::new());
    let mut is_served = async |source: [u8; 4]| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((source, 0).into()).unwrap();
        let mut stream = socket.connect(at).await.unwrap();
        let _closed = stream.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let first = in_time(stream.read_u8()).await;
        held.push(stream);
        first.is_ok()
    };
    for count in 0..20 {
        assert_eq!(is_served([127, 0, 0, 2]).await, count < 18, "{count}");
    }
    assert!(is_served([127, 0, 0, 3]).await);
    settings.trusted_networks = vec!["127.0.0.2/32".to_owned()];
    proxy.put([item("settings", settings)]).await;
    assert!(is_served([127, 0, 0, 2]).await);
}

#[tokio::test]
async fn listener_closes_the_connections_of_sources_that_its_service_refuses() {
    let pod = Pod::start("a").await;
    let settings = Settings {
        node_addresses: vec!["127.0.1.1".to_owned()],
        trusted_networks: vec!["127.0.1.2/32".to_owned()],
        ..Settings::default()
    };
    let mut proxy = proxy_with(&pod, settings).await;
    let mut restricted = listener(HTTP);
    restricted.sources = Some(fairlead_proto_proxy::Sources {
        ranges: vec!["127.0.0.0/24".to_owned()],
        has_allow_lists: true,
        allowed: vec!["127.0.0.0/29".to_owned()],
        blocked: vec!["127.0.0.3".to_owned()],
        exempt: vec!["127.0.0.9".to_owned(), "127.0.1.9".to_owned()],
    });
    proxy.put([item("http", restricted)]).await;
    for (source, is_served) in [
        ([127, 0, 0, 2], true),
        ([127, 0, 0, 3], false),
        ([127, 0, 0, 8], false),
        ([127, 0, 0, 9], true),
        ([127, 0, 1, 1], true),
        ([127, 0, 1, 2], true),
        ([127, 0, 1, 9], false),
    ] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((source, 0).into()).unwrap();
        let mut stream = socket.connect(proxy.at(HTTP)).await.unwrap();
        let _closed = stream.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(
            in_time(stream.read_u8()).await.is_ok(),
            is_served,
            "{source:?}"
        );
    }
}

#[tokio::test]
async fn client_that_keeps_cancelling_requests_is_closed() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut stream = proxy.connect(HTTP).await;
    write(&mut stream, PREFACE).await;
    // Each request has begun before its reset, so h2's own limit does not see it.
    for round in 0..40_u32 {
        let ids = (round * 50..(round + 1) * 50).map(|at| 2 * at + 1);
        let heads = ids
            .clone()
            .map(|id| frame(HEADERS, WHOLE, id, &get("/hang")));
        let resets = ids.map(|id| frame(RST_STREAM, 0, id, &[0, 0, 0, 8]));
        for mut frames in [heads.collect::<Vec<_>>(), resets.collect()] {
            frames.push(frame(PING, 0, 0, b"pingping"));
            let (_closed, mut seen) = (stream.write_all(&frames.concat()).await, Vec::new());
            while !seen.ends_with(b"pingping") {
                let Ok(byte) = in_time(stream.read_u8()).await else {
                    return assert!(round >= 10, "closed in round {round}");
                };
                seen.push(byte);
            }
        }
    }
    panic!("the connection is still open");
}

#[tokio::test]
async fn floods_leave_memory_flat_and_others_served() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let cancelled = |at: u32| {
        let head = frame(HEADERS, WHOLE, 2 * at + 1, &get("/"));
        [head, frame(RST_STREAM, 0, 2 * at + 1, &[0, 0, 0, 8])].concat()
    };
    let unfinished = [PREFACE, &frame(HEADERS, 0, 1, &get("/"))].concat();
    let field = [&b"\0\x01a\x7e"[..], &[b'x'; 126]].concat();
    let fields = frame(CONTINUATION, 0, 1, &field.repeat(100));
    let floods = [
        [PREFACE.to_vec(), (0..20_000).flat_map(cancelled).collect()],
        [
            unfinished.clone(),
            frame(CONTINUATION, 0, 1, &[]).repeat(100_000),
        ],
        [unfinished, fields.repeat(100)],
        [b"GET / HTTP/1.1\r\nA: ".to_vec(), vec![b'x'; 1 << 20]],
    ]
    .map(|parts| parts.concat());
    let mut other = proxy.http1().await;
    let mut peaks = [0; 2];
    for round in 0..24 {
        for bytes in &floods {
            let mut stream = proxy.connect(HTTP).await;
            let flooding = async {
                let _closed = in_time(stream.write_all(bytes)).await;
                read_to_end(&mut stream).await
            };
            assert_eq!(tokio::join!(flooding, other.get("/")).1.status, 200);
        }
        let peak = &mut peaks[usize::from(round >= 4)];
        *peak = proxy.memory_kib().max(*peak);
    }
    // The later rounds send 80 MB.
    assert!(peaks[1] < peaks[0] + 6_000, "{peaks:?} KiB");
}
