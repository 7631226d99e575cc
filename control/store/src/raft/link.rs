//! Carries the frequent calls to a peer on a connection of their own. HTTP/2 and gRPC would pass each message through
//! two more tasks on either side, and cost more than the call itself.
//!
//! With three members on two CPUs, this adds half to the rate of gets and over 40 % to that of creates. It saves over a
//! third of the members' CPU time for each.
//!
//! Both ends begin with [`GREETING`]. Then the dialling end sends [`Call`]s and the other [`Reply`]s, each behind its
//! length in four bytes.

use std::{
    collections::HashMap,
    convert::Infallible,
    io,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use fairlead_proto_raft::{Call, Method, Payload, Reply};
use futures::StreamExt;
use prost::Message;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{mpsc, oneshot},
    time::{self, MissedTickBehavior, interval_at, timeout},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::codec::{Framed, LengthDelimitedCodec};
use tonic::{Code, Response, Status};

use super::dial::{self, Dialer, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT};

/// No connection of HTTP/2 begins with its first byte, in either direction.
pub(crate) const GREETING: &[u8; 16] = b"fairlead-link/1\n";
/// The calls of one connection that may wait for their replies.
pub(crate) const CALLS_MAX: usize = 2048;
/// A larger message would hold up the heartbeats behind it.
const BODY_BYTES_MAX: usize = 64 << 10;
/// A peer without links may have been upgraded after this time.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);

type CallResult = Result<Response<Payload>, Status>;

/// Cuts a connection into messages.
pub(crate) fn framed<T>(connection: T) -> Framed<T, LengthDelimitedCodec> {
    let mut codec = LengthDelimitedCodec::new();
    codec.set_max_frame_length(2 * BODY_BYTES_MAX);
    Framed::new(connection, codec)
}

/// The link to one endpoint. The first call opens it, and so does the first call after it broke.
#[derive(Debug)]
pub(super) struct Link {
    dialer: Dialer,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    open: Option<Open>,
    last_id: u64,
    /// When the peer last turned out to have no links.
    refused_at: Option<Instant>,
}

#[derive(Debug)]
struct Open {
    calls: mpsc::UnboundedSender<Call>,
    waiting: HashMap<u64, oneshot::Sender<CallResult>>,
}

/// A call that waits. Dropping it gives up the reply, which may never come.
struct Waiting<'a>(&'a Link, u64);

impl Link {
    pub(super) fn new(dialer: Dialer) -> Self {
        let state = Mutex::default();
        Self { dialer, state }
    }

    /// Returns `None` if the peer has not seen the call, and it must take another way. There is no time limit.
    pub(super) async fn call(
        self: &Arc<Self>,
        method: Method,
        payload: Payload,
    ) -> Option<CallResult> {
        let (_waiting, response) = self.send(method, payload)?;
        let stopped = |_| Err(Status::unavailable("this member has stopped"));
        match response.await.unwrap_or_else(stopped) {
            Err(status) if status.code() == Code::Unimplemented => None,
            response => Some(response),
        }
    }

    fn send(
        self: &Arc<Self>,
        method: Method,
        payload: Payload,
    ) -> Option<(Waiting<'_>, oneshot::Receiver<CallResult>)> {
        let state = &mut *self.state();
        let is_refused = state
            .refused_at
            .is_some_and(|at| at.elapsed() < ASK_AGAIN_AFTER);
        if is_refused || payload.body.len() > BODY_BYTES_MAX {
            return None;
        }
        let open = state.open.get_or_insert_with(|| self.open());
        if open.waiting.len() >= CALLS_MAX {
            return None;
        }
        let (answered, response) = oneshot::channel();
        state.last_id += 1;
        open.waiting.insert(state.last_id, answered);
        // If the connection has just broken, its task is about to tell all who wait.
        let _ = open.calls.send(Call {
            id: state.last_id,
            method: method.into(),
            payload: Some(payload),
        });
        Some((Waiting(self, state.last_id), response))
    }

    fn open(self: &Arc<Self>) -> Open {
        let (calls, queue) = mpsc::unbounded_channel();
        let (link, dialer) = (Arc::downgrade(self), self.dialer.clone());
        tokio::spawn(async move {
            let Err(error) = Self::converse(&link, &dialer, queue).await;
            if let Some(link) = link.upgrade() {
                link.close(&error);
            }
        });
        let waiting = HashMap::new();
        Open { calls, waiting }
    }

    async fn converse(
        link: &Weak<Self>,
        dialer: &Dialer,
        calls: mpsc::UnboundedReceiver<Call>,
    ) -> io::Result<Infallible> {
        let mut connection = dialer.dial().await?;
        timeout(KEEP_ALIVE_TIMEOUT, greet(&mut connection)).await??;
        let (sink, frames) = framed(connection).split();
        let calls = UnboundedReceiverStream::new(calls);
        let sending = calls.map(|call| Ok(Bytes::from(call.encode_to_vec())));
        let receiving = async {
            let first = time::Instant::now() + KEEP_ALIVE_INTERVAL;
            let mut pauses = interval_at(first, KEEP_ALIVE_INTERVAL);
            pauses.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut frames = pin!(tokio_stream::StreamExt::timeout_repeating(frames, pauses));
            let mut silence = Duration::ZERO;
            while let Some(frame) = frames.next().await
                && let Some(link) = link.upgrade()
            {
                if let Ok(frame) = frame {
                    silence = Duration::ZERO;
                    link.deliver(Reply::decode(frame?)?);
                } else if silence < KEEP_ALIVE_TIMEOUT {
                    silence += KEEP_ALIVE_INTERVAL;
                    link.ping();
                } else {
                    return Err(io::Error::other("the member answers no ping"));
                }
            }
            Ok(())
        };
        tokio::select! {
            biased;
            ended = receiving => ended?,
            ended = sending.forward(sink) => ended?,
        }
        Err(io::Error::other("the member has stopped"))
    }

    /// Sends a call of no method, whose refusal nobody waits for.
    fn ping(&self) {
        if let Some(open) = &self.state().open {
            let _broken = open.calls.send(Call::default());
        }
    }

    fn deliver(&self, reply: Reply) {
        let Some(caller) = self.take_caller(reply.id) else {
            return;
        };
        let failure = || Status::new(reply.code.into(), reply.message);
        // The caller may have given up.
        let _ = caller.send(reply.payload.map(Response::new).ok_or_else(failure));
    }

    fn take_caller(&self, id: u64) -> Option<oneshot::Sender<CallResult>> {
        self.state().open.as_mut()?.waiting.remove(&id)
    }

    fn close(&self, error: &io::Error) {
        let is_refused = error.kind() == io::ErrorKind::Unsupported;
        let status = match is_refused {
            true => Status::unimplemented(error.to_string()),
            false => Status::unavailable(error.to_string()),
        };
        let mut state = self.state();
        state.refused_at = is_refused.then(Instant::now);
        let open = state.open.take();
        drop(state);
        for caller in open.into_iter().flat_map(|it| it.waiting.into_values()) {
            let _ = caller.send(Err(status.clone()));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.take_caller(self.1);
    }
}

/// The error is `Unsupported` if the peer speaks only HTTP/2, which begins with its settings.
async fn greet(connection: &mut dial::Stream) -> io::Result<()> {
    connection.write_all(GREETING).await?;
    connection.flush().await?;
    for expected in GREETING {
        if connection.read_u8().await? != *expected {
            return Err(io::ErrorKind::Unsupported.into());
        }
    }
    Ok(())
}
