//! Clients that send their requests in small pieces.

use crate::harness::*;

#[tokio::test]
async fn head_in_small_pieces_is_served_on_a_kept_connection() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let (mut client, mut other) = (proxy.connect(HTTP).await, proxy.http1().await);
    client.set_nodelay(true).unwrap();
    let head = "GET /status/204?a=\"b\" HTTP/1.1\r\nHost: a\r\n\r\n";
    for at in 1..head.len() {
        write(&mut client, &head[..at]).await;
        // The proxy has time to read the first piece by itself.
        assert_eq!(other.get("/").await.status, 200);
        write(&mut client, &head[at..]).await;
        let response = read_until(&mut client, "\r\n\r\n").await;
        assert!(
            response.contains("target: /status/204?a=%22b%22\r\n"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn body_in_small_pieces_takes_little_memory() {
    const CLIENTS: u64 = 30;
    const PIECES: usize = 60;
    let pod = Pod::start("a").await;
    let proxy = Proxy::before(&[&pod]).await;
    let mut clients = Vec::new();
    let mut memory_after = async |count| {
        for _ in 0..count {
            let mut client = proxy.connect(HTTP).await;
            let head = "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n";
            write(&mut client, head).await;
            for _ in 0..PIECES {
                write(&mut client, "#").await;
                // The pod's echo shows that the proxy has read this piece by itself.
                read_until(&mut client, "#").await;
            }
            clients.push(client);
        }
        proxy.memory_kib()
    };
    let (before, after) = (memory_after(5).await, memory_after(CLIENTS).await);
    assert!(after < before + 100 * CLIENTS, "{before} KiB, then {after}");
}

#[tokio::test]
async fn pieces_reach_a_pod_that_answers_only_in_the_middle_of_the_body() {
    let pod = Pod::raw("a", async |mut stream| {
        read_until(&mut stream, "one two").await;
        write(
            &mut stream,
            "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n",
        )
        .await;
        read_to_end(&mut stream).await;
    })
    .await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let mut client = proxy.connect(HTTP).await;
    client.set_nodelay(true).unwrap();
    let head = "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n";
    for piece in [head, "one ", "two"] {
        write(&mut client, piece).await;
        // The proxy has time to read this piece by itself.
        proxy.traffic().await;
    }
    let response = read_until(&mut client, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
}
