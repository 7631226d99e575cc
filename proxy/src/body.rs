//! What the bodies of requests and of responses have in common.

use std::task::Poll;

use bytes::Bytes;
use hyper::body::Frame;

/// A body's next frame, or its end.
pub(crate) type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// Why a body ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the client's body broke off")]
    Client(#[source] hyper::Error),
    /// If a request's body fails so, `forward::send` gives `Failure::TooLarge`.
    #[error("the body is too large")]
    TooLarge,
    #[error("the endpoint's body broke off")]
    Endpoint(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the body timed out")]
    TimedOut,
    #[error("the proxy was short of memory")]
    Shed,
    #[error("the body cannot be read from the disk")]
    Disk(#[source] std::io::Error),
}

/// The bytes of its data. Trailers have none.
pub(crate) fn length(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}
