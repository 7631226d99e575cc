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
    Merge,
    crowd::{Crowd, WaitPolicy},
    merging,
    published::Published,
    raft::{
        Raft,
        network::Network,
        wire::{LogIndex, NotLeader},
    },
    raft_types::{LogId, TypeConfig},
    state::{Command, Outcome},
};

/// How long a batch holds up the next one. Without a quorum, it may never end.
const BATCH_WAIT: Duration = Duration::from_millis(100);
const WAIT_POLICY: WaitPolicy = WaitPolicy {
    clients_min: 8,
    wait_per_client: Duration::from_micros(400),
    batches_without_wait: 4,
};

/// openraft sends a command's result straight to its proposer, and the news of its commit to the intake.
struct Reply {
    responder: ProgressResponder<TypeConfig, ClientWriteResult<TypeConfig>>,
    commit: oneshot::Receiver<LogId>,
}

/// The queue of the next batch. The proposers bound its length.
pub(super) struct Intake {
    queue: mpsc::UnboundedSender<(Command, Reply)>,
    merge: Arc<OnceLock<Merge>>,
}

impl Intake {
    /// Starts a task, which ends with this value or with the consensus.
    pub(super) fn spawn(raft: Raft, published: Arc<Published>, network: Network) -> Self {
        let (queue, arrivals) = mpsc::unbounded_channel();
        let merge = Arc::default();
        tokio::spawn(run(raft, published, Arc::clone(&merge), network, arrivals));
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
        let (responder, commit, completion) = ProgressResponder::new();
        let reply = Reply { responder, commit };
        self.queue.send((command, reply)).map_err(|_| stopped())?;
        match completion.await.map_err(|_| stopped())? {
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
    network: Network,
    mut arrivals: mpsc::UnboundedReceiver<(Command, Reply)>,
) {
    // The last command, if it is applied. While its term lasts, the published state is then that of the whole log.
    let mut settled: Option<LogId> = None;
    let mut crowd = Crowd::new(WAIT_POLICY);
    let clients_of = |(command, _): &(Command, Reply)| command.transaction.clients();
    let mut batch = Vec::new();
    while !batch.is_empty() || arrivals.recv_many(&mut batch, usize::MAX).await > 0 {
        // The requests that are ready to run add their commands first. An idle member does not wait.
        tokio::task::yield_now().await;
        batch.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
        // Without followers, a batch costs too little to wait for a larger one.
        if network.has_peers() {
            crowd.gather(&mut batch, &mut arrivals, clients_of).await;
        }
        let clients: usize = batch.iter().map(clients_of).sum();
        let mut merged_for = None;
        if let (Some(last), Some(merge)) = (settled, merge.get())
            && batch.iter().any(|(it, _)| it.transaction.allows_merge())
        {
            let past = |revision| published.written_at(revision);
            batch = merging::chain(published.state(), past, *merge, batch);
            merged_for = Some(last.leader_id);
        }
        let mut commits = Vec::with_capacity(batch.len());
        for (command, Reply { responder, commit }) in batch.drain(..) {
            let mut write = raft.write(command).responder(responder);
            if let Some(leader) = merged_for {
                write = write.with_leader(leader);
            }
            if write.await.is_err() {
                return;
            }
            commits.push(commit);
        }
        let applied = async {
            let last = commits.last_mut()?.await.ok()?;
            let mut applied = published.applied();
            let shown = applied.wait_for(|index| *index >= Some(last.index)).await;
            shown.is_ok().then_some(last)
        };
        settled = timeout(BATCH_WAIT, applied).await.ok().flatten();
        batch.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
        crowd.expect(clients + batch.iter().map(clients_of).sum::<usize>());
    }
}
