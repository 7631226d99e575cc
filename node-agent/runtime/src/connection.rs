//! Talking to a pod's shim.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use fairlead_shim::protocol::{Request, Response, SOCKET};
use fairlead_shim::receive_with_fds;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::UnixStream;

use super::Process;

/// One connection to one shim.
pub(super) struct Connection {
    socket: UnixStream,
    unread: Vec<u8>,
    /// So many bytes at the start of `unread` hold no newline. A long line is thus searched only once.
    searched: usize,
    /// Descriptors that the shim has passed.
    fds: Vec<OwnedFd>,
}

impl Connection {
    /// Connects to the shim of the pod in `pod_dir`.
    pub(super) async fn open(pod_dir: &Path) -> io::Result<Self> {
        // A socket's address holds 107 bytes; by way of the directory's descriptor any path fits.
        let directory = std::fs::File::open(pod_dir)?;
        let path = format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd());
        Ok(Self {
            socket: UnixStream::connect(path).await?,
            unread: Vec::new(),
            searched: 0,
            fds: Vec::new(),
        })
    }

    /// Asks and waits for the response.
    pub(super) async fn call(&mut self, request: &Request) -> io::Result<Response> {
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        self.socket.write_all(&line).await?;
        self.next()
            .await?
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// The next response of a watch; `None` when the shim is gone.
    pub(super) async fn next(&mut self) -> io::Result<Option<Response>> {
        loop {
            let new = &self.unread[self.searched..];
            if let Some(at) = new.iter().position(|byte| *byte == b'\n') {
                let end = self.searched + at;
                self.searched = 0;
                return Ok(Some(serde_json::from_slice(
                    self.unread.drain(..=end).as_slice(),
                )?));
            }
            self.searched = self.unread.len();
            let receive = || {
                let mut chunk = [0; 16 * 1024];
                let count = receive_with_fds(self.socket.as_fd(), &mut chunk, &mut self.fds)?;
                self.unread.extend_from_slice(&chunk[..count]);
                Ok(count)
            };
            if self.socket.async_io(Interest::READABLE, receive).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Sends [`Request::Spawn`] or [`Request::Attach`]. The connection then belongs to the process.
    pub(super) async fn into_process(mut self, request: &Request) -> io::Result<Process> {
        let names = match self.call(request).await? {
            Response::Opened(names) => names,
            other => return Err(failure(other)),
        };
        let descriptors = names.into_iter().zip(self.fds.drain(..)).collect();
        let exit = Box::pin(async move {
            match self.next().await? {
                Some(Response::Exited(code)) => Ok(code),
                Some(other) => Err(failure(other)),
                None => Err(io::Error::other("the container has ended")),
            }
        });
        Ok(Process { descriptors, exit })
    }
}

fn failure(response: Response) -> io::Error {
    io::Error::other(match response {
        Response::Failed(message) => message,
        other => format!("unexpected answer from the shim: {other:?}"),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn line_in_pieces_is_searched_once() {
        let (socket, mut shim) = UnixStream::pair().unwrap();
        let mut connection = Connection {
            socket,
            unread: Vec::new(),
            searched: 0,
            fds: Vec::new(),
        };
        let line = serde_json::to_string(&Response::Failed("why".to_owned())).unwrap();
        shim.write_all(line.as_bytes()).await.unwrap();
        connection.socket.readable().await.unwrap();
        let early = timeout(Duration::from_millis(10), connection.next()).await;
        assert!(early.is_err());
        assert_eq!(connection.searched, line.len());
        let rest = format!("\n{line}\n");
        shim.write_all(rest.as_bytes()).await.unwrap();
        for _ in 0..2 {
            let next = connection.next().await.unwrap();
            assert!(matches!(next, Some(Response::Failed(why)) if why == "why"));
        }
    }
}
