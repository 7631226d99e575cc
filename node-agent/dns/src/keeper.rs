//! Writes down what the process has been told, so that its successor can answer at once.
//!
//! The agent does this, because the process's user may write no file of the node.

use std::{path::PathBuf, time::Duration};

use tokio::sync::watch;

use crate::{Changes, protocol};

/// How often changes are written down at most.
const KEEP_PERIOD: Duration = Duration::from_millis(500);

/// Holds all names, as they are kept. A task writes them, for the last time after this is dropped.
pub(crate) struct Keeper(watch::Sender<Changes>);

impl Keeper {
    /// `kept` is what the file at `path` holds. Must be called in a runtime.
    pub(crate) fn start(path: PathBuf, kept: Changes) -> Self {
        let (sender, receiver) = watch::channel(kept);
        tokio::spawn(keep(path, receiver));
        Self(sender)
    }

    pub(crate) fn add(&self, changes: Changes) {
        self.0.send_modify(|whole| {
            whole.merge(changes);
            whole.forget_removed();
        });
    }
}

async fn keep(path: PathBuf, mut names: watch::Receiver<Changes>) {
    while names.changed().await.is_ok() {
        let (path, whole) = (path.clone(), names.borrow_and_update().clone());
        let kept = tokio::task::spawn_blocking(move || protocol::keep(&path, whole)).await;
        if let Ok(Err(error)) = kept {
            tracing::error!(%error, "the names cannot be written down");
        }
        tokio::time::sleep(KEEP_PERIOD).await;
    }
}
