//! Carries the frequent calls to a peer on one lasting gRPC stream. A call of its own costs several times as much: a
//! stream, a task, headers and trailers on both sides.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use fairlead_proto::raft::{Call, Method, Payload, Reply, raft_client::RaftClient};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Response, Status, transport::Channel};

/// The calls of one stream that may wait for their replies.
pub(crate) const CALLS_MAX: usize = 2048;
/// A larger message would hold up the heartbeats behind it.
const BODY_BYTES_MAX: usize = 64 << 10;
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// A peer without the stream may have been upgraded after this time.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);

type Answer = Result<Response<Payload>, Status>;

/// The stream to one endpoint. The first call opens it, and so does the first call after it broke.
#[derive(Debug, Default)]
pub(super) struct Link(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    stream: Option<Stream>,
    /// When the peer last said that it has no such stream.
    refused_at: Option<Instant>,
}

#[derive(Debug)]
struct Stream {
    calls: mpsc::UnboundedSender<Call>,
    last_id: u64,
    waiting: HashMap<u64, oneshot::Sender<Answer>>,
}

impl Link {
    /// Returns `None` if the peer has not seen the call, and it must take another way. There is no time limit.
    pub(super) async fn call(
        self: &Arc<Self>,
        client: &RaftClient<Channel>,
        method: Method,
        payload: Payload,
    ) -> Option<Answer> {
        let answer = self.send(client, method, payload)?.await;
        match answer.unwrap_or_else(|_| Err(Status::unavailable("this member has stopped"))) {
            Err(status) if status.code() == Code::Unimplemented => None,
            answer => Some(answer),
        }
    }

    fn send(
        self: &Arc<Self>,
        client: &RaftClient<Channel>,
        method: Method,
        payload: Payload,
    ) -> Option<oneshot::Receiver<Answer>> {
        let mut state = self.state();
        let is_refused = state
            .refused_at
            .is_some_and(|at| at.elapsed() < ASK_AGAIN_AFTER);
        if is_refused || payload.body.len() > BODY_BYTES_MAX {
            return None;
        }
        let stream = state
            .stream
            .get_or_insert_with(|| self.open(client.clone()));
        if stream.waiting.len() >= CALLS_MAX {
            return None;
        }
        let (answered, answer) = oneshot::channel();
        stream.last_id += 1;
        stream.waiting.insert(stream.last_id, answered);
        // If the stream has just broken, its task is about to tell all who wait.
        let _ = stream.calls.send(Call {
            id: stream.last_id,
            method: method.into(),
            payload: Some(payload),
        });
        Some(answer)
    }

    fn open(self: &Arc<Self>, client: RaftClient<Channel>) -> Stream {
        let (calls, queue) = mpsc::unbounded_channel();
        let link = Arc::downgrade(self);
        tokio::spawn(async move {
            let Err(status) = Self::converse(&link, client, queue).await;
            if let Some(link) = link.upgrade() {
                link.close(&status);
            }
        });
        Stream {
            calls,
            last_id: 0,
            waiting: HashMap::new(),
        }
    }

    async fn converse(
        link: &Weak<Self>,
        mut client: RaftClient<Channel>,
        calls: mpsc::UnboundedReceiver<Call>,
    ) -> Result<Infallible, Status> {
        let opening = client.exchange(UnboundedReceiverStream::new(calls));
        let opened = timeout(OPEN_TIMEOUT, opening).await;
        let opened = opened.map_err(|_| Status::unavailable("no connection in time"))?;
        let mut replies = opened?.into_inner();
        while let Some(reply) = replies.message().await?
            && let Some(link) = link.upgrade()
        {
            link.deliver(reply);
        }
        Err(Status::unavailable("the member has stopped"))
    }

    fn deliver(&self, reply: Reply) {
        let caller = |stream: &mut Stream| stream.waiting.remove(&reply.id);
        let Some(caller) = self.state().stream.as_mut().and_then(caller) else {
            return;
        };
        let failure = || Status::new(reply.code.into(), reply.message);
        // The caller may have given up.
        let _ = caller.send(reply.payload.map(Response::new).ok_or_else(failure));
    }

    fn close(&self, status: &Status) {
        let mut state = self.state();
        state.refused_at = (status.code() == Code::Unimplemented).then(Instant::now);
        let stream = state.stream.take();
        drop(state);
        for caller in stream.into_iter().flat_map(|it| it.waiting.into_values()) {
            let _ = caller.send(Err(status.clone()));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
