//! Asks the cluster to admit this member.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::{Consensus, RETRY_AFTER, remaining};
use crate::{
    JoinError, MemberId,
    raft::wire::{AddMember, NotChanged, NotLeader},
};

/// How long a new member may take to copy the state before it must ask again.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Why one request did not succeed.
enum NotAdded {
    /// The cluster refuses this member.
    Refused(String),
    /// This endpoint will never help, but another may.
    Unfit(JoinError),
    /// The next request may succeed.
    Again(String),
}

impl Consensus {
    /// Asks the cluster to add this member: first as a learner that copies the state, then as a voter, in place of
    /// `replaces`. It asks the members at `endpoints` in turn, and those that it knows itself.
    pub(crate) async fn join(
        &self,
        endpoints: &[String],
        replaces: Option<MemberId>,
    ) -> Result<(), JoinError> {
        let mut request = self.request(!self.takes_part());
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let mut endpoints = [endpoints, &self.other_endpoints()].concat();
        let mut failure = JoinError::Unavailable("no other member is known".to_owned());
        while !endpoints.is_empty() && Instant::now() < deadline {
            match self.ask(&endpoints[0], &request, replaces, deadline).await {
                Ok(()) if request.only_ask => {
                    self.take_part();
                    // From here on, this member keeps its votes and entries. An attempt whose reply is lost may make
                    // it a voter, and the next attempt must not look like a voter that lost its disk.
                    request = self.request(false);
                }
                Ok(()) => return Ok(()),
                Err(NotAdded::Refused(reason)) => return Err(self.refused(reason)),
                Err(NotAdded::Unfit(error)) => {
                    failure = error;
                    endpoints.remove(0);
                }
                Err(NotAdded::Again(reason)) => {
                    failure = JoinError::Unavailable(reason);
                    endpoints.rotate_left(1);
                    sleep(RETRY_AFTER).await;
                }
            }
        }
        Err(failure)
    }

    /// Tells the cluster this voter's endpoint: at once, and again whenever it is cut off. It may have moved, or have
    /// been removed. Returns only if the cluster refuses it.
    pub(super) async fn announce(&self) -> JoinError {
        let (request, mut cut_off) = (self.request(false), self.cut_off());
        let mut turn = 0;
        loop {
            let others = self.other_endpoints();
            if others.is_empty() {
                // The only member answers itself, once it leads.
                drop(self.leadership().wait_for(|now| now.is_leader).await);
            }
            let endpoint = others.get(turn % others.len().max(1));
            let endpoint = endpoint.unwrap_or(&self.shared.endpoint);
            let deadline = Instant::now() + CATCH_UP_TIMEOUT;
            match self.ask(endpoint, &request, None, deadline).await {
                // The sender lives as long as `self`.
                Ok(()) => drop(cut_off.wait_for(|is_cut_off| *is_cut_off).await),
                Err(NotAdded::Refused(reason)) => return self.refused(reason),
                Err(NotAdded::Unfit(_) | NotAdded::Again(_)) => {}
            }
            turn += 1;
            sleep(self.shared.timing.election).await;
        }
    }

    /// Asks the member at `endpoint`, and then the leader that it names.
    async fn ask(
        &self,
        endpoint: &str,
        request: &AddMember,
        replaces: Option<MemberId>,
        deadline: Instant,
    ) -> Result<(), NotAdded> {
        let mut response = self.send(endpoint, request, replaces, deadline).await;
        if let Ok(Err(NotChanged::NotLeader(NotLeader { leader: Some(leader) }))) = &response
            // Others may learn that this member was elected before it does.
            && leader.id != self.shared.member
        {
            let leader = leader.endpoint.clone();
            response = self.send(&leader, request, replaces, deadline).await;
        }
        let status = match response {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(NotChanged::Refused(reason))) => return Err(NotAdded::Refused(reason)),
            Ok(Err(NotChanged::Busy(reason))) => return Err(NotAdded::Again(reason)),
            Ok(Err(NotChanged::NotLeader(_))) => {
                return Err(NotAdded::Again("an election is under way".to_owned()));
            }
            Err(status) => status,
        };
        let reason = status.message().to_owned();
        Err(match status.code() {
            Code::InvalidArgument => NotAdded::Unfit(JoinError::Endpoint {
                endpoint: endpoint.to_owned(),
                reason,
            }),
            Code::FailedPrecondition => NotAdded::Unfit(self.refused(reason)),
            _ => NotAdded::Again(reason),
        })
    }

    /// Sends one request. If this member leads, it answers itself, even before it has learned that it has joined.
    async fn send(
        &self,
        endpoint: &str,
        request: &AddMember,
        replaces: Option<MemberId>,
        deadline: Instant,
    ) -> Result<Result<(), NotChanged>, Status> {
        if self.shared.leadership.borrow().is_leader {
            let added = self.add_member_as_leader(request.clone(), replaces);
            let late = |_| Status::deadline_exceeded("no quorum answered in time");
            return timeout_at(deadline, added).await.map_err(late);
        }
        let peer = self.shared.network.anyone(endpoint);
        peer.add_member(request, replaces, remaining(deadline))
            .await
    }

    fn request(&self, is_newcomer: bool) -> AddMember {
        AddMember {
            id: self.shared.member,
            endpoint: self.shared.endpoint.clone(),
            pristine: is_newcomer,
            only_ask: is_newcomer,
        }
    }

    fn other_endpoints(&self) -> Vec<String> {
        let members = self.members().into_iter();
        let others = members.filter(|member| member.id != self.shared.member);
        others.map(|member| member.endpoint).collect()
    }

    fn refused(&self, reason: String) -> JoinError {
        JoinError::Refused {
            member: self.shared.member,
            reason,
        }
    }
}
