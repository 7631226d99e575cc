//! Bodies and upgrades through a follower. The tests answer in place of the leader's API server, so
//! they see exactly what the follower forwards.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    client,
    upgrade::{self, Upgraded},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use testkit::{Call, Deadline, Listener};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    fixture::{Server, TIMEOUT},
    members::leader_and_follower,
};

const PATH: &str = "/fairlead/v1/nodes/node-1/test?a=b";
const WEBSOCKET: &[(&str, &str)] = &[
    ("upgrade", "websocket"),
    ("connection", "Upgrade"),
    ("sec-websocket-key", "a2V5"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-protocol", "v5.channel.k8s.io"),
];
const SPDY: &[(&str, &str)] = &[
    ("upgrade", "SPDY/3.1"),
    ("connection", "Upgrade"),
    ("x-stream-protocol-version", "v4.channel.k8s.io"),
    ("x-stream-protocol-version", "v3.channel.k8s.io"),
];

type Connection = TokioIo<Upgraded>;
type Reply = oneshot::Sender<Response<Full<Bytes>>>;

struct Members {
    _leader: Server,
    follower: Server,
    mock_leader: testkit::Server<Call>,
}

impl Members {
    async fn start() -> Self {
        let (leader, follower) = leader_and_follower().await;
        let listener = Listener::loopback().tls(leader.tls.clone());
        let mock_leader = listener.serve_calls();
        leader.advertise(mock_leader.address());
        Self {
            _leader: leader,
            follower,
            mock_leader,
        }
    }

    /// Accepts the next request that the follower forwards.
    async fn forwarded(&self) -> (Request<Incoming>, Reply) {
        let call = within(self.mock_leader.next()).await;
        (call.request, call.reply)
    }

    /// Returns the client's and the leader's end of an upgraded connection. The leader echoes
    /// `headers`, which must arrive both ways.
    async fn upgrade(&self, method: &str, headers: &[(&str, &str)]) -> (Connection, Connection) {
        let assert_headers = |found: &http::HeaderMap| {
            for (name, value) in headers {
                assert!(
                    found.get_all(*name).iter().any(|one| one == value),
                    "{name}"
                );
            }
        };
        let client = async {
            let response = self
                .follower
                .admin()
                .request(method, PATH, headers, "")
                .await;
            assert_eq!(response.status(), 101);
            assert_headers(response.headers());
            TokioIo::new(upgrade::on(response).await.unwrap())
        };
        let leader = async {
            let (request, reply) = self.forwarded().await;
            assert_eq!(request.method(), method);
            assert_headers(request.headers());
            let mut response = Response::builder().status(101);
            for (name, value) in headers {
                response = response.header(*name, *value);
            }
            reply.send(response.body(Full::default()).unwrap()).unwrap();
            TokioIo::new(upgrade::on(request).await.unwrap())
        };
        within(async { tokio::join!(client, leader) }).await
    }

    /// Returns two upgraded connections, the second with its ends swapped.
    async fn each_way(&self) -> [(Connection, Connection); 2] {
        let (client, leader) = self.upgrade("POST", SPDY).await;
        [self.upgrade("GET", WEBSOCKET).await, (leader, client)]
    }
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    let done = Deadline::after(TIMEOUT).within("the other end", future);
    done.await.unwrap()
}

/// Writes `data`, half-closes, and returns everything that arrived at the other end.
async fn finish_with(data: &[u8], from: &mut Connection, to: &mut Connection) -> Vec<u8> {
    let mut received = Vec::new();
    let writing = async {
        from.write_all(data).await?;
        from.shutdown().await
    };
    tokio::try_join!(writing, within(to.read_to_end(&mut received))).unwrap();
    received
}

#[tokio::test]
async fn body_is_forwarded_in_the_name_of_the_user() {
    let members = Members::start().await;
    let client = members.follower.admin();
    let headers = [("content-type", "text/plain"), ("x-remote-user", "jane")];
    let leader = async {
        let (request, reply) = members.forwarded().await;
        assert_eq!(request.uri(), PATH);
        assert_eq!(request.headers()["content-type"], "text/plain");
        assert_eq!(request.headers()["content-length"], "5");
        assert!(
            request
                .headers()
                .get_all("x-remote-user")
                .iter()
                .eq(["admin"])
        );
        let body = request.collect().await.unwrap().to_bytes();
        reply.send(Response::new(body.into())).unwrap();
    };
    let (response, ()) = tokio::join!(client.send("POST", PATH, &headers, "hello"), leader);
    assert_eq!((response.code, response.text.as_str()), (200, "hello"));
}

#[tokio::test]
async fn body_from_http2_is_forwarded_as_it_is_written() {
    let members = Members::start().await;
    let socket = TokioIo::new(members.follower.admin().connect().await);
    let handshake = client::conn::http2::handshake(TokioExecutor::new(), socket);
    let (mut client, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    for method in ["POST", "GET"] {
        let (pieces, body) = mpsc::channel::<Result<Frame<Bytes>, Infallible>>(1);
        let request = Request::builder()
            .method(method)
            .uri(format!("https://127.0.0.1{PATH}"))
            .body(StreamBody::new(ReceiverStream::new(body)));
        let response = client.send_request(request.unwrap());
        let (mut request, reply) = members.forwarded().await;
        for piece in ["one", "two"] {
            pieces.send(Ok(Frame::data(piece.into()))).await.unwrap();
            let frame = within(request.frame()).await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), piece);
        }
        drop(pieces);
        assert!(within(request.frame()).await.is_none());
        reply.send(Response::default()).unwrap();
        assert_eq!(within(response).await.unwrap().status(), 200);
    }
}

