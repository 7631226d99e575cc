//! Hands the leader's commands to openraft, one batch at a time. Each batch costs a sync of the disk and messages to
//! each follower, however small it is.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use openraft::{errors::ClientWriteError, impls::ProgressResponder, raft::ClientWriteResult};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::not_leader;
use crate::{
    Merge, merging,
    published::Published,
    raft::{
        Raft,
        wire::{LogIndex, NotLeader},
    },
    raft_types::{LogId, TypeConfig},
    state::{Command, Outcome},
};

/// How long a batch holds up the next one. Without a quorum, it may never end.
const BATCH_WAIT: Duration = Duration::from_millis(100);

type Written = ClientWriteResult<TypeConfig>;
type Reply = oneshot::Sender<Written>;

/// The queue of the next batch. The proposers bound its length.
pub(super) struct Intake {
    queue: mpsc::UnboundedSender<(Command, Reply)>,
    merge: Arc<OnceLock<Merge>>,
}

impl Intake {
    /// Starts a task, which ends with this value or with the consensus.
    pub(super) fn spawn(raft: Raft, published: Arc<Published>) -> Self {
        let (queue, arrivals) = mpsc::unbounded_channel();
        let merge = Arc::default();
        tokio::spawn(run(raft, published, Arc::clone(&merge), arrivals));
        Self { queue, merge }
    }

    /// Only the first call counts.
    pub(super) fn merge_with(&self, merge: Merge) {
        self.merge.get_or_init(|| merge);
    }

    /// Returns once this member has applied the command, or with `Err` if it has stopped.
    pub(super) async fn propose(
        &self,
        command: Command,
    ) -> Result<Result<(LogIndex, Outcome), NotLeader>, String> {
        let stopped = || "this member has stopped".to_owned();
        let (reply, answer) = oneshot::channel();
        self.queue.send((command, reply)).map_err(|_| stopped())?;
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

async fn run(
    raft: Raft,
    published: Arc<Published>,
    merge: Arc<OnceLock<Merge>>,
    mut arrivals: mpsc::UnboundedReceiver<(Command, Reply)>,
) {
    // The last command, if it is applied. While its term lasts, the published state is then that of the whole log.
    let mut settled: Option<LogId> = None;
    while let Some(first) = arrivals.recv().await {
        // The requests that are ready to run add their commands first. An idle member does not wait.
        tokio::task::yield_now().await;
        let mut batch = vec![first];
        batch.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
        let mut merged_for = None;
        if let (Some(last), Some(merge)) = (settled, merge.get())
            && batch.iter().any(|(it, _)| it.transaction.allows_merge())
        {
            let past = |revision| published.written_at(revision);
            batch = merging::chain(published.state(), past, *merge, batch);
            merged_for = Some(last.leader_id);
        }
        let mut answers = Vec::with_capacity(batch.len());
        for (command, reply) in batch {
            let (responder, answer) = ProgressResponder::<TypeConfig, Written>::complete_only();
            let mut write = raft.write(command).responder(responder);
            if let Some(leader) = merged_for {
                write = write.with_leader(leader);
            }
            if write.await.is_err() {
                return;
            }
            answers.push((answer, reply));
        }
        let mut replying = Box::pin(async move {
            let mut last = None;
            for (answer, reply) in answers {
                let written = answer.await.ok()?;
                last = written.as_ref().ok().map(|response| response.log_id);
                // The proposer may have given up.
                let _ = reply.send(written);
            }
            last
        });
        let ended = timeout(BATCH_WAIT, &mut replying).await;
        if ended.is_err() {
            tokio::spawn(replying);
        }
        settled = ended.ok().flatten();
    }
}
