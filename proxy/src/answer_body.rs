//! The body of an answer.

mod watched;

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};

pub(crate) use self::watched::Watched;
use crate::{
    body::{BodyError, Polled},
    pipe::Pipe,
    upstream::{Answer, Exchange, http1},
};

/// A body from any source. The usual ones need no allocation.
#[derive(Default)]
pub(crate) enum AnswerBody {
    #[default]
    Empty,
    Full(Bytes),
    /// From an endpoint.
    Answer(Answer),
    Watched(Box<Watched>),
    Boxed(Pin<Box<dyn hyper::body::Body<Data = Bytes, Error = BodyError>>>),
}

impl AnswerBody {
    pub(crate) fn boxed(
        body: impl hyper::body::Body<Data = Bytes, Error = BodyError> + 'static,
    ) -> Self {
        Self::Boxed(Box::pin(body))
    }

    /// The connection that feeds it, if much more is to come from there.
    pub(crate) fn long_source(&mut self) -> Option<&mut http1::Connection> {
        match self {
            Self::Answer(body) => body.long_source(),
            Self::Watched(watched) => watched.body.long_source(),
            _ => None,
        }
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

impl From<Exchange> for AnswerBody {
    fn from(exchange: Exchange) -> Self {
        match exchange.into_whole() {
            Ok(whole) if whole.is_empty() => Self::Empty,
            Ok(whole) => Self::Full(whole),
            Err(rest) => Self::Answer(rest),
        }
    }
}

impl hyper::body::Body for AnswerBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match self.get_mut() {
            Self::Empty => Poll::Ready(None),
            Self::Full(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Full(bytes) => Poll::Ready(Some(Ok(Frame::data(mem::take(bytes))))),
            Self::Answer(body) => Pin::new(body).poll_frame(cx),
            Self::Watched(body) => body.poll_frame(cx),
            Self::Boxed(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Full(bytes) => bytes.is_empty(),
            Self::Answer(body) => body.is_end_stream(),
            Self::Watched(watched) => watched.body.is_end_stream(),
            Self::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Answer(body) => body.size_hint(),
            Self::Watched(watched) => watched.body.size_hint(),
            Self::Boxed(body) => body.size_hint(),
        }
    }
}
