//! A connection with or without TLS, and the facts that TCP gives about its far end.

use std::{
    io::{self, ErrorKind},
    os::fd::AsRawFd,
    time::Duration,
};

use fairlead_types::BackOff;
use nix::{errno::Errno, libc};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    net::TcpStream,
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_rustls::client::TlsStream;

const PAUSE: BackOff = BackOff::from_millis(1, 100);

/// A connection to a receiver.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    fn tcp(&self) -> &TcpStream;
}

impl Stream for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl Stream for TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// How the far end has ended a connection.
#[derive(Debug)]
pub(crate) enum End {
    /// It had read all that its kernel had received. Otherwise the kernel would have sent a reset (RFC 2525 §2.17).
    Closed,
    Failed(io::Error),
}

/// Waits up to `time_limit` for the end of a connection on which no response is due. Any byte that arrives fails it.
pub(crate) async fn has_ended(stream: &mut dyn Stream, time_limit: Duration) -> Option<End> {
    // The runtime learns of the socket's events only when its task gives way.
    yield_now().await;
    let mut byte = [0];
    let end = async {
        if stream.read(&mut byte).await? > 0 {
            let advice = "the server answers in another protocol; check the port, and whether it expects TLS";
            return Err(io::Error::other(advice));
        }
        io::Result::Ok(())
    };
    let outcome = match time_limit.is_zero() {
        true => futures::FutureExt::now_or_never(end)?,
        false => timeout(time_limit, end).await.ok()?,
    };
    Some(match outcome {
        // Many servers close without TLS's `close_notify`.
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => End::Failed(error),
        _ => match stream.tcp().take_error() {
            Ok(None) => End::Closed,
            Ok(Some(error)) | Err(error) => End::Failed(error),
        },
    })
}

/// Waits until the far end's kernel has acknowledged every byte that was flushed. The caller limits the time.
pub(crate) async fn acknowledged(stream: &TcpStream) -> io::Result<()> {
    let mut pause = PAUSE.first;
    loop {
        if let Some(error) = stream.take_error()? {
            return Err(error);
        }
        let mut waiting: libc::c_int = 0;
        // SAFETY: the descriptor is open, and SIOCOUTQ writes one int: tcp(7).
        let code = unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut waiting) };
        Errno::result(code)?;
        if waiting == 0 {
            return Ok(());
        }
        sleep(pause).await;
        pause = PAUSE.next(pause);
    }
}
