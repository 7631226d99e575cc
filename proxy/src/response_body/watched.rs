//! A response's body whose bytes are counted on their way.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use fairlead_routing::Permit;
use hyper::body::Body as _;

use super::ResponseBody;
use crate::{
    access_log::Entry,
    body::{BodyError, Polled, length},
    pipe::Pipe,
};

/// A response's body. Its end writes the line of the access log, and ends the request for the rate limit.
pub(crate) struct Watched {
    pub(super) body: ResponseBody,
    entry: Option<Box<Entry>>,
    /// Whether the body has yielded its end or an error, or need not be sent.
    has_ended: bool,
    _permit: Option<Permit>,
}

impl Watched {
    /// Without `is_due`, the client gets no body.
    pub(crate) fn wrap(
        body: ResponseBody,
        is_due: bool,
        entry: Option<Box<Entry>>,
        _permit: Option<Permit>,
    ) -> ResponseBody {
        ResponseBody::Watched(Box::new(Self {
            body,
            entry,
            has_ended: !is_due,
            _permit,
        }))
    }

    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(frame) = &polled {
            self.note(frame.as_ref().map(length));
        }
        self.has_ended |= !matches!(&polled, Some(Ok(frame)) if frame.is_data());
        Poll::Ready(polled)
    }

    pub(super) fn poll_splice(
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
