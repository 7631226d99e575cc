//! The body of a request.

mod lingering;

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::body::{Incoming, SizeHint};

pub(crate) use self::lingering::{Arrival, Lingering};
use crate::{
    body::{BodyError, Polled},
    small_frames::Received,
};

/// A body from any source. The usual ones need no allocation.
#[derive(Default)]
pub(crate) enum RequestBody {
    #[default]
    Empty,
    Http1(Incoming),
    Http2(Lingering),
    Boxed(Pin<Box<dyn hyper::body::Body<Data = Bytes, Error = BodyError>>>),
}

impl RequestBody {
    pub(crate) fn boxed(
        body: impl hyper::body::Body<Data = Bytes, Error = BodyError> + 'static,
    ) -> Self {
        Self::Boxed(Box::pin(body))
    }
}

impl hyper::body::Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match self.get_mut() {
            Self::Empty => Poll::Ready(None),
            Self::Http1(body) => Pin::new(body).poll_frame(cx).map_err(BodyError::Client),
            Self::Http2(body) => body.poll_frame(cx),
            Self::Boxed(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(body) => body.rest().is_none_or(Received::is_end_stream),
            Self::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Http1(body) => body.size_hint(),
            Self::Http2(body) => (body.rest()).map_or(SizeHint::with_exact(0), Received::size_hint),
            Self::Boxed(body) => body.size_hint(),
        }
    }
}
