//! Writes the data of a new cluster that begins with given objects.

use std::{fs::File, io, path::Path};

use fairlead_types::Revision;
use futures::future::BoxFuture;
use openraft::{alias::CommittedLeaderIdOf, storage::RaftLogStorage, vote::RaftLeaderIdExt};

use crate::{
    Config, Entry, Keys, OpenError,
    data_dir::{self, DataDir},
    log::Log,
    raft_types::{LogId, TypeConfig, Vote},
    snapshots::Snapshots,
    sole_member::SoleMember,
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
        let (id, endpoint) = (config.member, config.endpoint.as_str());
        let leader = CommittedLeaderIdOf::<TypeConfig>::new_committed(TERM, id.0);
        let last = LogId::new(leader, 1);
        let snapshots = Snapshots::open(&data_dir.snapshots(), &keys)?;
        SoleMember { id, endpoint }.found(&snapshots, last, entries, revision)?;
        log.purge(last).await.map_err(failed)?;
        // This waits for the disk, and so for the purge before it.
        log.save_vote(&Vote::new(TERM, id.0)).await.map_err(failed)
    })
}

/// Keeps every store out of the existing directory `dir`, until the returned file is closed.
///
/// # Errors
/// [`OpenError::Locked`] if a store has it open.
pub fn lock_data(dir: &Path) -> Result<File, OpenError> {
    data_dir::lock(&dir.join("lock"))
}
