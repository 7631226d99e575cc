//! One direction of a stream: a bounded queue of chunks, followed by success or an error.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::sync::mpsc;

/// The size of the largest chunk. Longer data is split, so a limit on chunks also limits bytes.
pub const CHUNK_BYTES_MAX: usize = 16 * 1024;

/// A piece of a stream's data. Chunks arrive in order and are never merged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Separates the kinds of data in one stream, such as stdout and stderr. The default is 0.
    pub channel: u32,
    /// From 1 to [`CHUNK_BYTES_MAX`] bytes.
    pub data: Bytes,
}

/// The reason that a direction ended early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The other end dropped its half.
    #[error("the other end cancelled the stream")]
    Cancelled,
    /// The sender or the connection failed. The text is meant for the user.
    #[error("{0}")]
    Failed(String),
}

/// Kept beside the queue, so that a sender can end a full pipe without waiting.
type Outcome = Arc<OnceLock<Result<(), Error>>>;

/// The sending half. Dropping it cancels the direction, so partial data never looks complete.
#[derive(Debug)]
pub struct Sender {
    chunks: mpsc::Sender<Chunk>,
    outcome: Outcome,
}

/// The receiving half. Dropping it tells the sender to stop.
#[derive(Debug)]
pub struct Receiver {
    chunks: mpsc::Receiver<Chunk>,
    outcome: Outcome,
}

pub(crate) fn pipe(capacity_chunks: usize) -> (Sender, Receiver) {
    let (sending, chunks) = mpsc::channel(capacity_chunks);
    let outcome = Outcome::default();
    let sender = Sender {
        chunks: sending,
        outcome: Arc::clone(&outcome),
    };
    (sender, Receiver { chunks, outcome })
}

impl Sender {
    /// Sends `data` on channel 0; see [`send_on`](Self::send_on).
    pub async fn send(&self, data: impl Into<Bytes>) -> Result<(), Error> {
        self.send_on(0, data).await
    }

    /// Sends `data` on `channel`, and waits while the receiver is behind. If the future is dropped,
    /// some of the chunks may have been sent.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the receiver is gone.
    pub async fn send_on(&self, channel: u32, data: impl Into<Bytes>) -> Result<(), Error> {
        let mut rest = data.into();
        while !rest.is_empty() {
            let data = rest.split_to(rest.len().min(CHUNK_BYTES_MAX));
            let sent = self.chunks.send(Chunk { channel, data }).await;
            sent.map_err(|_| Error::Cancelled)?;
        }
        Ok(())
    }

    /// Completes when the receiver is gone.
    pub async fn closed(&self) {
        self.chunks.closed().await;
    }

    /// Ends this direction successfully. The opposite direction stays open.
    pub fn finish(self) {
        self.end(Ok(()));
    }

    /// Ends this direction with a message for the user.
    pub fn fail(self, reason: impl Into<String>) {
        self.end(Err(Error::Failed(reason.into())));
    }

    pub(crate) fn end(self, outcome: Result<(), Error>) {
        self.outcome.get_or_init(|| outcome);
    }
}

impl Receiver {
    /// Returns the next chunk, or `None` once the sender has finished. Dropping the future loses no
    /// data. After the end, every call returns the same result.
    ///
    /// # Errors
    /// The sender failed or was dropped, or the connection broke.
    pub async fn recv(&mut self) -> Result<Option<Chunk>, Error> {
        if let Some(chunk) = self.chunks.recv().await {
            return Ok(Some(chunk));
        }
        let outcome = self.outcome.get().cloned();
        outcome.unwrap_or(Err(Error::Cancelled)).map(|()| None)
    }

    /// Passes all chunks and their end on to `sender`. Stops early if its receiver is gone.
    pub async fn forward(mut self, sender: Sender) {
        let copying = async {
            while let Some(Chunk { channel, data }) = self.recv().await? {
                sender.send_on(channel, data).await?;
            }
            Ok(())
        };
        tokio::select! {
            outcome = copying => sender.end(outcome),
            () = sender.closed() => {}
        }
    }
}