#[tokio::test]
async fn upgraded_connection_half_closes_each_way() {
    let members = Members::start().await;
    for (mut near, mut far) in members.each_way().await {
        assert_eq!(finish_with(b"ping", &mut near, &mut far).await, b"ping");
        assert_eq!(finish_with(b"pong", &mut far, &mut near).await, b"pong");
    }
}

#[tokio::test]
async fn stalled_upgrade_blocks_only_its_writer_and_resumes() {
    /// Well above the socket buffers of two connections.
    const BUFFERED_BYTES_MAX: usize = 128 << 20;
    const BLOCKED: Duration = Duration::from_millis(200);
    let members = Members::start().await;
    for (mut near, mut far) in members.each_way().await {
        let mut written = 0;
        while let Ok(count) = timeout(BLOCKED, near.write(&[7; 16 << 10])).await {
            written += count.unwrap();
            assert!(
                written < BUFFERED_BYTES_MAX,
                "the follower buffers the data"
            );
        }
        assert_eq!(finish_with(b"pong", &mut far, &mut near).await, b"pong");
        assert_eq!(finish_with(b"", &mut near, &mut far).await.len(), written);
    }
}

#[tokio::test]
async fn upgrade_is_cut_off_when_one_end_vanishes() {
    let members = Members::start().await;
    for (near, mut far) in members.each_way().await {
        drop(near);
        within(far.read(&mut [0])).await.unwrap_err();
    }
}

#[tokio::test]
async fn upgrade_is_cut_off_when_the_follower_stops() {
    let mut members = Members::start().await;
    let (client, leader) = members.upgrade("GET", WEBSOCKET).await;
    members.follower.stop().await;
    for mut end in [client, leader] {
        within(end.read(&mut [0])).await.unwrap_err();
    }
}

#[tokio::test]
async fn refused_upgrade_is_an_ordinary_response() {
    let (_leader, follower) = leader_and_follower().await;
    let response = follower.admin().send("POST", PATH, SPDY, "").await;
    assert_eq!(response.expect(405)["reason"], "MethodNotAllowed");
}
