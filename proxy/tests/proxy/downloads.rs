//! Long answers, whose bytes bypass hyper.

use fairlead_proto::proxy::Settings;
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    sync::{mpsc, watch},
};

use crate::{access_log, harness::*};

const BYTES: usize = 3 << 20;
const GET: &str = "GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n";

fn content() -> Vec<u8> {
    (0..BYTES).map(|at| (at % 251) as u8).collect()
}

/// Reads a request, and sends the head of the answer with the first half of its body.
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
    assert_eq!(access_log::lines(&proxy)[0]["bytes"], BYTES);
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
    let proxy = Proxy::before(&[&pod]).await;
    let mut client = proxy.connect(HTTP).await;
    write(&mut client, GET).await;
    read_until(&mut client, "\r\n\r\n").await;
    read(&mut client, BYTES / 2).await;
    drop(client);
    assert_eq!(in_time(reports.recv()).await.unwrap(), "");
}

#[tokio::test]
async fn client_that_does_not_take_the_head_frees_the_endpoint() {
    let (report, mut reports) = mpsc::unbounded_channel();
    let pod = Pod::raw("a", move |mut stream| {
        let report = report.clone();
        async move {
            read_until(&mut stream, "\r\n\r\n").await;
            // It fills the client's socket, as earlier answers can.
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
