//! Lets the clients of a busy cluster share one batch of writes, or of reads.
//!
//! A client sends its next request when it has the last response. If each batch leaves at once, such clients split into
//! two or three groups that take turns, and the members pay for each group's messages and syncs.

use std::time::Duration;

use tokio::{
    sync::mpsc::UnboundedReceiver,
    time::{Instant, timeout_at},
};

/// A larger batch saves little more.
const CLIENTS_MAX: usize = 16;

/// When a batch waits, and how long.
#[derive(Clone, Debug)]
pub struct WaitPolicy {
    /// With fewer clients, no batch waits.
    pub clients_min: usize,
    /// The longest wait, divided by the expected clients.
    pub wait_per_client: Duration,
    /// So many batches leave at once after a wait in vain. Independent clients, such as nodes, do not come back soon.
    pub batches_without_wait: u8,
}

/// The clients that the next batch waits for.
#[derive(Clone, Debug)]
pub struct Crowd {
    wait_policy: WaitPolicy,
    /// Their number, and the end of the wait.
    expected: Option<(usize, Instant)>,
    batches_without_wait: u8,
}

impl Crowd {
    /// A crowd that expects nobody yet.
    pub const fn new(wait_policy: WaitPolicy) -> Self {
        Self {
            wait_policy,
            expected: None,
            batches_without_wait: 0,
        }
    }

    /// `clients` are those of the batch that has just ended, and those that have queued up behind it.
    pub fn expect(&mut self, clients: usize) {
        let clients = clients.min(CLIENTS_MAX);
        let waits = clients >= self.wait_policy.clients_min && self.batches_without_wait == 0;
        let wait = self.wait_policy.wait_per_client * clients as u32;
        self.expected = waits.then(|| (clients, Instant::now() + wait));
        self.batches_without_wait = self.batches_without_wait.saturating_sub(1);
    }

    /// Adds arrivals to `batch` until all are there, or overdue. An arrival carries the requests of `clients_of` it.
    pub async fn gather<T>(
        &mut self,
        batch: &mut Vec<T>,
        arrivals: &mut UnboundedReceiver<T>,
        clients_of: fn(&T) -> usize,
    ) {
        let Some((clients, due)) = self.expected else {
            return;
        };
        let is_short = |batch: &[T]| batch.iter().map(clients_of).sum::<usize>() < clients;
        while is_short(batch)
            && Instant::now() < due
            && let Ok(1..) = timeout_at(due, arrivals.recv_many(batch, usize::MAX)).await
        {}
        if is_short(batch) {
            self.batches_without_wait = self.wait_policy.batches_without_wait;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{sync::mpsc, time::sleep_until};

    use super::*;

    const WAIT_POLICY: WaitPolicy = WaitPolicy {
        clients_min: 8,
        wait_per_client: Duration::from_micros(400),
        batches_without_wait: 4,
    };

    /// A number of requests, and the ms since the end of the last batch.
    type Requests = (usize, u64);

    /// The batch that follows one with so many `clients`.
    async fn next_batch(crowd: &mut Crowd, clients: usize, arriving: &[Requests]) -> Requests {
        let ((queue, mut arrivals), ended) = (mpsc::unbounded_channel(), Instant::now());
        crowd.expect(clients);
        let arrive = async {
            for &(requests, ms) in arriving {
                sleep_until(ended + Duration::from_millis(ms)).await;
                (0..requests).for_each(|_| queue.send(()).expect("it is open"));
            }
        };
        let leave = async {
            let mut batch = Vec::new();
            arrivals.recv_many(&mut batch, usize::MAX).await;
            crowd.gather(&mut batch, &mut arrivals, |()| 1).await;
            (batch.len(), ended.elapsed().as_millis() as u64)
        };
        tokio::join!(arrive, leave).1
    }

    #[tokio::test(start_paused = true)]
    async fn batch_waits_only_for_many_clients_and_only_briefly() {
        let cases: [(usize, &[Requests], Requests); 7] = [
            (1, &[(1, 0), (1, 1)], (1, 0)),
            (7, &[(2, 0), (5, 1)], (2, 0)),
            (8, &[(2, 0), (6, 1), (1, 2)], (8, 1)),
            (10, &[(2, 0), (1, 2), (7, 9)], (3, 4)),
            (500, &[(2, 0), (13, 5), (3, 6)], (18, 6)),
            (500, &[(16, 0), (400, 1)], (16, 0)),
            (16, &[(1, 20), (15, 21)], (1, 20)),
        ];
        for (clients, arriving, expected) in cases {
            let batch = next_batch(&mut Crowd::new(WAIT_POLICY), clients, arriving).await;
            assert_eq!(batch, expected, "{arriving:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn arrival_counts_for_all_its_clients() {
        let (queue, mut arrivals) = mpsc::unbounded_channel();
        let (mut crowd, mut batch, began) = (Crowd::new(WAIT_POLICY), vec![6], Instant::now());
        crowd.expect(11);
        queue.send(5).unwrap();
        crowd.gather(&mut batch, &mut arrivals, |it| *it).await;
        assert_eq!((batch, began.elapsed()), (vec![6, 5], Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_do_not_come_back_delay_only_each_fifth_batch() {
        let (mut crowd, mut waits) = (Crowd::new(WAIT_POLICY), Vec::new());
        for _ in 0..7 {
            waits.push(next_batch(&mut crowd, 10, &[(5, 0)]).await.1);
        }
        assert_eq!(waits, [4, 0, 0, 0, 0, 4, 0]);
    }
}
