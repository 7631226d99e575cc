//! A client's stream as hyper sees it.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

use super::{
    framing::{Framing, Refused, escape_line},
    partial_head::is_partial,
    session::Session,
};
use crate::stream::Stream;

/// Takes the place of a refused head's rest. hyper then answers 400 itself, after the responses to earlier requests.
const MALFORMED: &[u8] = b"\0\r\n\r\n";
/// A smaller write is no sign of life: it may only answer an HTTP/2 ping.
const PROGRESS_BYTES_MIN: usize = 1024;
/// The delay of the read after a connection's only request. Such a read can only show that the client has left.
/// Most responses come sooner, so their sockets are never registered with epoll.
const UNWATCHED_MAX: Duration = Duration::from_millis(100);

pub(super) struct Wire {
    pub(super) stream: Stream,
    session: Rc<Session>,
    /// `None` for HTTP/2.
    framing: Option<Framing>,
    /// After a refusal, the bytes that hyper has yet to get before an error.
    refusal: Option<&'static [u8]>,
    /// The number of the last request whose query was escaped, counted from 1.
    last_escaped: u64,
    unwatched: Option<Pin<Box<Sleep>>>,
}

impl Wire {
    pub(super) fn new(stream: Stream, session: &Rc<Session>, framing: Option<Framing>) -> Self {
        Self {
            stream,
            session: Rc::clone(session),
            framing,
            refusal: None,
            last_escaped: 0,
            unwatched: None,
        }
    }

    /// Whether the client's bytes after the current request are unchanged.
    pub(super) fn is_intact(&self) -> bool {
        self.refusal.is_none() && self.last_escaped <= self.session.requests_begun.get()
    }

    /// [`Stream::seal`], which counts as progress.
    pub(super) fn seal(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let count = self.stream.seal(parts)?;
        self.session.has_moved.update(|moved| moved || count > 0);
        Ok(count)
    }

    /// The stream, for a write. The end of the last response waits for the end of the connection, and shares its packet.
    fn writer(&mut self, cx: &Context<'_>) -> Pin<&mut Stream> {
        let worker = &self.session.client.worker;
        if self.framing.is_some() && worker.outbox.is_busy() {
            worker.outbox.defer(cx, self.stream.socket());
        }
        if self.session.is_last.get() && self.session.requests_open.get() == 0 {
            self.stream.expect_shutdown();
        }
        if self.session.is_unframed.get() {
            self.stream.socket().reset_at_close(true);
        }
        Pin::new(&mut self.stream)
    }

    fn note_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match written {
            Poll::Ready(Ok(PROGRESS_BYTES_MIN..)) => self.session.has_moved.set(true),
            Poll::Ready(_) => {}
            Poll::Pending => self.session.capacity.note_full(),
        }
        written
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // hyper is about to be dropped, and a further request would be lost with it.
        if this.session.download.borrow().is_some() {
            return Poll::Pending;
        }
        if this.session.is_last.get()
            && this.session.has_no_input()
            && this.stream.socket().registered().is_none()
        {
            let unwatched = (this.unwatched).get_or_insert_with(|| Box::pin(sleep(UNWATCHED_MAX)));
            ready!(unwatched.as_mut().poll(cx));
        }
        let start = buf.filled().len();
        if this.refusal.is_none() {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            let Some(framing) = &mut this.framing else {
                return Poll::Ready(Ok(()));
            };
            if this.session.is_idle() && is_partial(&buf.filled()[start..]) {
                (this.stream).put_back(Bytes::copy_from_slice(&buf.filled()[start..]));
                buf.set_filled(start);
                this.session.is_head_put_back.set(true);
                return Poll::Pending;
            }
            let earlier_heads = framing.heads();
            let scanned = framing.scan_escaped(&buf.filled()[start..]);
            let session = &this.session;
            if framing.heads() != earlier_heads {
                session.note_head(false);
            }
            session.note_head(framing.is_in_head());
            let is_whole = scanned.is_ok() && framing.is_between_requests();
            (session.requests_read).set(is_whole.then_some(framing.heads()));
            let awaits_more = !is_whole || framing.heads() == 0;
            if awaits_more && session.requests_begun.get() == 0 {
                this.stream.socket().acknowledge();
            }
            let at = match scanned {
                Ok(count) if start + count == buf.filled().len() => return Poll::Ready(Ok(())),
                Ok(count) => {
                    let rest = escape_line(&buf.filled()[start + count..]);
                    this.stream.put_back(rest.into());
                    this.last_escaped = framing.heads() + 1;
                    buf.set_filled(start + count);
                    // An empty read would be the stream's end. The next one begins with `%`, so it takes bytes.
                    return match count {
                        0 => Pin::new(this).poll_read(cx, buf),
                        _ => Poll::Ready(Ok(())),
                    };
                }
                Err(Refused(at)) => at,
            };
            buf.set_filled(start + at);
            let is_in_body = !(framing.is_in_head() || framing.is_between_requests());
            this.refusal = Some(if is_in_body { &[] } else { MALFORMED });
        }
        let rest = this.refusal.unwrap_or_default();
        let (now, later) = rest.split_at(rest.len().min(buf.remaining()));
        buf.put_slice(now);
        this.refusal = Some(later);
        Poll::Ready(match buf.filled().len() > start {
            true => Ok(()),
            false => Err(io::ErrorKind::InvalidData.into()),
        })
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.writer(cx).poll_write(cx, buf);
        self.note_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.writer(cx).poll_write_vectored(cx, bufs);
        self.note_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// hyper calls this only when its own buffer is empty.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if Pin::new(&mut self.stream).poll_flush(cx)?.is_pending() {
            self.session.capacity.note_full();
            return Poll::Pending;
        }
        self.session.capacity.note_flush();
        self.session.is_flushed.set(true);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.framing {
            // `http1` knows whether the connection needs more than its `close`.
            Some(_) => self.poll_flush(cx),
            None => Pin::new(&mut self.stream).poll_shutdown(cx),
        }
    }
}
