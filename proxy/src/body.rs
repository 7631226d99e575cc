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
use crate::upstream::Answer;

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
            Self::Boxed(body) => body.size_hint(),
        }
    }
}
