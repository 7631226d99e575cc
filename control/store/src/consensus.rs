//! The only boundary to openraft. It proposes commands, finds read indexes, changes the membership and reports the
//! leader. No code above this module sees a term, a log or an openraft type.

mod handover;
mod intake;
mod joining;
mod membership;
mod observer;
mod presence;
mod reading;
mod removal;
mod survey;
mod vacancy;

use std::{
    collections::BTreeMap,
    future::Future,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use fairlead_types::BackOff;
use openraft::{
    BasicNode, RaftState,
    errors::{Fatal, ForwardToLeader, InitializeError, RaftError},
};
use tokio::{
    sync::{Mutex, oneshot, watch},
    time::{Instant, sleep, timeout_at},
};

use self::intake::Intake;
pub(crate) use self::membership::members_of;
use crate::{
    CommitError, Leadership, Member, MemberId, Merge, Timing, VitalsSource,
    log::Log,
    names::Names,
    published::Published,
    raft::{
        Raft,
        network::Network,
        wire::{LogIndex, NotLeader},
    },
    raft_types::TypeConfig,
    state::{Command, Known, Outcome},
};

/// The pause after a failed attempt. A new leader ends it early.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The pauses between attempts at one leader. A new leader refuses writes for a moment, until a quorum has answered it.
const RETRIES: BackOff = BackOff::new(Duration::from_millis(2), RETRY_AFTER).with_factor(3);

/// One member's part in the consensus. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Consensus {
    shared: Arc<Shared>,
}

struct Shared {
    raft: Raft,
    intake: Intake,
    log: Log,
    network: Network,
    member: MemberId,
    endpoint: String,
    cluster_id: String,
    timing: Timing,
    published: Arc<Published>,
    leadership: watch::Receiver<Leadership>,
    heard: Arc<vacancy::Heard>,
    /// The silence in which this member has given its leader up. It may be over.
    given_up: watch::Sender<Option<vacancy::Silence>>,
    /// Whether this member accepts its peers' messages. It is false while the disk is empty and no cluster has been
    /// asked.
    takes_part: AtomicBool,
    /// One membership change at a time.
    changing: Mutex<()>,
    cut_off: watch::Sender<bool>,
    is_stopping: AtomicBool,
    /// Chooses the voters that confirm a read. It changes when they fail to.
    witness_turn: AtomicUsize,
    last_claim: std::sync::Mutex<Option<Arc<reading::Claim>>>,
    vitals: OnceLock<VitalsSource>,
    newcomer_check: OnceLock<crate::NewcomerCheck>,
    data_dir: PathBuf,
}

/// Why a try did not succeed.
enum Failure {
    /// The next may.
    Again(String),
    /// No attempt will succeed: this member has stopped.
    Stopped(String),
}

/// What a [`Consensus`] is made of.
pub(crate) struct Parts {
    pub(crate) raft: Raft,
    pub(crate) log: Log,
    pub(crate) network: Network,
    pub(crate) member: MemberId,
    pub(crate) endpoint: String,
    pub(crate) cluster_id: String,
    pub(crate) timing: Timing,
    pub(crate) published: Arc<Published>,
    pub(crate) data_dir: PathBuf,
    pub(crate) takes_part: bool,
}

impl Consensus {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts {
            raft,
            log,
            network,
            member,
            endpoint,
            cluster_id,
            timing,
            published,
            data_dir,
            takes_part,
        } = parts;
        let (names, heard) = (Names(Arc::clone(&published)), Arc::default());
        let leadership = observer::spawn(&raft, member, names, Arc::clone(&heard));
        let shared = Shared {
            intake: Intake::spawn(raft.clone(), Arc::clone(&published), network.clone()),
            raft,
            log,
            network,
            member,
            endpoint,
            cluster_id,
            timing,
            published,
            leadership,
            heard,
            given_up: watch::Sender::new(None),
            takes_part: AtomicBool::new(takes_part),
            changing: Mutex::new(()),
            cut_off: watch::Sender::new(false),
            is_stopping: AtomicBool::new(false),
            witness_turn: AtomicUsize::new(0),
            last_claim: std::sync::Mutex::default(),
            vitals: OnceLock::new(),
            newcomer_check: OnceLock::new(),
            data_dir,
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// openraft itself, for the service that its peers call.
    pub(crate) fn raft(&self) -> &Raft {
        &self.shared.raft
    }

    /// This member.
    pub(crate) fn member(&self) -> MemberId {
        self.shared.member
    }

    /// The members' names.
    pub(crate) fn names(&self) -> Names {
        Names(Arc::clone(&self.shared.published))
    }

    /// A member's name, or its id if it has recorded none.
    pub(crate) fn name(&self, id: MemberId) -> String {
        self.names().of(id)
    }

    /// Its cluster.
    pub(crate) fn cluster_id(&self) -> &str {
        &self.shared.cluster_id
    }

    /// Who leads.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// Whether this member accepts its peers' messages.
    pub(crate) fn takes_part(&self) -> bool {
        self.shared.takes_part.load(Ordering::Acquire)
    }

    fn take_part(&self) {
        self.shared.takes_part.store(true, Ordering::Release);
    }

    /// Makes this member the first of a new cluster, unless it was ever in one, and waits until it leads.
    pub(crate) async fn initialize(&self) -> Result<(), CommitError> {
        let Shared {
            raft,
            endpoint,
            member,
            ..
        } = &*self.shared;
        let first = [(member.0, BasicNode::new(endpoint))];
        match raft.initialize(BTreeMap::from(first)).await {
            Ok(()) => {
                self.take_part();
                self.wait_read_index().await
            }
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(e) => Err(CommitError::Unavailable(e.to_string())),
        }
    }

    /// Proposes a command, here or through the leader. Returns once this member has applied it.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Outcome, CommitError> {
        let deadline = self.deadline();
        self.with_leader(deadline, |leader| {
            self.propose_to(leader, command, deadline)
        })
        .await
    }

