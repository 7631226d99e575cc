//! openraft's own suite for storage, over the real log and the real state machine; and when the latter takes snapshots.

use std::sync::Arc;

use openraft::{
    StorageError,
    storage::RaftStateMachine,
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;
use tokio::sync::Notify;

use super::machine::Machine;
use crate::{
    Keys, Limits,
    log::{Log, tests::entry},
    published::Published,
    raft_types::TypeConfig,
    snapshots::Snapshots,
    state::State,
};

const SNAPSHOT_BYTES: usize = 1_000;

struct Builder;

impl StoreBuilder<TypeConfig, Log, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Log, Machine), StorageError<TypeConfig>> {
        let limits = Limits::default();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let log = Log::open(
            &dir.path().join("log"),
            limits.segment_bytes,
            &Keys::default(),
        )
        .expect("a new log");
        let snapshots = Snapshots::open(&dir.path().join("snapshots"), &Keys::default())
            .expect("a new directory");
        let machine = Machine::new(
            None,
            Arc::new(snapshots),
            Arc::new(Published::new(&State::default(), &limits)),
            SNAPSHOT_BYTES as u64,
            Arc::new(Notify::new()),
        );
        Ok((dir, log, machine))
    }
}

#[tokio::test]
async fn openraft_storage_suite_passes() {
    Suite::test_all(Builder).await.expect("every case passes");
}

#[tokio::test]
async fn large_state_answers_only_some_calls_for_a_snapshot() {
    let (_dir, _log, mut machine) = Builder.build().await.expect("a new machine");
    let mut built = Vec::new();
    // The second entry calls for a snapshot by its bytes. The state is then six times `SNAPSHOT_BYTES`.
    for (index, bytes, calls) in [(1, 10, 2), (2, 6 * SNAPSHOT_BYTES, 4)] {
        let entries = futures::stream::iter([Ok((entry(1, index, bytes), None))]);
        machine.apply(entries).await.expect("it applies");
        for _ in 0..calls {
            built.push(machine.try_create_snapshot_builder(false).await.is_some());
        }
    }
    assert_eq!(built, [true, true, true, false, false, true]);
    assert!(machine.try_create_snapshot_builder(true).await.is_some());
}
