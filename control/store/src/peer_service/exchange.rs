//! Answers the calls that come on a peer's lasting stream.

use std::future::ready;

use fairlead_proto::raft::{Call, Method, Payload, Reply, raft_server::Raft};
use futures::{StreamExt, stream::BoxStream};
use tonic::{Request, Response, Status, Streaming};

use super::Service;
use crate::{MemberId, raft::link::CALLS_MAX};

pub(super) type Replies = BoxStream<'static, Result<Reply, Status>>;

impl Service {
    /// The replies, each as soon as it is ready. They end when this member stops.
    pub(super) fn replies(&self, calls: Streaming<Call>) -> Replies {
        let (service, mut leadership) = (self.clone(), self.consensus.leadership());
        let stopped = async move { while leadership.changed().await.is_ok() {} };
        calls
            .scan((), |(), call| ready(call.ok()))
            .map(move |call| service.clone().reply(call))
            .buffer_unordered(CALLS_MAX)
            .take_until(stopped)
            .map(Ok)
            .boxed()
    }

    async fn reply(self, call: Call) -> Reply {
        let (id, method) = (call.id, call.method());
        match self.serve(method, call.payload.unwrap_or_default()).await {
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
        }
    }

    async fn serve(&self, method: Method, payload: Payload) -> Result<Response<Payload>, Status> {
        let (sender, request) = (MemberId(payload.sender), Request::new(payload));
        match method {
            Method::AppendEntries => self.append_entries(request).await,
            Method::Forward => self.forward(request).await,
            Method::ReadIndex => {
                let witness = (sender, self.open(request)?);
                let answer = self.consensus.read_index_as_leader(Some(witness)).await;
                Ok(self.answer(&answer.map_err(Status::unavailable)?))
            }
            Method::Allegiance => {
                let () = self.open(request)?;
                Ok(self.answer(&self.consensus.allegiance()))
            }
            Method::Unknown => Err(Status::unimplemented("this version has no such call")),
        }
    }
}