    async fn propose_to(
        &self,
        leader: Member,
        command: &Command,
        deadline: Instant,
    ) -> Result<Outcome, Failure> {
        if leader.id == self.shared.member {
            let proposed = self.propose_as_leader(command.clone()).await;
            return match proposed.map_err(Failure::Stopped)? {
                Ok((_, outcome)) => Ok(outcome),
                Err(NotLeader { .. }) => {
                    Err(Failure::Again("this member no longer leads".to_owned()))
                }
            };
        }
        let peer = self.shared.network.peer(leader.id, &leader.endpoint);
        let published = &self.shared.published;
        let look_up = || published.look_up(command.proposer, command.sequence);
        let mut applied = published.applied();
        let found = async { while look_up() == Known::New && applied.changed().await.is_ok() {} };
        let forwarding = async {
            let index = forwarded(peer.forward(command, remaining(deadline)).await)?;
            self.wait_applied(index).await;
            Ok(())
        };
        tokio::select! {
            biased;
            () = found => {}
            answered = forwarding => answered?,
        }
        match look_up() {
            Known::Answered(outcome) => Ok(outcome),
            // Another leader's entry was committed at the index that this entry had.
            Known::New => Err(Failure::Again(
                "the write was overtaken by an election".to_owned(),
            )),
            Known::Forgotten => Ok(Outcome::Forgotten),
        }
    }

    /// Proposes a command on this member, which must be the leader. Returns `Err` if it has stopped.
    pub(crate) async fn propose_as_leader(
        &self,
        command: Command,
    ) -> Result<Result<(LogIndex, Outcome), NotLeader>, String> {
        self.shared.intake.propose(command).await
    }

    /// See [`Store::merge_with`](crate::Store::merge_with).
    pub(crate) fn merge_with(&self, merge: Merge) {
        self.shared.intake.merge_with(merge);
    }

    /// Stops taking part.
    pub(crate) async fn shutdown(&self) {
        if let Err(e) = self.shared.raft.shutdown().await {
            tracing::error!(error = %e, "the consensus did not stop in order");
        }
    }

    /// Retries with the current leader until an attempt succeeds or the deadline passes. A change of leader cancels
    /// the running attempt.
    async fn with_leader<T, F>(
        &self,
        deadline: Instant,
        attempt: impl Fn(Member) -> F,
    ) -> Result<T, CommitError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut leadership = self.leadership();
        let mut reason = "no leader is known".to_owned();
        let mut pause = Duration::ZERO;
        while Instant::now() < deadline {
            let leader = leadership.borrow_and_update().leader.clone();
            if let Some(leader) = leader {
                let superseded =
                    leadership.wait_for(|now| now.leader.as_ref().map(|l| l.id) != Some(leader.id));
                tokio::select! {
                    outcome = attempt(leader.clone()) => match outcome {
                        Ok(value) => return Ok(value),
                        Err(Failure::Again(why)) => reason = why,
                        Err(Failure::Stopped(why)) => return Err(CommitError::Unavailable(why)),
                    },
                    _ = superseded => {
                        reason = format!("member {} no longer leads", self.name(leader.id));
                        pause = Duration::ZERO;
                        continue;
                    }
                    () = sleep(remaining(deadline)) => {
                        reason = format!("member {} did not answer in time", self.name(leader.id));
                        break;
                    }
                }
            }
            pause = RETRIES.next(pause);
            match timeout_at(deadline.min(Instant::now() + pause), leadership.changed()).await {
                Ok(Ok(())) => pause = Duration::ZERO,
                Ok(Err(_)) => {
                    return Err(CommitError::Unavailable(
                        "this member has stopped".to_owned(),
                    ));
                }
                Err(_elapsed) => {}
            }
        }
        Err(CommitError::Unavailable(reason))
    }

    /// As openraft's `with_raft_state`, which logs an error if its caller is cancelled.
    async fn read_state<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
    ) -> Result<T, Fatal<TypeConfig>> {
        let (sender, response) = oneshot::channel();
        let request = move |state: &RaftState<TypeConfig>| drop(sender.send(read(state)));
        self.shared.raft.external_request(request).await?;
        response.await.map_err(|_| Fatal::Stopped)
    }

    async fn wait_applied(&self, index: LogIndex) {
        let mut applied = self.shared.published.applied();
        let shown = applied.wait_for(|applied| *applied >= Some(index)).await;
        shown.expect("the view lives as long as the consensus that shares it");
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.shared.timing.request
    }
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            member, cluster_id, ..
        } = self;
        f.debug_struct("Shared")
            .field("member", member)
            .field("cluster_id", cluster_id)
            .finish_non_exhaustive()
    }
}

fn remaining(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

fn forwarded(
    response: Result<Result<LogIndex, NotLeader>, tonic::Status>,
) -> Result<LogIndex, Failure> {
    match response {
        Ok(Ok(index)) => Ok(index),
        Ok(Err(NotLeader { leader })) => Err(Failure::Again(match leader {
            Some(leader) => format!("the member at {} leads now", leader.endpoint),
            None => "an election is under way".to_owned(),
        })),
        Err(status) => Err(Failure::Again(status.message().to_owned())),
    }
}

fn not_leader(to: ForwardToLeader<TypeConfig>) -> NotLeader {
    let leader = to.leader_id.zip(to.leader_node).map(|(id, node)| Member {
        id: MemberId(id),
        endpoint: node.addr,
        voter: true,
    });
    NotLeader { leader }
}
