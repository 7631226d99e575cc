//! The agent's end of a daemon's socket.

use std::{io, path::Path, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{SinkExt, StreamExt};
use nix::{
    errno::Errno,
    sys::signal::{self, Signal},
    unistd::Pid,
};
use prost::Message;
use tokio::{net::UnixStream, time::timeout};

use crate::{
    life,
    protocol::{self, Control, Frames, Hello},
};

/// How long a daemon may take to greet, to take the order to stop, or to end.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A connection to a daemon. Dropping it leaves the daemon running.
#[derive(Debug)]
pub struct Connection {
    frames: Frames,
    /// The id of the daemon's program file.
    pub(crate) program: String,
    /// Empty if the daemon is of a release that does not tell them.
    pub(crate) arguments: Vec<String>,
}

/// Ends the daemon at `socket`, if there is one, and waits until it has ended. One that does not greet is killed.
///
/// # Errors
/// It does not end.
pub async fn stop(socket: &Path) -> io::Result<()> {
    match Connection::find(socket).await? {
        Some(connection) => connection.stop().await,
        None => Ok(()),
    }
}

/// As [`stop`], but gives the daemon no time to finish its work. Also kills its predecessors that have left a
/// [mark](crate::mark_life).
///
/// # Errors
/// One does not end.
pub async fn kill(socket: &Path) -> io::Result<()> {
    kill_listener(socket).await?;
    for (mark, _) in life::marks(socket) {
        kill_listener(&mark).await?;
        let _may_be_absent = std::fs::remove_file(mark);
    }
    Ok(())
}

async fn kill_listener(socket: &Path) -> io::Result<()> {
    match Connection::dial(socket).await {
        Ok(connection) => connection.kill().await,
        Err(_nobody_there) => Ok(()),
    }
}

impl Connection {
    pub(crate) async fn open(socket: &Path) -> io::Result<Self> {
        let mut connection = Self::dial(socket).await?;
        connection.await_greeting().await?;
        Ok(connection)
    }

    /// The daemon at `socket`, if one works there. One that hangs is killed, because it holds its successor's ports.
    pub(crate) async fn find(socket: &Path) -> io::Result<Option<Self>> {
        let Ok(mut connection) = Self::dial(socket).await else {
            return Ok(None);
        };
        match connection.await_greeting().await {
            Ok(()) => Ok(Some(connection)),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                tracing::warn!(socket = %socket.display(), "a daemon does not answer; killing it");
                connection.kill().await?;
                Ok(None)
            }
            Err(_ended) => Ok(None),
        }
    }

    /// The kernel completes this even for a daemon that hangs.
    async fn dial(socket: &Path) -> io::Result<Self> {
        Ok(Self {
            frames: protocol::frames(UnixStream::connect(socket).await?),
            program: String::new(),
            arguments: Vec::new(),
        })
    }

    async fn await_greeting(&mut self) -> io::Result<()> {
        let hello = Hello::decode(timeout(WAIT_MAX, next(&mut self.frames)).await??)?;
        self.program = hello.program;
        self.arguments = hello.arguments;
        Ok(())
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

    /// Kills the daemon, and waits until it has ended.
    ///
    /// # Errors
    /// It runs in another PID namespace, or does not end.
    pub async fn kill(mut self) -> io::Result<()> {
        let pid = self.frames.get_ref().peer_cred()?.pid();
        // 0 would stand for this process's own group.
        let pid = pid.filter(|pid| *pid > 0);
        let pid = pid.ok_or_else(|| io::Error::other("its process id is unknown"))?;
        match signal::kill(Pid::from_raw(pid), Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => return Err(error.into()),
        }
        // A greeting or a reply may still be on its way.
        let ended = async { while next(&mut self.frames).await.is_ok() {} };
        timeout(WAIT_MAX, ended).await?;
        Ok(())
    }

    /// Kills a daemon that does not take the order.
    pub(crate) async fn stop(mut self) -> io::Result<()> {
        let replied = timeout(WAIT_MAX, self.request::<()>(&Control { stop: true })).await;
        let Ok(reply) = replied else {
            tracing::warn!("a daemon does not take the order to stop; killing it");
            return self.kill().await;
        };
        reply?;
        // The daemon holds the connection until it ends, or takes no new work.
        timeout(WAIT_MAX, self.closed()).await?;
        Ok(())
    }
}

async fn next(frames: &mut Frames) -> io::Result<BytesMut> {
    frames.next().await.ok_or(io::ErrorKind::UnexpectedEof)?
}
