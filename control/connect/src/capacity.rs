//! Asks for capacity as a client's messages grow. A transport buffers each message whole, and a session holds a few.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fairlead_stream::CHUNK_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A session needs no capacity for messages up to this size.
const FREE_BYTES: usize = 64 << 10;
/// One message arrives, one waits for the queue, one is queued, and one is passed on.
const MESSAGES_HELD: usize = 4;

tokio::task_local! {
    static GRANT: Box<dyn Fn(usize) -> io::Result<()> + Send + Sync>;
}

/// Runs a session that calls `grant` with the further bytes that its messages need. An error ends the session.
pub async fn with_capacity<F: Future>(
    grant: impl Fn(usize) -> io::Result<()> + Send + Sync + 'static,
    session: F,
) -> F::Output {
    GRANT.scope(Box::new(grant), session).await
}

/// Splits data into chunks with memory of their own. A slice that waits for a pod would keep its whole message.
pub(crate) fn copies(data: &[u8]) -> impl Iterator<Item = Bytes> {
    data.chunks(CHUNK_BYTES_MAX).map(Bytes::copy_from_slice)
}

/// The bytes that have arrived since the last whole message.
#[derive(Clone, Default)]
pub(crate) struct Meter(Arc<AtomicUsize>);

/// A connection that has capacity for the longest message so far.
pub(crate) struct Metered<T> {
    io: T,
    meter: Meter,
    granted: usize,
}

impl Meter {
    pub(crate) fn wrap<T>(&self, io: T) -> Metered<T> {
        Metered {
            io,
            meter: self.clone(),
            granted: FREE_BYTES,
        }
    }

    pub(crate) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Metered<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(context, buffer))?;
        let read = buffer.filled().len() - start;
        let arrived = self.meter.0.fetch_add(read, Ordering::Relaxed) + read;
        if arrived > self.granted {
            let more = (arrived - self.granted).next_multiple_of(FREE_BYTES);
            let granted = GRANT.try_with(|grant| grant(more * MESSAGES_HELD));
            granted.unwrap_or(Ok(()))?;
            self.granted += more;
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Metered<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::codec::Encoder;

    use super::*;
    use crate::spdy::{self, Codec, Frame};

    #[tokio::test]
    async fn only_large_messages_need_capacity() {
        for (count, bytes, is_served) in [(1024, 1 << 10, true), (1, 1 << 20, false)] {
            let (mut codec, mut sent) = (Codec::default(), bytes::BytesMut::new());
            for _ in 0..count {
                let frame = Frame::data(1, vec![0_u8; bytes]);
                codec.encode(frame, &mut sent).unwrap();
            }
            let client = tokio::io::join(&sent[..], tokio::io::sink());
            let session = spdy::run(client, |link| async move {
                let mut link = link;
                while link.incoming.recv().await.is_some() {}
                drop(link);
                Ok(())
            });
            let served = with_capacity(|_| Err(io::Error::other("no room")), session).await;
            assert_eq!(served.is_ok(), is_served, "{bytes}");
        }
    }
}
