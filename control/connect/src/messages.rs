//! A WebSocket whose messages the caller interprets.

use std::io;

use bytes::Bytes;
use http::HeaderMap;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc::{Receiver, Sender},
};

use crate::{Handshake, HandshakeError, link, websocket};

/// Accepts a WebSocket with this subprotocol.
///
/// # Errors
/// If the request is no such upgrade.
pub fn negotiate(
    request: &HeaderMap,
    protocol: &'static str,
) -> Result<Handshake<()>, HandshakeError> {
    Handshake::negotiate(request, &[(protocol, ())], &[])
}

/// Runs `session` with the client's messages and a queue of binary messages to it. The connection closes when the
/// session has ended and every copy of the sender is dropped.
///
/// # Errors
/// If the connection or the session fails, or the client begins a message longer than `message_bytes_max`.
pub async fn serve<F: Future<Output = io::Result<()>>>(
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    message_bytes_max: usize,
    session: impl FnOnce(Receiver<Bytes>, Sender<Bytes>) -> F,
) -> io::Result<()> {
    websocket::run_limited(&mut io, message_bytes_max, |link| {
        session(link.incoming, link.outgoing)
    })
    .await?;
    link::linger(io).await
}
