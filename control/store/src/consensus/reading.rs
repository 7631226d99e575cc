//! Finds the index that a linearizable read must wait for (Ongaro's dissertation, §6.4). No clock is trusted.
//!
//! The leader's commit index covers every acknowledged write, unless a later leader was elected before the read
//! began. That election took a majority's votes. So it is ruled out once a majority has been seen, after the read
//! began, with no vote for a later leader. The leader is one of them, and a follower that asks is another. With three
//! voters, a read thus costs one round trip on any member, where openraft's heartbeats cost up to three.

use std::{
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use openraft::{
    RaftState, ReadPolicy, ServerState,
    errors::{LinearizableReadError, RaftError},
};
use tokio::time::{Instant, sleep};

use super::{Consensus, Failure, forwarded, not_leader, remaining};
use crate::{
    CommitError, Member, MemberId,
    raft::wire::{Allegiance, LogIndex, NotLeader},
    raft_types::TypeConfig,
};

/// If the chosen voters take longer, all are asked.
const ASK_ALL_AFTER: Duration = Duration::from_millis(10);

/// A member, and its allegiance at some time after the read began.
pub(crate) type Witness = (MemberId, Allegiance);

/// What a member that takes itself for the leader would answer.
#[derive(Debug)]
pub(super) struct Claim {
    term: u64,
    leader: MemberId,
    index: LogIndex,
    voters: Vec<MemberId>,
}

impl Consensus {
    /// Whether this member leads, and has talked to no other since it started. Nobody else can then have
    /// acknowledged or shown a write, so its own state is current.
    pub(crate) fn is_alone(&self) -> bool {
        self.shared.leadership.borrow().is_leader && !self.shared.network.has_peers()
    }

    /// The log records a vote before anybody hears of it, so this never lags behind what the others know.
    pub(crate) fn allegiance(&self) -> Allegiance {
        let candidate = self.shared.log.vote().map(|vote| vote.leader_id);
        candidate.map(|candidate| (candidate.term, MemberId(candidate.node_id)))
    }

    /// Waits until this member has applied everything that was acknowledged before the call.
    pub(crate) async fn wait_read_index(&self) -> Result<(), CommitError> {
        let deadline = self.deadline();
        self.with_leader(deadline, |leader| self.read_index_of(leader, deadline))
            .await
    }

    async fn read_index_of(&self, leader: Member, deadline: Instant) -> Result<(), Failure> {
        let index = if leader.id == self.shared.member {
            let index = self.read_index_as_leader(None).await;
            let deposed = |_| Failure::Again("this member no longer leads".to_owned());
            index.map_err(Failure::Again)?.map_err(deposed)?
        } else {
            let peer = self.shared.network.peer(leader.id, &leader.endpoint);
            forwarded(
                peer.read_index(self.allegiance(), remaining(deadline))
                    .await,
            )?
        };
        self.wait_applied(index).await;
        Ok(())
    }

    /// The index that must be applied before a read that has begun, confirmed by a quorum. Returns `Err` if there
    /// is no quorum, or if this member has stopped.
    pub(crate) async fn read_index_as_leader(
        &self,
        witness: Option<Witness>,
    ) -> Result<Result<LogIndex, NotLeader>, String> {
        let Some(claim) = self.claim().await? else {
            return self.read_index_by_heartbeats().await;
        };
        let turn = self.shared.witness_turn.load(Ordering::Relaxed);
        let pass_turn = || {
            self.shared
                .witness_turn
                .store(turn.wrapping_add(1), Ordering::Relaxed)
        };
        let ask = async |id: MemberId| {
            let allegiance = self.shared.network.allegiance_of(id).await;
            claim.is_backed_by(allegiance)
        };
        let responses = join_all(claim.needed(witness, turn).into_iter().map(ask));
        let late = async {
            sleep(ASK_ALL_AFTER).await;
            pass_turn();
            self.read_index_by_heartbeats().await
        };
        tokio::select! {
            biased;
            responses = responses => if !responses.contains(&false) {
                return Ok(Ok(claim.index));
            },
            outcome = late => return outcome,
        }
        pass_turn();
        self.read_index_by_heartbeats().await
    }

    /// The last claim holds while the log ends at its index and has no newer vote. Nothing more can then be committed,
    /// and the voters are the same. Otherwise openraft's task must be asked.
    async fn claim(&self) -> Result<Option<Arc<Claim>>, String> {
        let last = || {
            self.shared
                .last_claim
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let holds = |claim: &Arc<Claim>| {
            self.shared.log.last_index() == Some(claim.index)
                && claim.is_backed_by(self.allegiance())
        };
        let known = last().clone();
        if known.as_ref().is_some_and(holds) {
            return Ok(known);
        }
        let own = self.shared.member;
        let claim = self.read_state(move |state| Claim::of(state, own));
        let claim = claim.await.map_err(|e| e.to_string())?.map(Arc::new);
        last().clone_from(&claim);
        Ok(claim)
    }

    /// openraft's way. It also serves a new leader, and a change of voters.
    async fn read_index_by_heartbeats(&self) -> Result<Result<LogIndex, NotLeader>, String> {
        match self.raft().get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(Ok(linearizer.read_log_id().log_id().index)),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Ok(Err(not_leader(to)))
            }
            Err(e) => Err(e.to_string()),
        }
    }
}

