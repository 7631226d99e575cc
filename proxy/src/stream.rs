//! A connection's bytes, with or without TLS.

use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    os::fd::AsRawFd,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use nix::sys::socket::{MsgFlags, send};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsStream;

/// A head and a body up to this size are copied together, and sent as one.
const JOINED_BYTES_MAX: usize = 4000;

/// Either kind. Bytes that were read ahead can be put back.
pub(crate) struct Stream {
    unread: Bytes,
    transport: Transport,
}

enum Transport {
    /// With whether writes wait for the shutdown.
    Plain(TcpStream, bool),
    Tls(Box<TlsStream<Stream>>),
}

impl Stream {
    pub(crate) fn plain(socket: TcpStream) -> Self {
        Self {
            unread: Bytes::new(),
            transport: Transport::Plain(socket, false),
        }
    }

    pub(crate) fn tls(stream: impl Into<TlsStream<Self>>) -> Self {
        Self {
            unread: Bytes::new(),
            transport: Transport::Tls(Box::new(stream.into())),
        }
    }

    /// The socket, unless TLS lies above it.
    pub(crate) fn socket(&self) -> Option<&TcpStream> {
        match &self.transport {
            Transport::Plain(socket, _) => Some(socket),
            Transport::Tls(_) => None,
        }
    }

    /// Makes `bytes` the next to be read.
    pub(crate) fn put_back(&mut self, bytes: Bytes) {
        if !self.unread.is_empty() {
            self.unread = [&bytes[..], &self.unread].concat().into();
        } else if !bytes.is_empty() {
            self.unread = bytes;
        }
    }

    /// The bytes that were put back or read ahead.
    pub(crate) fn ahead(&self) -> &[u8] {
        &self.unread
    }

    /// Drops the first `count` bytes of [`ahead`](Self::ahead).
    pub(crate) fn skip(&mut self, count: usize) {
        self.unread.advance(count);
        if self.unread.is_empty() {
            self.unread = Bytes::new();
        }
    }

    /// Adds to [`ahead`](Self::ahead). It holds no buffer while it waits, and the stream's end is an error.
    pub(crate) fn poll_read_ahead(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut space = [MaybeUninit::uninit(); 4096];
        let mut read = ReadBuf::uninit(&mut space);
        std::task::ready!(self.transport.poll_read(cx, &mut read))?;
        if read.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        self.unread = [&self.unread, read.filled()].concat().into();
        Poll::Ready(Ok(()))
    }

    pub(crate) async fn read_ahead(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_read_ahead(cx)).await
    }

    /// From now on, the kernel may hold back a packet that is not full, until the shutdown or for 200 ms (tcp(7)).
    pub(crate) fn expect_shutdown(&mut self) {
        match &mut self.transport {
            Transport::Plain(_, waits) => *waits = true,
            Transport::Tls(stream) => stream.get_mut().0.expect_shutdown(),
        }
    }

    fn writer(self: Pin<&mut Self>) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match &mut self.get_mut().transport {
            Transport::Plain(socket, _) => Pin::new(socket),
            Transport::Tls(stream) => Pin::new(&mut **stream),
        }
    }
}

impl Transport {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(socket, _) => Pin::new(socket).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_read(cx, buf),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return self.transport.poll_read(cx, buf);
        }
        let count = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread[..count]);
        self.skip(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Transport::Plain(socket, true) = &self.transport {
            let flags = MsgFlags::from_bits_retain(nix::libc::MSG_MORE) | MsgFlags::MSG_NOSIGNAL;
            let send = || Ok(send(socket.as_raw_fd(), buf, flags)?);
            match socket.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
        self.writer().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // `send` skips the file layer that `writev` passes, which costs more than a short copy.
        match bufs {
            [only] => self.poll_write(cx, only),
            [head, body]
                if head.len() + body.len() <= JOINED_BYTES_MAX
                    && matches!(self.transport, Transport::Plain(..)) =>
            {
                let mut space = [MaybeUninit::uninit(); JOINED_BYTES_MAX];
                let mut joined = ReadBuf::uninit(&mut space);
                joined.put_slice(head);
                joined.put_slice(body);
                self.poll_write(cx, joined.filled())
            }
            _ => self.writer().poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_shutdown(cx)
    }
}
