//! Long responses, whose bytes bypass hyper, and responses that break off.

use std::{io::ErrorKind, time::Duration};

use fairlead_proto_proxy::Settings;
use nix::libc::{BPF_K, BPF_RET};
use socket2::{SockFilter, SockRef};
use tokio::{
    io::AsyncReadExt,
    net::{TcpSocket, TcpStream},
    sync::{mpsc, watch},
    time::interval,
};

use crate::{access_log, harness::*};

const BYTES: usize = 3 << 20;
const GET: &str = "GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n";

fn content() -> Vec<u8> {
    (0..BYTES).map(|at| (at % 251) as u8).collect()
}

/// Reads a request, and sends the head of the response with the first half of its body.
async fn send_half(stream: &mut TcpStream) {
    read_until(stream, "\r\n\r\n").await;
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {BYTES}\r\n\r\n");
    write(stream, head).await;
    write(stream, &content()[..BYTES / 2]).await;
}

async fn read(stream: &mut TcpStream, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    in_time(stream.read_exact(&mut bytes)).await.unwrap();
    bytes
}

/// The bytes that `stream` has sent without an ACK so far.
fn unacknowledged(stream: &TcpStream) -> u64 {
    let [own, peer] = [stream.local_addr(), stream.peer_addr()].map(|at| at.unwrap().port());
    let ends = format!("0100007F:{own:04X} 0100007F:{peer:04X} 01 ");
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    // A socket may be skipped while others come and go.
    (table.split_once(&ends)).map_or(u64::MAX, |(_, rest)| {
        u64::from_str_radix(&rest[..8], 16).unwrap()
    })
}

#[tokio::test]
async fn download_arrives_whole_and_both_connections_go_on() {
    let (resume, is_resumed) = watch::channel(false);
    let pod = Pod::raw("a", move |mut stream| {
        let mut is_resumed = is_resumed.clone();
        async move {
            send_half(&mut stream).await;
            is_resumed.wait_for(|is_resumed| *is_resumed).await.unwrap();
            write(&mut stream, &content()[BYTES / 2..]).await;
            serve_echo("a", stream).await;
        }
    })
    .await;
    let mut proxy = Proxy::before(&[&pod]).await;
    access_log::start_logging(&mut proxy).await;
    let mut client = proxy.connect(HTTP).await;
    write(&mut client, GET).await;
    read_until(&mut client, "\r\n\r\n").await;
    let first = read(&mut client, BYTES / 2).await;
    write(&mut client, GET).await;
    resume.send_replace(true);
    assert!([first, read(&mut client, BYTES / 2).await].concat() == content());
    let next = read_until(&mut client, "\r\n\r\n").await;
    assert!(next.starts_with("HTTP/1.1 200 OK"), "{next}");
    assert_eq!(pod.connections(), 1);
    until(async || !access_log::lines(&proxy).is_empty()).await;
    let line = &access_log::lines(&proxy)[0];
    assert_eq!(line["bytes"], BYTES);
    assert_eq!(line.get("bodyError"), None);
}

#[tokio::test]
async fn download_that_breaks_off_ends_the_clients_connection() {
    let pod = Pod::raw("a", async |mut stream| send_half(&mut stream).await).await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut client = proxy.connect(HTTP).await;
    write(&mut client, GET).await;
    read_until(&mut client, "\r\n\r\n").await;
    read(&mut client, BYTES / 2).await;
    assert_eq!(read_to_end(&mut client).await, "");
}