impl Claim {
    /// `None` unless `own` leads one set of voters, and has committed an entry of its term. Before that commit, its
    /// index may lack what an earlier leader acknowledged.
    fn of(state: &RaftState<TypeConfig>, own: MemberId) -> Option<Self> {
        let vote = state.vote_ref();
        let committed = state.cluster_committed().max(state.local_committed())?;
        let membership = state.membership_state.effective().membership();
        let [voters] = membership.get_joint_config().as_slice() else {
            return None;
        };
        let leads = state.server_state == ServerState::Leader
            && vote.is_committed()
            && vote.leader_id.node_id == own.0;
        (leads && committed.leader_id == vote.leader_id).then(|| Self {
            term: vote.leader_id.term,
            leader: own,
            index: committed.index,
            voters: voters.iter().copied().map(MemberId).collect(),
        })
    }

    fn is_backed_by(&self, allegiance: Allegiance) -> bool {
        allegiance == Some((self.term, self.leader))
    }

    /// The voters that complete a majority if all of them back this claim. Each `turn` chooses others.
    fn needed(&self, witness: Option<Witness>, turn: usize) -> Vec<MemberId> {
        let witness = witness.filter(|(_, allegiance)| self.is_backed_by(*allegiance));
        let backs = |id: MemberId| id == self.leader || witness.is_some_and(|(of, _)| of == id);
        let mut others = self.voters.clone();
        others.retain(|id| !backs(*id));
        let backers = self.voters.len() - others.len();
        let first = turn % others.len().max(1);
        others.rotate_left(first);
        others.truncate((self.voters.len() / 2 + 1).saturating_sub(backers));
        others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_of_this_leader_and_term_count() {
        let witness = |id, term, leader| Some((MemberId(id), Some((term, MemberId(leader)))));
        // Member 1 claims term 7. The voters, the witness, the turn, and who must be asked.
        let cases: [(&[u64], _, _, &[u64]); 15] = [
            (&[1], None, 0, &[]),
            (&[1, 2], None, 1, &[2]),
            (&[1, 2, 3], None, 0, &[2]),
            (&[1, 2, 3], None, 1, &[3]),
            (&[1, 2, 3], witness(2, 7, 1), 0, &[]),
            (&[1, 2, 3], witness(2, 8, 3), 1, &[3]),
            (&[1, 2, 3], witness(2, 8, 1), 1, &[3]),
            (&[1, 2, 3], witness(2, 7, 3), 1, &[3]),
            (&[1, 2, 3], Some((MemberId(2), None)), 0, &[2]),
            // A learner, and the leader twice.
            (&[1, 2, 3], witness(4, 7, 1), 0, &[2]),
            (&[1, 2, 3], witness(1, 7, 1), 0, &[2]),
            // A leader that is removing itself.
            (&[2, 3, 4], witness(2, 7, 1), 0, &[3]),
            (&[1, 2, 3, 4], witness(2, 7, 1), 0, &[3]),
            (&[1, 2, 3, 4, 5], None, 3, &[5, 2]),
            (&[1, 2, 3, 4, 5], witness(2, 7, 1), 0, &[3]),
        ];
        for (voters, witness, turn, expected) in cases {
            let claim = Claim {
                term: 7,
                leader: MemberId(1),
                index: 9,
                voters: voters.iter().copied().map(MemberId).collect(),
            };
            let asked = Vec::from_iter(claim.needed(witness, turn).iter().map(|id| id.0));
            assert_eq!(asked, expected, "{voters:?} {witness:?} {turn}");
        }
    }
}
