//! What members say to each other beside the consensus' own messages.

use serde::{Deserialize, Serialize};

use crate::{Member, MemberId};

/// The index of a log entry.
pub(crate) type LogIndex = u64;

/// The term and the candidate of a member's latest vote. Following a leader counts as a vote for it.
pub(crate) type Allegiance = Option<(u64, MemberId)>;

/// The asked member is not the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NotLeader {
    /// The leader, as far as that member knows.
    pub(crate) leader: Option<Member>,
}

/// A member asks to be added, or first whether it may be.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AddMember {
    /// Its identity.
    pub(crate) id: MemberId,
    /// How its peers reach it.
    pub(crate) endpoint: String,
    /// Whether its disk is empty and it has no permission to take part yet.
    pub(crate) pristine: bool,
    /// Only asks for permission. A voter whose disk is empty has lost its votes and entries, and must not return
    /// under the same id. So a member with an empty disk needs permission before it takes part, even to receive
    /// entries.
    pub(crate) only_ask: bool,
}

/// Why the membership was not changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum NotChanged {
    /// Another member must be asked.
    NotLeader(NotLeader),
    /// It is no use asking again.
    Refused(String),
    /// Asking again may help.
    Busy(String),
}
