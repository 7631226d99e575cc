//! Runs a session over a framed connection: bounded queues, pings and an orderly close.

use std::{io, pin::pin, time::Duration};

use futures::{Sink, SinkExt, Stream, StreamExt};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::capacity::Meter;

/// An idle connection gets a heartbeat this often. It keeps proxies from closing the connection, and
/// it reveals a client that left while its input was not being read.
pub(crate) const HEARTBEAT_PERIOD: Duration = Duration::from_secs(5);
/// The time a session has to pass on its remaining input after the client has left.
const SESSION_GRACE: Duration = Duration::from_secs(2);
/// A finished connection is dropped after this much silence.
const LINGER: Duration = Duration::from_secs(30);
const OUTGOING_FRAMES_MAX: usize = 8;
/// Reading pauses if the client has left this many replies to its pings unread.
const PING_REPLIES_MAX: usize = 1024;

/// A session's end of a connection. `incoming` ends when the client leaves.
pub(crate) struct Link<T> {
    pub(crate) incoming: mpsc::Receiver<T>,
    pub(crate) outgoing: mpsc::Sender<T>,
}

/// The frame type of a transport.
pub(crate) trait Wire: Sized {
    /// The part of a frame that a session sees.
    type Payload;

    fn wrap(payload: Self::Payload) -> Self;

    fn classify(self) -> Received<Self>;

    /// A frame that needs no reply: a client with blocked input could not send one.
    fn heartbeat() -> Self;

    /// The last frame of a connection, if the transport has one.
    fn close() -> Option<Self>;
}

/// The meaning of a frame from the client.
pub(crate) enum Received<W: Wire> {
    Payload(W::Payload),
    /// Holds the reply, or `None` if the transport has queued one itself.
    Ping(Option<W>),
    Ignored,
}

/// Runs until the session has ended and its output is written, or until the client leaves.
pub(crate) async fn run<W: Wire, E, F: Future<Output = io::Result<()>>>(
    transport: impl Stream<Item = Result<W, E>> + Sink<W, Error = E>,
    meter: Meter,
    to_io_error: fn(E) -> io::Error,
    session: impl FnOnce(Link<W::Payload>) -> F,
) -> io::Result<()> {
    let (received, incoming) = mpsc::channel(1);
    let (outgoing, unsent) = mpsc::channel(OUTGOING_FRAMES_MAX);
    let (pinged, replies) = mpsc::channel(PING_REPLIES_MAX);
    let (sink, stream) = transport.split();
    let mut connection = pin!(async move {
        tokio::select! {
            ended = read(stream, meter, received, pinged) => ended,
            ended = write(sink, unsent, replies) => ended,
        }
        .map_err(to_io_error)
    });
    let mut session = pin!(session(Link { incoming, outgoing }));
    tokio::select! {
        ended = &mut session => ended.and(connection.await),
        ended = &mut connection => {
            ended.and(timeout(SESSION_GRACE, session).await.unwrap_or(Ok(())))
        }
    }
}

/// Queues a frame, and waits while the client is behind.
pub(crate) async fn send<T>(outgoing: &mpsc::Sender<T>, frame: T) -> io::Result<()> {
    let sent = outgoing.send(frame).await;
    sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
}

/// Half-closes and discards input until the client closes too. A full close would answer late input
/// with a TCP reset, and the client would lose the output that it has not read yet.
pub(crate) async fn linger(mut io: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    timeout(LINGER, io.shutdown()).await??;
    let mut discarded = vec![0; 4096];
    while timeout(LINGER, io.read(&mut discarded)).await?? > 0 {}
    Ok(())
}

async fn read<W: Wire, E>(
    mut stream: impl Stream<Item = Result<W, E>> + Unpin,
    meter: Meter,
    received: mpsc::Sender<W::Payload>,
    pinged: mpsc::Sender<Option<W>>,
) -> Result<(), E> {
    while let Some(frame) = stream.next().await {
        // Sending fails only after the session has ended. Input is then discarded.
        match frame?.classify() {
            Received::Payload(payload) => {
                meter.reset();
                _ = received.send(payload).await;
            }
            Received::Ping(reply) => _ = pinged.send(reply).await,
            Received::Ignored => {}
        }
    }
    Ok(())
}

async fn write<W: Wire, E>(
    mut sink: impl Sink<W, Error = E> + Unpin,
    mut unsent: mpsc::Receiver<W::Payload>,
    mut replies: mpsc::Receiver<Option<W>>,
) -> Result<(), E> {
    loop {
        let (frame, is_last) = tokio::select! {
            payload = unsent.recv() => match payload {
                Some(payload) => (Some(W::wrap(payload)), false),
                None => (W::close(), true),
            },
            Some(reply) = replies.recv() => (reply, false),
            () = sleep(HEARTBEAT_PERIOD) => (Some(W::heartbeat()), false),
        };
        if let Some(frame) = frame {
            sink.feed(frame).await?;
        }
        sink.flush().await?;
        if is_last {
            return Ok(());
        }
    }
}
