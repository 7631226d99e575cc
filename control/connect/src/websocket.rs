//! WebSocket (RFC 6455) as a transport, and Kubernetes' channels in its messages.

use std::io;

use bytes::{Buf, Bytes};
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::{
    io::{CopyToBytes, SinkWriter, StreamReader},
    sync::PollSender,
};
use tokio_websockets::{CloseCode, Limits, Message, ServerBuilder};

use crate::{
    capacity::Meter,
    link::{self, Link, Received, Wire},
};

/// kubectl sends at most 32 KiB at once, but scripts often send a whole file as one message.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// Runs a session that exchanges whole messages.
pub(crate) async fn run<F: Future<Output = io::Result<()>>>(
    io: impl AsyncRead + AsyncWrite + Unpin,
    session: impl FnOnce(Link<Bytes>) -> F,
) -> io::Result<()> {
    run_limited(io, MESSAGE_BYTES_MAX, session).await
}

/// Like [`run`]. A longer message ends the connection before it is buffered.
pub(crate) async fn run_limited<F: Future<Output = io::Result<()>>>(
    io: impl AsyncRead + AsyncWrite + Unpin,
    message_bytes_max: usize,
    session: impl FnOnce(Link<Bytes>) -> F,
) -> io::Result<()> {
    let limits = Limits::default().max_payload_len(Some(message_bytes_max));
    let meter = Meter::default();
    let socket = ServerBuilder::new().limits(limits).serve(meter.wrap(io));
    link::run(socket, meter, io::Error::other, session).await
}

/// Builds a message: one byte for the channel, then the data.
pub(crate) fn on_channel(channel: u8, data: &[u8]) -> Bytes {
    [&[channel], data].concat().into()
}

/// Splits a message into channel and data. An empty message has neither.
pub(crate) fn split_channel(mut message: Bytes) -> Option<(u8, Bytes)> {
    Some((message.try_get_u8().ok()?, message))
}

/// Treats the messages as one stream of bytes.
pub(crate) fn into_bytes(link: Link<Bytes>) -> impl AsyncRead + AsyncWrite + Unpin + Send {
    let incoming = ReceiverStream::new(link.incoming).map(io::Result::Ok);
    let outgoing = PollSender::new(link.outgoing).sink_map_err(|_| io::ErrorKind::BrokenPipe);
    tokio::io::join(
        StreamReader::new(incoming),
        SinkWriter::new(CopyToBytes::new(outgoing)),
    )
}

impl Wire for Message {
    type Payload = Bytes;

    fn wrap(payload: Bytes) -> Self {
        Self::binary(payload)
    }

    fn classify(self) -> Received<Self> {
        if self.is_binary() || self.is_text() {
            Received::Payload(self.into_payload().into())
        } else if self.is_ping() {
            Received::Ping(None)
        } else {
            Received::Ignored
        }
    }

    /// An unsolicited pong (RFC 6455 §5.5.3).
    fn heartbeat() -> Self {
        Self::pong(Bytes::new())
    }

    fn close() -> Option<Self> {
        Some(Message::close(Some(CloseCode::NORMAL_CLOSURE), ""))
    }
}
