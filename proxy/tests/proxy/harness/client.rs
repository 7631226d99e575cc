//! Clients of the proxy.

use std::convert::Infallible;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, header::HOST};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
};

use super::in_time;

pub(crate) type Body = UnsyncBoxBody<Bytes, Infallible>;

pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send + 'static {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Io for T {}

/// One connection.
pub(crate) enum Client {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

#[derive(Debug)]
pub(crate) struct WholeResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) trailers: Option<HeaderMap>,
}

impl Client {
    pub(crate) async fn http1(stream: impl Io) -> Self {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self::Http1(sender)
    }

    pub(crate) async fn http2(stream: impl Io) -> Self {
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Self::Http2(sender)
    }

    pub(crate) async fn get(&mut self, path: &str) -> WholeResponse {
        self.send(request("GET", path, &[], full(""))).await
    }

    pub(crate) async fn send(&mut self, request: Request<Body>) -> WholeResponse {
        WholeResponse::read(self.begin(request).await.unwrap()).await
    }

    /// Returns the response's head. Without a `Host`, the request is for shop.example.
    pub(crate) async fn begin(
        &mut self,
        mut request: Request<Body>,
    ) -> hyper::Result<Response<Incoming>> {
        let host = request.headers_mut().remove(HOST);
        let host = host.unwrap_or_else(|| "shop.example".parse().unwrap());
        match self {
            Self::Http1(sender) => {
                request.headers_mut().insert(HOST, host);
                in_time(sender.ready()).await?;
                in_time(sender.send_request(request)).await
            }
            Self::Http2(sender) => {
                let url = format!("http://{}{}", host.to_str().unwrap(), request.uri());
                *request.uri_mut() = url.parse().unwrap();
                in_time(sender.send_request(request)).await
            }
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender) => sender.is_closed(),
        }
    }
}

impl WholeResponse {
    pub(crate) async fn read(response: Response<Incoming>) -> Self {
        let (head, body) = response.into_parts();
        let collected = in_time(body.collect()).await.unwrap();
        Self {
            status: head.status.as_u16(),
            headers: head.headers,
            trailers: collected.trailers().cloned(),
            body: collected.to_bytes(),
        }
    }

    /// Empty if it is missing.
    pub(crate) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| value.to_str().unwrap())
    }
}

pub(crate) fn request(
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: Body,
) -> Request<Body> {
    let start = Request::builder().method(method).uri(path);
    let builder = (headers.iter()).fold(start, |builder, (name, value)| {
        builder.header(*name, *value)
    });
    builder.body(body).unwrap()
}

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

/// A body of unknown length, which ends when the sender is dropped.
pub(crate) fn streamed() -> (mpsc::UnboundedSender<Frame<Bytes>>, Body) {
    let (sender, mut frames) = mpsc::unbounded_channel();
    let frames =
        futures::stream::poll_fn(move |cx| frames.poll_recv(cx).map(|frame| frame.map(Ok)));
    (sender, StreamBody::new(frames).boxed_unsync())
}

pub(crate) async fn write(stream: &mut impl Io, bytes: impl AsRef<[u8]>) {
    in_time(stream.write_all(bytes.as_ref())).await.unwrap();
    in_time(stream.flush()).await.unwrap();
}

/// Up to and including `end`.
pub(crate) async fn read_until(stream: &mut impl Io, end: &str) -> String {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end.as_bytes()) {
        let byte = in_time(stream.read_u8()).await;
        bytes.push(byte.unwrap_or_else(|error| panic!("{error} after {}", bytes.escape_ascii())));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A reset counts as the end.
pub(crate) async fn read_to_end(stream: &mut impl Io) -> String {
    let mut bytes = Vec::new();
    let _reset = in_time(stream.read_to_end(&mut bytes)).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

/// An upgraded connection through the listener "http".
pub(crate) async fn websocket(proxy: &super::Proxy) -> tokio::net::TcpStream {
    let mut stream = proxy.connect(super::HTTP).await;
    let head = "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    write(&mut stream, head).await;
    let response = read_until(&mut stream, "\r\n\r\n").await;
    let has_agreed =
        response.starts_with("HTTP/1.1 101") && response.contains("\nupgrade: websocket");
    assert!(has_agreed, "{response}");
    stream
}
