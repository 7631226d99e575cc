//! Writes the snapshot from which a cluster of one member begins, for a restore and for a survivor.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_types::Revision;
use openraft::{BasicNode, Membership};

use crate::{
    Entry, MemberId, OpenError,
    raft_types::{LogId, SnapshotMeta, StoredMembership},
    snapshots::{self, Snapshots},
    state::{Proposers, State},
};

/// The only voter of a new cluster.
pub(crate) struct SoleMember<'a> {
    pub(crate) id: MemberId,
    pub(crate) endpoint: &'a str,
}

impl SoleMember<'_> {
    /// Writes a durable snapshot that ends at `last`, and holds `entries` at `revision` without any history. It blocks.
    pub(crate) fn found(
        self,
        snapshots: &Snapshots,
        last: LogId,
        entries: impl IntoIterator<Item = Entry>,
        revision: Revision,
    ) -> Result<(), OpenError> {
        let nodes = BTreeMap::from([(self.id.0, BasicNode::new(self.endpoint))]);
        let alone = Membership::new(vec![BTreeSet::from([self.id.0])], nodes);
        let alone = alone.expect("the only voter has a node");
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), alone),
        };
        let state = State::restore(entries, revision, Proposers::default());
        let path = snapshots.unfinished();
        let file = snapshots.create(&path);
        file.and_then(|file| snapshots::write(file, &meta, &state))
            .and_then(|()| snapshots.keep(&path, Some(last)))
            .map(drop)
            .map_err(|source| OpenError::Io { path, source })
    }
}
