//! A server that stops answers what its clients have begun.

use bytes::Bytes;
use http::{Request, header};
use http_body_util::Empty;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{net::TcpStream, task::yield_now, time::timeout};

use crate::fixture::{Server, TIMEOUT};

fn request() -> Request<Empty<Bytes>> {
    let request = Request::get("https://control/api/v1/namespaces/default");
    request.body(Empty::new()).unwrap()
}

#[tokio::test]
async fn requests_on_open_connections_are_answered_while_it_stops() {
    let mut server = Server::start().await;
    let (address, client) = (server.address, server.admin());
    let open = async || {
        let stream = TokioIo::new(client.connect().await);
        let (sender, connection) = http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        sender
    };
    let (mut kept, mut unused) = (open().await, open().await);
    let first = kept.send_request(request()).await.unwrap();
    assert_eq!(first.headers().get(header::CONNECTION), None);
    http_body_util::BodyExt::collect(first).await.unwrap();
    let before_preface = TokioIo::new(client.connect().await);

    let ask = async {
        while TcpStream::connect(address).await.is_ok() {
            yield_now().await;
        }
        for sender in [&mut kept, &mut unused] {
            sender.ready().await.unwrap();
            let response = sender.send_request(request()).await.unwrap();
            assert_eq!(response.status(), 200);
            assert_eq!(response.headers()[header::CONNECTION], "close");
        }
        let greeted = http2::handshake(TokioExecutor::new(), before_preface).await;
        let (mut sender, connection) = greeted.unwrap();
        let connection = tokio::spawn(connection);
        assert_eq!(sender.send_request(request()).await.unwrap().status(), 200);
        connection.await.unwrap().expect("GOAWAY ends it in order");
    };
    let (asked, ()) = tokio::join!(timeout(TIMEOUT, ask), server.stop());
    asked.unwrap();
}
