//! Makes a cluster of one member from the data of a cluster that has lost its quorum for good.

use std::io;

use fairlead_types::Revision;
use openraft::{EntryPayload, RaftLogReader};

use crate::{
    Config, Keys, Member, MemberId, OpenError,
    consensus::members_of,
    data_dir::DataDir,
    log::Log,
    names,
    raft_types::LogId,
    snapshots::{Contents, Snapshots},
    sole_member::SoleMember,
    state::State,
};

/// Clients and nodes may have seen revisions that the survivor lacks. No revision may have two meanings.
const REVISION_GAP: u64 = 1_000_000_000;

/// The data of a stopped member, with its whole log applied. Entries that it did not know to be committed count too,
/// because a leader may have acknowledged them.
#[derive(Debug)]
pub struct Survivor {
    config: Config,
    data_dir: DataDir,
    snapshots: Snapshots,
    state: State,
    last: LogId,
    members: Vec<Member>,
}

impl Survivor {
    /// Reads a member's data, and locks it. It blocks.
    ///
    /// # Errors
    /// The data is in use, empty, damaged, or of another cluster.
    pub async fn open(config: Config, keys: &Keys) -> Result<Self, OpenError> {
        let data_dir = DataDir::open_of_any_member(&config)?;
        let failed = |source| OpenError::Io {
            path: config.data_dir.clone(),
            source,
        };
        let mut log = Log::open(&data_dir.log(), config.limits.segment_bytes, keys)?;
        let snapshots = Snapshots::open(&data_dir.snapshots(), keys)?;
        let (mut state, mut last, mut members) = match snapshots.latest(log.purged())? {
            Some((_, Contents { meta, state })) => (
                state,
                meta.last_log_id,
                members_of(meta.last_membership.membership()),
            ),
            None => (State::default(), None, Vec::new()),
        };
        let next = last.map_or(0, |last| last.index + 1);
        for entry in log.try_get_log_entries(next..).await.map_err(failed)? {
            last = Some(entry.log_id);
            match &entry.payload {
                EntryPayload::Normal(command) => drop(state.apply(command)),
                EntryPayload::Membership(membership) => members = members_of(membership),
                EntryPayload::Blank => {}
            }
        }
        let last = last.ok_or_else(|| failed(io::Error::other("it holds no cluster's data")))?;
        Ok(Self {
            config,
            data_dir,
            snapshots,
            state,
            last,
            members,
        })
    }

    /// The members of the old cluster.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Makes the data that of a cluster whose only member is `id`, at `endpoint`. It is safe to repeat after a crash.
    ///
    /// The id must be new. The old members then cannot reach this one, even if they return and elect a leader.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn found(self, id: MemberId, endpoint: &str) -> Result<(), OpenError> {
        let old = self.state.snapshot();
        let revision = Revision(old.revision().0 + REVISION_GAP);
        let ids = self.members.iter().map(|member| member.id);
        let unnamed = ids.filter(|id| old.get(&names::key(*id)).is_none());
        let removed = unnamed.map(|id| names::unnamed(id, revision));
        let entries = old.entries().cloned().chain(removed);
        // A snapshot beyond the log's end replaces the log at the next start.
        let last = LogId::new(self.last.leader_id, self.last.index + 1);
        self.data_dir.assign(&self.config.cluster_id, id)?;
        SoleMember { id, endpoint }.found(&self.snapshots, last, entries, revision)
    }
}
