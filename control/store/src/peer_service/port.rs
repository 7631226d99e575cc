//! Tells the links among the connections to the peer port from those of gRPC, by their first byte.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, StreamExt};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    time::timeout,
};
use tonic::transport::server::Connected;

use super::Service;
use crate::raft::link::GREETING;

/// A peer speaks as soon as it is connected.
const GREETING_WAIT: Duration = Duration::from_secs(10);

/// A connection for gRPC, whose first byte has been read and will be read again.
#[derive(Debug)]
pub struct Peeked<T> {
    first: Option<u8>,
    connection: T,
}

impl Service {
    /// See [`Store::serve_links`](crate::Store::serve_links).
    pub(crate) fn serve_links<T, E>(
        self,
        incoming: impl Stream<Item = Result<T, E>>,
    ) -> impl Stream<Item = Result<Peeked<T>, E>>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let sorted = incoming.map(move |connection| {
            let service = self.clone();
            async move {
                let sorted = timeout(GREETING_WAIT, service.sort(connection?)).await;
                Ok(sorted.ok().flatten())
            }
        });
        let sorted = sorted.buffer_unordered(usize::MAX);
        sorted.filter_map(|sorted| std::future::ready(sorted.transpose()))
    }

    async fn sort<T>(self, mut connection: T) -> Option<Peeked<T>>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut greeting = *GREETING;
        let first = connection.read_u8().await.ok()?;
        if first == greeting[0] {
            connection.read_exact(&mut greeting[1..]).await.ok()?;
            if greeting == *GREETING {
                tokio::spawn(async move { self.serve_link(connection).await });
                return None;
            }
        }
        // HTTP/2 refuses a link of another version, and its peer then turns to gRPC.
        let first = Some(first);
        Some(Peeked { first, connection })
    }
}

impl<T: Connected> Connected for Peeked<T> {
    type ConnectInfo = T::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.connection.connect_info()
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Peeked<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.first.take_if(|_| buffer.remaining() > 0) {
            Some(first) => {
                buffer.put_slice(&[first]);
                Poll::Ready(Ok(()))
            }
            None => Pin::new(&mut self.connection).poll_read(context, buffer),
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Peeked<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}
