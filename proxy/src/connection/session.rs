//! The progress of a connection that carries HTTP, and the limits on it.

use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::Instant;

use super::{capacity::Capacity, download::Download};
use crate::{alarm::Alarm, client::Client, limits::Limits, small_frames::Pace, stream::Backlog};

/// While a port drains, a connection without a request is closed after this. Until then its next response can announce
/// the end, which no request can race with.
const DRAIN_IDLE: Duration = Duration::from_secs(10);
/// A connection is closed if its client cancels more requests than this within [`CANCEL_WINDOW`] (CVE-2023-44487).
const CANCELS_MAX: u32 = 500;
const CANCEL_WINDOW: Duration = Duration::from_secs(10);
/// The kernel counts the time since a delivery in ticks.
const DELIVERY_TOLERANCE: Duration = Duration::from_millis(50);

/// The state that a connection's task, its stream and its requests share.
pub(super) struct Session {
    pub(super) client: Rc<Client>,
    pub(super) limits: Limits,
    /// Whether something has happened since the [`Watch`] last looked. This spares requests the clock.
    pub(super) has_moved: Cell<bool>,
    /// The requests that hyper has passed on, and those of them whose response is not yet complete.
    pub(super) requests_begun: Cell<u64>,
    pub(super) requests_open: Cell<u32>,
    /// HTTP/1 only: the requests that have left the stream, unless a part of one more has.
    pub(super) requests_read: Cell<Option<u64>>,
    /// The responses whose last frame hyper has taken without asking for another: they wait for the client.
    pub(super) responses_waiting: Cell<u32>,
    /// HTTP/2 only: what h2 holds of responses, also of complete ones.
    pub(super) pace: OnceCell<Pace>,
    pub(super) capacity: Capacity,
    /// Whether all responses so far have reached the socket.
    pub(super) is_flushed: Cell<bool>,
    /// HTTP/1 only: whether the client wants the connection closed after the current response.
    pub(super) is_last: Cell<bool>,
    /// HTTP/1 only: whether the start of the next head was put back into the stream. Nothing then wakes hyper.
    pub(super) is_head_put_back: Cell<bool>,
    /// HTTP/1 only: the rest of the current response, which waits until hyper has written its start.
    pub(super) download: RefCell<Option<Box<Download>>>,
    /// HTTP/1 only: whether the current response has broken off. The connection ends once hyper has written its start.
    pub(super) is_broken: Cell<bool>,
    /// HTTP/1.0 only: whether a response has no length. A close is its proper end, so any other end must be a reset.
    pub(super) is_unframed: Cell<bool>,
    /// Whether the client needs another handshake.
    pub(super) is_outdated: Cell<bool>,
    /// Whether the connection must end at once, because the proxy is short of memory.
    pub(super) is_shed: Cell<bool>,
    /// The `State::serial` by which that was last checked.
    pub(super) checked_serial: Cell<Option<u64>>,
    /// The `State::serial` of each request that waits for its response's head, and so keeps that state alive.
    held_serials: RefCell<Vec<u64>>,
    head_began: Cell<Option<Instant>>,
    /// The start of the window, and the count in it.
    cancels: Cell<Option<(Instant, u32)>>,
}

/// An entry of [`Session::held_serials`].
pub(super) struct Hold<'a>(&'a Session, u64);

/// Tells when a client has been silent or slow for too long.
pub(super) struct Watch {
    pub(super) session: Rc<Session>,
    backlog: Backlog,
    alarm: Alarm,
    moved: Instant,
}

impl Session {
    pub(super) fn new(client: Client, limits: Limits, backlog: Backlog) -> Rc<Self> {
        Rc::new(Self {
            client: Rc::new(client),
            limits,
            has_moved: Cell::new(false),
            requests_begun: Cell::new(0),
            requests_open: Cell::new(0),
            requests_read: Cell::new(Some(0)),
            responses_waiting: Cell::new(0),
            pace: OnceCell::new(),
            capacity: Capacity::new(backlog),
            is_flushed: Cell::new(true),
            is_last: Cell::new(false),
            is_head_put_back: Cell::new(false),
            download: RefCell::new(None),
            is_broken: Cell::new(false),
            is_unframed: Cell::new(false),
            is_outdated: Cell::new(false),
            is_shed: Cell::new(false),
            checked_serial: Cell::new(None),
            held_serials: RefCell::default(),
            head_began: Cell::new(None),
            cancels: Cell::new(None),
        })
    }

