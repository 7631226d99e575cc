//! Keeps a successful response from ending before its HTTP/2 request.
//!
//! curl 7 goes on sending after such a response, but no longer reads, and so would wait for flow control forever.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};

use crate::{
    body::{BodyError, Polled},
    request_body::Arrival,
    response_body::ResponseBody,
};

/// A response whose last frame waits for the request's body.
struct Held {
    body: ResponseBody,
    /// The body's last result.
    last: Option<Option<Frame<Bytes>>>,
    arrival: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

/// Leaves the response as it is if the request's body has arrived.
pub(super) fn hold(response: &mut ResponseBody, mut arrival: Arrival) {
    if arrival.is_awaited() {
        *response = ResponseBody::boxed(Held {
            body: mem::take(response),
            last: None,
            arrival: Some(Box::pin(arrival.wait())),
        });
    }
}

impl hyper::body::Body for Held {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let this = &mut *self;
        let Some(arrival) = &mut this.arrival else {
            return Poll::Ready(None);
        };
        if this.last.is_none() {
            let frame = ready!(Pin::new(&mut this.body).poll_frame(cx)).transpose()?;
            if frame.as_ref().is_some_and(Frame::is_data) && !this.body.is_end_stream() {
                return Poll::Ready(frame.map(Ok));
            }
            // The response may own the request's body, which is discarded only once it is dropped.
            (this.body, this.last) = (ResponseBody::Empty, Some(frame));
        }
        ready!(arrival.as_mut().poll(cx));
        this.arrival = None;
        Poll::Ready(this.last.take().flatten().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.arrival.is_none()
    }

    /// hyper asks only before the first frame. It must not give a 204 a length.
    fn size_hint(&self) -> SizeHint {
        match self.body.is_end_stream() {
            true => SizeHint::default(),
            false => self.body.size_hint(),
        }
    }
}
