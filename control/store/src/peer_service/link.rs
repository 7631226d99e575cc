//! Answers the calls that come on a peer's [link](crate::raft::link).

use std::{
    future::ready,
    io,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use fairlead_proto_raft::{Call, Method, Payload, Reply, raft_server::Raft};
use futures::StreamExt;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tonic::{Request, Response, Status};

use super::Service;
use crate::{
    MemberId,
    raft::link::{CALLS_MAX, GREETING, framed},
};

/// A living peer sends at least a ping each second.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A peer's ping may wait behind many commands. They get no replies, so an empty one shows this often that they are served.
const SIGN_PERIOD: Duration = Duration::from_millis(250);

impl Service {
    /// Sends each reply as soon as it is ready, until the peer goes or this member stops. The peer has greeted.
    pub(super) async fn serve_link(
        &self,
        mut connection: impl AsyncRead + AsyncWrite + Unpin,
    ) -> io::Result<()> {
        connection.write_all(GREETING).await?;
        connection.flush().await?;
        let mut leadership = self.consensus.leadership();
        let stopped = async move { while leadership.changed().await.is_ok() {} };
        let (sink, frames) = framed(connection).split();
        let decode = |frame: Result<io::Result<BytesMut>, _>| Call::decode(frame.ok()?.ok()?).ok();
        let mut sent_at = Instant::now();
        let keep_alive = move |reply: Option<Reply>| {
            let is_due = reply.is_some() || sent_at.elapsed() >= SIGN_PERIOD;
            ready(is_due.then(|| {
                sent_at = Instant::now();
                reply.unwrap_or_default()
            }))
        };
        let replies = tokio_stream::StreamExt::timeout(frames, SILENCE_MAX)
            .scan((), |(), frame| ready(decode(frame)))
            .map(|call| self.reply(call))
            .buffer_unordered(CALLS_MAX)
            .take_until(stopped)
            .filter_map(keep_alive)
            .map(|reply| Ok(Bytes::from(reply.encode_to_vec())));
        replies.forward(sink).await
    }

    async fn reply(&self, call: Call) -> Option<Reply> {
        let (id, method) = (call.id, call.method());
        let served = self.serve(method, call.payload.unwrap_or_default()).await;
        Some(match served.transpose()? {
            Ok(response) => Reply {
                id,
                payload: Some(response.into_inner()),
                ..Reply::default()
            },
            Err(status) => Reply {
                id,
                payload: None,
                code: status.code().into(),
                message: status.message().to_owned(),
            },
        })
    }

    /// `None` for a command that has entered the log, where its proposer will find it.
    async fn serve(
        &self,
        method: Method,
        payload: Payload,
    ) -> Result<Option<Response<Payload>>, Status> {
        let (sender, request) = (MemberId(payload.sender), Request::new(payload));
        match method {
            Method::AppendEntries => self.append_entries(request).await.map(Some),
            Method::Forward => {
                let outcome = self.propose(request).await?;
                Ok(outcome.is_err().then(|| self.respond(&outcome)))
            }
            Method::ReadIndex => {
                let witness = (sender, self.open(request)?);
                let outcome = self.consensus.read_index_as_leader(Some(witness)).await;
                Ok(Some(self.respond(&outcome.map_err(Status::unavailable)?)))
            }
            Method::Allegiance => {
                let () = self.open(request)?;
                Ok(Some(self.respond(&self.consensus.allegiance())))
            }
            Method::Unknown => Err(Status::unimplemented("this version has no such call")),
        }
    }
}
