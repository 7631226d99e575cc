//! Lets the writers of a busy cluster share one batch.
//!
//! A client sends its next write when it has the last answer. If each batch leaves at once, such clients split into
//! about three groups that take turns, and every member pays three syncs and three sets of messages for them.

use std::time::Duration;

use tokio::{
    sync::mpsc::UnboundedReceiver,
    time::{Instant, timeout_at},
};

/// With fewer writers, no batch waits.
const WRITERS_MIN: usize = 8;
/// A larger batch saves little more.
const WRITERS_MAX: usize = 16;
const WAIT_PER_WRITER: Duration = Duration::from_micros(400);
/// So many batches leave at once after a wait in vain. Independent writers, such as nodes, do not come back soon.
const BATCHES_WITHOUT_WAIT: u8 = 4;

/// The writers that the next batch waits for.
#[derive(Debug, Default)]
pub(super) struct Crowd {
    /// Their number, and the end of the wait.
    expected: Option<(usize, Instant)>,
    batches_without_wait: u8,
}

impl Crowd {
    /// `writers` are those of the batch that has just ended, and those that have queued up behind it.
    pub(super) fn expect(&mut self, writers: usize) {
        let writers = writers.min(WRITERS_MAX);
        let waits = writers >= WRITERS_MIN && self.batches_without_wait == 0;
        self.expected = waits.then(|| (writers, Instant::now() + WAIT_PER_WRITER * writers as u32));
        self.batches_without_wait = self.batches_without_wait.saturating_sub(1);
    }

    /// Adds arrivals to `batch` until all are there, or overdue.
    pub(super) async fn gather<T>(
        &mut self,
        batch: &mut Vec<T>,
        arrivals: &mut UnboundedReceiver<T>,
    ) {
        let Some((writers, due)) = self.expected else {
            return;
        };
        while batch.len() < writers
            && Instant::now() < due
            && let Ok(1..) = timeout_at(due, arrivals.recv_many(batch, usize::MAX)).await
        {}
        if batch.len() < writers {
            self.batches_without_wait = BATCHES_WITHOUT_WAIT;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{sync::mpsc, time::sleep_until};

    use super::*;

    /// A number of writes, and the ms since the end of the last batch.
    type Writes = (usize, u64);

    /// The batch that follows one with so many `writers`.
    async fn next_batch(crowd: &mut Crowd, writers: usize, arriving: &[Writes]) -> Writes {
        let ((queue, mut arrivals), ended) = (mpsc::unbounded_channel(), Instant::now());
        crowd.expect(writers);
        let arrive = async {
            for &(writes, ms) in arriving {
                sleep_until(ended + Duration::from_millis(ms)).await;
                (0..writes).for_each(|_| queue.send(()).expect("it is open"));
            }
        };
        let leave = async {
            let mut batch = Vec::new();
            arrivals.recv_many(&mut batch, usize::MAX).await;
            crowd.gather(&mut batch, &mut arrivals).await;
            (batch.len(), ended.elapsed().as_millis() as u64)
        };
        tokio::join!(arrive, leave).1
    }

    #[tokio::test(start_paused = true)]
    async fn batch_waits_only_for_many_writers_and_only_briefly() {
        let cases: [(usize, &[Writes], Writes); 7] = [
            (1, &[(1, 0), (1, 1)], (1, 0)),
            (7, &[(2, 0), (5, 1)], (2, 0)),
            (8, &[(2, 0), (6, 1), (1, 2)], (8, 1)),
            (10, &[(2, 0), (1, 2), (7, 9)], (3, 4)),
            (500, &[(2, 0), (13, 5), (3, 6)], (18, 6)),
            (500, &[(16, 0), (400, 1)], (16, 0)),
            (16, &[(1, 20), (15, 21)], (1, 20)),
        ];
        for (writers, arriving, expected) in cases {
            let batch = next_batch(&mut Crowd::default(), writers, arriving).await;
            assert_eq!(batch, expected, "{arriving:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writers_that_do_not_come_back_delay_only_each_fifth_batch() {
        let (mut crowd, mut waits) = (Crowd::default(), Vec::new());
        for _ in 0..7 {
            waits.push(next_batch(&mut crowd, 10, &[(5, 0)]).await.1);
        }
        assert_eq!(waits, [4, 0, 0, 0, 0, 4, 0]);
    }
}
