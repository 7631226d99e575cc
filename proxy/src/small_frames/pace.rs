//! Counts what h2 has yet to send on a connection, and limits the small frames among that.
//!
//! hyper is done with a response once h2 has queued it. So a connection without an open request can still hold megabytes.

use std::{
    mem,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue};
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::SMALL_BYTES;

/// hyper gives h2 a frame only if its stream has a window. So these wait for the socket, and not for one slow stream.
pub(super) const QUEUED_MAX: usize = 1024;
/// The memory that a frame or a header takes beside its bytes.
const ENTRY_BYTES: usize = 256;
/// The read buffer that a body's first frame may keep alive.
const FIRST_BUFFER_BYTES: usize = 16 << 10;
/// A smaller head is not counted, which spares the usual response. It is measured as in RFC 9113 §6.5.2.
const USUAL_HEAD_BYTES: usize = 2 << 10;
const FIELD_BYTES: usize = 32;

/// One connection's count, and its permits for small frames.
#[derive(Clone)]
pub(crate) struct Pace(Arc<Unsent>);

struct Unsent {
    bytes: AtomicUsize,
    permits: Arc<Semaphore>,
}

/// A body whose frames are counted. A small one waits for a permit, unless it is the first or the last.
pub(crate) struct Paced<B> {
    body: B,
    pace: Pace,
    is_first: bool,
    waiting: Option<BoxFuture<'static, Queued>>,
}

/// Bytes that h2 drops when it has written them.
pub(crate) struct Queued {
    data: Bytes,
    counted: usize,
    pace: Pace,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Default for Pace {
    fn default() -> Self {
        Self(Arc::new(Unsent {
            bytes: AtomicUsize::new(0),
            permits: Arc::new(Semaphore::new(QUEUED_MAX)),
        }))
    }
}

impl Pace {
    pub(crate) fn wrap<B>(self, body: B) -> Paced<B> {
        Paced {
            body,
            pace: self,
            is_first: true,
            waiting: None,
        }
    }

    pub(crate) fn unsent_kib(&self) -> u64 {
        (self.0.bytes.load(Relaxed) >> 10) as u64
    }

    /// Counts a large head, or large trailers.
    pub(crate) fn count_fields(&self, fields: &mut HeaderMap) {
        let sizes =
            (fields.iter()).map(|(name, value)| name.as_str().len() + value.len() + FIELD_BYTES);
        if sizes.sum::<usize>() <= USUAL_HEAD_BYTES {
            return;
        }
        for (name, value) in fields.iter_mut() {
            let copy = Bytes::copy_from_slice(value.as_bytes());
            let copy = Bytes::from_owner(self.count(copy, name.as_str().len(), None));
            if let Ok(mut counted) = HeaderValue::from_maybe_shared(copy) {
                counted.set_sensitive(value.is_sensitive());
                *value = counted;
            }
        }
    }

    fn count(
        &self,
        data: Bytes,
        extra_bytes: usize,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Queued {
        let counted = data.len() + extra_bytes + ENTRY_BYTES;
        self.0.bytes.fetch_add(counted, Relaxed);
        Queued {
            data,
            counted,
            pace: self.clone(),
            _permit: permit,
        }
    }
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Buf for Queued {
    fn remaining(&self) -> usize {
        self.data.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.data
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.pace.0.bytes.fetch_sub(self.counted, Relaxed);
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Paced<B> {
    type Data = Queued;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Queued>, B::Error>>> {
        let this = self.get_mut();
        let data = loop {
            if let Some(waiting) = &mut this.waiting {
                let data = ready!(waiting.as_mut().poll(cx));
                this.waiting = None;
                break data;
            }
            let Some(frame) = ready!(Pin::new(&mut this.body).poll_frame(cx)?) else {
                return Poll::Ready(None);
            };
            let data = match frame.into_data() {
                Ok(data) => data,
                Err(frame) => {
                    let mut trailers = frame.into_trailers().unwrap_or_default();
                    this.pace.count_fields(&mut trailers);
                    return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
                }
            };
            // Most bodies have only this frame, so it is not copied.
            if mem::take(&mut this.is_first) {
                let rest_bytes = FIRST_BUFFER_BYTES.saturating_sub(data.len());
                break this.pace.count(data, rest_bytes, None);
            }
            if data.len() >= SMALL_BYTES {
                break this.pace.count(data, 0, None);
            }
            // A copy keeps no read buffer alive.
            let data = Bytes::copy_from_slice(&data);
            if this.body.is_end_stream() {
                break this.pace.count(data, 0, None);
            }
            if let Ok(permit) = Arc::clone(&this.pace.0.permits).try_acquire_owned() {
                break this.pace.count(data, 0, Some(permit));
            }
            let pace = this.pace.clone();
            this.waiting = Some(Box::pin(async move {
                let permit = Arc::clone(&pace.0.permits).acquire_owned().await;
                pace.count(data, 0, permit.ok())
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
