mod link;
mod port;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use fairlead_proto_raft::{Payload, SnapshotChunk, raft_server};
use serde::{Serialize, de::DeserializeOwned};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status, Streaming};

pub use self::port::Peeked;
use crate::{
    codec,
    consensus::Consensus,
    raft::{
        RaftSnapshot,
        messages::Appended,
        wire::{LogIndex, NotLeader},
    },
    raft_types::{SnapshotMeta, Vote},
    snapshots::{self, Snapshots},
};

/// The gRPC service for peers. The program serves it on its peer port, behind mutual TLS. It refuses callers from
/// another cluster, and messages for another member.
#[derive(Clone, Debug)]
pub struct Service {
    consensus: Consensus,
    snapshots: Arc<Snapshots>,
}

impl Service {
    pub(crate) fn new(consensus: Consensus, snapshots: Arc<Snapshots>) -> Self {
        Self {
            consensus,
            snapshots,
        }
    }

    /// Reads a request that is meant for this member.
    fn open<T: DeserializeOwned>(&self, request: Request<Payload>) -> Result<T, Status> {
        let Payload {
            cluster_id,
            sender,
            target,
            body,
        } = request.into_inner();
        self.admit(&cluster_id, sender, target)?;
        let unreadable = |e| Status::invalid_argument(format!("unreadable request: {e}"));
        codec::decode(&body).map_err(unreadable)
    }

    fn admit(&self, cluster_id: &str, sender: u64, target: u64) -> Result<(), Status> {
        let (own, ours) = (self.consensus.member().0, self.consensus.cluster_id());
        if cluster_id != ours {
            return Err(Status::failed_precondition(format!(
                "this is cluster {ours}, the caller belongs to {cluster_id}"
            )));
        }
        if target != own && target != 0 {
            return Err(Status::failed_precondition(format!(
                "this is member {own}, the caller wants {target}"
            )));
        }
        if !self.consensus.takes_part() {
            return Err(Status::unavailable(format!("member {own} has not joined")));
        }
        if sender == own {
            return Err(Status::failed_precondition(format!(
                "the caller claims to be member {own}, which is this one"
            )));
        }
        Ok(())
    }

    fn respond(&self, body: &impl Serialize) -> Response<Payload> {
        Response::new(Payload {
            cluster_id: self.consensus.cluster_id().to_owned(),
            sender: self.consensus.member().0,
            target: 0,
            body: codec::encode(body),
        })
    }

    async fn propose(
        &self,
        request: Request<Payload>,
    ) -> Result<Result<LogIndex, NotLeader>, Status> {
        let command = self.open(request)?;
        let outcome = self.consensus.propose_as_leader(command).await;
        Ok(outcome
            .map_err(Status::unavailable)?
            .map(|(index, _)| index))
    }

    async fn receive_snapshot(
        &self,
        mut stream: Streaming<SnapshotChunk>,
        path: &Path,
    ) -> Result<(Vote, SnapshotMeta), Status> {
        let mut head = None;
        let mut file = None;
        while let Some(chunk) = stream.message().await? {
            self.admit(&chunk.cluster_id, chunk.sender, chunk.target)?;
            if head.is_none() {
                let unreadable = |e| Status::invalid_argument(format!("unreadable header: {e}"));
                head = Some(codec::decode(&chunk.header).map_err(unreadable)?);
            }
            let mut open = match file.take() {
                Some(open) => open,
                None => self.snapshots.create(path)?,
            };
            let write = spawn_blocking(move || open.append(&chunk.data).map(|()| open));
            file = Some(write.await.map_err(io::Error::other)??);
        }
        let (Some(head), Some(file)) = (head, file) else {
            return Err(Status::invalid_argument("the snapshot is empty"));
        };
        let sync = spawn_blocking(move || file.finish());
        sync.await.map_err(io::Error::other)??;
        Ok(head)
    }
}

#[tonic::async_trait]
impl raft_server::Raft for Service {
    async fn append_entries(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let append = self.open(request)?;
        let outcome = self.consensus.raft().append_entries(append).await;
        Ok(self.respond(&Appended::of(outcome.map_err(stopped)?)))
    }

    async fn vote(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let vote = self.open(request)?;
        let outcome = self.consensus.vote(vote).await;
        Ok(self.respond(&outcome.map_err(stopped)?))
    }

    async fn pre_vote(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let vote = self.open(request)?;
        let outcome = self.consensus.pre_vote(vote).await;
        Ok(self.respond(&outcome.map_err(stopped)?))
    }

    async fn transfer_leader(
        &self,
        request: Request<Payload>,
    ) -> Result<Response<Payload>, Status> {
        let transfer = self.open(request)?;
        let outcome = self.consensus.raft().handle_transfer_leader(transfer).await;
        Ok(self.respond(&outcome.map_err(stopped)?))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<Payload>, Status> {
        let received = Unfinished(self.snapshots.unfinished());
        let stream = request.into_inner();
        let (vote, meta) = self.receive_snapshot(stream, &received.0).await?;
        // If the file was damaged in transit, the sender must send it again. The consensus would stop this member on
        // a damaged file.
        let (path, directory) = (received.0.clone(), Arc::clone(&self.snapshots));
        let check = spawn_blocking(move || {
            let file = directory.file(&path)?;
            snapshots::read(&file).map(|contents| (contents.meta, file))
        });
        let (found, snapshot) = check
            .await
            .map_err(io::Error::other)?
            .map_err(|e| Status::data_loss(format!("the snapshot arrived damaged: {e}")))?;
        if found != meta {
            return Err(Status::invalid_argument(
                "the snapshot is not what its header says",
            ));
        }
        let snapshot = RaftSnapshot { meta, snapshot };
        let outcome = self.consensus.raft().install_full_snapshot(vote, snapshot);
        Ok(self.respond(&outcome.await.map_err(stopped)?))
    }

    async fn read_index(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let () = self.open(request)?;
        let outcome = self.consensus.read_index_as_leader(None).await;
        Ok(self.respond(&outcome.map_err(Status::unavailable)?))
    }

    async fn forward(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        Ok(self.respond(&self.propose(request).await?))
    }

    async fn add_member(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let member = self.open(request)?;
        Ok(self.respond(&self.consensus.add_member_as_leader(member, None).await))
    }

    async fn replace_member(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let (member, old) = self.open(request)?;
        Ok(self.respond(&self.consensus.add_member_as_leader(member, Some(old)).await))
    }

    async fn describe(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let () = self.open(request)?;
        Ok(self.respond(&self.consensus.describe().await))
    }

    async fn vitals(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let () = self.open(request)?;
        Ok(self.respond(&self.consensus.own_vitals().await))
    }

    async fn remove_member(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let id = self.open(request)?;
        Ok(self.respond(&self.consensus.remove_member_as_leader(id).await))
    }
}

/// A file that is removed unless it has been moved to its final path.
struct Unfinished(PathBuf);

impl Drop for Unfinished {
    fn drop(&mut self) {
        // An installed file is already gone. Opening the store removes what a crash leaves.
        let _ = std::fs::remove_file(&self.0);
    }
}

fn stopped(e: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("this member has stopped: {e}"))
}
