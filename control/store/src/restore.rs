//! Writes the data of a new cluster that begins with given objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io,
    path::Path,
};

use fairlead_types::Revision;
use futures::future::BoxFuture;
use openraft::{
    BasicNode, Membership, alias::CommittedLeaderIdOf, storage::RaftLogStorage,
    vote::RaftLeaderIdExt,
};

use crate::{
    Config, Entry, Keys, OpenError,
    data_dir::{self, DataDir},
    log::Log,
    raft_types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, Vote},
    snapshots::{self, Snapshots},
    state::{Proposers, State},
};

/// The term in which the objects count as written.
const TERM: u64 = 1;

/// Fills an unused directory with a cluster that has `entries` at `revision`, and this member as its only voter. No
/// watch can begin before `revision`. Blocks its thread while it writes.
///
/// # Errors
/// The directory holds a log already, or cannot be written.
pub fn restore(
    config: Config,
    keys: Keys,
    entries: Vec<Entry>,
    revision: Revision,
) -> BoxFuture<'static, Result<(), OpenError>> {
    Box::pin(async move {
        let failed = |source| OpenError::Io {
            path: config.data_dir.clone(),
            source,
        };
        let data_dir = DataDir::open(&config)?;
        let mut log = Log::open(&data_dir.log(), config.limits.segment_bytes, &keys)?;
        if !log.is_pristine() {
            return Err(failed(io::ErrorKind::DirectoryNotEmpty.into()));
        }
        let id = config.member.0;
        let leader = CommittedLeaderIdOf::<TypeConfig>::new_committed(TERM, id);
        let last = LogId::new(leader, 1);
        let nodes = BTreeMap::from([(id, BasicNode::new(&config.endpoint))]);
        let membership = Membership::new(vec![BTreeSet::from([id])], nodes);
        let membership = membership.expect("the only voter has a node");
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), membership),
        };
        let state = State::restore(entries, revision, Proposers::default());
        let snapshots = Snapshots::open(&data_dir.snapshots(), &keys)?;
        let path = snapshots.unfinished();
        let file = snapshots.create(&path).map_err(failed)?;
        snapshots::write(file, &meta, &state).map_err(failed)?;
        snapshots.keep(&path, Some(last)).map_err(failed)?;
        log.purge(last).await.map_err(failed)?;
        // This waits for the disk, and so for the purge before it.
        log.save_vote(&Vote::new(TERM, id)).await.map_err(failed)
    })
}

/// Keeps every store out of the existing directory `dir`, until the returned file is closed.
///
/// # Errors
/// [`OpenError::Locked`] if a store has it open.
pub fn lock_data(dir: &Path) -> Result<File, OpenError> {
    data_dir::lock(&dir.join("lock"))
}
