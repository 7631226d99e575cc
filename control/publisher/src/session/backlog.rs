//! The reports of an agent that wait to be written, bounded in number and in bytes.

use std::sync::Arc;

use fairlead_proto_node::{AgentMessage, agent_message::Message};
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

const REPORTS_MAX: usize = 64;
/// A larger report waits alone.
const BYTES_MAX: usize = 4 << 20;

pub(super) struct Backlog {
    queue: mpsc::Sender<Waiting>,
    capacity: Arc<Semaphore>,
}

/// It is encoded again. A decoded report can be far larger, and keeps the buffer that it arrived in.
pub(super) struct Waiting {
    encoded: Box<[u8]>,
    _permit: OwnedSemaphorePermit,
}

impl Backlog {
    pub(super) fn new() -> (Self, mpsc::Receiver<Waiting>) {
        let (queue, waiting) = mpsc::channel(REPORTS_MAX);
        let capacity = Arc::new(Semaphore::new(BYTES_MAX));
        (Self { queue, capacity }, waiting)
    }

    /// Waits for capacity. Returns false if nobody takes reports any more.
    pub(super) fn push(&self, report: Message) -> impl Future<Output = bool> {
        let (encoded, weight) = encode(report);
        async move {
            let Ok(permit) = Arc::clone(&self.capacity).acquire_many_owned(weight).await else {
                return false;
            };
            self.queue
                .send(Waiting {
                    encoded,
                    _permit: permit,
                })
                .await
                .is_ok()
        }
    }

    /// Returns whether there was capacity.
    pub(super) fn try_push(&self, report: Message) -> bool {
        let (encoded, weight) = encode(report);
        let permit = Arc::clone(&self.capacity).try_acquire_many_owned(weight);
        permit.is_ok_and(|permit| {
            self.queue
                .try_send(Waiting {
                    encoded,
                    _permit: permit,
                })
                .is_ok()
        })
    }
}

impl Waiting {
    pub(super) fn into_report(self) -> Option<Message> {
        let decoded = AgentMessage::decode(bytes::Bytes::from(self.encoded));
        decoded.ok()?.message
    }
}

/// Returns the bytes, and the capacity that they take.
fn encode(report: Message) -> (Box<[u8]>, u32) {
    let message = Some(report);
    let encoded = AgentMessage { message }.encode_to_vec();
    let weight = encoded.len().min(BYTES_MAX) as u32;
    (encoded.into(), weight)
}

#[cfg(test)]
mod tests {
    use fairlead_proto_node::NodeStatus;

    use super::*;

    #[test]
    fn large_reports_fill_it_early() {
        let (backlog, mut waiting) = Backlog::new();
        let report = |bytes: usize| {
            let status_json = vec![b' '; bytes].into();
            Message::NodeStatus(NodeStatus { status_json })
        };
        let pushed = [3 << 20, 3 << 20, 100].map(|bytes| backlog.try_push(report(bytes)));
        assert_eq!(pushed, [true, false, true]);
        let first = waiting.try_recv().unwrap().into_report();
        assert!(first == Some(report(3 << 20)));
        assert!(backlog.try_push(report(3 << 20)));
    }
}
