//! Limits the small frames that h2 has yet to send on a connection.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::SMALL_BYTES;

/// hyper gives h2 a frame only if its stream has a window. So these wait for the socket, and not for one slow stream.
pub(super) const QUEUED_MAX: usize = 1024;

/// One connection's places for small frames.
#[derive(Clone)]
pub(crate) struct Pace(Arc<Semaphore>);

/// A body whose small frames each wait for a place. Its last frame needs none.
pub(crate) struct Paced<B> {
    body: B,
    pace: Pace,
    waiting: Option<BoxFuture<'static, Bytes>>,
}

/// A frame's data, which h2 drops when it has written them.
struct Queued {
    /// A copy, which keeps no read buffer alive.
    data: Vec<u8>,
    _place: OwnedSemaphorePermit,
}

impl Default for Pace {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(QUEUED_MAX)))
    }
}

impl Pace {
    pub(crate) fn wrap<B>(self, body: B) -> Paced<B> {
        Paced {
            body,
            pace: self,
            waiting: None,
        }
    }
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Paced<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        let data = loop {
            if let Some(waiting) = &mut this.waiting {
                let data = ready!(waiting.as_mut().poll(cx));
                this.waiting = None;
                break data;
            }
            let polled = ready!(Pin::new(&mut this.body).poll_frame(cx));
            let frame = polled.as_ref().and_then(|frame| frame.as_ref().ok());
            let data = match frame.and_then(Frame::data_ref) {
                Some(data) if data.len() < SMALL_BYTES && !this.body.is_end_stream() => {
                    data.to_vec()
                }
                _ => return Poll::Ready(polled),
            };
            if let Ok(place) = Arc::clone(&this.pace.0).try_acquire_owned() {
                break Bytes::from_owner(Queued {
                    data,
                    _place: place,
                });
            }
            let acquiring = Arc::clone(&this.pace.0).acquire_owned();
            this.waiting = Some(Box::pin(async move {
                let place = acquiring.await.expect("nothing closes the semaphore");
                Bytes::from_owner(Queued {
                    data,
                    _place: place,
                })
            }));
        };
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }

    /// hyper asks only before the first frame.
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
