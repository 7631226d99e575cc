//! The body of a response.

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
    upstream::{Exchange, UpstreamBody, http1},
};

/// A body from any source. The usual ones need no allocation.
#[derive(Default)]
pub(crate) enum ResponseBody {
    #[default]
    Empty,
    Full(Bytes),
    /// From an endpoint.
    Upstream(UpstreamBody),
    Watched(Box<Watched>),
    Boxed(Pin<Box<dyn hyper::body::Body<Data = Bytes, Error = BodyError>>>),
}

impl ResponseBody {
    pub(crate) fn boxed(
        body: impl hyper::body::Body<Data = Bytes, Error = BodyError> + 'static,
    ) -> Self {
        Self::Boxed(Box::pin(body))
    }

    /// The connection that feeds it, if much more is to come from there.
    pub(crate) fn long_source(&mut self) -> Option<&mut http1::Connection> {
        match self {
            Self::Upstream(body) => body.long_source(),
            Self::Watched(watched) => watched.body.long_source(),
            _ => None,
        }
    }

    /// The length of its rest, if all of that comes unchanged from a socket.
    pub(crate) fn bytes_to_splice(&self) -> Option<u64> {
        match self {
            Self::Upstream(body) => body.bytes_to_splice(),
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
            Self::Upstream(body) => body.poll_splice(cx, pipe),
            Self::Watched(body) => body.poll_splice(cx, pipe),
            _ => unreachable!("it has no bytes to splice"),
        }
    }
}

impl From<Exchange> for ResponseBody {
    fn from(exchange: Exchange) -> Self {
        match exchange.into_whole() {
            Ok(whole) if whole.is_empty() => Self::Empty,
            Ok(whole) => Self::Full(whole),
            Err(rest) => Self::Upstream(rest),
        }
    }
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match self.get_mut() {
            Self::Empty => Poll::Ready(None),
            Self::Full(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Full(bytes) => Poll::Ready(Some(Ok(Frame::data(mem::take(bytes))))),
            Self::Upstream(body) => Pin::new(body).poll_frame(cx),
            Self::Watched(body) => body.poll_frame(cx),
            Self::Boxed(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Full(bytes) => bytes.is_empty(),
            Self::Upstream(body) => body.is_end_stream(),
            Self::Watched(watched) => watched.body.is_end_stream(),
            Self::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Upstream(body) => body.size_hint(),
            Self::Watched(watched) => watched.body.size_hint(),
            Self::Boxed(body) => body.size_hint(),
        }
    }
}
