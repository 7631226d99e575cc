//! The connections of probes.

use std::{io, net::SocketAddr};

use tokio::net::TcpStream;

/// Connects, and has the connection end by a reset: a check every second leaves no TIME_WAIT behind
/// on the server's side or ours.
pub(crate) async fn connect(server: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(server).await?;
    stream.set_zero_linger()?;
    Ok(stream)
}
