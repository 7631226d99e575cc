//! The records of the sources on which the receiver keeps failing, as if their index or their stream is down.
//!
//! Each source has a queue, and the queues take turns between the batches of the other sources. So nothing is lost, and
//! nobody has to know whether the whole receiver is down.

use std::{collections::VecDeque, mem, time::Duration};

use tokio::time::Instant;

use super::{Carrier, queue::Queue};
use crate::{
    output::{RETRY_AFTER_MAX, Receipt, Waiting, batch::Batch},
    record::Origin,
};

/// Beyond this, a failing batch holds up all sources.
const BYTES_MAX: usize = 8 << 20;
/// After a failed turn.
const PAUSE: Duration = Duration::from_secs(2);
/// A pause is also so many times as long as the failed turn, during which the other sources have waited.
const PAUSE_FACTOR: u32 = 4;

#[derive(Default)]
pub(super) struct Aside {
    /// The next turn's comes first. Each has items.
    queues: VecDeque<Queue>,
    /// So many of the first queues have had no turn. They may only have shared a batch with a failing source.
    untried: usize,
    next_turn: Option<Instant>,
    /// Why the last turn has failed.
    reason: String,
    /// The failed turns since the last receipt.
    failures: u64,
    /// For the queues that have ended since the last receipt.
    ended: Receipt,
}

impl Aside {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Takes all items of a batch that has failed for `reason`, if there is capacity.
    pub(super) fn take(&mut self, batch: &mut Batch, reason: &str) {
        let bytes: usize = self.queues.iter().map(|it| it.batch.size()).sum();
        if bytes < BYTES_MAX {
            for part in batch.split().into_iter().rev() {
                self.queues.push_front(Queue::new(part));
                self.untried += 1;
            }
            self.next_turn = None;
            reason.clone_into(&mut self.reason);
        }
    }

    /// Gives the queues their turns, as far as those are due.
    pub(super) async fn retry(&mut self, carrier: &mut impl Carrier) {
        while self.next_turn.is_none_or(|at| at <= Instant::now())
            && let Some(mut queue) = self.queues.pop_front()
        {
            let began = Instant::now();
            self.untried = self.untried.saturating_sub(1);
            match queue.attempt(carrier).await {
                Ok(receipt) => self.ended.add(receipt),
                Err(failure) => {
                    let pauses = [
                        (self.untried == 0).then_some(PAUSE),
                        Some(began.elapsed() * PAUSE_FACTOR),
                        failure.retry_after,
                    ];
                    let pause = pauses.into_iter().max().flatten().unwrap_or_default();
                    self.next_turn = Some(Instant::now() + pause.min(RETRY_AFTER_MAX));
                    self.reason = failure.reason;
                    self.failures += 1;
                    self.queues.push_back(queue);
                }
            }
        }
    }

    /// Counts the records of the chosen sources as refused.
    pub(super) fn give_up(&mut self, is_chosen: &dyn Fn(&Origin) -> bool) {
        self.queues.retain_mut(|Queue { batch, .. }| {
            let goes = is_chosen(&source(batch));
            if goes {
                batch.refuse(batch.items.len(), self.reason.clone());
                self.ended.add(batch.finish());
            }
            !goes
        });
        self.untried = self.untried.min(self.queues.len());
    }

    /// Adds the refusals since the last call, and the records that still wait.
    pub(super) fn complete(&mut self, receipt: &mut Receipt) {
        let failures = mem::take(&mut self.failures);
        let batches = || self.queues.iter().map(|queue| &queue.batch);
        let times = || batches().flat_map(|it| &it.items).map(|it| it.time_ns);
        let now = Instant::now();
        receipt.waiting = times().min().map(|oldest_ns| Waiting {
            sources: batches().map(source).collect(),
            records: batches().map(Batch::uncounted).sum(),
            oldest_ns,
            reason: self.reason.clone(),
            failures,
            retry_at: self.next_turn.unwrap_or(now).into_std(),
        });
        receipt.add(mem::take(&mut self.ended));
    }
}

fn source(batch: &Batch) -> Origin {
    batch.origin(&batch.items[0])
}
