//! Requests, replies and upgrades.

use std::error::Error;

use hyper::{
    Request, Response,
    body::{Body, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends requests with bodies of type `B` on one connection, one at a time.
pub type Sender<B> = http1::SendRequest<B>;

/// A connection that has switched to another protocol.
pub type Upgraded = TokioIo<hyper::upgrade::Upgraded>;

/// Begins to speak HTTP on `stream`. A task drives the connection until the sender and its replies are dropped, or a
/// reply is [upgraded](upgrade).
///
/// # Errors
/// The stream fails.
pub async fn connect<S, B>(stream: S) -> hyper::Result<Sender<B>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(async move {
        // The request that a failure concerns gets an error of its own.
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(%error, "an HTTP connection ended early");
        }
    });
    Ok(sender)
}

/// Sends one request on `stream`. The connection ends when the reply is complete or dropped.
///
/// # Errors
/// The stream fails, or the server does not speak HTTP/1.
pub async fn send<S, B>(stream: S, request: Request<B>) -> hyper::Result<Response<Incoming>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    connect(stream).await?.send_request(request).await
}

/// Takes over the connection of a reply with status 101, or of a successful `CONNECT`.
///
/// # Errors
/// The reply switches no protocol, or the connection has ended.
pub async fn upgrade(reply: Response<Incoming>) -> hyper::Result<Upgraded> {
    hyper::upgrade::on(reply).await.map(TokioIo::new)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn upgraded_connection_keeps_the_bytes_behind_the_reply() {
        let (near, mut far) = tokio::io::duplex(256);
        let server = tokio::spawn(async move {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert_ne!(far.read_buf(&mut request).await.unwrap(), 0);
            }
            let reply = b"HTTP/1.1 101 Switching Protocols\r\nupgrade: echo\r\n\r\n\x07";
            far.write_all(reply).await.unwrap();
            far.read_u8().await.unwrap()
        });
        let request = Request::get("/").header("upgrade", "echo");
        let reply = send(near, request.body(String::new()).unwrap()).await;
        let mut stream = upgrade(reply.unwrap()).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 7);
        stream.write_u8(8).await.unwrap();
        assert_eq!(server.await.unwrap(), 8);
    }
}
