//! An HTTP/2 connection to an endpoint.

use std::{cell::Cell, error::Error, future::poll_fn, pin::Pin, rc::Rc};

use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use super::{Failure, upload::Upload};
use crate::{
    limits::Limits,
    small_frames::{Inbox, Paced, Tap},
    spawn::Spawn,
    stream::Stream,
};

/// Further requests get another connection. They would otherwise queue, even after their endpoint was removed.
const STREAMS_MAX: usize = 100;
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Enough for all streams, so that one client that does not read stalls no other.
const CONNECTION_WINDOW_BYTES: u32 = (STREAMS_MAX as u32 + 1) * STREAM_WINDOW_BYTES;
const SEND_BUFFER_BYTES: usize = 64 << 10;

/// It closes when it and its streams have been dropped.
pub(crate) struct Connection {
    sender: SendRequest<Paced<Upload>>,
    load: Rc<Load>,
}

struct Load {
    streams: Cell<usize>,
    /// The endpoint's own limit.
    streams_max: Cell<usize>,
    /// When the last stream ended.
    used: Cell<Instant>,
    is_retired: Cell<bool>,
    inbox: Rc<Inbox>,
}

/// A slot for one request on a connection.
pub(crate) struct Slot {
    pub(crate) sender: SendRequest<Paced<Upload>>,
    load: Rc<Load>,
}

impl Connection {
    pub(crate) async fn new(
        stream: Stream,
        limits: &Limits,
        inbox: Rc<Inbox>,
    ) -> Result<Self, Failure> {
        let mut builder = Builder::new(Spawn);
        builder
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .max_header_list_size(u32::try_from(limits.buffer_bytes()).unwrap_or(u32::MAX));
        let handshake = builder.handshake(TokioIo::new(Tap::of_endpoint(stream, &inbox)));
        let (sender, mut connection) = handshake.await.or(Err(Failure::Connect))?;
        let load = Rc::new(Load {
            streams: Cell::new(0),
            streams_max: Cell::new(STREAMS_MAX),
            used: Cell::new(Instant::now()),
            is_retired: Cell::new(false),
            inbox,
        });
        let reported = Rc::clone(&load);
        tokio::task::spawn_local(poll_fn(move |cx| {
            let allowed = connection.current_max_send_streams();
            reported.streams_max.set(allowed.clamp(1, STREAMS_MAX));
            // The requests report any error.
            Pin::new(&mut connection).poll(cx).map(drop)
        }));
        Ok(Self { sender, load })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.load.is_retired.get() && !self.sender.is_closed()
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.is_open() && self.load.streams.get() < self.load.streams_max.get()
    }

    /// `None` while it has streams.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        (self.load.streams.get() == 0).then(|| self.load.used.get())
    }

    pub(crate) fn slot(&self) -> Slot {
        self.load.streams.update(|count| count + 1);
        Slot {
            sender: self.sender.clone(),
            load: Rc::clone(&self.load),
        }
    }
}

impl Slot {
    pub(crate) fn inbox(&self) -> &Rc<Inbox> {
        &self.load.inbox
    }

    /// Keeps further requests off this connection.
    pub(crate) fn retire(&self) {
        self.load.is_retired.set(true);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.load.streams.update(|count| count - 1);
        self.load.used.set(Instant::now());
    }
}

/// Whether the endpoint has promised that it did not act on the request (RFC 9113 §8.7).
pub(crate) fn is_refusal(error: &hyper::Error) -> bool {
    let cause = error
        .source()
        .and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.is_some_and(|cause| {
        // h2 fails a stream with the endpoint's GOAWAY only if that names an earlier stream as the last.
        let is_late = cause.is_go_away() && cause.reason() == Some(h2::Reason::NO_ERROR);
        cause.is_remote() && (is_late || cause.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}
