//! The state machine and the network that openraft drives. Its storage is `crate::log`.

mod contact;
mod dial;
pub(crate) mod link;
pub(crate) mod machine;
pub(crate) mod messages;
pub(crate) mod network;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

use openraft::alias::SnapshotOf;

use crate::{raft_types::TypeConfig, snapshots::SnapshotFile};

pub(crate) type Raft = openraft::Raft<TypeConfig, machine::Machine>;
pub(crate) type RaftSnapshot = SnapshotOf<TypeConfig, SnapshotFile>;
