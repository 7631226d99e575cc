//! A TCP socket that needs few system calls and packets.

use std::{
    cell::{Ref, RefCell},
    io::{self, ErrorKind, IoSlice, Read as _},
    mem::{self, MaybeUninit},
    net::{self, Shutdown},
    os::fd::AsFd,
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use nix::libc::{MSG_MORE, MSG_NOSIGNAL};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
};

use crate::sys;

/// The parts of a write are copied together if they fit into this size.
const JOINED_BYTES_MAX: usize = 4000;

pub(crate) struct Socket(Rc<RefCell<Line>>);

/// The outbox's hold on a socket.
pub(super) struct Deferred(Rc<RefCell<Line>>);

/// A view of the bytes that wait in the kernel for a socket's peer.
pub(crate) struct Backlog(Weak<RefCell<Line>>);

struct Line {
    io: Io,
    /// The bytes that were written but not yet sent. They go out before any other byte is sent or read.
    held: Vec<u8>,
    writes: Writes,
    /// Whether the kernel may hold back a packet that is not full, until a later write, the shutdown, or for 200 ms.
    expects_more: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    Direct,
    /// They are held until the next read.
    Gathered,
    /// Short ones are held for the outbox.
    Deferred,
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
        Self(Rc::new(RefCell::new(Line {
            io,
            held: Vec::new(),
            writes: Writes::Direct,
            expects_more: false,
        })))
    }

    pub(crate) fn registered(&self) -> Option<Ref<'_, TcpStream>> {
        let socket = Ref::filter_map(self.0.borrow(), |line| match &line.io {
            Io::Registered(socket) => Some(socket),
            Io::Unregistered { .. } | Io::Closed => None,
        });
        socket.ok()
    }

    pub(crate) fn register(&mut self) -> io::Result<()> {
        self.0.borrow_mut().io.register().map(drop)
    }

    pub(crate) fn backlog(&self) -> Backlog {
        Backlog(Rc::downgrade(&self.0))
    }

    /// Sends the ACK that would otherwise wait for the response. With Nagle's algorithm, a client needs it to send more.
    pub(crate) fn acknowledge(&self) {
        if let Some(socket) = self.0.borrow().io.socket() {
            let _next_read_fails_too = socket.set_tcp_quickack(true);
        }
    }

    /// Sets whether the connection ends with a reset when the socket is dropped, or when the process dies.
    pub(crate) fn reset_at_close(&self, resets: bool) {
        if let Some(socket) = self.0.borrow().io.socket() {
            let _has_failed_already = socket.set_linger(resets.then_some(Duration::ZERO));
        }
    }

    pub(crate) fn expect_more(&mut self, expects_more: bool) {
        self.0.borrow_mut().expects_more = expects_more;
    }

    /// From now on, writes are sent only at the next read, or by [`end_gathering`](Self::end_gathering).
    pub(crate) fn gather(&mut self) {
        self.0.borrow_mut().writes = Writes::Gathered;
    }

    /// With `may_wait`, the gathered bytes share the packet of the next write, if that comes within 200 ms.
    pub(crate) async fn end_gathering(&mut self, may_wait: bool) -> io::Result<()> {
        self.0.borrow_mut().expects_more = may_wait;
        let sent = std::future::poll_fn(|cx| self.poll_send_held(cx)).await;
        let line = &mut *self.0.borrow_mut();
        (line.writes, line.expects_more) = (Writes::Direct, false);
        sent
    }

    pub(super) fn defer(&mut self) -> Deferred {
        self.0.borrow_mut().writes = Writes::Deferred;
        Deferred(Rc::clone(&self.0))
    }

    /// It must be ready before the socket is dropped, and before anything is written to the [`registered`](Self::registered) one.
    pub(crate) fn poll_send_held(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut line = self.0.borrow_mut();
        // The outbox is already due, so it runs before this task's next turn.
        if line.writes == Writes::Deferred {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        line.poll_send_held(cx)
    }
}

impl Backlog {
    /// The bytes that the socket will most likely take now. The kernel also counts each packet's overhead against its buffer.
    pub(crate) fn free_bytes(&self) -> Option<usize> {
        let free = sys::free_send_bytes(self.0.upgrade()?.borrow().io.socket()?.as_fd())?;
        Some(free - free / 3)
    }

    /// How long ago the peer last took bytes. `None` if none are waiting.
    pub(crate) fn since_delivery(&self) -> Option<Duration> {
        sys::since_delivery(self.0.upgrade()?.borrow().io.socket()?.as_fd())
    }
}

impl Deferred {
    /// `cx` is that of the socket's task.
    pub(super) fn send(self, cx: &mut Context<'_>) {
        let mut line = self.0.borrow_mut();
        line.writes = Writes::Direct;
        let _its_task_notices_a_failure_when_it_reads = line.poll_send_held(cx);
    }
}

impl Line {
    fn poll_send_held(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            match ready!(self.io.poll_send(cx, &self.held, self.expects_more))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                count if count == self.held.len() => self.held = Vec::new(),
                count => drop(self.held.drain(..count)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Io {
    fn socket(&self) -> Option<SockRef<'_>> {
        match self {
            Self::Unregistered { socket, .. } => Some(socket.into()),
            Self::Registered(socket) => Some(socket.into()),
            Self::Closed => None,
        }
    }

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
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let line = &mut *self.0.borrow_mut();
        if !line.held.is_empty() {
            if line.writes == Writes::Deferred {
                ready!(line.io.register()?.poll_read_ready(cx))?;
            }
            // A peer that takes no more may have answered nevertheless.
            let _the_read_fails_too = ready!(line.poll_send_held(cx));
        }
        // The first bytes have often arrived by the time that a connection is accepted.
        if let Io::Unregistered { socket, is_read } = &mut line.io
            && !mem::replace(is_read, true)
        {
            match socket.read(buf.initialize_unfilled()) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read.map(|count| buf.advance(count))),
            }
        }
        Pin::new(line.io.register()?).poll_read(cx, buf)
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
        let line = &mut *self.0.borrow_mut();
        let length = bufs.iter().map(|buf| buf.len()).sum();
        let is_short = line.held.len() + length <= JOINED_BYTES_MAX;
        if line.writes == Writes::Gathered || line.writes == Writes::Deferred && is_short {
            line.held.reserve(length);
            bufs.iter().for_each(|buf| line.held.extend_from_slice(buf));
            return Poll::Ready(Ok(length));
        }
        // A long write may fill the socket. Bytes that were held after it would keep an early response from being read.
        line.writes = Writes::Direct;
        ready!(line.poll_send_held(cx))?;
        // `send` skips the file layer that `writev` passes, which costs more than a short copy.
        match bufs {
            [only] => line.io.poll_send(cx, only, line.expects_more),
            _ if length <= JOINED_BYTES_MAX => {
                let mut space = [MaybeUninit::uninit(); JOINED_BYTES_MAX];
                let mut joined = ReadBuf::uninit(&mut space);
                bufs.iter().for_each(|buf| joined.put_slice(buf));
                line.io.poll_send(cx, joined.filled(), line.expects_more)
            }
            _ => Pin::new(line.io.register()?).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut line = self.0.borrow_mut();
        match line.writes {
            Writes::Direct => line.poll_send_held(cx),
            Writes::Gathered | Writes::Deferred => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send_held(cx))?;
        match &mut self.0.borrow_mut().io {
            Io::Unregistered { socket, .. } => Poll::Ready(socket.shutdown(Shutdown::Write)),
            io => Pin::new(io.register()?).poll_shutdown(cx),
        }
    }
}
