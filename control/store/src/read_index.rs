//! Batches the read-index requests of linearizable reads. Reads that arrive during one request to the leader wait,
//! and share the next request.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::{
    CommitError,
    consensus::Consensus,
    crowd::{Crowd, WaitPolicy},
};

/// A write begins with a read, and its client returns late. Waits in vain are therefore common, and must be far apart.
const WAIT_POLICY: WaitPolicy = WaitPolicy {
    clients_min: 3,
    wait_per_client: Duration::from_micros(200),
    batches_without_wait: 16,
};

/// Adds readers to the next batch.
#[derive(Clone, Debug)]
pub(crate) struct ReadIndex {
    waiting: mpsc::UnboundedSender<oneshot::Sender<Result<(), String>>>,
}

impl ReadIndex {
    /// Starts the task that sends the requests. It ends with the last clone.
    pub(crate) fn spawn(consensus: Consensus) -> Self {
        let (waiting, mut arrivals) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut batch: Vec<oneshot::Sender<Result<(), String>>> = Vec::new();
            let mut crowd = Crowd::new(WAIT_POLICY);
            while arrivals.recv_many(&mut batch, usize::MAX).await > 0 {
                // The requests that are ready to run join first. An idle member does not wait.
                tokio::task::yield_now().await;
                batch.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
                crowd.gather(&mut batch, &mut arrivals, |_| 1).await;
                let response = consensus.wait_read_index().await;
                crowd.expect(batch.len() + arrivals.len());
                let response = response.map_err(|e| match e {
                    CommitError::Unavailable(reason) => reason,
                    e @ CommitError::Conflict { .. } => e.to_string(),
                });
                for reader in batch.drain(..) {
                    // A reader that has gone needs no response.
                    let _ = reader.send(response.clone());
                }
            }
        });
        Self { waiting }
    }

    /// Waits until this member has applied everything that was acknowledged before the call.
    pub(crate) async fn wait(&self) -> Result<(), CommitError> {
        let stopped = || CommitError::Unavailable("this member has stopped".to_owned());
        let (reader, response) = oneshot::channel();
        self.waiting.send(reader).map_err(|_| stopped())?;
        let response = response.await.map_err(|_| stopped())?;
        response.map_err(CommitError::Unavailable)
    }
}