    /// Notes that a request keeps the state with this serial alive, until the result is dropped.
    pub(super) fn hold(&self, serial: u64) -> Hold<'_> {
        self.held_serials.borrow_mut().push(serial);
        Hold(self, serial)
    }

    pub(super) fn holds_state_before(&self, serial: u64) -> bool {
        self.held_serials.borrow().iter().any(|&held| held < serial)
    }

    /// Notes whether a part of a request's head has arrived.
    pub(super) fn note_head(&self, is_partial: bool) {
        let began = || self.head_began.get().unwrap_or_else(Instant::now);
        self.head_began.set(is_partial.then(began));
    }

    /// Notes a request that was dropped before it had a response.
    pub(super) fn note_cancel(&self) {
        let now = Instant::now();
        let current = (self.cancels.get()).filter(|(since, _)| now < *since + CANCEL_WINDOW);
        let (since, count) = current.unwrap_or((now, 0));
        self.cancels.set(Some((since, count + 1)));
    }

    pub(super) fn is_flooded(&self) -> bool {
        (self.cancels.get()).is_some_and(|(_, count)| count > CANCELS_MAX)
    }

    /// Whether the client should open another connection for further requests.
    pub(super) fn should_end(&self) -> bool {
        self.is_outdated.get() || self.client.port.draining_since().is_some()
    }

    /// HTTP/1 only: whether hyper holds nothing of a request or of a response.
    pub(super) fn is_idle(&self) -> bool {
        self.requests_open.get() == 0 && self.is_flushed.get() && self.has_no_input()
    }

    /// HTTP/1 only: whether every byte that was read belongs to a request that hyper has passed on.
    pub(super) fn has_no_input(&self) -> bool {
        self.requests_read.get() == Some(self.requests_begun.get())
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut serials = self.0.held_serials.borrow_mut();
        if let Some(at) = serials.iter().position(|&held| held == self.1) {
            serials.swap_remove(at);
        }
    }
}

impl Watch {
    pub(super) fn new(session: &Rc<Session>, backlog: Backlog) -> Self {
        Self {
            session: Rc::clone(session),
            backlog,
            alarm: Alarm::default(),
            moved: Instant::now(),
        }
    }

    /// Ready when the client has used up its time.
    pub(super) fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_silent(cx, Duration::MAX).map(drop)
    }

    /// Also ready after `silence` without progress. Tells whether the client has used up its time.
    pub(super) fn poll_silent(&mut self, cx: &mut Context<'_>, silence: Duration) -> Poll<bool> {
        loop {
            if self.session.has_moved.take() {
                self.moved = Instant::now();
            }
            let deadline = self.deadline();
            let early = (self.moved.checked_add(silence)).filter(|early| *early < deadline);
            std::task::ready!(self.alarm.poll(cx, early.unwrap_or(deadline)));
            let session = &self.session;
            if session.requests_open.get() > 0 && session.responses_waiting.get() == 0 {
                // The requests wait for their endpoints, under their routes' time-outs.
                session.has_moved.set(true);
            } else if early.is_some() || !self.note_delivery() {
                return Poll::Ready(early.is_none());
            }
        }
    }

    /// Returns whether the client has taken bytes since its last progress. A full socket takes no write until a third of
    /// it is free, and a slow client needs minutes for that.
    fn note_delivery(&mut self) -> bool {
        // The time for a head is not prolonged.
        if self.session.requests_open.get() == 0 && self.session.head_began.get().is_some() {
            return false;
        }
        let delivered = (self.backlog.since_delivery())
            .and_then(|time| Instant::now().checked_sub(time))
            .filter(|&delivered| delivered > self.moved + DELIVERY_TOLERANCE);
        self.moved = delivered.unwrap_or(self.moved);
        delivered.is_some()
    }

    fn deadline(&self) -> Instant {
        let session = &self.session;
        let idle = self.moved + session.limits.client_idle;
        if session.requests_open.get() > 0 {
            return idle;
        }
        match (
            session.head_began.get(),
            session.client.port.draining_since(),
        ) {
            (Some(began), _) => began.max(self.moved) + session.limits.header_timeout,
            (None, Some(since)) => idle.min(since.max(self.moved) + DRAIN_IDLE),
            (None, None) => idle,
        }
    }
}
