//! A request's body, which several attempts may need.

use std::{
    cell::RefCell,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::body::{Body as _, Frame, SizeHint};
use tokio::time::Instant;

use super::Failure;
use crate::request_body::RequestBody;

/// How much of a body is kept for another attempt.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// A frame counts as at least this, which limits their number too.
const FRAME_BYTES_MIN: usize = 1 << 10;
/// A shorter frame is kept as a copy. Otherwise each packet of a slow client would keep a whole read buffer alive.
const SHARED_BYTES_MIN: usize = 4 << 10;

/// The body. It is `None` if empty, which needs no allocation.
#[derive(Clone)]
pub(crate) struct Source(Option<Rc<RefCell<Shared>>>);

/// The body as one attempt sends it.
pub(crate) struct Upload {
    source: Source,
    attempt: u32,
    /// How many of the kept frames it has sent.
    position: usize,
}

struct Shared {
    body: RequestBody,
    /// The size of the whole body.
    size: SizeHint,
    /// All frames so far, unless they became too many.
    kept: Option<Vec<Bytes>>,
    kept_bytes: usize,
    /// Only this attempt may read on.
    attempt: u32,
    has_ended: bool,
    is_waiting_for_client: bool,
    moved: Option<Instant>,
    failure: Option<Failure>,
}

#[derive(Debug, thiserror::Error)]
#[error("the request's body is not available")]
pub(crate) struct Unavailable;

impl Source {
    pub(crate) fn new(body: RequestBody) -> Self {
        Self((!body.is_end_stream()).then(|| {
            Rc::new(RefCell::new(Shared {
                size: body.size_hint(),
                body,
                kept: Some(Vec::new()),
                kept_bytes: 0,
                attempt: 0,
                has_ended: false,
                is_waiting_for_client: false,
                moved: None,
                failure: None,
            }))
        }))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether another attempt can send the whole body.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.read(|shared| shared.kept.is_some() && shared.failure.is_none()) != Some(false)
    }

    pub(crate) fn is_waiting_for_client(&self) -> bool {
        self.read(|shared| shared.is_waiting_for_client) == Some(true)
    }

    /// When a frame last passed.
    pub(super) fn moved(&self) -> Option<Instant> {
        self.read(|shared| shared.moved)?
    }

    /// Why the client's body broke off.
    pub(crate) fn failure(&self) -> Option<Failure> {
        self.read(|shared| shared.failure)?
    }

    /// Starts from the beginning. Earlier uploads fail from now on.
    pub(crate) fn upload(&self) -> Upload {
        let attempt = self.0.as_ref().map_or(0, |shared| {
            let mut shared = shared.borrow_mut();
            shared.attempt += 1;
            shared.attempt
        });
        Upload {
            source: self.clone(),
            attempt,
            position: 0,
        }
    }

    fn read<T>(&self, read: impl FnOnce(&Shared) -> T) -> Option<T> {
        self.0.as_ref().map(|shared| read(&shared.borrow()))
    }
}

impl Shared {
    fn keep(&mut self, frame: &Frame<Bytes>) {
        let data = frame.data_ref();
        let size = data.map_or(usize::MAX, |data| data.len().max(FRAME_BYTES_MIN));
        self.kept_bytes = self.kept_bytes.saturating_add(size);
        let keep = |data: &Bytes| match data.len() {
            SHARED_BYTES_MIN.. => data.clone(),
            _ => Bytes::copy_from_slice(data),
        };
        match &mut self.kept {
            Some(kept) if self.kept_bytes <= KEPT_BYTES_MAX => kept.extend(data.map(keep)),
            _ => self.kept = None,
        }
    }

    fn kept_at(&self, position: usize) -> Option<&Bytes> {
        self.kept.as_ref()?.get(position)
    }
}

impl hyper::body::Body for Upload {
    type Data = Bytes;
    type Error = Unavailable;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Unavailable>>> {
        let this = self.get_mut();
        let Some(shared) = &this.source.0 else {
            return Poll::Ready(None);
        };
        let shared = &mut *shared.borrow_mut();
        if shared.attempt != this.attempt {
            return Poll::Ready(Some(Err(Unavailable)));
        }
        if let Some(data) = shared.kept_at(this.position) {
            this.position += 1;
            return Poll::Ready(Some(Ok(Frame::data(data.clone()))));
        }
        if shared.has_ended {
            return Poll::Ready(None);
        }
        let polled = Pin::new(&mut shared.body).poll_frame(cx);
        shared.is_waiting_for_client = polled.is_pending();
        polled.map(|frame| match frame {
            Some(Ok(frame)) => {
                shared.keep(&frame);
                shared.moved = Some(Instant::now());
                this.position += 1;
                Some(Ok(frame))
            }
            Some(Err(error)) => {
                shared.failure = Some(error.into());
                Some(Err(Unavailable))
            }
            None => {
                shared.has_ended = true;
                None
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        let is_at_end = |shared: &Shared| {
            shared.attempt == self.attempt
                && shared.kept_at(self.position).is_none()
                && (shared.has_ended || shared.body.is_end_stream())
        };
        self.source.read(is_at_end) != Some(false)
    }

    /// hyper asks only before the first frame.
    fn size_hint(&self) -> SizeHint {
        (self.source.read(|shared| shared.size)).unwrap_or_else(|| SizeHint::with_exact(0))
    }
}
