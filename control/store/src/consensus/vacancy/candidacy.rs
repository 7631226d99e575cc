//! Stands for election before the lease of a lost leader has ended.
//!
//! openraft starts no pre-vote during a lease. It can end a lease early, but never renews it in that term, so one
//! wrong verdict would leave the leader unprotected for good. This module therefore asks for the pre-votes itself, and
//! changes nothing in openraft until it has a quorum.

use std::{collections::BTreeSet, future::pending, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use openraft::{
    BasicNode, RaftNetworkFactory,
    async_runtime::WatchReceiver,
    errors::Fatal,
    network::{RPCOption, v2::RaftNetworkV2},
    raft::{TransferLeaderRequest, VoteRequest, VoteResponse},
};
use tokio::time::sleep;

use super::{Consensus, Silence};
use crate::raft_types::{TypeConfig, Vote};

/// A heartbeat interval has this many turns to stand for election.
const TURNS_PER_HEARTBEAT: u32 = 4;

impl Consensus {
    /// Waits until a quorum would elect this member, and then starts the election if `silence` still lasts.
    pub(super) async fn stand(&self, silence: Silence) -> Result<(), Fatal<TypeConfig>> {
        let (raft, own) = (&self.shared.raft, self.shared.member.0);
        let (metrics, lost) = (raft.server_metrics(), silence.vote.leader_id);
        let stored = metrics.borrow_watched().membership_config.clone();
        let voters = BTreeSet::from_iter(stored.voter_ids());
        let Some(turns) = turns_to_wait(&voters, own, lost.node_id) else {
            return pending().await;
        };
        sleep(self.turn() * turns).await;
        let request = VoteRequest::new(Vote::new(lost.term + 1, own), self.shared.log.last_id());
        let mut asked = FuturesUnordered::new();
        for (id, node) in stored.nodes() {
            if *id != own && voters.contains(id) {
                asked.push(self.win_over(*id, node, &request));
            }
        }
        let mut backers = BTreeSet::from([own]);
        while !is_quorum(&backers, stored.get_joint_config())
            && let Some(backer) = asked.next().await
        {
            backers.insert(backer);
        }
        if self.silence().await? == Some(silence) {
            // Unlike a plain election, a transfer does nothing if this member has voted for another meanwhile.
            let transfer = TransferLeaderRequest::new(silence.vote, own, None);
            let _has_voted = raft.handle_transfer_leader(transfer).await?;
        }
        Ok(())
    }

    /// Asks a voter until it grants its pre-vote. It may give the leader up later than this member has.
    async fn win_over(&self, id: u64, node: &BasicNode, request: &VoteRequest<TypeConfig>) -> u64 {
        let mut voter = self.shared.network.clone().new_client(id, node).await;
        loop {
            let option = RPCOption::new(self.shared.timing.election);
            let response = voter.pre_vote(request.clone(), option).await;
            if response.is_ok_and(|response| response.vote_granted) {
                return id;
            }
            sleep(self.turn()).await;
        }
    }

    fn turn(&self) -> Duration {
        self.shared.timing.heartbeat / TURNS_PER_HEARTBEAT
    }
}

/// Whether a voter with this response would elect the candidate, if no lease protected the leader.
pub(super) fn is_fit(
    request: &VoteRequest<TypeConfig>,
    response: &VoteResponse<TypeConfig>,
) -> bool {
    request.vote > response.vote && request.last_log_id >= response.last_log_id
}

/// In the first turn, the others notice the loss too. The highest id stands next: within a term its vote outranks the
/// others, so no later candidate undoes it. A learner never stands.
fn turns_to_wait(voters: &BTreeSet<u64>, own: u64, leader: u64) -> Option<u32> {
    let turns = voters.range(own..).filter(|id| **id != leader).map(|_| 1);
    voters.contains(&own).then(|| turns.sum())
}

/// During a change of members, there are two sets of voters.
fn is_quorum(backers: &BTreeSet<u64>, sets: &[BTreeSet<u64>]) -> bool {
    let has_majority = |set: &BTreeSet<u64>| set.intersection(backers).count() * 2 > set.len();
    sets.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::LogId;

    #[test]
    fn candidate_needs_a_later_term_and_the_whole_log() {
        // The voter follows member 1 in term 7, and has 20 entries.
        let leader = Vote::new_committed(7, 1);
        let last = |index| Some(LogId::new(leader.leader_id, index));
        let response = VoteResponse::new(leader, last(20), false);
        for (term, index, expected) in
            [(8, 20, true), (8, 21, true), (8, 19, false), (6, 20, false)]
        {
            let request = VoteRequest::new(Vote::new(term, 2), last(index));
            assert_eq!(is_fit(&request, &response), expected, "{term} {index}");
        }
    }

    #[test]
    fn voters_stand_in_turn_from_the_highest_id() {
        let voters = BTreeSet::from([1, 2, 4, 5]);
        for (own, expected) in [(5, Some(1)), (2, Some(2)), (1, Some(3)), (3, None)] {
            assert_eq!(turns_to_wait(&voters, own, 4), expected, "{own}");
        }
    }

    #[test]
    fn quorum_is_a_majority_of_each_set_of_voters() {
        let set = |ids: &[u64]| BTreeSet::from_iter(ids.iter().copied());
        for (backers, sets, expected) in [
            (set(&[2]), vec![set(&[1, 2])], false),
            (set(&[2]), vec![set(&[1, 2, 3])], false),
            (set(&[2, 3]), vec![set(&[1, 2, 3])], true),
            (set(&[2, 3]), vec![set(&[1, 2, 3, 4, 5])], false),
            (set(&[2, 3]), vec![set(&[1, 2, 3]), set(&[1, 2, 4])], false),
            (
                set(&[2, 3, 4]),
                vec![set(&[1, 2, 3]), set(&[1, 2, 4])],
                true,
            ),
        ] {
            assert_eq!(is_quorum(&backers, &sets), expected, "{backers:?} {sets:?}");
        }
    }
}
