//! An HTTP/2 request that is answered before its body has arrived.
//!
//! RFC 9113 §8.1 lets a server reset the stream then, but some clients lose the response over it. So the rest of the
//! body is discarded.

use std::{
    future::poll_fn,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::{Instant, timeout, timeout_at},
};

use crate::{
    body::{BodyError, Polled},
    small_frames::Received,
};

/// Beyond one of these the stream is reset after all. The times are nginx's.
const TIME_MAX: Duration = Duration::from_secs(30);
const SILENCE_MAX: Duration = Duration::from_secs(5);
const BYTES_MAX: usize = 64 << 20;

/// The request's body, unless it has ended. Dropping the sender tells [`Arrival`].
pub(crate) struct Lingering(Option<(Received, Option<oneshot::Sender<()>>)>);

/// Tells when a body has arrived or was given up.
pub(crate) struct Arrival(oneshot::Receiver<()>);

impl Lingering {
    /// A body without a length has no `Arrival`: its client may wait for the response's end before it ends its own.
    pub(crate) fn new(body: Received) -> (Self, Option<Arrival>) {
        let (sender, receiver) = body.size_hint().exact().map(|_| oneshot::channel()).unzip();
        (Self(Some((body, sender))), receiver.map(Arrival))
    }

    pub(super) fn rest(&self) -> Option<&Received> {
        self.0.as_ref().map(|(body, _)| body)
    }

    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        let Some((body, _)) = &self.0 else {
            return Poll::Ready(None);
        };
        let frame = ready!(body.poll_frame(cx, BodyError::Client));
        if frame.is_none() || (matches!(frame, Some(Ok(_))) && body.is_end_stream()) {
            self.0 = None;
        }
        Poll::Ready(frame)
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
async fn discard(body: Received) {
    let next = || poll_fn(|cx| body.poll_frame(cx, BodyError::Client));
    let (end, mut bytes) = (Instant::now() + TIME_MAX, 0);
    while bytes <= BYTES_MAX
        && let now = Instant::now()
        && now < end
        && let Ok(Some(Ok(frame))) = timeout_at(end.min(now + SILENCE_MAX), next()).await
    {
        bytes += frame.data_ref().map_or(0, |data| data.len());
    }
}

impl Arrival {
    pub(crate) fn is_awaited(&mut self) -> bool {
        self.0.try_recv() == Err(TryRecvError::Empty)
    }

    pub(crate) async fn wait(self) {
        let _either_way = timeout(TIME_MAX, self.0).await;
    }
}
