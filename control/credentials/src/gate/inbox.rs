//! Stops reading an HTTP/2 connection while a body has too many unread small frames.
//!
//! h2 queues each DATA frame, and even one of a single byte keeps a whole read buffer alive. Flow control counts only
//! the payload. hyper does not tell a body's stream, so the small frames of all streams that were open at its claim
//! count against a body, until its reader has found it empty. Later streams, such as a session's tunnels, do not count.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use hyper::body::{Body, Bytes, Frame, SizeHint};

/// A stream's window bounds the number of larger frames.
const SMALL_BYTES: usize = 4 << 10;
/// RFC 9113 §3.4, §4.1 and §6.1.
const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
const STREAM_MASK: u32 = u32::MAX >> 1;
const PADDING_BYTES_MAX: usize = 256;

/// The small frames of one connection. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Inbox(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    newest_stream: u32,
    claims_made: u64,
    accounts: HashMap<u64, Account>,
    /// The connection's task, while it is paused.
    paused: Option<Waker>,
}

#[derive(Debug)]
struct Account {
    /// The body's stream is no newer than this one.
    newest_stream: u32,
    unread: usize,
    frames_max: usize,
    reader: Option<Waker>,
}

/// Limits the unread frames of one body, until it is dropped.
pub struct Claim {
    inbox: Inbox,
    number: u64,
}

/// A body that reports its reader's progress to its [`Claim`].
pub struct Claimed<B> {
    body: B,
    claim: Option<Arc<Claim>>,
}

/// Finds the frames' headers. For any other protocol the result means nothing, and nobody has a claim.
pub(super) struct Scanner {
    /// The bytes before the next header.
    skipped: usize,
    header: [u8; HEADER_BYTES],
    filled: usize,
}

/// The findings of a [`Scanner`] in one read.
#[derive(Default)]
pub(super) struct Arrival {
    newest_stream: u32,
    /// The stream of each DATA frame whose payload may be small, in ascending order.
    small: Vec<u32>,
}

impl Inbox {
    /// Begins to count for a body, which [`Claimed::new`] must wrap before it is read.
    pub fn claim(&self, frames_max: usize) -> Arc<Claim> {
        let mut state = self.state();
        state.claims_made += 1;
        let number = state.claims_made;
        let account = Account {
            newest_stream: state.newest_stream,
            unread: 0,
            frames_max,
            reader: None,
        };
        state.accounts.insert(number, account);
        Arc::new(Claim {
            inbox: self.clone(),
            number,
        })
    }

    pub(super) fn note(&self, arrival: &Arrival) {
        let mut state = self.state();
        state.newest_stream = state.newest_stream.max(arrival.newest_stream);
        for account in state.accounts.values_mut() {
            let newest = account.newest_stream;
            account.unread += arrival.small.partition_point(|stream| *stream <= newest);
        }
    }

    /// Is ready if the connection may be read. A reader that waits is woken, so that it finds its body empty again.
    pub(super) fn poll_capacity(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        let mut capacity = Poll::Ready(());
        for account in state.accounts.values_mut() {
            if account.unread > account.frames_max {
                capacity = Poll::Pending;
                if let Some(reader) = account.reader.take() {
                    reader.wake();
                }
            }
        }
        state.paused = capacity.is_pending().then(|| context.waker().clone());
        capacity
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        if let Some(paused) = state.paused.take() {
            paused.wake();
        }
    }
}

impl Claim {
    /// `reader` is the task that has found the body empty. Without one, a small frame was read.
    fn advance(&self, reader: Option<&Waker>) {
        self.inbox.change(|state| {
            if let Some(account) = state.accounts.get_mut(&self.number) {
                account.unread = match reader {
                    Some(_) => 0,
                    None => account.unread.saturating_sub(1),
                };
                account.reader = reader.cloned();
            }
        });
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.inbox.change(|state| {
            state.accounts.remove(&self.number);
        });
    }
}

impl<B> Claimed<B> {
    /// Without a claim, it only passes the body on.
    pub fn new(body: B, claim: Option<Arc<Claim>>) -> Self {
        Self { body, claim }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Claimed<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        match (&polled, &self.claim) {
            (Poll::Pending, Some(claim)) => claim.advance(Some(context.waker())),
            (Poll::Ready(Some(Ok(frame))), Some(claim))
                if frame
                    .data_ref()
                    .is_some_and(|data| data.len() < SMALL_BYTES) =>
            {
                claim.advance(None);
            }
            _ => {}
        }
        if matches!(polled, Poll::Ready(None | Some(Err(_)))) {
            self.claim = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Default for Scanner {
    fn default() -> Self {
        Self {
            skipped: PREFACE_BYTES,
            header: [0; HEADER_BYTES],
            filled: 0,
        }
    }
}

impl Scanner {
    /// Takes a client's next bytes.
    pub(super) fn scan(&mut self, mut bytes: &[u8]) -> Arrival {
        let mut arrival = Arrival::default();
        while let [byte, rest @ ..] = bytes {
            if self.skipped > 0 {
                let count = self.skipped.min(bytes.len());
                self.skipped -= count;
                bytes = &bytes[count..];
                continue;
            }
            self.header[self.filled] = *byte;
            self.filled += 1;
            bytes = rest;
            if self.filled == HEADER_BYTES {
                let [high, middle, low, kind, _flags, stream @ ..] = self.header;
                let stream = u32::from_be_bytes(stream) & STREAM_MASK;
                let length = u32::from_be_bytes([0, high, middle, low]) as usize;
                let is_small = (1..SMALL_BYTES + PADDING_BYTES_MAX).contains(&length);
                arrival.newest_stream = arrival.newest_stream.max(stream);
                if kind == DATA && is_small {
                    arrival.small.push(stream);
                }
                (self.skipped, self.filled) = (length, 0);
            }
        }
        arrival.small.sort_unstable();
        arrival
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_pauses_until_a_body_is_read_or_dropped() {
        let (inbox, mut scanner) = (Inbox::default(), Scanner::default());
        let mut arrive = |bytes: &[u8]| inbox.note(&scanner.scan(bytes));
        let is_read = || {
            inbox
                .poll_capacity(&Context::from_waker(Waker::noop()))
                .is_ready()
        };
        let frame = [0, 0, 1, DATA, 0, 0, 0, 0, 1, b'x'];
        let of_later_stream = [0, 0, 1, DATA, 0, 0, 0, 0, 3, b'x'];
        let headers = [0, 0, 0, 1, 0, 0, 0, 0, 1];
        arrive(&[0; PREFACE_BYTES]);
        arrive(&headers);
        let claim = inbox.claim(2);
        arrive(&of_later_stream.repeat(9));
        arrive(&frame.repeat(2));
        assert!(is_read());
        arrive(&frame);
        assert!(!is_read());
        claim.advance(None);
        assert!(is_read());
        arrive(&frame.repeat(9));
        claim.advance(Some(Waker::noop()));
        assert!(is_read());
        arrive(&frame.repeat(3));
        assert!(!is_read());
        drop(claim);
        assert!(is_read());
    }
}
