//! The queue from a session to its connection. A leader has thousands, and most are empty most of the time.

use fairlead_proto_node::ControlMessage;
use futures::{StreamExt, stream, stream::BoxStream};
use tokio::{sync::mpsc, task::yield_now};
use tonic::Status;

/// How many messages may wait for a slow agent. While the queue is full, no delta is made. The next delta then goes
/// from the last sent state to the newest.
const QUEUE: usize = 4;

type Item = Result<ControlMessage, Status>;

/// The end that the connection reads.
pub(crate) type Queued = BoxStream<'static, Item>;

/// The session's end. Messages are boxed, because a channel keeps capacity for at least 32.
pub(crate) struct Outgoing(mpsc::Sender<Box<Item>>);

/// The connection has ended.
pub(super) struct Closed;

impl Outgoing {
    pub(crate) fn new() -> (Self, Queued) {
        let (sender, receiver) = mpsc::channel::<Box<Item>>(QUEUE);
        let queued = stream::unfold(receiver, |mut receiver| async {
            // tonic encodes all messages that are ready into one buffer, which never shrinks.
            yield_now().await;
            Some((*receiver.recv().await?, receiver))
        });
        (Self(sender), queued.fuse().boxed())
    }

    pub(super) fn send(&self, item: Item) -> impl Future<Output = Result<(), Closed>> {
        let item = Box::new(item);
        async { self.0.send(item).await.map_err(|_| Closed) }
    }

    /// Waits until a message could be sent.
    pub(super) async fn wait_for_capacity(&self) -> Result<(), Closed> {
        self.0.reserve().await.map(drop).map_err(|_| Closed)
    }

    /// An agent that does not read learns of the end from the closed connection.
    pub(super) fn end(self, status: Status) {
        let _full = self.0.try_send(Box::new(Err(status)));
    }
}
