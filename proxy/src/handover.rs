//! Passes the listening sockets to a successor, so that an upgrade refuses no connection.
//!
//! A proxy that still accepts connections listens at the supervisor's socket's path with `.<process id>` added. It
//! answers a connection with one byte for each socket, which carries the descriptor, and with a last byte without one.
//! The successor sends a byte once it serves the agent's state, and the predecessor then drains. An upgrade depends on
//! this, so none of it may change.

use std::{
    fs,
    io::{self, Write},
    net::TcpListener,
    os::{fd::AsFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fairlead_supervisor::descriptors::{self, receive};
use tokio::io::{AsyncReadExt, Interest};

/// Less than the 10 s that the supervisor allows for a start.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The proxies that were running at this one's start. There are several if an earlier upgrade was interrupted.
#[derive(Default)]
pub(crate) struct Predecessors(Vec<UnixStream>);

impl Predecessors {
    /// Also returns their sockets. By then they have saved their state.
    pub(crate) fn ask(supervisor: &Path) -> (Self, Vec<TcpListener>) {
        let (mut predecessors, mut sockets) = (Self::default(), Vec::new());
        for path in offers(supervisor) {
            match UnixStream::connect(&path) {
                Ok(predecessor) => {
                    if let Err(error) = receive_all(&predecessor, &mut sockets) {
                        tracing::warn!(%error, "cannot take over the sockets of the running proxy");
                    }
                    predecessors.0.push(predecessor);
                }
                // Its owner lacked the right to remove it.
                Err(_ended) => drop(fs::remove_file(&path)),
            }
        }
        (predecessors, sockets)
    }

    /// The agent stops a predecessor too, but it may die first, and its successor knows only the newest proxy.
    pub(crate) fn dismiss(&mut self) {
        for mut predecessor in self.0.drain(..) {
            let _ended_already = predecessor.write(&[0]);
        }
    }
}

/// The socket at which successors ask.
pub(crate) fn listen(supervisor: &Path) -> io::Result<tokio::net::UnixListener> {
    let mut path = supervisor.as_os_str().to_owned();
    path.push(format!(".{}", std::process::id()));
    tokio::net::UnixListener::from_std(fairlead_config::bind_private(Path::new(&path))?)
}

/// Sends `sockets`, and returns when the successor has taken over. An error means that it has not.
pub(crate) async fn give(
    mut successor: tokio::net::UnixStream,
    sockets: Vec<Arc<TcpListener>>,
) -> io::Result<()> {
    for socket in sockets.into_iter().map(Some).chain([None]) {
        let send = || descriptors::send(&successor, socket.as_ref().map(AsFd::as_fd));
        successor.async_io(Interest::WRITABLE, send).await?;
    }
    successor.read_u8().await.map(drop)
}

fn offers(supervisor: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = supervisor
        .parent()
        .and_then(|folder| fs::read_dir(folder).ok());
    let paths = entries.into_iter().flatten().flatten().map(|e| e.path());
    paths.filter(move |path| {
        let id = path.extension().and_then(|id| id.to_str());
        path.file_stem() == supervisor.file_name() && id.is_some_and(|id| id.parse::<u32>().is_ok())
    })
}

fn receive_all(predecessor: &UnixStream, sockets: &mut Vec<TcpListener>) -> io::Result<()> {
    predecessor.set_read_timeout(Some(WAIT_MAX))?;
    while let Some(socket) = receive(predecessor)?.pop() {
        sockets.push(socket.into());
    }
    Ok(())
}
