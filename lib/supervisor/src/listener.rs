//! The daemon's end of its socket.

use std::{fs, io, os::unix::net, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use prost::Message;
use tokio::{net::UnixListener, sync::Notify};

use crate::protocol::{self, Control, Frames, Hello, program_id};

/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Leaves the agent's session, so that signals for the agent's process group do not reach the daemon.
pub fn detach() {
    if let Err(error) = nix::unistd::setsid() {
        tracing::debug!(%error, "leads a session already");
    }
}

/// The socket at which agents find a daemon.
#[derive(Debug)]
pub struct Listener(UnixListener);

impl Listener {
    /// Binds a socket that only its owner may use. It takes the path over from any earlier daemon, dead or alive.
    ///
    /// # Errors
    /// The socket or its folder cannot be made.
    pub fn bind(path: &Path) -> io::Result<Self> {
        Self::from_std(Self::bind_std(path)?)
    }

    /// The first half of [`bind`](Self::bind), which needs root but no runtime.
    ///
    /// # Errors
    /// The socket or its folder cannot be made.
    pub fn bind_std(path: &Path) -> io::Result<net::UnixListener> {
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        fairlead_config::bind_private(path)
    }

    /// The second half of [`bind`](Self::bind).
    ///
    /// # Errors
    /// The runtime cannot watch the socket.
    pub fn from_std(bound: net::UnixListener) -> io::Result<Self> {
        UnixListener::from_std(bound).map(Self)
    }

    /// Passes each encoded request to `reply`, until an agent stops the daemon. The caller must then end the process,
    /// which that agent waits for.
    pub async fn serve<F>(self, reply: impl Fn(Bytes) -> F + Clone + Send + 'static)
    where
        F: Future<Output: Message> + Send + 'static,
    {
        let stopped = Arc::new(Notify::new());
        loop {
            let accepted = tokio::select! {
                accepted = self.0.accept() => accepted,
                () = stopped.notified() => return,
            };
            match accepted {
                Ok((stream, _)) => {
                    let frames = protocol::frames(stream);
                    tokio::spawn(converse(frames, reply.clone(), Arc::clone(&stopped)));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept the agent");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// An error means that the agent has gone. It will connect again.
async fn converse<F: Future<Output: Message>>(
    mut frames: Frames,
    reply: impl Fn(Bytes) -> F,
    stopped: Arc<Notify>,
) -> io::Result<()> {
    let program = program_id(Path::new("/proc/self/exe")).unwrap_or_default();
    let arguments = Vec::from_iter(
        std::env::args_os()
            .skip(1)
            .map(|word| word.to_string_lossy().into_owned()),
    );
    let hello = Hello { program, arguments }.encode_to_vec();
    frames.send(Bytes::from(hello)).await?;
    while let Some(request) = frames.next().await {
        let request = request?.freeze();
        if Control::decode(request.clone()).is_ok_and(|control| control.stop) {
            let _agent_gone = frames.send(Bytes::new()).await;
            stopped.notify_one();
            // The agent takes the end of the connection for the end of the process.
            return std::future::pending().await;
        }
        let replying = reply(request);
        let encoded = replying.await.encode_to_vec();
        frames.send(Bytes::from(encoded)).await?;
    }
    Ok(())
}
