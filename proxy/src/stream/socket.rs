//! A TCP socket that needs few system calls and packets.

use std::{
    io::{self, ErrorKind, IoSlice, Read as _},
    mem::{self, MaybeUninit},
    net::{self, Shutdown},
    pin::Pin,
    task::{Context, Poll, ready},
};

use nix::libc::{MSG_MORE, MSG_NOSIGNAL};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
};

/// The parts of a write are copied together if they fit into this size.
const JOINED_BYTES_MAX: usize = 4000;

pub(crate) struct Socket {
    io: Io,
    /// The bytes to send before the next read, while writes are gathered.
    gathered: Option<Vec<u8>>,
    /// Whether the kernel may hold back a packet that is not full, until a later write, the shutdown, or for 200 ms.
    pub(super) expects_more: bool,
}

enum Io {
    /// A client's socket stays out of epoll until it has to wait. A short connection may never have to.
    Unregistered {
        socket: net::TcpStream,
        is_read: bool,
    },
    Registered(TcpStream),
    /// The socket's registration with epoll has failed.
    Closed,
}

impl Socket {
    /// `socket` must not block.
    pub(crate) fn accepted(socket: net::TcpStream) -> Self {
        Self::new(Io::Unregistered {
            socket,
            is_read: false,
        })
    }

    pub(crate) fn connected(socket: TcpStream) -> Self {
        Self::new(Io::Registered(socket))
    }

    fn new(io: Io) -> Self {
        Self {
            io,
            gathered: None,
            expects_more: false,
        }
    }

    pub(crate) fn registered(&self) -> Option<&TcpStream> {
        match &self.io {
            Io::Registered(socket) => Some(socket),
            Io::Unregistered { .. } | Io::Closed => None,
        }
    }

    pub(crate) fn register(&mut self) -> io::Result<()> {
        self.io.register().map(drop)
    }

    /// Sends the ACK that would otherwise wait for the answer. With Nagle's algorithm, a client needs it to send more.
    pub(crate) fn acknowledge(&self) {
        let _next_read_fails_too = match &self.io {
            Io::Unregistered { socket, .. } => SockRef::from(socket).set_tcp_quickack(true),
            Io::Registered(socket) => SockRef::from(socket).set_tcp_quickack(true),
            Io::Closed => Ok(()),
        };
    }

    /// From now on, writes are sent only at the next read, or by [`end_gathering`](Self::end_gathering).
    pub(crate) fn gather(&mut self) {
        self.gathered = Some(Vec::new());
    }

    /// With `may_wait`, the gathered bytes share the packet of the next write, if that comes within 200 ms.
    pub(crate) async fn end_gathering(&mut self, may_wait: bool) -> io::Result<()> {
        self.expects_more = may_wait;
        let sent = std::future::poll_fn(|cx| self.poll_send_gathered(cx)).await;
        (self.gathered, self.expects_more) = (None, false);
        sent
    }

    fn poll_send_gathered(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(bytes) = self.gathered.as_mut().filter(|bytes| !bytes.is_empty()) {
            match ready!(self.io.poll_send(cx, bytes, self.expects_more))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                count => drop(bytes.drain(..count)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Io {
    fn register(&mut self) -> io::Result<&mut TcpStream> {
        if let Self::Unregistered { .. } = self
            && let Self::Unregistered { socket, .. } = mem::replace(self, Self::Closed)
        {
            *self = Self::Registered(TcpStream::from_std(socket)?);
        }
        match self {
            Self::Registered(socket) => Ok(socket),
            Self::Unregistered { .. } | Self::Closed => Err(ErrorKind::NotConnected.into()),
        }
    }

    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
        expects_more: bool,
    ) -> Poll<io::Result<usize>> {
        let flags = MSG_NOSIGNAL | if expects_more { MSG_MORE } else { 0 };
        let send = |socket: SockRef<'_>| socket.send_with_flags(bytes, flags);
        let sent = match &*self {
            Self::Unregistered { socket, .. } => send(socket.into()),
            Self::Registered(socket) if expects_more => {
                socket.try_io(Interest::WRITABLE, || send(socket.into()))
            }
            Self::Registered(_) | Self::Closed => Err(ErrorKind::WouldBlock.into()),
        };
        match sent {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Pin::new(self.register()?).poll_write(cx, bytes)
            }
            sent => Poll::Ready(sent),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_send_gathered(cx))?;
        // The first bytes have often arrived by the time that a connection is accepted.
        if let Io::Unregistered { socket, is_read } = &mut self.io
            && !mem::replace(is_read, true)
        {
            match socket.read(buf.initialize_unfilled()) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read.map(|count| buf.advance(count))),
            }
        }
        Pin::new(self.io.register()?).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let length = bufs.iter().map(|buf| buf.len()).sum();
        if let Some(gathered) = &mut this.gathered {
            gathered.reserve(length);
            bufs.iter().for_each(|buf| gathered.extend_from_slice(buf));
            return Poll::Ready(Ok(length));
        }
        // `send` skips the file layer that `writev` passes, which costs more than a short copy.
        match bufs {
            [only] => this.io.poll_send(cx, only, this.expects_more),
            _ if length <= JOINED_BYTES_MAX => {
                let mut space = [MaybeUninit::uninit(); JOINED_BYTES_MAX];
                let mut joined = ReadBuf::uninit(&mut space);
                bufs.iter().for_each(|buf| joined.put_slice(buf));
                this.io.poll_send(cx, joined.filled(), this.expects_more)
            }
            _ => Pin::new(this.io.register()?).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.io {
            Io::Unregistered { socket, .. } => Poll::Ready(socket.shutdown(Shutdown::Write)),
            io => Pin::new(io.register()?).poll_shutdown(cx),
        }
    }
}
