use std::{io, mem, sync::Arc};

use fairlead_types::Revision;
use futures::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    entry::RaftEntry,
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::{
    sync::Notify,
    task::{JoinError, spawn_blocking},
};
use tracing::debug;

use super::RaftSnapshot;
use crate::{
    Event, Op,
    published::Published,
    raft_types::{LogEntry, LogId, SnapshotMeta, StoredMembership, TypeConfig},
    snapshots::{self, Contents, SnapshotFile, Snapshots},
    state::{Outcome, State},
};

/// The state shares its tree with what was published, so the next write copies a path of nodes. A batch of entries
/// is therefore published as one, unless it has more mutations than this.
const PUBLISH_EVENTS: usize = 64;

/// Applies committed entries to the state, and publishes the result.
#[derive(Debug)]
pub(crate) struct Machine {
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
    published: Arc<Published>,
    snapshots: Arc<Snapshots>,
    latest: Arc<std::sync::Mutex<Option<RaftSnapshotParts>>>,
    bytes_since_snapshot: u64,
    snapshot_bytes: u64,
    /// Notified when the log needs a snapshot because of its bytes, not its number of entries.
    large: Arc<Notify>,
    /// Whether it was, since the last snapshot.
    is_large: bool,
    /// How often the number of entries has called for a snapshot since the last one.
    calls: u64,
}

type RaftSnapshotParts = (SnapshotMeta, SnapshotFile);

/// Writes one snapshot of the state at the writer's creation. Later entries do not affect it.
#[derive(Debug)]
pub(crate) struct SnapshotWriter {
    meta: SnapshotMeta,
    state: State,
    snapshots: Arc<Snapshots>,
    latest: Arc<std::sync::Mutex<Option<RaftSnapshotParts>>>,
}

impl Machine {
    /// Begins with what a snapshot holds, or with nothing.
    pub(crate) fn new(
        restored: Option<(SnapshotFile, Contents)>,
        snapshots: Arc<Snapshots>,
        published: Arc<Published>,
        snapshot_bytes: u64,
        large: Arc<Notify>,
    ) -> Self {
        let mut machine = Self {
            state: State::default(),
            applied: None,
            membership: StoredMembership::default(),
            published,
            snapshots,
            latest: Arc::default(),
            bytes_since_snapshot: 0,
            snapshot_bytes,
            large,
            is_large: false,
            calls: 0,
        };
        if let Some((file, contents)) = restored {
            machine.adopt(contents, file);
        }
        machine
    }

    fn adopt(&mut self, contents: Contents, file: SnapshotFile) {
        let Contents { meta, state } = contents;
        self.state = state;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.bytes_since_snapshot = 0;
        let index = self.applied.map(|applied| applied.index);
        self.published.replace(&self.state, index);
        *self
            .latest
            .lock()
            .expect("nobody panics with the lock held") = Some((meta, file));
    }

    fn publish(&self, events: Vec<Event>) {
        if let Some(applied) = self.applied {
            self.published.advance(&self.state, events, applied.index);
        }
    }

    fn apply_entry(&mut self, entry: &LogEntry) -> (Outcome, Vec<Event>) {
        self.applied = Some(entry.log_id);
        match &entry.payload {
            EntryPayload::Normal(command) => {
                self.bytes_since_snapshot += bytes(&command.transaction.ops);
                self.state.apply(command)
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id()), membership.clone());
                (Outcome::NoCommand, Vec::new())
            }
            EntryPayload::Blank => (Outcome::NoCommand, Vec::new()),
        }
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotWriter;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (mut events, mut replies) = (Vec::new(), Vec::new());
        while let Some((entry, responder)) = entries.try_next().await? {
            let (outcome, more) = self.apply_entry(&entry);
            events.extend(more);
            replies.extend(responder.map(|responder| (responder, outcome)));
            if events.len() >= PUBLISH_EVENTS {
                self.publish(mem::take(&mut events));
            }
        }
        // Publish before replying, so that a caller that has the reply can read its write.
        self.publish(events);
        for (responder, outcome) in replies {
            responder.send(outcome);
        }
        if self.bytes_since_snapshot > self.snapshot_bytes {
            self.bytes_since_snapshot = 0;
            self.is_large = true;
            self.large.notify_one();
        }
        Ok(())
    }

    /// A snapshot costs as much as the state is large. Small writes, such as a large cluster's Leases, would call for
    /// one every few seconds, so a large state answers only some of those calls.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotWriter> {
        self.calls += 1;
        let calls_needed = self.state.bytes() / 2 / self.snapshot_bytes.max(1);
        if force || self.is_large || self.calls >= calls_needed {
            Some(self.get_snapshot_builder().await)
        } else {
            None
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotWriter {
        (self.bytes_since_snapshot, self.is_large, self.calls) = (0, false, 0);
        SnapshotWriter {
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.membership.clone(),
            },
            state: self.state.clone(),
            snapshots: Arc::clone(&self.snapshots),
            latest: Arc::clone(&self.latest),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let snapshots = Arc::clone(&self.snapshots);
        let last = meta.last_log_id;
        let read = spawn_blocking(move || {
            let contents = snapshots::read(&snapshot)?;
            let kept = snapshots.keep(snapshot.path(), last)?;
            Ok::<_, io::Error>((contents, kept))
        });
        let (contents, kept) = read.await.map_err(panicked)??;
        let Revision(revision) = contents.state.snapshot().revision();
        debug!(revision, "snapshot installed");
        self.adopt(contents, kept);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let latest = self
            .latest
            .lock()
            .expect("nobody panics with the lock held");
        Ok(latest
            .clone()
            .map(|(meta, snapshot)| RaftSnapshot { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotWriter {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let (meta, state) = (self.meta.clone(), self.state.clone());
        let snapshots = Arc::clone(&self.snapshots);
        let written = spawn_blocking(move || {
            let path = snapshots.unfinished();
            in_background(|| snapshots::write(snapshots.create(&path)?, &meta, &state))?;
            snapshots.keep(&path, meta.last_log_id)
        });
        let snapshot = written.await.map_err(panicked)??;
        let meta = self.meta.clone();
        let mut latest = self
            .latest
            .lock()
            .expect("nobody panics with the lock held");
        // One that was installed meanwhile may be newer.
        let newer = |(kept, _): &RaftSnapshotParts| kept.last_log_id > meta.last_log_id;
        if !latest.as_ref().is_some_and(newer) {
            *latest = Some((meta.clone(), snapshot.clone()));
        }
        Ok(RaftSnapshot { meta, snapshot })
    }
}

/// Runs `work` at a low priority, so that it delays no request. It gets a thread of its own, because only a privileged
/// process can raise a thread's priority again.
fn in_background<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let lowered = || {
        // On Linux this affects only the calling thread. If it fails, the work runs at normal priority.
        let _ = rustix::process::nice(10);
        work()
    };
    std::thread::scope(|scope| scope.spawn(lowered).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn bytes(ops: &[Op]) -> u64 {
    let op = |op: &Op| match op {
        Op::Put { value, .. } => value.head.len() + value.tail.len(),
        Op::Delete { .. } => 0,
    };
    ops.iter().map(op).sum::<usize>() as u64
}

fn panicked(e: JoinError) -> io::Error {
    io::Error::other(e)
}
