//! A stream to a pod's port as a socket.

use std::io;

use bytes::BytesMut;
use fairlead_stream::{CHUNK_BYTES_MAX, Sender, Stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream};
use tokio_util::io::StreamReader;

/// Any kind of connection.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A failure of the stream appears in a read, with the agent's message.
pub(crate) fn over(Stream { sender, receiver }: Stream) -> Box<dyn Socket> {
    let chunks = futures::stream::unfold(receiver, |mut receiver| async move {
        let chunk = receiver
            .recv()
            .await
            .map_err(io::Error::other)
            .transpose()?;
        Some((chunk.map(|chunk| chunk.data), receiver))
    });
    // A reader may ask again after the end.
    let chunks = Box::pin(futures::StreamExt::fuse(chunks));
    let (writer, written) = tokio::io::duplex(CHUNK_BYTES_MAX);
    tokio::spawn(upload(written, sender));
    Box::new(tokio::io::join(StreamReader::new(chunks), writer))
}

async fn upload(mut written: DuplexStream, sender: Sender) {
    let mut buffer = BytesMut::with_capacity(CHUNK_BYTES_MAX);
    while let Ok(1..) = written.read_buf(&mut buffer).await {
        // If the write failed too, its "broken pipe" could hide the reason that the read brings.
        let _reported_by_the_read = sender.send(buffer.split()).await;
        buffer.reserve(CHUNK_BYTES_MAX);
    }
    sender.finish();
}
