//! Starts an election as soon as the leader's process or its machine is gone.
//!
//! Silence proves little, because a busy machine or a slow disk causes it too. That is why the election timeout is
//! long. But a kernel accepts connections for a process however busy that is. So a follower that misses heartbeats
//! [dials](dials) the leader. If it is refused, or gets no response to many dials, it gives the leader up: it
//! [stands for election](candidacy), and no longer protects that leader from other candidates. The leader's next
//! message undoes this, so a link that was bad leaves no trace.
//!
//! An election needs a quorum that has given the leader up, or whose leases have ended. No read or write relies on a
//! lease, so a wrong verdict can only cost an election.

mod candidacy;
mod dials;

use std::{
    convert::Infallible,
    future::pending,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures::future::OptionFuture;
use openraft::{Instant as _, RaftState, alias::InstantOf, errors::Fatal, raft::VoteResponse};
use tokio::time::{Instant, sleep};
use tracing::info;

use self::dials::Dials;
use super::Consensus;
use crate::{
    Member, Timing,
    raft::messages::Candidacy,
    raft_types::{TypeConfig, Vote},
};

/// The heartbeat intervals of silence after which the leader is dialled.
const SUSPECT_HEARTBEATS: u32 = 2;
/// The election timeouts of silence after which openraft's own timer takes over.
const TIMER_ELECTIONS: u32 = 3;

/// When this member last heard from the leader that it follows. The observer takes it when the leader changes.
#[derive(Debug, Default)]
pub(super) struct Heard(Mutex<Option<Instant>>);

impl Heard {
    pub(super) fn replace(&self, time: Option<Instant>) -> Option<Instant> {
        let mut heard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut heard, time)
    }
}

/// One silence of one leader. That leader's next message ends it, and so does a vote for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Silence {
    vote: Vote,
    since: InstantOf<TypeConfig>,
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
                        pending().await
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

    /// Tells a candidate whether it would get this member's vote.
    pub(crate) async fn pre_vote(
        &self,
        candidacy: Candidacy,
    ) -> Result<VoteResponse<TypeConfig>, String> {
        let request = candidacy.request();
        let response = self.shared.raft.pre_vote(request.clone()).await;
        let mut response = response.map_err(|e| e.to_string())?;
        response.vote_granted |=
            candidacy::is_fit(&request, &response) && self.has_given_up().await;
        Ok(response)
    }

    /// Answers a candidate's request for this member's vote.
    pub(crate) async fn vote(
        &self,
        candidacy: Candidacy,
    ) -> Result<VoteResponse<TypeConfig>, String> {
        let mut request = candidacy.request();
        if candidacy.is_transfer || self.has_given_up().await {
            // If the request names this member's own vote, openraft skips its check of the lease, and no other check.
            let own = self.read_state(|state| *state.vote_ref()).await;
            request.leadership_transfer_from = Some(own.map_err(|e| e.to_string())?);
        }
        let response = self.shared.raft.vote(request).await;
        response.map_err(|e| e.to_string())
    }

    async fn has_given_up(&self) -> bool {
        let given_up = *self.shared.given_up.borrow();
        given_up.is_some() && self.silence().await.is_ok_and(|now| now == given_up)
    }

    async fn follow(&self, leader: &Member) -> Result<Infallible, Fatal<TypeConfig>> {
        let is_leaders = |silence: &Silence| silence.vote.leader_id.node_id == leader.id.0;
        while let Some(silence) = self.silence().await?.filter(is_leaders) {
            let length = silence.since.elapsed();
            let heard = Instant::now().checked_sub(length);
            self.shared.heard.replace(heard);
            match Step::after(length, &self.shared.timing) {
                Step::Wait(time) => sleep(time).await,
                Step::Dial => self.examine(leader, silence).await?,
            }
        }
        pending().await
    }

    /// Dials the leader while `silence` lasts, and stands for election while the leader seems gone.
    async fn examine(&self, leader: &Member, silence: Silence) -> Result<(), Fatal<TypeConfig>> {
        let timing = &self.shared.timing;
        let mut dials = Dials::new(&leader.endpoint, timing);
        let mut candidacy = None;
        while self.silence().await? == Some(silence)
            && Step::after(silence.since.elapsed(), timing) == Step::Dial
        {
            let loss = dials.loss();
            self.shared.given_up.send_replace(loss.map(|_| silence));
            match loss {
                Some(loss) if candidacy.is_none() => {
                    info!(leader = %self.name(leader.id), "{loss}");
                    candidacy = Some(Box::pin(self.stand(silence)));
                }
                Some(_) => {}
                None => candidacy = None,
            }
            tokio::select! {
                biased;
                () = dials.advance() => {}
                Some(stood) = OptionFuture::from(candidacy.as_mut()) => return stood,
            }
        }
        Ok(())
    }

    /// `None` during an election.
    async fn silence(&self) -> Result<Option<Silence>, Fatal<TypeConfig>> {
        let read = |state: &RaftState<TypeConfig>| {
            let (vote, since) = (*state.vote_ref(), state.vote_last_modified()?);
            vote.is_committed().then_some(Silence { vote, since })
        };
        self.read_state(read).await
    }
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
