//! The body of an endpoint's response, with the connection that feeds it.

use std::{
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::SizeHint;

use super::{Pool, clock::Clock, endpoint::Lease, http1, http2};
use crate::{
    body::{BodyError, Polled},
    pipe::Pipe,
    small_frames::Received,
};

/// If it is dropped before its end, its connection is closed or its stream is reset.
pub(crate) struct UpstreamBody(Option<Box<Exchange>>);

/// The resources that an attempt holds until its response has ended.
pub(crate) struct Exchange {
    pub(crate) feed: Feed,
    pub(crate) clock: Clock,
    pub(crate) lease: Lease,
}

pub(crate) enum Feed {
    Http1(Box<http1::Connection>, Rc<Pool>),
    Http2 { body: Received, _slot: http2::Slot },
}

impl Feed {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        match self {
            Self::Http1(connection, _) => {
                (connection.poll_frame(cx)).map_err(|error| BodyError::Endpoint(error.into()))
            }
            Self::Http2 { body, .. } => {
                body.poll_frame(cx, |error| BodyError::Endpoint(error.into()))
            }
        }
    }

    fn has_ended(&self) -> bool {
        match self {
            Self::Http1(connection, _) => connection.bytes_left() == Some(0),
            Self::Http2 { body, .. } => body.is_end_stream(),
        }
    }
}

impl Exchange {
    /// The whole body, if it has arrived together with its head: the connection is then free at once. Otherwise, the
    /// body that is still to come.
    pub(crate) fn into_whole(mut self) -> Result<Bytes, UpstreamBody> {
        let whole = match &mut self.feed {
            Feed::Http1(connection, _) => connection.whole_body(),
            Feed::Http2 { body, .. } => body.is_end_stream().then(Bytes::new),
        };
        let Some(whole) = whole else {
            return Err(UpstreamBody(Some(Box::new(self))));
        };
        self.finish();
        Ok(whole)
    }

    /// After the whole response.
    fn finish(self) {
        if let Feed::Http1(mut connection, pool) = self.feed
            && connection.finish()
        {
            connection.alarm = self.clock.alarm;
            pool.put_http1(&self.lease.0, connection);
        }
    }
}

impl UpstreamBody {
    pub(crate) fn long_source(&mut self) -> Option<&mut http1::Connection> {
        match &mut self.0.as_mut()?.feed {
            Feed::Http1(connection, _) if connection.has_long_rest() => Some(connection),
            Feed::Http1(..) | Feed::Http2 { .. } => None,
        }
    }

    pub(crate) fn bytes_to_splice(&self) -> Option<u64> {
        match &self.0.as_ref()?.feed {
            Feed::Http1(connection, _) => connection.bytes_to_splice(),
            Feed::Http2 { .. } => None,
        }
    }

    pub(crate) fn poll_splice(
        &mut self,
        cx: &mut Context<'_>,
        pipe: &mut Pipe,
    ) -> Poll<Result<usize, BodyError>> {
        let Some(Exchange {
            feed: Feed::Http1(connection, _),
            clock,
            ..
        }) = self.0.as_deref_mut()
        else {
            unreachable!("it has no bytes to splice");
        };
        let polled = ready!(clock.limit(cx, |cx| connection.poll_splice(cx, pipe)));
        let filled = (polled.filter(|_| !clock.is_over())).ok_or(BodyError::TimedOut)?;
        let count = filled.map_err(|error| BodyError::Endpoint(error.into()))?;
        clock.note_progress();
        if let Some(exchange) = self.0.take_if(|exchange| exchange.feed.has_ended()) {
            exchange.finish();
        }
        Poll::Ready(Ok(count))
    }
}

impl hyper::body::Body for UpstreamBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let Some(Exchange { feed, clock, .. }) = self.0.as_deref_mut() else {
            return Poll::Ready(None);
        };
        let polled = ready!(clock.limit(cx, |cx| feed.poll_frame(cx)));
        let Some(frame) = polled.filter(|_| !clock.is_over()) else {
            return Poll::Ready(Some(Err(BodyError::TimedOut)));
        };
        clock.note_progress();
        let has_ended = match &frame {
            Some(Ok(frame)) => frame.is_trailers() || feed.has_ended(),
            Some(Err(_)) => false,
            None => true,
        };
        if let Some(exchange) = self.0.take_if(|_| has_ended) {
            exchange.finish();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let left = match self.0.as_ref().map(|exchange| &exchange.feed) {
            Some(Feed::Http1(connection, _)) => connection.bytes_left(),
            Some(Feed::Http2 { body, .. }) => body.size_hint().exact(),
            None => Some(0),
        };
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
