//! Keeps the log short, in entries and in bytes. openraft counts only entries, and one entry can have megabytes.

use std::sync::Arc;

use openraft::errors::Fatal;
use tokio::sync::Notify;

use crate::{Limits, log::Log, raft::Raft, raft_types::TypeConfig};

/// Asks for a snapshot whenever `large` is notified, and purges the log after each snapshot. Ends with the consensus.
pub(crate) async fn trim_log(raft: Raft, log: Log, limits: Limits, large: Arc<Notify>) {
    let mut progress = raft.watch_snapshot_progress();
    let mut trimmed = None;
    loop {
        let snapshot = progress.get().map(|last| last.index);
        if let Some(last) = snapshot.filter(|_| snapshot != trimmed) {
            trimmed = snapshot;
            if trim(&raft, &log, &limits, last).await.is_err() {
                return;
            }
        }
        let runs = tokio::select! {
            changed = progress.changed() => changed.is_ok(),
            () = large.notified() => raft.trigger().snapshot().await.is_ok(),
        };
        if !runs {
            return;
        }
    }
}

/// Follows a snapshot that ends with the entry `last`.
async fn trim(raft: &Raft, log: &Log, limits: &Limits, last: u64) -> Result<(), Fatal<TypeConfig>> {
    let by_entries = last.checked_sub(limits.log_entries_behind_snapshot);
    let by_bytes = log.newest_beyond(..=last, limits.log_bytes_behind_snapshot);
    if let Some(upto) = by_entries.max(by_bytes) {
        raft.trigger().purge_log(upto).await?;
    }
    // openraft ignores a request for a snapshot while it writes one.
    if log
        .newest_beyond(last + 1.., limits.snapshot_bytes)
        .is_some()
    {
        raft.trigger().snapshot().await?;
    }
    Ok(())
}
