//! Keeps an output's batch, so that neither a record nor a source on which the receiver fails holds up the others.

mod aside;
mod queue;
mod search;

use std::time::Duration;

use futures::future::LocalBoxFuture;
use tokio::time::Instant;

use self::{aside::Aside, queue::Queue};
use super::{Failure, Output, Receipt, Sign, batch::Batch};
use crate::record::{Id, Origin, Record, Stream};

/// The text of the record that tests a receiver.
pub(super) const NOTICE: &str = "fairlead-follower: the receiver has refused a record";
/// A batch that has failed for so long is set aside. While other records are aside, one failure is enough.
const FAILING_MAX: Duration = Duration::from_secs(10);

/// A receiver's protocol.
pub(super) trait Carrier: 'static {
    /// A batch is full at this size.
    const BATCH_BYTES: usize;
    /// Whether it keeps nothing of one attempt for the next, so that several batches can take turns.
    const SETS_ASIDE: bool = false;

    fn push(&self, batch: &mut Batch, record: &Record<'_>);

    /// Makes one attempt, and removes the items that the receiver has dealt with. After `Ok` none is left.
    async fn carry(&mut self, batch: &mut Batch) -> Result<(), Failure>;
}

pub(super) struct Sifter<C> {
    carrier: C,
    queue: Queue,
    /// The time of the batch's first failure, and the reason for the last. `None` unless the receiver has answered so.
    failing: Option<(Instant, String)>,
    aside: Aside,
}

impl<C: Carrier> Sifter<C> {
    pub(super) fn open(carrier: C) -> Box<dyn Output> {
        Box::new(Self {
            carrier,
            queue: Queue::new(Batch::default()),
            failing: None,
            aside: Aside::default(),
        })
    }

    async fn attempt(&mut self) -> Result<Receipt, Failure> {
        let earlier = self.failing.take();
        if let Some((since, reason)) = &earlier
            && C::SETS_ASIDE
            && (since.elapsed() >= FAILING_MAX || !self.aside.is_empty())
        {
            self.aside.take(&mut self.queue.batch, reason);
        }
        self.aside.retry(&mut self.carrier).await;
        let attempted = self.queue.attempt(&mut self.carrier).await;
        let mut receipt = attempted.inspect_err(|failure| {
            let since = earlier.map_or_else(Instant::now, |(since, _)| since);
            let has_answered = !matches!(failure.sign, Sign::Away | Sign::Silence);
            self.failing = has_answered.then(|| (since, failure.reason.clone()));
        })?;
        self.aside.complete(&mut receipt);
        Ok(receipt)
    }
}

impl<C: Carrier> Output for Sifter<C> {
    fn push(&mut self, record: &Record<'_>) {
        self.carrier.push(&mut self.queue.batch, record);
    }

    fn is_full(&self) -> bool {
        self.queue.batch.size() >= C::BATCH_BYTES
    }

    fn send(&mut self) -> LocalBoxFuture<'_, Result<Receipt, Failure>> {
        Box::pin(self.attempt())
    }

    fn give_up(&mut self, is_chosen: &dyn Fn(&Origin) -> bool) {
        self.aside.give_up(is_chosen);
    }
}

pub(super) fn notice(origin: &Origin, id: Id, time_ns: i64) -> Record<'_> {
    Record {
        origin,
        id,
        time_ns,
        stream: Stream::None,
        message: NOTICE,
        is_object: false,
    }
}

pub(super) fn new_id() -> Id {
    Id(uuid::Uuid::new_v4().as_u128())
}

#[cfg(test)]
mod tests;
