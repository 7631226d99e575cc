//! Takes a member out of the cluster, unless that would lose the quorum.

use std::collections::BTreeSet;

use openraft::ChangeMembers;
use tracing::info;

use super::{Consensus, Failure, remaining};
use crate::{
    ChangeError, MemberId, NamedMember, Reply,
    raft::wire::{NotChanged, NotLeader},
};

impl Consensus {
    /// Removes a member permanently, through the leader.
    pub(crate) async fn remove_member(&self, id: MemberId) -> Result<(), ChangeError> {
        let deadline = self.deadline();
        let removed = self.with_leader(deadline, |leader| async move {
            let removed = if leader.id == self.shared.member {
                self.remove_member_as_leader(id).await
            } else {
                let peer = self.shared.network.peer(leader.id, &leader.endpoint);
                let removed = peer.remove_member(id, remaining(deadline)).await;
                removed.map_err(|status| Failure::Again(status.message().to_owned()))?
            };
            match removed {
                Ok(()) => Ok(Ok(())),
                Err(NotChanged::Refused(reason)) => Ok(Err(ChangeError::Refused(reason))),
                Err(NotChanged::Busy(reason)) => Err(Failure::Again(reason)),
                Err(NotChanged::NotLeader(_)) => {
                    Err(Failure::Again("the leader has changed".to_owned()))
                }
            }
        });
        removed
            .await
            .map_err(|e| ChangeError::Unavailable(e.to_string()))?
    }

    /// Removes a member, if this one leads. Removing an unknown member succeeds.
    pub(crate) async fn remove_member_as_leader(&self, id: MemberId) -> Result<(), NotChanged> {
        let _alone = self.shared.changing.lock().await;
        if !self.shared.leadership.borrow().is_leader {
            return Err(self.redirection());
        }
        let Some(member) = self.members().into_iter().find(|member| member.id == id) else {
            return Ok(());
        };
        check_quorum(&self.survey().await, id).map_err(NotChanged::Refused)?;
        if id == self.shared.member {
            let handed = self.hand_over(None).await;
            handed.map_err(|e| NotChanged::Busy(e.to_string()))?;
            return Err(self.redirection());
        }
        info!(member = %self.name(id), "removing a member");
        let gone = BTreeSet::from([id.0]);
        self.change(match member.voter {
            true => ChangeMembers::RemoveVoters(gone),
            false => ChangeMembers::RemoveNodes(gone),
        })
        .await
    }

    fn redirection(&self) -> NotChanged {
        let leader = self.shared.leadership.borrow().leader.clone();
        NotChanged::NotLeader(NotLeader { leader })
    }
}

/// The change needs a majority of the present voters, and of those that stay.
fn check_quorum(survey: &[(NamedMember, Reply)], gone: MemberId) -> Result<(), String> {
    let present: Vec<_> = survey
        .iter()
        .filter(|(named, _)| named.member.voter)
        .collect();
    let mut staying = present.clone();
    staying.retain(|(named, _)| named.member.id != gone);
    if staying.is_empty() {
        return Err("it is the only voter".to_owned());
    }
    for (voters, problem) in [
        (present, "there is no quorum"),
        (staying, "the quorum would be lost"),
    ] {
        let silent = voters.iter().filter(|(_, reply)| *reply == Reply::Silent);
        let silent: Vec<_> = silent.map(|(named, _)| named.name.as_str()).collect();
        if 2 * silent.len() >= voters.len() {
            return Err(format!(
                "{problem}: of {} voters, {} must answer; silent: {}",
                voters.len(),
                voters.len() / 2 + 1,
                silent.join(", ")
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Description, Member};

    #[test]
    fn removal_must_keep_a_majority_that_answers() {
        // One letter for each member: `v` votes, `d` votes and is dead, `l` is a dead learner.
        for (members, gone, refusal) in [
            ("vvv", 0, None),
            ("vvd", 2, None),
            ("vv", 1, None),
            ("vl", 1, None),
            ("vvvdd", 4, None),
            ("vvvvd", 0, None),
            (
                "vvd",
                1,
                Some("the quorum would be lost: of 2 voters, 2 must answer; silent: m2"),
            ),
            (
                "vvvdd",
                0,
                Some("the quorum would be lost: of 4 voters, 3 must answer; silent: m3, m4"),
            ),
            (
                "vd",
                1,
                Some("there is no quorum: of 2 voters, 2 must answer; silent: m1"),
            ),
            ("vl", 0, Some("it is the only voter")),
        ] {
            let survey = members.chars().zip(0..).map(|(letter, id)| {
                let member = Member {
                    id: MemberId(id),
                    endpoint: String::new(),
                    voter: letter != 'l',
                };
                let reply = if letter == 'v' {
                    Reply::Described(Description::default())
                } else {
                    Reply::Silent
                };
                let name = format!("m{id}");
                (NamedMember { name, member }, reply)
            });
            let checked = check_quorum(&Vec::from_iter(survey), MemberId(gone));
            assert_eq!(
                checked.err().as_deref(),
                refusal,
                "{members} without {gone}"
            );
        }
    }
}
