//! The pods' server. After SIGTERM it ends its connections in order, but at once: it waits for no proxy to notice.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::pin::pin;

use anyhow::Result;
use futures::{SinkExt, StreamExt, stream};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_websockets::{CloseCode, Message, ServerBuilder};

use crate::GOODBYE;

/// Changes at SIGTERM. The process lives until each connection has dropped its own.
type Stop = watch::Receiver<()>;

pub(crate) async fn run() -> Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    let websockets = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8081)).await?;
    let requests = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8080)).await?;
    let stop = watch::Sender::new(());
    loop {
        tokio::select! {
            accepted = requests.accept() => {
                tokio::spawn(serve_http(accepted?.0, stop.subscribe()));
            }
            accepted = websockets.accept() => {
                tokio::spawn(serve_websocket(accepted?.0, stop.subscribe()));
            }
            _ = terminated.recv() => break,
        }
    }
    drop((requests, websockets));
    stop.send_replace(());
    stop.closed().await;
    Ok(())
}

async fn serve_http(stream: TcpStream, mut stop: Stop) -> Result<()> {
    stream.set_nodelay(true)?;
    let builder = auto::Builder::new(TokioExecutor::new());
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service_fn(respond)));
    tokio::select! {
        _ = connection.as_mut() => return Ok(()),
        _ = stop.changed() => {}
    }
    connection.as_mut().graceful_shutdown();
    // The client reports whatever failed.
    let _ = connection.await;
    Ok(())
}

/// A POST is a call of gRPC, and gets its message back. Any other request gets its query.
async fn respond(
    request: Request<Incoming>,
) -> hyper::Result<Response<BoxBody<Bytes, Infallible>>> {
    if request.method() != Method::POST {
        let query = request.uri().query().unwrap_or_default().to_owned();
        return Ok(Response::new(BoxBody::new(Full::new(Bytes::from(query)))));
    }
    let message = request.into_body().collect().await?.to_bytes();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = [Frame::data(message), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    let mut response = Response::new(BoxBody::new(StreamBody::new(stream::iter(frames))));
    let content_type = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    Ok(response)
}

async fn serve_websocket(stream: TcpStream, mut stop: Stop) -> Result<()> {
    stream.set_nodelay(true)?;
    let builder = ServerBuilder::new();
    let (_, mut socket) = builder.accept(stream).await?;
    loop {
        let message = tokio::select! {
            message = socket.next() => message.transpose()?,
            _ = stop.changed() => break,
        };
        match message {
            Some(message) => socket.send(message).await?,
            None => return Ok(()),
        }
    }
    let goodbye = Message::close(Some(CloseCode::GOING_AWAY), GOODBYE);
    socket.send(goodbye).await?;
    while socket.next().await.transpose()?.is_some() {}
    Ok(())
}
