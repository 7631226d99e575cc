//! The first message of a client's TLS handshake.

use std::{io, sync::Arc};

use rustls::{
    ProtocolVersion, ServerConfig, ServerConnection,
    server::{Accepted, Acceptor, ClientHello},
};
use tokio::io::AsyncWriteExt;
use tokio_rustls::{StartHandshake, server::TlsStream};

use crate::stream::Stream;

/// A ClientHello has at most 64 KiB, but a client could spread it over ever more records.
const BYTES_MAX: usize = 80 << 10;
/// Holds the records for a response's start and one read of its rest, so that one system call sends them.
const SEND_BYTES_MAX: usize = 252 << 10;

/// A ClientHello that is still ahead in its stream, so that it can be answered or passed on.
pub(crate) struct Hello {
    accepted: Accepted,
    /// How many of the stream's bytes rustls has.
    length: usize,
}

impl Hello {
    pub(crate) async fn read(stream: &mut Stream) -> Option<Self> {
        // A client that sends nothing costs no buffer.
        if stream.ahead().is_empty() {
            stream.read_ahead().await.ok()?;
        }
        let (mut acceptor, mut length) = (Acceptor::default(), 0);
        while length < BYTES_MAX {
            if length == stream.ahead().len() {
                stream.read_ahead().await.ok()?;
            }
            length += acceptor.read_tls(&mut &stream.ahead()[length..]).ok()?;
            match acceptor.accept() {
                Ok(Some(accepted)) => return Some(Self { accepted, length }),
                Ok(None) => {}
                Err((_, mut alert)) => {
                    let mut bytes = Vec::new();
                    alert.write_all(&mut bytes).ok()?;
                    stream.write_all(&bytes).await.ok()?;
                    break;
                }
            }
        }
        None
    }

    pub(crate) fn message(&self) -> ClientHello<'_> {
        self.accepted.client_hello()
    }

    /// Completes the handshake.
    pub(crate) async fn respond(
        self,
        mut stream: Stream,
        config: ServerConfig,
    ) -> io::Result<TlsStream<Stream>> {
        stream.skip(self.length);
        stream.socket().gather();
        let start = StartHandshake::from_parts(self.accepted, stream);
        let limit =
            |connection: &mut ServerConnection| connection.set_buffer_limit(Some(SEND_BYTES_MAX));
        let accept = start.into_stream_with(Arc::new(config), limit);
        match accept.into_fallible().await {
            Ok(mut tls) => {
                // In TLS 1.3 only the session ticket is left to send. If a request has arrived, it goes with the response.
                let (stream, connection) = tls.get_mut();
                let may_wait = connection.protocol_version() == Some(ProtocolVersion::TLSv1_3)
                    && connection.alpn_protocol().is_some()
                    && !connection.wants_read();
                stream.socket().end_gathering(may_wait).await?;
                Ok(tls)
            }
            Err((error, mut stream)) => {
                let _alert_is_optional = stream.socket().end_gathering(false).await;
                Err(error)
            }
        }
    }
}
