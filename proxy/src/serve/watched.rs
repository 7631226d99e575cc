//! Bodies whose bytes are counted on their way.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fairlead_routing::Permit;
use hyper::body::{Body as _, Frame};

use super::entry::Entry;
use crate::{
    body::{Body, BodyError},
    pipe::Pipe,
};

pub(super) type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// An answer's body. Its end writes the line of the access log, and ends the request for the rate limit.
pub(crate) struct Watched {
    pub(crate) body: Body,
    entry: Option<Box<Entry>>,
    /// Whether the body has yielded its end or an error, or need not be sent.
    has_ended: bool,
    _permit: Option<Permit>,
}

/// A request's body of unknown length, which fails once it is too large.
pub(super) struct Limited {
    body: Body,
    bytes_left: u64,
}

impl Watched {
    /// Without `is_due`, the client gets no body.
    pub(super) fn wrap(
        body: Body,
        is_due: bool,
        entry: Option<Box<Entry>>,
        _permit: Option<Permit>,
    ) -> Body {
        Body::Watched(Box::new(Self {
            body,
            entry,
            has_ended: !is_due,
            _permit,
        }))
    }

    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(frame) = &polled {
            self.note(frame.as_ref().map(length));
        }
        self.has_ended |= !matches!(&polled, Some(Ok(frame)) if frame.is_data());
        Poll::Ready(polled)
    }

    pub(crate) fn poll_splice(
        &mut self,
        cx: &mut Context<'_>,
        pipe: &mut Pipe,
    ) -> Poll<Result<usize, BodyError>> {
        let filled = ready!(self.body.poll_splice(cx, pipe));
        self.note(filled.as_ref().map(|&count| count as u64));
        self.has_ended |= filled.is_err();
        Poll::Ready(filled)
    }

    fn note(&mut self, bytes: Result<u64, &BodyError>) {
        match (&mut self.entry, bytes) {
            (Some(entry), Ok(bytes)) => entry.bytes += bytes,
            (Some(entry), Err(error)) => entry.text("bodyError", error.to_string().as_bytes()),
            (None, _) => {}
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        // hyper does not ask for a body's end once it has written its `Content-Length`.
        let is_whole =
            self.has_ended || self.body.is_end_stream() || self.body.size_hint().exact() == Some(0);
        if let Some(entry) = self.entry.as_mut().filter(|_| !is_whole) {
            entry.text(
                "bodyError",
                b"the client's connection or stream ended first",
            );
        }
    }
}

impl Limited {
    pub(super) fn wrap(body: Body, bytes_left: u64) -> Body {
        Body::boxed(Self { body, bytes_left })
    }
}

impl hyper::body::Body for Limited {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &polled {
            let left = self.bytes_left.checked_sub(length(frame));
            self.bytes_left = left.ok_or(BodyError::TooLarge)?;
        }
        Poll::Ready(polled)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

fn length(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}
