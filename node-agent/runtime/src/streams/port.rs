//! Forwards a stream to a TCP port in a pod's network namespace.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use fairlead_stream::{CHUNK_BYTES_MAX, Stream};
use nix::sched::{CloneFlags, setns};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// A connection within a pod takes this long only if the listener's backlog is full.
const CONNECT_WAIT: Duration = Duration::from_secs(10);
/// The time the pod has to read the remaining input after its output has ended or is unwanted.
const UPLOAD_GRACE: Duration = Duration::from_secs(10);

/// Connects to `address` in `netns`, where `None` is the node's own namespace. Without an address it
/// connects to 127.0.0.1, or else to ::1.
pub async fn connect(
    netns: Option<PathBuf>,
    address: Option<IpAddr>,
    port: u16,
) -> io::Result<TcpStream> {
    let (created, sockets) = oneshot::channel();
    // The thread ends in the pod's namespace, so it must not come from a pool.
    std::thread::Builder::new().spawn(move || created.send(create_sockets(netns)))?;
    let (v4, v6) = sockets.await.map_err(io::Error::other)??;
    let connecting = async {
        if let Some(address) = address {
            let socket = if address.is_ipv4() { Some(v4) } else { v6 };
            let socket = socket.ok_or(io::ErrorKind::Unsupported)?;
            return socket.connect((address, port).into()).await;
        }
        match (v4.connect((Ipv4Addr::LOCALHOST, port).into()).await, v6) {
            (Err(error), Some(v6)) => v6
                .connect((Ipv6Addr::LOCALHOST, port).into())
                .await
                .or(Err(error)),
            (connected, _) => connected,
        }
    };
    let socket = timeout(CONNECT_WAIT, connecting).await??;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Copies both ways, and passes half-closes on.
pub async fn relay(
    mut socket: TcpStream,
    Stream {
        sender,
        mut receiver,
    }: Stream,
) {
    let (mut reader, mut writer) = socket.split();
    let mut upload = pin!(async move {
        while let Ok(Some(chunk)) = receiver.recv().await {
            if writer.write_all(&chunk.data).await.is_err() {
                break;
            }
        }
        let _already_reset = writer.shutdown().await;
    });
    let mut download = pin!(async move {
        loop {
            let mut data = BytesMut::with_capacity(CHUNK_BYTES_MAX);
            let read = tokio::select! {
                read = reader.read_buf(&mut data) => read,
                () = sender.closed() => break,
            };
            // A reset counts as a close: on any error, kubectl ends all its connections.
            if !matches!(read, Ok(1..)) || sender.send(data).await.is_err() {
                break;
            }
        }
        sender.finish();
    });
    tokio::select! {
        () = &mut upload => download.await,
        () = &mut download => drop(timeout(UPLOAD_GRACE, upload).await),
    }
}

/// Moves this thread into `netns`. The kernel may lack IPv6.
fn create_sockets(netns: Option<PathBuf>) -> io::Result<(TcpSocket, Option<TcpSocket>)> {
    if let Some(netns) = netns {
        setns(File::open(netns)?, CloneFlags::CLONE_NEWNET)?;
    }
    Ok((TcpSocket::new_v4()?, TcpSocket::new_v6().ok()))
}
