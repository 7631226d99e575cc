//! A connection's bytes, with or without TLS.

mod outbox;
mod socket;

use std::{
    cell::Ref,
    io::{self, IoSlice, Write as _},
    mem::{self, MaybeUninit},
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsStream;

pub(crate) use self::{
    outbox::Outbox,
    socket::{Backlog, Socket},
};
use crate::sys;

/// Either kind. Bytes that were read ahead can be put back.
pub(crate) struct Stream {
    unread: Bytes,
    transport: Transport,
    should_trim: bool,
}

enum Transport {
    Plain(Socket),
    Tls(Box<TlsStream<Stream>>),
}

impl Stream {
    pub(crate) fn plain(socket: Socket) -> Self {
        Self::new(Transport::Plain(socket))
    }

    pub(crate) fn tls(stream: impl Into<TlsStream<Self>>) -> Self {
        Self::new(Transport::Tls(Box::new(stream.into())))
    }

    fn new(transport: Transport) -> Self {
        Self {
            unread: Bytes::new(),
            transport,
            should_trim: false,
        }
    }

    /// The socket, if it is registered and no TLS lies above it.
    pub(crate) fn bare_socket(&self) -> Option<Ref<'_, TcpStream>> {
        match &self.transport {
            Transport::Plain(socket) => socket.registered(),
            Transport::Tls(_) => None,
        }
    }

    /// The socket beneath all layers.
    pub(crate) fn socket(&mut self) -> &mut Socket {
        match &mut self.transport {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => stream.get_mut().0.socket(),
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
        if self.transport.poll_read(cx, &mut read)?.is_pending() {
            if !self.unread.is_empty() {
                self.socket().acknowledge();
            }
            return Poll::Pending;
        }
        if read.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        self.unread = [&self.unread, read.filled()].concat().into();
        Poll::Ready(Ok(()))
    }

    pub(crate) async fn read_ahead(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_read_ahead(cx)).await
    }

    /// Encrypts the start of `parts` for the next write or flush, and returns its length. Without TLS, that is 0.
    pub(crate) fn seal(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match &mut self.transport {
            Transport::Plain(_) => Ok(0),
            Transport::Tls(stream) => match &mut **stream {
                TlsStream::Server(stream) => stream.get_mut().1.writer().write_vectored(parts),
                TlsStream::Client(stream) => stream.get_mut().1.writer().write_vectored(parts),
            },
        }
    }

    /// From now on, the kernel may hold back a packet that is not full, until the shutdown or for 200 ms (tcp(7)).
    pub(crate) fn expect_shutdown(&mut self) {
        self.socket().expect_more(true);
    }

    /// If the next read has to wait, the memory of its empty buffers goes back to the kernel. rustls and h2 never free them.
    pub(crate) fn trim_at_next_read(&mut self) {
        self.should_trim = true;
        if let Transport::Tls(stream) = &mut self.transport {
            stream.get_mut().0.trim_at_next_read();
        }
    }

    fn writer(self: Pin<&mut Self>) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match &mut self.get_mut().transport {
            Transport::Plain(socket) => Pin::new(socket),
            Transport::Tls(stream) => Pin::new(&mut **stream),
        }
    }
}

impl Transport {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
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
            let read = self.transport.poll_read(cx, buf);
            if mem::take(&mut self.should_trim) && read.is_pending() {
                sys::release_unfilled(buf);
            }
            return read;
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
        self.writer().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer().poll_write_vectored(cx, bufs)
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
