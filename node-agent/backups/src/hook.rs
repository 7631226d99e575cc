//! How a mover asks its node to run a command in the application's pod.
//!
//! The mover connects to a socket and sends one byte that names a [`Hook`]. It sends no arguments: the node takes them
//! from the pod's task. The response is a series of blocks, each after its length as 32 bits. The command's output comes
//! first, then an empty block, and then the error, which is empty after a success. So a cut response is never a whole one.

use std::io;
use std::path::Path;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;

/// The mover's directory with the socket. Unlike a mounted socket, it still leads to an agent that has restarted.
pub const DIR: &str = "/run/hooks";
/// The socket's name.
pub const SOCKET: &str = "socket";

/// One of the commands of a task's hooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Hook {
    /// Prepares the application.
    Before = b'b',
    /// Writes what is saved.
    Dump = b'd',
    /// Lets the application go on.
    After = b'a',
}

impl Hook {
    /// Reads a mover's request.
    ///
    /// # Errors
    /// The mover has left, or names no hook.
    pub async fn receive(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let byte = socket.read_u8().await?;
        [Self::Before, Self::Dump, Self::After]
            .into_iter()
            .find(|hook| *hook as u8 == byte)
            .ok_or_else(|| io::Error::other("the mover names no hook"))
    }
}

/// Sends a part of the command's output.
///
/// # Errors
/// The mover has left.
pub async fn send_output(socket: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> io::Result<()> {
    if data.is_empty() {
        return Ok(());
    }
    send_block(socket, data).await
}

/// Ends the response. An error must not be empty.
///
/// # Errors
/// The mover has left.
pub async fn send_end(
    socket: &mut (impl AsyncWrite + Unpin),
    result: Result<(), String>,
) -> io::Result<()> {
    let error = result.err().unwrap_or_default();
    send_block(socket, &[]).await?;
    send_block(socket, error.as_bytes()).await
}

async fn send_block(socket: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> io::Result<()> {
    let length = u32::try_from(data.len()).map_err(io::Error::other)?;
    socket.write_u32(length).await?;
    socket.write_all(data).await
}

/// The mover's end of one request. Dropping it ends a dump.
pub(crate) struct Call(UnixStream);

impl Call {
    pub(crate) async fn open(dir: &str, hook: Hook) -> Result<Self, String> {
        let path = Path::new(dir).join(SOCKET);
        let mut socket = UnixStream::connect(path).await.map_err(broken)?;
        socket.write_u8(hook as u8).await.map_err(broken)?;
        Ok(Self(socket))
    }

    /// Runs a command whose output does not matter.
    pub(crate) async fn run(dir: &str, hook: Hook) -> Result<(), String> {
        let mut call = Self::open(dir, hook).await?;
        while call.next().await?.is_some() {}
        Ok(())
    }

    /// The next part of the output, or `None` once the command has succeeded.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<u8>>, String> {
        let output = self.block().await.map_err(broken)?;
        if !output.is_empty() {
            return Ok(Some(output));
        }
        let error = self.block().await.map_err(broken)?;
        if error.is_empty() {
            return Ok(None);
        }
        Err(String::from_utf8_lossy(&error).into_owned())
    }

    async fn block(&mut self) -> io::Result<Vec<u8>> {
        let mut data = vec![0; self.0.read_u32().await? as usize];
        self.0.read_exact(&mut data).await?;
        Ok(data)
    }
}

fn broken(error: io::Error) -> String {
    format!(
        "the node's agent did not answer for a backup command ({error}): it may have restarted, so try again"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_whole_response_without_an_error_is_a_success() {
        for (end, expected) in [
            (Some(Ok(())), None),
            (Some(Err("code 3".to_owned())), Some("code 3")),
            (None, Some("it may have restarted")),
        ] {
            let (mover, mut node) = UnixStream::pair().unwrap();
            send_output(&mut node, b"").await.unwrap();
            send_output(&mut node, b"rows").await.unwrap();
            if let Some(end) = end {
                send_end(&mut node, end).await.unwrap();
            }
            drop(node);
            let mut call = Call(mover);
            assert_eq!(call.next().await, Ok(Some(b"rows".to_vec())));
            let last = call.next().await;
            match expected {
                None => assert_eq!(last, Ok(None)),
                Some(text) => assert!(last.unwrap_err().contains(text)),
            }
        }
    }
}
