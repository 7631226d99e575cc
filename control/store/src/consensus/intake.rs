//! Hands the leader's commands to openraft in batches. Each batch costs a sync of the disk and a message to each
//! follower, however small it is.

use openraft::{errors::ClientWriteError, impls::ProgressResponder, raft::ClientWriteResult};
use tokio::sync::mpsc;

use super::not_leader;
use crate::{
    raft::{
        Raft,
        wire::{LogIndex, NotLeader},
    },
    raft_types::TypeConfig,
    state::{Command, Outcome},
};

type Responder = ProgressResponder<TypeConfig, ClientWriteResult<TypeConfig>>;

/// The queue of the next batch. The proposers bound its length.
pub(super) struct Intake(mpsc::UnboundedSender<(Command, Responder)>);

impl Intake {
    /// Starts a task, which ends with this value or with the consensus.
    pub(super) fn spawn(raft: Raft) -> Self {
        let (queue, mut arrivals) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(first) = arrivals.recv().await {
                // The requests that are ready to run add their commands first. An idle member does not wait.
                tokio::task::yield_now().await;
                let others = Vec::from_iter(std::iter::from_fn(|| arrivals.try_recv().ok()));
                for (command, responder) in std::iter::once(first).chain(others) {
                    if raft
                        .client_write_ff(command, Some(responder))
                        .await
                        .is_err()
                    {
                        return;
                    }
                }
            }
        });
        Self(queue)
    }

    /// Returns once this member has applied the command, or with `Err` if it has stopped.
    pub(super) async fn propose(
        &self,
        command: Command,
    ) -> Result<Result<(LogIndex, Outcome), NotLeader>, String> {
        let stopped = || "this member has stopped".to_owned();
        let (responder, answer) = Responder::complete_only();
        self.0.send((command, responder)).map_err(|_| stopped())?;
        match answer.await.map_err(|_| stopped())? {
            Ok(response) => Ok(Ok((response.log_id.index, response.data))),
            Err(
                ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
            ) => Ok(Err(not_leader(to))),
            Err(
                e @ (ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_)),
            ) => unreachable!("a command is no membership change and has no precondition: {e}"),
        }
    }
}