#[tokio::test]
async fn start_of_a_response_arrives_and_its_break_is_noticed() {
    let pod = Pod::raw("a", async |mut stream| {
        read_until(&mut stream, "\r\n\r\n").await;
        // The malformed chunk comes in the same read as the head.
        let start = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nstart\r\n?\r\n";
        write(&mut stream, start).await;
    })
    .await;
    let proxy = Proxy::before(&[&pod]).await;
    let response = proxy.exchange(GET).await;
    assert!(response.ends_with("\r\n\r\n5\r\nstart\r\n"), "{response}");

    let mut client = proxy.connect(HTTP).await;
    write(&mut client, GET.replace("1.1", "1.0")).await;
    let end = in_time(client.read_to_end(&mut Vec::new())).await;
    assert_eq!(end.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn response_without_a_length_ends_with_a_fin_only_if_whole() {
    let pod = Pod::raw("a", async |mut stream| {
        let is_whole = read_until(&mut stream, "\r\n\r\n").await.contains("/whole");
        write(&mut stream, "HTTP/1.1 200 OK\r\n\r\nstart").await;
        if !is_whole {
            std::future::pending().await
        }
    })
    .await;
    let mut proxy = Proxy::before(&[&pod]).await;
    for (path, end) in [("/whole", Ok(0)), ("/", Err(ErrorKind::ConnectionReset))] {
        let mut client = proxy.connect(HTTP).await;
        write(&mut client, format!("GET {path} HTTP/1.0\r\n\r\n")).await;
        read_until(&mut client, "start").await;
        if end.is_err() {
            proxy.process.kill().await.unwrap();
        }
        let rest = in_time(client.read_to_end(&mut Vec::new())).await;
        assert_eq!(rest.map_err(|error| error.kind()), end);
    }
}

#[tokio::test]
#[ignore = "cargo xtask test --long ingress"]
async fn pod_that_vanishes_without_a_fin_ends_its_response() {
    let (hand_over, mut streams) = mpsc::unbounded_channel();
    let pod = Pod::raw("a", move |mut stream| {
        let hand_over = hand_over.clone();
        async move {
            send_half(&mut stream).await;
            hand_over.send(stream).unwrap();
        }
    })
    .await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut client = proxy.connect(HTTP).await;
    write(&mut client, GET).await;
    read_until(&mut client, "\r\n\r\n").await;
    read(&mut client, BYTES / 2).await;
    let stream = in_time(streams.recv()).await.unwrap();
    // The pod falls silent only once it has nothing left to repeat.
    until(async || unacknowledged(&stream) == 0).await;
    let drop_all = SockFilter::new((BPF_RET | BPF_K) as u16, 0, 0, 0);
    SockRef::from(&stream).attach_filter(&[drop_all]).unwrap();
    assert_eq!(read_to_end(&mut client).await, "");
}

#[tokio::test]
#[ignore = "cargo xtask test --long ingress"]
async fn slow_client_is_not_idle_while_the_socket_stays_full() {
    const STEPS: usize = 280;
    const STEP_BYTES: usize = 2_000;
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let settings = Settings {
        client_idle_ms: 6_000,
        ..Settings::default()
    };
    proxy.put([item("settings", settings)]).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(16 << 10).unwrap();
    let mut client = socket.connect(proxy.at(HTTP)).await.unwrap();
    write(&mut client, GET.replacen('/', "/bytes/12000000", 1)).await;
    read_until(&mut client, "\r\n\r\n").await;
    // A fast start lets the proxy's socket grow.
    read(&mut client, 2_000_000).await;
    let mut pace = interval(Duration::from_millis(50));
    for _ in 0..STEPS {
        pace.tick().await;
        read(&mut client, STEP_BYTES).await;
    }
    read(&mut client, 10_000_000 - STEPS * STEP_BYTES).await;
}

#[tokio::test]
async fn client_that_leaves_during_a_pause_frees_the_endpoint() {
    let (report, mut reports) = mpsc::unbounded_channel();
    let pod = Pod::raw("a", move |mut stream| {
        let report = report.clone();
        async move {
            send_half(&mut stream).await;
            report.send(read_to_end(&mut stream).await).unwrap();
        }
    })
    .await;
    let mut proxy = Proxy::before(&[&pod]).await;
    access_log::start_logging(&mut proxy).await;
    let mut client = proxy.connect(HTTP).await;
    write(&mut client, GET).await;
    read_until(&mut client, "\r\n\r\n").await;
    read(&mut client, BYTES / 2).await;
    drop(client);
    assert_eq!(in_time(reports.recv()).await.unwrap(), "");
    until(async || !access_log::lines(&proxy).is_empty()).await;
    let why = "the client's connection or stream ended first";
    assert_eq!(access_log::lines(&proxy)[0]["bodyError"], why);
}

#[tokio::test]
async fn client_that_does_not_take_the_head_frees_the_endpoint() {
    let (report, mut reports) = mpsc::unbounded_channel();
    let pod = Pod::raw("a", move |mut stream| {
        let report = report.clone();
        async move {
            read_until(&mut stream, "\r\n\r\n").await;
            // It fills the client's socket, as earlier responses can.
            let filler = "a".repeat(8 << 20);
            let fields = format!("Content-Length: {BYTES}\r\nFiller: {filler}");
            write(&mut stream, format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n")).await;
            report.send(read_to_end(&mut stream).await).unwrap();
        }
    })
    .await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let settings = Settings {
        header_bytes_max: 16 << 20,
        client_idle_ms: 1_000,
        ..Settings::default()
    };
    proxy.put([item("settings", settings)]).await;
    let mut client = proxy.connect(HTTP).await;
    write(&mut client, GET).await;
    assert_eq!(in_time(reports.recv()).await.unwrap(), "");
    assert_eq!(read_until(&mut client, "\r\n").await, "HTTP/1.1 200 OK\r\n");
}

#[tokio::test]
async fn more_downloads_than_pipes_arrive_whole() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut clients = Vec::new();
    for _ in 0..40 {
        let mut client = proxy.connect(HTTP).await;
        write(&mut client, GET.replacen('/', "/bytes/8000000", 1)).await;
        read_until(&mut client, "\r\n\r\n").await;
        clients.push(client);
    }
    for mut client in clients {
        read(&mut client, 8_000_000).await;
        write(&mut client, GET).await;
        assert_eq!(read_until(&mut client, "\r\n").await, "HTTP/1.1 200 OK\r\n");
    }
}

#[tokio::test]
async fn client_that_holds_the_most_gives_way_when_memory_runs_short() {
    let pod = Pod::raw("a", async |mut stream| {
        while read_until(&mut stream, "\r\n\r\n").await.contains("/small") {
            write(&mut stream, "HTTP/1.1 204 No Content\r\n\r\n").await;
        }
        std::future::pending().await
    })
    .await;
    let mut proxy = Proxy::start(&["--memory-mib", "4"]).await;
    proxy.put(plain_door()).await;
    let items = [item("web", route("pods")), item("pods", upstream(&[&pod]))];
    proxy.put(items).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
    let mut modest = socket.connect(proxy.at(HTTP)).await.unwrap();
    let mut ask = async || {
        write(&mut modest, GET.replace(" / ", " /small ")).await;
        read_until(&mut modest, "204 No Content").await;
        read_until(&mut modest, "\r\n\r\n").await;
    };
    ask().await;
    let mut greedy = Vec::new();
    for _ in 0..60 {
        let mut client = proxy.connect(HTTP).await;
        write(&mut client, GET).await;
        greedy.push(Box::pin(async move { client.read(&mut [0]).await }));
    }
    let (end, ..) = in_time(futures::future::select_all(greedy)).await;
    assert_eq!(end.unwrap_or(0), 0);
    ask().await;
}

#[tokio::test]
async fn connections_that_keep_old_routes_alive_end_when_memory_runs_short() {
    async fn change_often(proxy: &mut Proxy, name: &str) {
        for number in 0..10 {
            let key = format!("{name}-{number}");
            proxy.put([item(&key, upstream(&[]))]).await;
        }
    }
    let pod = Pod::raw("a", async |mut stream| {
        if read_until(&mut stream, "\r\n\r\n").await.contains("/begun") {
            write(&mut stream, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nx").await;
        }
        std::future::pending().await
    })
    .await;
    let mut proxy = Proxy::start(&["--memory-mib", "4"]).await;
    proxy.put(plain_door()).await;
    let items = [item("web", route("pods")), item("pods", upstream(&[&pod]))];
    proxy.put(items).await;
    let mut begun = proxy.connect(HTTP).await;
    write(&mut begun, GET.replace(" / ", " /begun ")).await;
    read_until(&mut begun, "\r\n\r\nx").await;
    let mut waiting = proxy.connect(HTTP).await;
    write(&mut waiting, GET).await;
    until(async || pod.connections() == 2).await;

    change_often(&mut proxy, "first").await;
    assert_eq!(in_time(waiting.read(&mut [0])).await.unwrap_or(0), 0);
    let still_open = begun.try_read(&mut [0]).unwrap_err();
    assert_eq!(still_open.kind(), ErrorKind::WouldBlock);

    // A listener that drains keeps its last state for all its connections.
    proxy.remove(&["http"]).await;
    change_often(&mut proxy, "second").await;
    assert_eq!(in_time(begun.read(&mut [0])).await.unwrap_or(0), 0);
}
