//! A connection's bytes beneath h2.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Inbox, SMALL_BYTES};

/// RFC 9113 §3.4, §4.1 and §6.1.
const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
const PADDED: u8 = 8;
const PADDING_BYTES_MAX: usize = 256;

/// Reports each small DATA frame to the [`Inbox`], and fails once that is shed. It reads only the frames' headers.
pub(crate) struct Tap<T> {
    stream: T,
    inbox: Rc<Inbox>,
    /// The bytes before the next header.
    skipped: usize,
    header: [u8; HEADER_BYTES],
    filled: usize,
}

impl<T> Tap<T> {
    pub(crate) fn of_client(stream: T, inbox: &Rc<Inbox>) -> Self {
        let mut tap = Self::of_endpoint(stream, inbox);
        tap.skipped = PREFACE_BYTES;
        tap
    }

    pub(crate) fn of_endpoint(stream: T, inbox: &Rc<Inbox>) -> Self {
        Self {
            stream,
            inbox: Rc::clone(inbox),
            skipped: 0,
            header: [0; HEADER_BYTES],
            filled: 0,
        }
    }

    fn scan(&mut self, mut bytes: &[u8]) {
        while let [byte, rest @ ..] = bytes {
            if self.skipped > 0 {
                let count = self.skipped.min(bytes.len());
                self.skipped -= count;
                bytes = &bytes[count..];
                continue;
            }
            self.header[self.filled] = *byte;
            self.filled += 1;
            bytes = rest;
            if self.filled == HEADER_BYTES {
                let [high, middle, low, kind, flags, ..] = self.header;
                let length = u32::from_be_bytes([0, high, middle, low]) as usize;
                let padding = usize::from(flags & PADDED != 0) * PADDING_BYTES_MAX;
                if kind == DATA && (1..SMALL_BYTES + padding).contains(&length) {
                    self.inbox.note_arrival();
                }
                (self.skipped, self.filled) = (length, 0);
            }
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Tap<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.inbox.check()?;
        self.inbox.task.register(cx.waker());
        let start = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.scan(&buf.filled()[start..]);
        Poll::Ready(Ok(()))
    }
}

/// Writes fail too, because h2 does not read while it waits to write.
impl<T: AsyncWrite + Unpin> AsyncWrite for Tap<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.inbox.check()?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.inbox.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inbox.check()?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inbox.check()?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
