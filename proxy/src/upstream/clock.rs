//! The time-outs of one attempt.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use fairlead_proto_proxy::Timeouts;
use tokio::time::Instant;

use super::upload::Source;
use crate::{alarm::Alarm, limits::millis};

/// A route's time-outs, with their defaults.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) began: Instant,
    pub(crate) connect: Duration,
    pub(super) idle_before_head: Duration,
    pub(crate) idle_after_head: Duration,
    /// The deadline of the attempt or of the request, whichever comes first.
    pub(crate) end: Option<Instant>,
}

/// Tells when neither direction has moved for too long, or the attempt's time is over.
pub(crate) struct Clock {
    pub(crate) alarm: Alarm,
    source: Source,
    idle: Duration,
    end: Option<Instant>,
    /// `None` if the response has moved since the last poll.
    moved: Option<Instant>,
}

impl Limits {
    /// For an attempt that begins now.
    pub(crate) fn new(timeouts: Timeouts, request_end: Option<Instant>) -> Self {
        let (began, idle) = (Instant::now(), millis(timeouts.idle_ms));
        let attempt_end = millis(timeouts.attempt_ms).map(|time| began + time);
        let end = request_end.into_iter().chain(attempt_end).min();
        // A route that states how long a response may take gets that time.
        let until_end = end.map_or(Duration::ZERO, |end| end - began);
        Self {
            began,
            connect: millis(timeouts.connect_ms).unwrap_or(Duration::from_secs(5)),
            idle_before_head: idle.unwrap_or(Duration::from_secs(60).max(until_end)),
            idle_after_head: idle.unwrap_or(Duration::from_secs(3600)),
            end,
        }
    }
}

impl Clock {
    pub(crate) fn new(limits: &Limits, source: &Source, alarm: Alarm) -> Self {
        Self {
            alarm,
            source: source.clone(),
            idle: limits.idle_before_head,
            end: limits.end,
            moved: Some(limits.began),
        }
    }

    pub(crate) fn note_head(&mut self, limits: &Limits) {
        self.idle = limits.idle_after_head;
        self.note_progress();
    }

    pub(super) fn note_progress(&mut self) {
        self.moved = None;
    }

    /// Whether the attempt's time is over. A body that never pauses must ask this.
    pub(super) fn is_over(&self) -> bool {
        self.end.is_some_and(|end| Instant::now() >= end)
    }

    /// Polls the response's head or body. `None` means that the time is over.
    pub(crate) fn limit<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<Option<T>> {
        match poll(cx) {
            Poll::Ready(value) => Poll::Ready(Some(value)),
            Poll::Pending => self.poll_expired(cx).map(|()| None),
        }
    }

    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let moved = *self.moved.get_or_insert_with(Instant::now);
        let idle_end = self.source.moved().map_or(moved, |sent| sent.max(moved)) + self.idle;
        let deadline = self.end.map_or(idle_end, |end| end.min(idle_end));
        self.alarm.poll(cx, deadline)
    }
}
