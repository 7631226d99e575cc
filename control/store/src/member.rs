use std::fmt;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// A member's permanent identity. A member that lost its data needs a new id, because the new disk lacks the votes
/// and entries that the old id acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its identity.
    pub id: MemberId,
    /// How its peers reach it, `https://IP:6445`.
    pub endpoint: String,
    /// Whether it counts towards the quorum; a learner is still catching up.
    pub voter: bool,
}

/// A member and its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedMember {
    /// The name that it has recorded, or else its id.
    pub name: String,
    /// The member.
    pub member: Member,
}

impl NamedMember {
    /// The one member that has this name or id.
    ///
    /// # Errors
    /// None has it, or several do.
    pub fn find<'a>(members: &'a [Self], name: &str) -> Result<&'a Self, ChangeError> {
        let is_meant = |named: &&Self| named.name == name || named.member.id.to_string() == name;
        match members.iter().filter(is_meant).collect::<Vec<_>>()[..] {
            [only] => Ok(only),
            [] => {
                let names: Vec<_> = members.iter().map(|named| named.name.as_str()).collect();
                Err(ChangeError::Refused(format!(
                    "no member is named {name:?}; the members are {}",
                    names.join(", ")
                )))
            }
            _ => Err(ChangeError::Refused(format!(
                "several members are named {name:?}: give the id instead"
            ))),
        }
    }
}

/// A member's reply to the question of how it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// None came in time.
    Silent,
    /// It runs.
    Described(Description),
}

impl Reply {
    /// Whether clients can use the member, now and for the next moments.
    pub fn is_serving(&self) -> bool {
        match self {
            Self::Silent => false,
            Self::Described(it) => !it.is_cut_off && !it.is_stopping,
        }
    }
}

/// What a running member says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// Its program's version.
    pub version: String,
    /// As in [`Leadership`].
    pub is_leader: bool,
    /// Whether it reaches no quorum.
    pub is_cut_off: bool,
    /// Whether it is about to stop.
    pub is_stopping: bool,
    /// The index of the last log entry that it has applied.
    pub applied: u64,
    /// The size of its log and snapshots on disk.
    pub size_bytes: u64,
}

/// Makes the bytes that [`Store::vitals_of`](crate::Store::vitals_of) returns for this member. It may block.
pub type VitalsSource = Box<dyn Fn() -> Vec<u8> + Send + Sync>;

/// Judges a new member by its version. An error is the text that the newcomer prints. It may block.
pub type NewcomerCheck =
    Box<dyn Fn(&crate::Snapshot, &str) -> Result<(), Box<dyn std::error::Error>> + Send + Sync>;

/// Who leads, as far as this member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Whether this member leads and has applied everything its predecessors committed, so that
    /// its own snapshot is a safe base for decisions.
    pub is_leader: bool,
    /// The leader; `None` during an election.
    pub leader: Option<Member>,
    /// Grows with every election.
    pub term: u64,
    /// When this member last heard from the leader before, or gave up the lead itself. `None` until the leader changes.
    pub predecessor_heard: Option<Instant>,
}

/// Why the members or their leader stay as they are.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The change is impossible or unsafe in the cluster's present state.
    #[error("{0}")]
    Refused(String),
    /// No leader completed the change in time; asking again is safe.
    #[error("{0}")]
    Unavailable(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_found_by_a_unique_name_or_by_its_id() {
        let members = [(1, "a"), (2, "b"), (3, "b")].map(|(id, name)| NamedMember {
            name: name.to_owned(),
            member: Member {
                id: MemberId(id),
                endpoint: String::new(),
                voter: true,
            },
        });
        for (name, expected) in [
            ("a", Ok(1)),
            ("3", Ok(3)),
            (
                "b",
                Err("several members are named \"b\": give the id instead"),
            ),
            (
                "c",
                Err("no member is named \"c\"; the members are a, b, b"),
            ),
        ] {
            let found = NamedMember::find(&members, name);
            let found = found
                .map(|named| named.member.id.0)
                .map_err(|e| e.to_string());
            assert_eq!(found, expected.map_err(str::to_owned));
        }
    }
}
