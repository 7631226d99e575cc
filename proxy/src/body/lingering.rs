//! An HTTP/2 request that is answered before its body has arrived.
//!
//! RFC 9113 §8.1 lets a server reset the stream then, but some clients lose the answer over it. So the rest of the
//! body is discarded.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::{Instant, timeout, timeout_at},
};

use super::{Body, BodyError};

/// Beyond one of these the stream is reset after all. The times are nginx's.
const TIME_MAX: Duration = Duration::from_secs(30);
const SILENCE_MAX: Duration = Duration::from_secs(5);
const BYTES_MAX: usize = 64 << 20;

type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// The request's body, unless it has ended. Dropping the sender tells [`Arrival`].
pub(crate) struct Lingering(Option<(Incoming, Option<oneshot::Sender<()>>)>);

/// Tells when a body has arrived or was given up.
pub(crate) struct Arrival(oneshot::Receiver<()>);

/// An answer whose last frame waits for the request's body.
struct Held {
    body: Body,
    /// The body's last result.
    last: Option<Option<Frame<Bytes>>>,
    arrival: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Lingering {
    /// A body without a length has no `Arrival`: its client may wait for the answer's end before it ends its own.
    pub(crate) fn new(body: Incoming) -> (Self, Option<Arrival>) {
        let (sender, receiver) = body.size_hint().exact().map(|_| oneshot::channel()).unzip();
        (Self(Some((body, sender))), receiver.map(Arrival))
    }

    pub(super) fn rest(&self) -> Option<&Incoming> {
        self.0.as_ref().map(|(body, _)| body)
    }

    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        let Some((body, _)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
        if frame.is_none() || (matches!(frame, Some(Ok(_))) && body.is_end_stream()) {
            self.0 = None;
        }
        Poll::Ready(frame).map_err(BodyError::Client)
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if let Some((body, sender)) = self.0.take().filter(|(body, _)| !body.is_end_stream()) {
            tokio::task::spawn_local(async move {
                discard(body).await;
                drop(sender);
            });
        }
    }
}

/// The stream counts towards its connection's limit meanwhile, which bounds the number of these tasks.
async fn discard(mut body: Incoming) {
    let (end, mut bytes) = (Instant::now() + TIME_MAX, 0);
    while bytes <= BYTES_MAX
        && let now = Instant::now()
        && now < end
        && let Ok(Some(Ok(frame))) = timeout_at(end.min(now + SILENCE_MAX), body.frame()).await
    {
        bytes += frame.data_ref().map_or(0, |data| data.len());
    }
}

impl Arrival {
    /// Keeps a successful answer from ending before the request. curl 7 goes on sending after one, but no longer
    /// reads, and so would wait for flow control forever.
    pub(crate) fn hold(mut self, answer: &mut Body) {
        if self.0.try_recv() == Err(TryRecvError::Empty) {
            *answer = Body::boxed(Held {
                body: mem::take(answer),
                last: None,
                arrival: Some(Box::pin(async move {
                    let _either_way = timeout(TIME_MAX, self.0).await;
                })),
            });
        }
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
            // The answer may own the request's body, which is discarded only once it is dropped.
            (this.body, this.last) = (Body::Empty, Some(frame));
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
