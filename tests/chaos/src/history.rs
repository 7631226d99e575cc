//! The clients' requests and their responses.
//!
//! Every write has a number of its own, and stores it together with the number of the write that it replaces.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

/// One ConfigMap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Key(pub(crate) u64);

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key-{}", self.0)
    }
}

/// A key's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Version {
    pub(crate) revision: u64,
    pub(crate) write: u64,
    /// None if the write has created the key.
    pub(crate) replaced: Option<u64>,
}

/// A write or a deletion, as a watch reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Change {
    /// For a deletion: the deleted content, with the deletion's revision.
    pub(crate) version: Version,
    pub(crate) key: Key,
    pub(crate) is_deletion: bool,
}

impl Change {
    pub(crate) fn stored(key: Key, version: Version) -> Self {
        Self {
            version,
            key,
            is_deletion: false,
        }
    }

    /// The write whose content this change has ended.
    pub(crate) fn ends(&self) -> Option<u64> {
        match self.is_deletion {
            true => Some(self.version.write),
            false => self.version.replaced,
        }
    }
}

/// All keys at one revision.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct State {
    pub(crate) revision: u64,
    pub(crate) keys: BTreeMap<Key, Version>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Call {
    Create {
        key: Key,
        write: u64,
    },
    /// An update on condition of `old`'s revision.
    Swap {
        key: Key,
        write: u64,
        old: Version,
    },
    /// A patch without a condition. It is not idempotent: applied twice, it replaces itself.
    Overwrite {
        key: Key,
        write: u64,
    },
    /// A deletion on condition of `old`'s revision.
    Delete {
        key: Key,
        old: Version,
    },
    Get {
        key: Key,
    },
    List,
    /// A list after the last fault. What it lacks is lost.
    LastList,
    /// `backup create`. Its response is the backup's revision, with the keys that its restore brought back.
    Backup,
}

impl Call {
    /// None if it reads all keys.
    pub(crate) fn key(&self) -> Option<Key> {
        match *self {
            Self::Create { key, .. }
            | Self::Swap { key, .. }
            | Self::Overwrite { key, .. }
            | Self::Delete { key, .. }
            | Self::Get { key } => Some(key),
            Self::List | Self::LastList | Self::Backup => None,
        }
    }

    pub(crate) fn write(&self) -> Option<u64> {
        match *self {
            Self::Create { write, .. }
            | Self::Swap { write, .. }
            | Self::Overwrite { write, .. } => Some(write),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) enum Outcome {
    Object(Version),
    Deleted,
    Listed(State),
    /// 404.
    Missing,
    /// 409.
    Conflict,
    /// A timeout, a broken connection or another status. A write may still take effect, at any later time.
    Unknown(String),
}

/// Times are microseconds since the workload began.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Operation {
    pub(crate) began_us: u64,
    pub(crate) ended_us: u64,
    /// The member's index.
    pub(crate) member: usize,
    pub(crate) call: Call,
    pub(crate) answer: Outcome,
}

impl Operation {
    pub(crate) fn is_acknowledged_write(&self) -> bool {
        match self.answer {
            Outcome::Object(_) => self.call.write().is_some(),
            Outcome::Deleted => true,
            _ => false,
        }
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(self.answer, Outcome::Missing | Outcome::Conflict)
    }

    /// What it has read of `key`, if it is a read with a response.
    pub(crate) fn read(&self, key: Key) -> Option<Option<Version>> {
        let is_get = self.call == Call::Get { key };
        match &self.answer {
            Outcome::Listed(state) => Some(state.keys.get(&key).copied()),
            Outcome::Object(version) if is_get => Some(Some(*version)),
            Outcome::Missing if is_get => Some(None),
            _ => None,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [began, ended] = [self.began_us, self.ended_us].map(seconds);
        let (member, call) = (self.member + 1, self.call);
        write!(f, "{began:.4} to {ended:.4} s, control-{member}: {call:?}")?;
        match &self.answer {
            Outcome::Listed(state) => write!(f, " at revision {}", state.revision),
            outcome => write!(f, " got {outcome:?}"),
        }
    }
}

pub(crate) fn seconds(microseconds: u64) -> f64 {
    microseconds as f64 / 1e6
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Event {
    pub(crate) at_us: u64,
    pub(crate) member: usize,
    pub(crate) change: Change,
}

/// A list and the events after it, over all resumptions until a 410.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Watch {
    pub(crate) listed: State,
    pub(crate) events: Vec<Event>,
}

/// The time from one restore to the next.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Epoch {
    pub(crate) initial: State,
    pub(crate) operations: Vec<Operation>,
    pub(crate) watches: Vec<Watch>,
}
