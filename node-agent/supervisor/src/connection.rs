//! The agent's end of a daemon's socket.

use std::{io, path::Path, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{SinkExt, StreamExt};
use prost::Message;
use tokio::{net::UnixStream, time::timeout};

use crate::protocol::{self, Control, Frames, Hello};

/// How long a daemon may take to greet, or to end.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A connection to a daemon. Dropping it leaves the daemon running.
#[derive(Debug)]
pub struct Connection {
    frames: Frames,
    /// The id of the daemon's program file.
    pub(crate) program: String,
}

/// Ends the daemon at `socket`, if there is one, and waits until it has ended.
///
/// # Errors
/// It does not end.
pub async fn stop(socket: &Path) -> io::Result<()> {
    match Connection::open(socket).await {
        Ok(connection) => connection.stop().await,
        Err(_nobody_there) => Ok(()),
    }
}

impl Connection {
    pub(crate) async fn open(socket: &Path) -> io::Result<Self> {
        let mut frames = protocol::frames(UnixStream::connect(socket).await?);
        let hello = Hello::decode(timeout(WAIT_MAX, next(&mut frames)).await??)?;
        Ok(Self {
            frames,
            program: hello.program,
        })
    }

    /// Sends a request, and waits for its reply. If the wait is cancelled, the connection must be dropped.
    ///
    /// # Errors
    /// The daemon has ended, or its reply is no `R`.
    pub async fn request<R: Message + Default>(&mut self, request: &impl Message) -> io::Result<R> {
        let request = Bytes::from(request.encode_to_vec());
        self.frames.send(request).await?;
        Ok(R::decode(next(&mut self.frames).await?)?)
    }

    /// Waits until the daemon has ended. The wait may be cancelled.
    pub async fn closed(&mut self) -> io::Error {
        match next(&mut self.frames).await {
            Ok(_) => io::Error::other("it sent a reply without a request"),
            Err(error) => error,
        }
    }

    pub(crate) async fn stop(mut self) -> io::Result<()> {
        self.request::<()>(&Control { stop: true }).await?;
        // The daemon holds the connection until it ends.
        timeout(WAIT_MAX, self.closed()).await?;
        Ok(())
    }
}

async fn next(frames: &mut Frames) -> io::Result<BytesMut> {
    frames.next().await.ok_or(io::ErrorKind::UnexpectedEof)?
}
