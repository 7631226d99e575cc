//! Gathers the frames of HTTP/2. By itself, h2 makes a TLS record and a system call for each frame with data.

use std::{
    cell::{Cell, RefCell},
    io::{self, IoSlice},
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::wire::Wire;

/// A batch of this size is sent before it takes more. With one more frame, it fits into rustls' buffer.
const FULL_BYTES: usize = 47 << 10;

thread_local! {
    /// A connection holds a buffer only while it has bytes to send.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Its `poll_flush` does nothing. The connection's task must call [`Batch::poll_send`] afterwards.
pub(super) struct Batch {
    wire: RefCell<Wire>,
    bytes: RefCell<Vec<u8>>,
    sent: Cell<usize>,
}

impl Batch {
    pub(super) fn new(wire: Wire) -> Self {
        Self {
            wire: RefCell::new(wire),
            bytes: RefCell::default(),
            sent: Cell::new(0),
        }
    }

    pub(super) fn trim_at_next_read(&self) {
        self.wire.borrow_mut().stream.trim_at_next_read();
    }

    pub(super) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (mut wire, mut bytes) = (self.wire.borrow_mut(), self.bytes.borrow_mut());
        while let rest @ [_, ..] = &bytes[self.sent.get()..] {
            match ready!(Pin::new(&mut *wire).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent.update(|sent| sent + count),
            }
        }
        if self.sent.take() > 0 {
            bytes.clear();
            SPARE.set(mem::take(&mut bytes));
        }
        Pin::new(&mut *wire).poll_flush(cx)
    }
}

impl AsyncRead for &Batch {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.wire.borrow_mut()).poll_read(cx, buf)
    }
}

impl AsyncWrite for &Batch {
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
        if self.bytes.borrow().len() >= FULL_BYTES {
            ready!(self.poll_send(cx))?;
        }
        let mut bytes = self.bytes.borrow_mut();
        if bytes.capacity() == 0 {
            *bytes = SPARE.take();
        }
        let before = bytes.len();
        bufs.iter().for_each(|buf| bytes.extend_from_slice(buf));
        Poll::Ready(Ok(bytes.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut *self.wire.borrow_mut()).poll_shutdown(cx)
    }
}
