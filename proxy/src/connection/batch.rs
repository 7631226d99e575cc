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

/// A batch of this size is sent before it takes more. It fits into rustls' buffer.
const FULL_BYTES: usize = 240 << 10;
/// A batch is also sent once its `rest` has this size.
const REST_BYTES_MAX: usize = 47 << 10;
/// The most that one TLS record carries (RFC 8446 §5.1).
const RECORD_BYTES: usize = 16 << 10;

thread_local! {
    /// A connection holds a buffer only while it has bytes to send.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Its `poll_flush` does nothing. The connection's task must call [`Batch::poll_send`] afterwards.
pub(super) struct Batch {
    wire: RefCell<Wire>,
    /// The bytes that rustls has not got yet. The batch's earlier bytes wait there, as whole records.
    rest: RefCell<Vec<u8>>,
    length: Cell<usize>,
}

impl Batch {
    pub(super) fn new(wire: Wire) -> Self {
        Self {
            wire: RefCell::new(wire),
            rest: RefCell::default(),
            length: Cell::new(0),
        }
    }

    pub(super) fn trim_at_next_read(&self) {
        self.wire.borrow_mut().stream.trim_at_next_read();
    }

    pub(super) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (mut wire, mut rest) = (self.wire.borrow_mut(), self.rest.borrow_mut());
        while !rest.is_empty() {
            match ready!(Pin::new(&mut *wire).poll_write(cx, &rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => drop(rest.drain(..count)),
            }
        }
        if rest.capacity() > 0 {
            SPARE.set(mem::take(&mut rest));
        }
        self.length.set(0);
        Pin::new(&mut *wire).poll_flush(cx)
    }

    /// Takes the start of `parts`, and returns its length. Bytes that complete a record go to rustls without a copy.
    fn take(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut rest = self.rest.borrow_mut();
        if let Some(record) = record(&rest, parts) {
            let sealed = self.wire.borrow_mut().seal(&record)?;
            let own = sealed.min(rest.len());
            rest.drain(..own);
            if sealed > own {
                return Ok(sealed - own);
            }
        }
        if rest.capacity() == 0 {
            *rest = SPARE.take();
        }
        let before = rest.len();
        parts.iter().for_each(|part| rest.extend_from_slice(part));
        Ok(rest.len() - before)
    }
}

/// One record's bytes, if there are enough. h2 writes a frame's header and its data as two parts.
fn record<'a>(rest: &'a [u8], parts: &'a [IoSlice<'_>]) -> Option<[IoSlice<'a>; 3]> {
    let mut record = [IoSlice::new(rest); 3];
    let mut missing = RECORD_BYTES.checked_sub(rest.len())?;
    for (index, slot) in record[1..].iter_mut().enumerate() {
        let part = parts.get(index).map_or(&[][..], |part| part);
        *slot = IoSlice::new(&part[..part.len().min(missing)]);
        missing -= slot.len();
    }
    (missing == 0).then_some(record)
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
        if self.length.get() >= FULL_BYTES || self.rest.borrow().len() >= REST_BYTES_MAX {
            ready!(self.poll_send(cx))?;
        }
        let count = self.take(bufs)?;
        self.length.update(|length| length + count);
        Poll::Ready(Ok(count))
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
