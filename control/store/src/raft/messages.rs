//! Those of the consensus' messages whose types in openraft do not match the bytes that members exchange.
//!
//! Members of two releases share a cluster during an upgrade, so these layouts must not change.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use crate::raft_types::{LogId, TypeConfig, Vote};

/// A candidate asks for a vote, or for a pre-vote.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader has made way for the candidate, so that its lease no longer counts.
    pub(crate) is_transfer: bool,
}

impl Candidacy {
    pub(crate) fn of(request: &VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// The request of an ordinary election.
    pub(crate) fn request(&self) -> VoteRequest<TypeConfig> {
        VoteRequest::new(self.vote, self.last_log_id)
    }
}

/// A follower's response to entries or to a heartbeat.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Appended {
    /// It has all entries of the request.
    All,
    /// It has them up to this one. No member sends this, but the later variants' numbers depend on it.
    UpTo(Option<LogId>),
    /// It lacks the entry before them.
    Conflict,
    /// It has voted in a later election.
    HigherVote(Vote),
}

impl Appended {
    pub(crate) fn of(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::All,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// `None` if this cannot be the response to `request`.
    pub(crate) fn result(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<AppendResult<TypeConfig>> {
        let last = request.entries.last().map(|entry| entry.log_id);
        Some(match self {
            Self::All => Ok(last.or(request.prev_log_id)),
            Self::UpTo(log_id) => Ok(log_id),
            Self::Conflict => Err(AppendError::Conflict {
                log_id: request.prev_log_id?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};

    #[test]
    fn messages_have_the_bytes_of_the_last_release() {
        let last_log_id = LogId::new(Vote::new(6, 1).leader_id, 9);
        let transfer = VoteRequest {
            leadership_transfer_from: Some(Vote::new_committed(6, 1)),
            ..VoteRequest::new(Vote::new(7, 2), Some(last_log_id))
        };
        let bytes = [7, 2, 0, 1, 6, 1, 9, 1];
        assert_eq!(*encode(&Candidacy::of(&transfer)), bytes);
        assert_eq!(
            decode::<Candidacy>(&bytes).unwrap(),
            Candidacy::of(&transfer)
        );

        for (response, bytes) in [
            (Appended::All, &[0][..]),
            (Appended::Conflict, &[2]),
            (
                Appended::HigherVote(Vote::new_committed(7, 2)),
                &[3, 7, 2, 1],
            ),
        ] {
            assert_eq!(encode(&response), bytes);
            assert_eq!(decode::<Appended>(bytes).unwrap(), response);
        }
    }
}
