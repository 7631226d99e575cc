//! Answers one request on each connection, without TLS: for health-check ports and a standalone balancer's metrics.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use fairlead_api::shares::Permits;
use http::{Request, Response};
use http_body_util::Full;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::TcpListener,
    task::JoinSet,
    time::{sleep, timeout},
};

/// After a connection could not be accepted.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a client may take for its request.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// How long it may take in all. Otherwise clients that read nothing could hold every permit.
const CONNECTION_MAX: Duration = Duration::from_secs(30);
/// Connections of one port. A further one ends the oldest of the address that has the most.
const CLIENTS_MAX: usize = 128;
/// A node may have hundreds of these ports, and anybody may connect to them.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Never returns. Dropping the future closes the port and its connections.
pub(crate) async fn serve<A, F>(listener: TcpListener, respond: A)
where
    A: Fn(Request<Incoming>) -> F + Clone + Send + 'static,
    F: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    let clients = Permits::new(CLIENTS_MAX);
    let mut connections = JoinSet::new();
    loop {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                let at = listener.local_addr().ok();
                tracing::warn!(?at, %error, "cannot accept a connection");
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        let Some(permit) = clients.take_anyway(client.ip()) else {
            continue;
        };
        let respond = respond.clone();
        let service = service_fn(move |request| {
            let response = respond(request);
            async move { Ok::<_, Infallible>(response.await) }
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_MAX)
            .max_buf_size(HEAD_BYTES_MAX)
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        connections.spawn(async move {
            // A client that went away is its own affair.
            let _ended = permit.hold(timeout(CONNECTION_MAX, connection)).await;
        });
        while connections.try_join_next().is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpSocket, TcpStream},
    };

    use super::*;

    #[tokio::test]
    async fn large_head_is_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, |_| async { Response::default() }));
        let mut client = TcpStream::connect(address).await.unwrap();
        let head = format!("GET / HTTP/1.0\r\nx: {}\r\n\r\n", "x".repeat(128 << 10));
        let mut response = String::new();
        let _may_be_reset = client.write_all(head.as_bytes()).await;
        let _may_be_reset = client.read_to_string(&mut response).await;
        assert!(!response.contains(" 200 "), "{response}");
    }

    #[tokio::test]
    async fn silent_clients_keep_no_other_address_waiting() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, |_| async { Response::default() }));
        let mut silent = Vec::new();
        for _ in 0..CLIENTS_MAX + 8 {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
            silent.push(socket.connect(address).await.unwrap());
        }
        let mut probe = TcpStream::connect(address).await.unwrap();
        probe.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        let mut response = String::new();
        let read = timeout(REQUEST_MAX / 2, probe.read_to_string(&mut response)).await;
        read.unwrap().unwrap();
        assert!(response.contains(" 200 "), "{response}");
    }
}
