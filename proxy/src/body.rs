//! The body of a request or of an answer.

mod lingering;

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};

pub(crate) use self::lingering::Lingering;
use crate::{pipe::Pipe, serve::Watched, upstream::Answer};

/// A body from any source. The usual ones need no allocation.
#[derive(Default)]
pub(crate) enum Body {
    #[default]
    Empty,
    Full(Bytes),
    /// From a client.
    Http1(Incoming),
    Http2(Lingering),
    /// From an endpoint.
    Answer(Answer),
    Watched(Box<Watched>),
    Boxed(Pin<Box<dyn hyper::body::Body<Data = Bytes, Error = BodyError>>>),
}

/// Why a body ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the client's body broke off")]
    Client(#[source] hyper::Error),
    /// If a request's body fails so, `upstream::send` gives `Failure::TooLarge`.
    #[error("the body is too large")]
    TooLarge,
    #[error("the endpoint's body broke off")]
    Endpoint(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the body timed out")]
    TimedOut,
}

impl Body {
    pub(crate) fn boxed(
        body: impl hyper::body::Body<Data = Bytes, Error = BodyError> + 'static,
    ) -> Self {
        Self::Boxed(Box::pin(body))
    }

    /// The length of its rest, if all of that comes unchanged from a socket.
    pub(crate) fn bytes_to_splice(&self) -> Option<u64> {
        match self {
            Self::Answer(body) => body.bytes_to_splice(),
            Self::Watched(watched) => watched.body.bytes_to_splice(),
            _ => None,
        }
    }

    /// Moves some of those bytes into an empty pipe, and tells how many.
    pub(crate) fn poll_splice(
        &mut self,
        cx: &mut Context<'_>,
        pipe: &mut Pipe,
    ) -> Poll<Result<usize, BodyError>> {
        match self {
            Self::Answer(body) => body.poll_splice(cx, pipe),
            Self::Watched(body) => body.poll_splice(cx, pipe),
            _ => unreachable!("it has no bytes to splice"),
        }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            Self::Empty => Poll::Ready(None),
            Self::Full(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Full(bytes) => Poll::Ready(Some(Ok(Frame::data(mem::take(bytes))))),
            Self::Http1(body) => Pin::new(body).poll_frame(cx).map_err(BodyError::Client),
            Self::Http2(body) => body.poll_frame(cx),
            Self::Answer(body) => Pin::new(body).poll_frame(cx),
            Self::Watched(body) => body.poll_frame(cx),
            Self::Boxed(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Full(bytes) => bytes.is_empty(),
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(body) => body.rest().is_none_or(Incoming::is_end_stream),
            Self::Answer(body) => body.is_end_stream(),
            Self::Watched(watched) => watched.body.is_end_stream(),
            Self::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Http1(body) => body.size_hint(),
            Self::Http2(body) => (body.rest()).map_or(SizeHint::with_exact(0), Incoming::size_hint),
            Self::Answer(body) => body.size_hint(),
            Self::Watched(watched) => watched.body.size_hint(),
            Self::Boxed(body) => body.size_hint(),
        }
    }
}
