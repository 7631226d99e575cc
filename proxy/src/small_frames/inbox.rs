//! Counts the small frames that a connection has received and nobody has read.
//!
//! An honest stream of small messages with a slow reader has many too. So the count ends a connection only while the proxy
//! is short of memory.

use std::{
    cell::{Cell, RefCell},
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use hyper::body::{Body as _, Incoming, SizeHint};

use super::{Pace, SMALL_BYTES};
use crate::{
    body::{BodyError, Polled},
    shedding::MemoryLimit,
    weak_list::WeakList,
};

/// The read buffer that an unread frame may keep alive.
const FRAME_KIB: u64 = 16;
/// h2 keeps the slots of its longest queue until the connection ends.
const SLOTS_PER_KIB: u64 = 4;
/// Small frames keep this fraction of the proxy's limit in any case.
const KEPT_DIVISOR: u64 = 8;

/// Those of one worker's connections, to clients and to endpoints.
#[derive(Default)]
pub(crate) struct Inboxes(WeakList<Inbox>);

/// One connection's count. Its [`Tap`](super::Tap) adds to it, and its [`Received`] bodies subtract.
#[derive(Default)]
pub(crate) struct Inbox {
    /// It may be too high, because h2 drops the frames of a stream that was given up.
    unread: Cell<u64>,
    unread_peak: Cell<u64>,
    /// The frames that have arrived since [`Inboxes::shed`] last looked.
    recent: Cell<u64>,
    bodies: WeakList<Shared>,
    is_shed: Cell<bool>,
    /// Used only towards an endpoint. A client's unread responses count for its address.
    pub(crate) pace: Pace,
    /// The connection's task.
    pub(super) task: AtomicWaker,
}

/// The body of one stream.
pub(crate) struct Received {
    inbox: Rc<Inbox>,
    shared: Rc<Shared>,
}

struct Shared {
    /// `None` once it is shed.
    body: RefCell<Option<Incoming>>,
    /// Whether its reader has taken all frames, and waits for the next.
    is_awaited: Cell<bool>,
}

impl Inboxes {
    pub(crate) fn add(&self) -> Rc<Inbox> {
        let inbox = Rc::default();
        self.0.add(&inbox);
        inbox
    }

    /// If the process exceeds `limit`, ends the connections that hold the most, until the others fit their share.
    pub(crate) fn shed(&self, limit: &MemoryLimit) {
        let mut inboxes = self.0.live();
        inboxes.iter().for_each(|inbox| inbox.forget_dropped());
        let mut left: u64 = inboxes.iter().map(|inbox| inbox.kib()).sum();
        let goal = limit.kib / KEPT_DIVISOR / limit.workers;
        if left <= goal || !limit.is_exceeded() {
            return;
        }
        inboxes.sort_by_key(|inbox| inbox.kib());
        let mut connections = 0_u32;
        while left > goal
            && let Some(largest) = inboxes.pop()
        {
            left -= largest.kib();
            largest.shed();
            connections += 1;
        }
        tracing::warn!(
            connections,
            "the proxy exceeds {} MiB, and ends the HTTP/2 connections with the most queued frames",
            limit.kib >> 10
        );
    }
}

impl Inbox {
    pub(crate) fn receive(self: &Rc<Self>, body: Incoming) -> Received {
        let shared = Rc::new(Shared {
            body: RefCell::new(Some(body)),
            is_awaited: Cell::new(false),
        });
        self.bodies.add(&shared);
        let inbox = Rc::clone(self);
        Received { inbox, shared }
    }

    pub(super) fn note_arrival(&self) {
        self.recent.update(|count| count + 1);
        self.unread.update(|count| count + 1);
        self.unread_peak.update(|peak| peak.max(self.unread.get()));
    }

    /// Fails once the connection must end.
    pub(super) fn check(&self) -> io::Result<()> {
        match self.is_shed.get() {
            true => Err(io::ErrorKind::OutOfMemory.into()),
            false => Ok(()),
        }
    }

    /// If all readers wait, a frame can be unread only because its reader's task has not run since it arrived.
    fn forget_dropped(&self) {
        let recent = self.recent.take();
        if self.unread.get() > recent && self.bodies.live().iter().all(|one| one.is_awaited.get()) {
            self.unread.set(recent);
        }
    }

    fn kib(&self) -> u64 {
        self.unread.get() * FRAME_KIB
            + self.unread_peak.get() / SLOTS_PER_KIB
            + self.pace.unsent_kib()
    }

    /// A body keeps its frames beyond its connection's end, so those without a reader go here. The others get the
    /// connection's error.
    fn shed(&self) {
        self.is_shed.set(true);
        self.task.wake();
        for shared in self.bodies.live() {
            if !shared.is_awaited.get() {
                shared.body.replace(None);
            }
        }
    }
}

impl Received {
    /// `broken` tells whose body it is.
    pub(crate) fn poll_frame(
        &self,
        cx: &mut Context<'_>,
        broken: fn(hyper::Error) -> BodyError,
    ) -> Polled {
        let mut body = self.shared.body.borrow_mut();
        let Some(body) = body.as_mut() else {
            return Poll::Ready(Some(Err(BodyError::Shed)));
        };
        let polled = Pin::new(body).poll_frame(cx);
        self.shared.is_awaited.set(polled.is_pending());
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && (frame.data_ref()).is_some_and(|data| (1..SMALL_BYTES).contains(&data.len()))
        {
            self.inbox.unread.update(|count| count.saturating_sub(1));
        }
        polled.map_err(broken)
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        let body = self.shared.body.borrow();
        body.as_ref().is_some_and(Incoming::is_end_stream)
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        let body = self.shared.body.borrow();
        body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}
