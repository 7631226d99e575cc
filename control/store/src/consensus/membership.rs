use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    BasicNode, ChangeMembers, RaftMetrics,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::info;

use super::{Consensus, Failure, RETRY_AFTER, not_leader, remaining};
use crate::{
    CommitError, JoinError, Member, MemberId,
    raft::wire::{AddMember, NotChanged, NotLeader},
    raft_types::TypeConfig,
};

/// How long a new member may take to copy the state before it must ask again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

impl Consensus {
    /// The members, as of the last change this member has seen.
    pub(crate) fn members(&self) -> Vec<Member> {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        membership
            .nodes()
            .map(|(id, node)| Member {
                id: MemberId(*id),
                endpoint: node.addr.clone(),
                voter: voters.contains(id),
            })
            .collect()
    }

    /// Asks the cluster at `endpoint` to add this member: first as a learner that copies the state, then as a voter.
    pub(crate) async fn join(&self, endpoint: &str) -> Result<(), JoinError> {
        let newcomer = !self.takes_part();
        let mut request = AddMember {
            id: self.shared.member,
            endpoint: self.shared.endpoint.clone(),
            pristine: newcomer,
            only_ask: newcomer,
        };
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let mut ask = endpoint.to_owned();
        let mut reason = String::new();
        while Instant::now() < deadline {
            match self.ask_to_add(&ask, &request, deadline).await {
                Ok(Ok(())) if request.only_ask => {
                    self.take_part();
                    // From here on, this member keeps its votes and entries. An attempt whose reply is lost may make
                    // it a voter, and the next attempt must not look like a voter that lost its disk.
                    request.pristine = false;
                    request.only_ask = false;
                    continue;
                }
                Ok(Ok(())) => return Ok(()),
                Ok(Err(NotChanged::Refused(reason))) => return Err(self.refused(reason)),
                Ok(Err(NotChanged::Busy(why))) => reason = why,
                Ok(Err(NotChanged::NotLeader(NotLeader {
                    leader: Some(leader),
                }))) => {
                    reason = format!("member {} leads", leader.id);
                    // Others may learn that this member was elected before it does.
                    ask = match leader.id == self.shared.member {
                        true => endpoint.to_owned(),
                        false => leader.endpoint,
                    };
                }
                Ok(Err(NotChanged::NotLeader(NotLeader { leader: None }))) => {
                    "an election is under way".clone_into(&mut reason);
                    endpoint.clone_into(&mut ask);
                }
                Err(status) if status.code() == tonic::Code::InvalidArgument => {
                    return Err(JoinError::Endpoint {
                        endpoint: ask,
                        reason: status.message().to_owned(),
                    });
                }
                Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                    return Err(self.refused(status.message().to_owned()));
                }
                Err(status) => {
                    status.message().clone_into(&mut reason);
                    endpoint.clone_into(&mut ask);
                }
            }
            sleep(RETRY_AFTER).await;
        }
        Err(JoinError::Unavailable(reason))
    }

    /// Asks the member at `endpoint`. If this member was elected before it learned that it had joined, it asks no
    /// other member.
    async fn ask_to_add(
        &self,
        endpoint: &str,
        request: &AddMember,
        deadline: Instant,
    ) -> Result<Result<(), NotChanged>, tonic::Status> {
        if self.shared.leadership.borrow().is_leader {
            let added = self.add_member_as_leader(request.clone());
            let late = |_| tonic::Status::deadline_exceeded("no quorum answered in time");
            return timeout_at(deadline, added).await.map_err(late);
        }
        let peer = self.shared.network.anyone(endpoint);
        peer.add_member(request, remaining(deadline)).await
    }

    /// Adds a member, if this one leads. Repeating the request changes nothing, except that it completes an
    /// interrupted change.
    pub(crate) async fn add_member_as_leader(&self, new: AddMember) -> Result<(), NotChanged> {
        let _alone = self.shared.changing.lock().await;
        // Only a leader with a quorum knows every voter. Any member can refuse a request, though.
        let leads = self.read_index_as_leader().await;
        let known = self.members().into_iter().find(|m| m.id == new.id);
        let votes = known.as_ref().is_some_and(|known| known.voter);
        if votes && new.pristine {
            return Err(NotChanged::Refused(format!(
                "member {} votes already and its disk is empty: it must join under a new id",
                new.id
            )));
        }
        let moved = known
            .as_ref()
            .is_some_and(|known| known.endpoint != new.endpoint);
        if votes && !moved && self.is_settled() {
            return Ok(());
        }
        leads
            .map_err(NotChanged::Busy)?
            .map_err(NotChanged::NotLeader)?;
        let id = new.id.0;
        if new.only_ask {
            // A learner may lose its data, because it has promised nothing. But openraft assumes that it has the
            // data, so openraft must forget it first.
            return match known {
                Some(_) => {
                    let gone = BTreeSet::from([id]);
                    self.change(ChangeMembers::RemoveNodes(gone)).await
                }
                None => Ok(()),
            };
        }
        self.shared.network.locate(new.id, &new.endpoint);
        let node = BasicNode::new(&new.endpoint);
        if moved {
            info!(member = id, endpoint = new.endpoint, "a member has moved");
            let moved = ChangeMembers::SetNodes(BTreeMap::from([(id, node.clone())]));
            self.change(moved).await?;
        }
        if !votes {
            info!(member = id, endpoint = new.endpoint, "adding a member");
            self.add_learner(id, node).await?;
        }
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id])))
            .await
    }

    /// Adds a learner, and waits until the entry that added it is on its disk. So no voter ever has an empty disk,
    /// and a quorum never needs a member that the leader cannot reach. openraft's own wait only bounds the lag, and
    /// in a short log an empty learner is within that bound.
    async fn add_learner(&self, id: u64, node: BasicNode) -> Result<(), NotChanged> {
        let raft = &self.shared.raft;
        let added = raft.add_learner(id, node, false).await;
        let added = Some(added.map_err(not_changed)?.log_id);
        let holds_it = |metrics: &RaftMetrics<TypeConfig>| match &metrics.replication {
            Some(matched) => matched.get(&id).is_some_and(|matched| *matched >= added),
            // Another member leads, and the next step reports that.
            None => true,
        };
        let progress = raft.wait(None);
        let caught_up = progress.metrics(holds_it, "a learner catches up");
        timeout(CATCH_UP_TIMEOUT, caught_up)
            .await
            .map_err(|_| NotChanged::Busy("it did not catch up in time".to_owned()))?
            .map_err(|e| NotChanged::Busy(e.to_string()))?;
        Ok(())
    }

    /// Whether the membership that this member sees is committed, and is not a joint one.
    fn is_settled(&self) -> bool {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        let seen = &metrics.membership_config;
        seen.log_id() == metrics.committed_membership_config.log_id()
            && seen.membership().get_joint_config().len() == 1
    }

    /// Removes a member permanently. Its id must never be used again.
    pub(crate) async fn remove_member(&self, id: MemberId) -> Result<(), CommitError> {
        let deadline = self.deadline();
        self.with_leader(deadline, |leader| async move {
            let removed = if leader.id == self.shared.member {
                self.remove_member_as_leader(id).await
            } else {
                let peer = self.shared.network.peer(leader.id, &leader.endpoint);
                let removed = peer.remove_member(id, remaining(deadline)).await;
                removed.map_err(|status| Failure::Again(status.message().to_owned()))?
            };
            removed.map_err(|e| match e {
                NotChanged::Busy(reason) | NotChanged::Refused(reason) => Failure::Again(reason),
                NotChanged::NotLeader(_) => Failure::Again("the leader has changed".to_owned()),
            })
        })
        .await
    }

    /// Removes a member, if this one leads. Removing an unknown member succeeds.
    pub(crate) async fn remove_member_as_leader(&self, id: MemberId) -> Result<(), NotChanged> {
        let _alone = self.shared.changing.lock().await;
        if !self.shared.leadership.borrow().is_leader {
            return Err(NotChanged::NotLeader(self.not_leader()));
        }
        let known = self.members().into_iter().find(|m| m.id == id);
        let gone = BTreeSet::from([id.0]);
        match known {
            None => Ok(()),
            Some(Member { voter: false, .. }) => {
                self.change(ChangeMembers::RemoveNodes(gone)).await
            }
            Some(_) => {
                info!(member = %id, "removing a member");
                let removed = ChangeMembers::RemoveVoters(gone);
                let removed = self.shared.raft.change_membership(removed, false).await;
                removed.map(|_| ()).map_err(not_changed)
            }
        }
    }

    fn not_leader(&self) -> NotLeader {
        let leader = self.shared.leadership.borrow().leader.clone();
        NotLeader { leader }
    }

    async fn change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), NotChanged> {
        let changed = self.shared.raft.change_membership(change, true).await;
        changed.map(|_| ()).map_err(not_changed)
    }

    fn refused(&self, reason: String) -> JoinError {
        JoinError::Refused {
            member: self.shared.member,
            reason,
        }
    }
}

fn not_changed(e: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> NotChanged {
    match e {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
        ) => NotChanged::NotLeader(not_leader(to)),
        e => NotChanged::Busy(e.to_string()),
    }
}
