//! Reads a long response only as fast as the client's socket takes it, so that a slow reader's bytes wait in the kernel.

use std::{
    cell::{Cell, RefCell},
    mem,
    task::{Context, Poll, Waker},
};

use crate::stream::Backlog;

/// More than a connection has streams. Cancelled streams leave their wakers behind.
const WAITING_MAX: usize = 128;

/// The free space in a client's socket, which the connection's responses share.
pub(super) struct Capacity {
    backlog: Backlog,
    state: Cell<State>,
    waiting: RefCell<Vec<Waker>>,
}

#[derive(Clone, Copy)]
enum State {
    /// The socket has taken all bytes so far.
    Flushed,
    /// The space that the kernel has reported since, less the bytes that responses have read.
    Left(usize),
    /// A write waits. The socket wakes the connection's task, which then flushes.
    Full,
}

impl Capacity {
    pub(super) fn new(backlog: Backlog) -> Self {
        Self {
            backlog,
            state: Cell::new(State::Flushed),
            waiting: RefCell::default(),
        }
    }

    /// The bytes that a response should read now. At 0 it reads a little, because only a write that waits is woken.
    ///
    /// Each response has its own `has_yielded`.
    pub(super) fn poll_bytes(&self, cx: &Context<'_>, has_yielded: &mut bool) -> Poll<usize> {
        let bytes = match self.state.get() {
            State::Full => {
                self.wait(cx.waker());
                return Poll::Pending;
            }
            // The connection gets a turn to write. HTTP/2's flow control may keep it from that, so this waits for nothing.
            State::Left(0) if !mem::replace(has_yielded, true) => {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            State::Left(bytes) => bytes,
            State::Flushed => self.backlog.free_bytes().unwrap_or(usize::MAX),
        };
        *has_yielded = false;
        self.state.set(State::Left(bytes));
        Poll::Ready(bytes)
    }

    pub(super) fn note_read(&self, bytes: usize) {
        if let State::Left(left) = self.state.get() {
            self.state.set(State::Left(left.saturating_sub(bytes)));
        }
    }

    pub(super) fn note_full(&self) {
        self.state.set(State::Full);
    }

    pub(super) fn note_flush(&self) {
        if let State::Full = self.state.replace(State::Flushed) {
            self.waiting.take().into_iter().for_each(Waker::wake);
        }
    }

    fn wait(&self, waker: &Waker) {
        let mut waiting = self.waiting.borrow_mut();
        if !waiting.iter().any(|known| known.will_wake(waker)) {
            if waiting.len() == WAITING_MAX {
                waiting.drain(..).for_each(Waker::wake);
            }
            waiting.push(waker.clone());
        }
    }
}
