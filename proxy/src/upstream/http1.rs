//! An HTTP/1.1 connection to an endpoint.
//!
//! It has no task: the task of the request that uses it polls it. hyper's client is not used, because its channels
//! and its copy of each head cost more than a tenth of a request's time.

pub(crate) mod decoder;
mod encoder;

use std::{
    io,
    pin::{Pin, pin},
    task::{Context, Poll, Waker, ready},
};

use bytes::{BufMut, Bytes, BytesMut};
use http::{Method, Response, request::Parts};
use hyper::body::Frame;
use tokio::{
    io::{AsyncRead, AsyncReadExt, ReadBuf},
    time::Instant,
};

use self::{
    decoder::{Decoder, Piece},
    encoder::Encoder,
};
use super::upload::Source;
use crate::{
    alarm::Alarm,
    limits::Limits,
    pipe::Pipe,
    stream::{Socket, Stream},
};

/// The space for one read: at first, and once a read has filled it. 240 KiB with TLS's overhead make four full segments.
const READ_BYTES_MIN: usize = 8 << 10;
const READ_BYTES_MAX: usize = 240 << 10;
/// A limited read takes at least this, which fills one TLS record.
const LIMITED_BYTES_MIN: usize = 16 << 10;
/// A shorter rest is read without asking whether the client has capacity for it.
const LONG_BYTES_MIN: u64 = 64 << 10;

pub(crate) struct Connection {
    /// Lent to each attempt, so that requests share one timer.
    pub(crate) alarm: Alarm,
    pub(super) idle_since: Instant,
    stream: Stream,
    encoder: Encoder,
    decoder: Decoder,
    input: BytesMut,
    read_bytes: usize,
}

/// Why a response is missing or incomplete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the connection ended")]
    Closed(#[source] Option<io::Error>),
    #[error("the response has {0}")]
    Malformed(&'static str),
    #[error("the request's body broke off, or has another length than it announced")]
    Upload,
}

impl Connection {
    pub(crate) fn new(stream: Stream, limits: &Limits) -> Box<Self> {
        Box::new(Self {
            alarm: Alarm::default(),
            idle_since: Instant::now(),
            stream,
            encoder: Encoder::default(),
            decoder: Decoder::new(limits.buffer_bytes()),
            input: BytesMut::new(),
            read_bytes: READ_BYTES_MIN,
        })
    }

    /// Polling for the response sends the request. Its body goes on while the response's body is polled.
    pub(crate) fn begin(&mut self, head: &Parts, source: &Source) {
        self.encoder.begin(head, source);
        self.decoder.begin(head.method == Method::HEAD);
    }

    pub(crate) fn socket(&mut self) -> &mut Socket {
        self.stream.socket()
    }

    pub(crate) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response<()>, Error>> {
        self.encoder.send(cx, &mut self.stream)?;
        loop {
            if let Some(head) = self.decoder.head(&mut self.input)? {
                self.encoder.is_answered = true;
                return Poll::Ready(Ok(head));
            }
            if ready!(self.poll_read(cx))? == 0 {
                return Poll::Ready(Err(Error::Closed(None)));
            }
        }
    }

    /// The whole body, if it has a length and has arrived.
    pub(super) fn whole_body(&mut self) -> Option<Bytes> {
        self.decoder.whole_body(&mut self.input)
    }

    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        self.encoder.send(cx, &mut self.stream)?;
        loop {
            match self.decoder.body(&mut self.input)? {
                Piece::Frame(frame) => return Poll::Ready(Some(Ok(frame))),
                Piece::End => return Poll::Ready(None),
                Piece::Incomplete => {}
            }
            if ready!(self.poll_read(cx))? == 0 {
                self.decoder.end_of_stream()?;
            }
        }
    }

    /// The bytes of the body that are yet to come, if that is known.
    pub(super) fn bytes_left(&self) -> Option<u64> {
        self.decoder.bytes_left()
    }

    /// Whether the response comes in large reads, and much of it is left. The request's body moves only while the
    /// response is polled, so it must be sent.
    pub(super) fn has_long_rest(&self) -> bool {
        self.read_bytes > READ_BYTES_MIN
            && self.encoder.is_done()
            && self.bytes_left().is_none_or(|left| left >= LONG_BYTES_MIN)
    }

    /// Makes the next reads about `bytes` long. Unless those are the largest, it keeps no buffer between them.
    pub(crate) fn limit_read(&mut self, bytes: usize) {
        self.read_bytes = bytes.clamp(LIMITED_BYTES_MIN, READ_BYTES_MAX);
        if bytes < READ_BYTES_MAX && self.input.is_empty() {
            self.input = BytesMut::new();
        }
    }

    /// As [`bytes_left`](Self::bytes_left), if the request is sent, and the socket has yet to deliver all of them.
    pub(super) fn bytes_to_splice(&self) -> Option<u64> {
        let is_bare = self.stream.bare_socket().is_some() && self.stream.ahead().is_empty();
        (self.bytes_left()).filter(|_| is_bare && self.input.is_empty() && self.encoder.is_done())
    }

    /// Moves some of those bytes into an empty pipe.
    pub(super) fn poll_splice(
        &mut self,
        cx: &mut Context<'_>,
        pipe: &mut Pipe,
    ) -> Poll<Result<usize, Error>> {
        let (Some(socket), Some(left)) = (self.stream.bare_socket(), self.bytes_to_splice()) else {
            unreachable!("it has no bytes to splice");
        };
        Poll::Ready(match ready!(pipe.poll_fill(cx, &socket, left)) {
            Ok(0) => Err(Error::Closed(None)),
            Ok(count) => {
                self.decoder.skip(count as u64);
                Ok(count)
            }
            Err(error) => Err(Error::Closed(Some(error))),
        })
    }

    /// Ends an exchange. Returns whether another may follow.
    pub(super) fn finish(&mut self) -> bool {
        // Further bytes would be taken for the response to another client's request.
        let is_clean = self.input.is_empty() && self.decoder.is_reusable();
        if self.read_bytes > READ_BYTES_MIN {
            (self.input, self.read_bytes) = (BytesMut::new(), READ_BYTES_MIN);
        }
        is_clean && self.encoder.is_done()
    }

    /// Whether the endpoint has neither closed it nor sent anything since the last response.
    pub(super) fn is_ready(&mut self) -> bool {
        let (mut cx, mut byte) = (Context::from_waker(Waker::noop()), [0]);
        let read = Pin::new(&mut self.stream).poll_read(&mut cx, &mut ReadBuf::new(&mut byte));
        read.is_pending()
    }

    /// The stream after a response of 101.
    pub(crate) fn upgrade(mut self) -> Stream {
        self.stream.put_back(self.input.freeze());
        self.stream
    }

    /// Once the last response's bytes are dropped, `reserve` uses their space again.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, Error>> {
        self.input.reserve(self.read_bytes);
        let mut space = (&mut self.input).limit(self.read_bytes);
        let read = ready!(pin!(self.stream.read_buf(&mut space)).poll(cx));
        let count = read.map_err(|error| Error::Closed(Some(error)))?;
        if self.read_bytes == READ_BYTES_MIN && count >= READ_BYTES_MIN {
            self.read_bytes = READ_BYTES_MAX;
        }
        Poll::Ready(Ok(count))
    }
}
