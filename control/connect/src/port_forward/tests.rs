use std::future::ready;

use tokio::io::{DuplexStream, duplex};

use super::*;
use crate::test_client::{BINARY, Spdy, WebSocket};

/// Returns the client's end, and the node's end of each connection to port 80.
fn start(protocol: Protocol) -> (DuplexStream, mpsc::UnboundedReceiver<Stream>) {
    let (client, server) = duplex(4096);
    let (accept, accepted) = mpsc::unbounded_channel();
    tokio::spawn(serve(server, protocol, vec![80, 81], move |port| {
        if port != 80 {
            return ready(Err("refused".to_owned()));
        }
        let (near, node) = Stream::pair();
        accept.send(node).unwrap();
        ready(Ok(near))
    }));
    (client, accepted)
}

/// Opens the error stream `id` and the data stream `id + 2`.
async fn connect(client: &mut Spdy, id: u32, port: &str) -> bool {
    let request = id.to_string();
    let headers = |kind| {
        [
            ("streamtype", kind),
            ("port", port),
            ("requestid", &request),
        ]
    };
    client.open(id, &headers("error")).await && client.open(id + 2, &headers("data")).await
}

#[tokio::test(start_paused = true)]
async fn half_closed_connection_outlives_a_failed_one() {
    let (client, mut accepted) = start(Protocol::Spdy);
    let mut client = Spdy::new(client);
    assert!(connect(&mut client, 1, "80").await);
    client.send(Frame::data(3, "request")).await;
    client.send(Frame::fin(3)).await;
    assert!(connect(&mut client, 5, "81").await);
    for expected in [Frame::data(5, "refused"), Frame::fin(7), Frame::fin(5)] {
        assert_eq!(client.next().await, expected);
    }
    assert!(!connect(&mut client, 9, "0").await);

    let mut node = accepted.recv().await.unwrap();
    assert_eq!(node.receiver.recv().await.unwrap().unwrap().data, "request");
    assert_eq!(node.receiver.recv().await, Ok(None));
    node.sender.send("reply").await.unwrap();
    node.sender.finish();
    for expected in [Frame::data(3, "reply"), Frame::fin(3), Frame::fin(1)] {
        assert_eq!(client.next().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn reset_frees_a_slot_in_a_full_session() {
    let (client, mut accepted) = start(Protocol::Spdy);
    let mut client = Spdy::new(client);
    for id in (1..).step_by(4).take(CONNECTIONS_MAX) {
        assert!(connect(&mut client, id, "80").await);
    }
    assert!(!connect(&mut client, 10_001, "80").await);
    client.send(Frame::Reset { stream: 3 }).await;
    accepted.recv().await.unwrap().sender.closed().await;
    assert_eq!(client.next().await, Frame::fin(3));
    assert_eq!(client.next().await, Frame::fin(1));
    assert!(connect(&mut client, 10_005, "80").await);
}

#[tokio::test(start_paused = true)]
async fn channels_name_their_port_and_deliver_the_last_input() {
    let (client, mut accepted) = start(Protocol::Channels);
    let mut client = WebSocket(client);
    for expected in [[0, 80, 0], [1, 80, 0], [2, 81, 0], [3, 81, 0]] {
        assert_eq!(client.expect(BINARY).await, expected);
    }
    assert_eq!(client.expect(BINARY).await, b"\x03refused");
    let mut node = accepted.recv().await.unwrap();
    node.sender.send("hello").await.unwrap();
    assert_eq!(client.expect(BINARY).await, b"\0hello");
    client.send(BINARY, b"\0bye").await;
    drop(client);
    assert_eq!(node.receiver.recv().await.unwrap().unwrap().data, "bye");
    assert_eq!(node.receiver.recv().await, Ok(None));
}
