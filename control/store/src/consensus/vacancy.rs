//! Starts an election as soon as the leader's process is gone.
//!
//! Silence proves little, because a busy machine or a slow disk causes it too. That is why the election timeout is
//! long. But the kernel accepts connections for a process however busy it is, and refuses them once it has ended. So a
//! follower that misses heartbeats dials the leader. If it is refused, it stops protecting that leader from
//! candidates, and stands for election.
//!
//! It is an ordinary election with a pre-vote. A follower refuses its vote until it has seen the refusal itself, or
//! until its timeout. No read or write relies on that protection, so a wrong verdict can only cost an election.

use std::{
    convert::Infallible,
    io::ErrorKind,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use openraft::{
    Instant as _, RaftState, async_runtime::WatchReceiver, errors::Fatal,
    raft::TransferLeaderRequest,
};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tonic::transport::Uri;
use tracing::info;

use super::Consensus;
use crate::{
    Member, MemberId, Timing,
    raft_types::{TypeConfig, Vote},
};

/// The heartbeat intervals of silence after which the leader is dialled.
const SUSPECT_HEARTBEATS: u32 = 2;
/// The election timeouts of silence after which openraft's own timer takes over.
const TIMER_ELECTIONS: u32 = 3;
/// A heartbeat interval has this many turns to stand for election.
const TURNS_PER_HEARTBEAT: u32 = 4;

/// When this member last heard from the leader that it follows. The observer takes it when the leader changes.
#[derive(Debug, Default)]
pub(super) struct Heard(Mutex<Option<Instant>>);

impl Heard {
    pub(super) fn replace(&self, time: Option<Instant>) -> Option<Instant> {
        let mut heard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut heard, time)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait(Duration),
    Dial,
}

impl Step {
    /// What a follower does after this much silence.
    fn after(silence: Duration, timing: &Timing) -> Self {
        let suspect = timing.heartbeat * SUSPECT_HEARTBEATS;
        if silence < suspect {
            Self::Wait(suspect - silence)
        } else if silence < timing.election * TIMER_ELECTIONS {
            Self::Dial
        } else {
            Self::Wait(suspect)
        }
    }
}

impl Consensus {
    /// Watches each leader in turn. Returns when the consensus has stopped.
    pub(crate) async fn watch_leader(self) {
        let mut leadership = self.leadership();
        loop {
            let leader = leadership.borrow_and_update().leader.clone();
            let watching = async {
                match leader {
                    Some(leader) if leader.id != self.shared.member => self.follow(&leader).await,
                    Some(_) | None => {
                        self.shared.heard.replace(None);
                        std::future::pending().await
                    }
                }
            };
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                Err(_stopped) = watching => return,
            }
        }
    }

    async fn follow(&self, leader: &Member) -> Result<Infallible, Fatal<TypeConfig>> {
        let (raft, timing) = (&self.shared.raft, &self.shared.timing);
        let turn = timing.heartbeat / TURNS_PER_HEARTBEAT;
        let mut is_gone = false;
        loop {
            let Some((vote, silence)) = self.silence_of(leader.id).await? else {
                return std::future::pending().await;
            };
            self.shared
                .heard
                .replace(Instant::now().checked_sub(silence));
            match Step::after(silence, timing) {
                Step::Wait(time) => {
                    is_gone = false;
                    sleep(time).await;
                }
                Step::Dial if is_gone => {
                    raft.trigger().elect(true).await?;
                    sleep(timing.heartbeat).await;
                }
                Step::Dial if is_refused(&leader.endpoint, timing.election).await => {
                    is_gone = true;
                    info!(leader = %self.name(leader.id), "the leader's process has ended");
                    // openraft's only way to end a lease early: a transfer, here to a member that will not take it.
                    let nowhere = TransferLeaderRequest::new(vote, leader.id.0, None);
                    let _not_the_target = raft.handle_transfer_leader(nowhere).await?;
                    // In the first turn, the others see the refusal too.
                    sleep(turn * (1 + self.candidates_before(leader.id))).await;
                }
                Step::Dial => sleep(turn * 2).await,
            }
        }
    }

    /// The leader's vote, and the time since its last message. `None` if this member follows it no longer.
    async fn silence_of(
        &self,
        leader: MemberId,
    ) -> Result<Option<(Vote, Duration)>, Fatal<TypeConfig>> {
        let read = move |state: &RaftState<TypeConfig>| {
            let (vote, heard) = (*state.vote_ref(), state.vote_last_modified()?);
            let follows = vote.is_committed() && vote.leader_id().node_id == leader.0;
            follows.then(|| (vote, heard.elapsed()))
        };
        self.shared.raft.with_raft_state(read).await
    }

    /// The highest id stands first. Within a term its vote outranks the others, so no later candidate undoes it.
    fn candidates_before(&self, leader: MemberId) -> u32 {
        let metrics = self.shared.raft.server_metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let before = |id: &u64| *id > self.shared.member.0 && *id != leader.0;
        membership.voter_ids().filter(before).map(|_| 1).sum()
    }
}

/// Whether a machine answers at `endpoint` that nothing listens there.
async fn is_refused(endpoint: &str, patience: Duration) -> bool {
    let uri = endpoint.parse::<Uri>().ok();
    let Some(address) = uri.as_ref().and_then(Uri::authority) else {
        return false;
    };
    let dialled = timeout(patience, TcpStream::connect(address.as_str())).await;
    matches!(dialled, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_is_dialled_from_two_missed_heartbeats_until_the_timeout() {
        let ms = Duration::from_millis;
        for (silence, expected) in [
            (0, Step::Wait(ms(200))),
            (120, Step::Wait(ms(80))),
            (200, Step::Dial),
            (1_499, Step::Dial),
            (1_500, Step::Wait(ms(200))),
        ] {
            let step = Step::after(ms(silence), &Timing::default());
            assert_eq!(step, expected, "{silence} ms");
        }
    }
}
