//! Moves chunks between a local stream and the frames of a call. Both ends run the same code.
//!
//! ```text
//! incoming ─▶ read ─▶ backlog ─▶ deliver ─▶ local stream ─▶ transmit ─▶ outgoing
//! ```

use fairlead_proto::tunnel::{TunnelEnd, TunnelFrame};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::{Chunk, Error, Receiver, Sender, Stream, pipe::pipe};

/// Chunks that the peer may send ahead of the reader: at most 1 MiB in each direction.
pub const WINDOW_CHUNKS: u32 = 64;
/// Credit is returned in batches of this size, so a steady sender never runs out.
const CREDIT_CHUNKS: u32 = WINDOW_CHUNKS / 4;

/// The protocol that the other end speaks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Peer {
    /// Buffers `window` chunks and returns credit.
    TwoWay { window: u32 },
    /// Reads no input, and finishes its output by ending the call.
    OneWayAgent,
    /// Sends neither input nor credit.
    OneWayControlPlane,
}

/// The peer's permission to send.
struct Credit {
    /// `None` if the peer returns no credit.
    window: Option<usize>,
    chunks: Semaphore,
    /// Cancelled when the peer reads no more.
    stopped: CancellationToken,
}

impl Credit {
    fn new(peer: Peer) -> Self {
        let window = match peer {
            Peer::TwoWay { window } => Some(window as usize),
            Peer::OneWayAgent | Peer::OneWayControlPlane => None,
        };
        Self {
            window,
            chunks: Semaphore::new(window.unwrap_or(0)),
            stopped: CancellationToken::new(),
        }
    }

    /// Adds credit, up to the window: a faulty peer must not overflow the count.
    fn add(&self, chunks: u32) {
        let spent = self.window.unwrap_or(0) - self.chunks.available_permits();
        self.chunks.add_permits(spent.min(chunks as usize));
    }

    async fn spend_one(&self) {
        if self.window.is_some() {
            let permit = self.chunks.acquire().await;
            permit.expect("the semaphore is never closed").forget();
        }
    }
}

/// Runs a tunnel. This side of the call ends when both directions have ended. The peer's side is
/// read to its end, because dropping it would reset the call and discard frames in flight.
pub(super) async fn run(
    local: Stream,
    peer: Peer,
    incoming: impl tokio_stream::Stream<Item = Result<TunnelFrame, Status>> + Unpin,
    outgoing: mpsc::Sender<TunnelFrame>,
) {
    let credit = Credit::new(peer);
    let (backlog, undelivered) = pipe(WINDOW_CHUNKS as usize);
    let delivering = deliver(undelivered, local.sender, outgoing.clone());
    let transmitting = transmit(local.receiver, &credit, outgoing);
    tokio::join!(
        read(incoming, peer, backlog, &credit),
        delivering,
        credit.stopped.run_until_cancelled(transmitting),
    );
}

/// Reads the peer's frames. It waits for the backlog only if the peer sends without credit.
async fn read(
    mut incoming: impl tokio_stream::Stream<Item = Result<TunnelFrame, Status>> + Unpin,
    peer: Peer,
    backlog: Sender,
    credit: &Credit,
) {
    let mut backlog = Some(backlog);
    match peer {
        Peer::TwoWay { .. } => {}
        Peer::OneWayAgent => credit.stopped.cancel(),
        Peer::OneWayControlPlane => end_once(&mut backlog, Ok(())),
    }
    let broke = |cause: &str| Error::Failed(format!("the node's connection broke: {cause}"));
    let outcome = loop {
        let frame = match incoming.next().await {
            Some(Ok(frame)) => frame,
            Some(Err(status)) => break Err(broke(status.message())),
            None if peer == Peer::OneWayAgent => break Ok(()),
            None => break Err(broke("the tunnel ended before its data did")),
        };
        credit.add(frame.credit);
        if frame.stop {
            credit.stopped.cancel();
        }
        let outcome = decode_end(&frame);
        if let Some(backlog) = &backlog {
            // Data that was in flight when the local reader left is discarded.
            let _reader_gone = backlog.send_on(frame.channel, frame.data).await;
        }
        if let Some(outcome) = outcome {
            end_once(&mut backlog, outcome);
        }
    };
    end_once(&mut backlog, outcome);
    credit.stopped.cancel();
}

fn end_once(sender: &mut Option<Sender>, outcome: Result<(), Error>) {
    if let Some(sender) = sender.take() {
        sender.end(outcome);
    }
}

/// Passes the backlog to the local reader and returns credit for it. If the reader leaves, tells
/// the peer to stop. The backlog is delivered even after the call has ended.
async fn deliver(mut backlog: Receiver, local: Sender, outgoing: mpsc::Sender<TunnelFrame>) {
    let mut delivered = 0;
    loop {
        let next = tokio::select! {
            next = backlog.recv() => next,
            () = local.closed() => break,
        };
        let Ok(Some(Chunk { channel, data })) = next else {
            return local.end(next.map(drop));
        };
        if local.send_on(channel, data).await.is_err() {
            break;
        }
        delivered += 1;
        if delivered == CREDIT_CHUNKS {
            let frame = TunnelFrame {
                credit: std::mem::take(&mut delivered),
                ..TunnelFrame::default()
            };
            tokio::select! {
                biased;
                _call_ended = outgoing.send(frame) => {}
                () = local.closed() => break,
            }
        }
    }
    // A peer that takes no frames must not keep its data here after the reader has left.
    drop(backlog);
    let frame = TunnelFrame {
        stop: true,
        ..TunnelFrame::default()
    };
    let _call_ended = outgoing.send(frame).await;
}

/// Sends the local writer's chunks as credit allows, and then their end.
async fn transmit(mut local: Receiver, credit: &Credit, outgoing: mpsc::Sender<TunnelFrame>) {
    let outcome = loop {
        let next = local.recv().await;
        let Ok(Some(Chunk { channel, data })) = next else {
            break next.map(drop);
        };
        credit.spend_one().await;
        let frame = TunnelFrame {
            channel,
            data,
            ..TunnelFrame::default()
        };
        if outgoing.send(frame).await.is_err() {
            return;
        }
    };
    let _call_ended = outgoing.send(encode_end(outcome)).await;
}

fn encode_end(outcome: Result<(), Error>) -> TunnelFrame {
    let (end, error) = match outcome {
        Ok(()) => (TunnelEnd::Finished, String::new()),
        Err(Error::Failed(reason)) => (TunnelEnd::Failed, reason),
        // A one-way control plane reads only the text.
        Err(error @ Error::Cancelled) => (TunnelEnd::Cancelled, error.to_string()),
    };
    TunnelFrame {
        end: end.into(),
        error,
        ..TunnelFrame::default()
    }
}

fn decode_end(frame: &TunnelFrame) -> Option<Result<(), Error>> {
    match frame.end() {
        TunnelEnd::Unspecified if frame.error.is_empty() => None,
        TunnelEnd::Unspecified | TunnelEnd::Failed => Some(Err(Error::Failed(frame.error.clone()))),
        TunnelEnd::Finished => Some(Ok(())),
        TunnelEnd::Cancelled => Some(Err(Error::Cancelled)),
    }
}
