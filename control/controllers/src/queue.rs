use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    hash::Hash,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_api::BackOff;
use tokio::{sync::Notify, time::Instant};

use crate::queue_metrics::{Counts, QueueMetrics, Reading};

const BACK_OFF: BackOff = BackOff::from_millis(10, 60_000);
/// Timers ignore changes of the wall clock, so a long wait is split into steps.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// The keys that a controller must reconcile.
///
/// A key is queued once, however often it changes. If it changes during its reconcile, it is queued again. A key
/// that fails returns after a growing delay. If a key has several due times, the earliest wins, and its reconcile
/// sets the next.
pub(crate) struct WorkQueue<K> {
    state: Arc<Mutex<State<K>>>,
    wake: Notify,
}

struct State<K> {
    ready: VecDeque<K>,
    /// In `ready`, or to be put there when the work in progress on it ends. Each has the time when it came.
    dirty: HashMap<K, Instant>,
    /// Each has the time when a worker took it.
    processing: HashMap<K, Instant>,
    delayed: BTreeMap<(Instant, u64), K>,
    /// Where each key is in `delayed`: once at most.
    due: HashMap<K, (Instant, u64)>,
    serial: u64,
    failures: HashMap<K, u32>,
    counts: Counts,
}

impl<K: Clone + Eq + Hash> WorkQueue<K> {
    /// An empty queue, which `metrics` shows under `name` for as long as it exists.
    pub(crate) fn new(name: &'static str, metrics: &QueueMetrics) -> Self
    where
        K: Send + 'static,
    {
        let state = State {
            ready: VecDeque::new(),
            dirty: HashMap::new(),
            processing: HashMap::new(),
            delayed: BTreeMap::new(),
            due: HashMap::new(),
            serial: 0,
            failures: HashMap::new(),
            counts: Counts::default(),
        };
        let state: Arc<Mutex<State<K>>> = Arc::new(Mutex::new(state));
        let shown = Arc::downgrade(&state);
        let read = move || {
            let state = shown.upgrade()?;
            let state = state.lock().unwrap_or_else(PoisonError::into_inner);
            Some(state.reading())
        };
        metrics.insert(name, Box::new(read));
        Self {
            state,
            wake: Notify::new(),
        }
    }

    /// Asks for work on a key, now.
    pub(crate) fn add(&self, key: K) {
        self.state().add(key);
        self.wake.notify_one();
    }

    /// Asks for work on a key, after a while or earlier.
    pub(crate) fn add_after(&self, key: K, delay: Duration) {
        let is_earliest = self
            .state()
            .delay(key, Instant::now() + delay.min(WAIT_MAX));
        if is_earliest {
            self.wake.notify_one();
        }
    }

    /// Queues a key that failed, with twice the previous delay.
    pub(crate) fn add_failed(&self, key: K) {
        let failures = {
            let mut state = self.state();
            state.counts.failures += 1;
            let failures = state.failures.entry(key.clone()).or_default();
            *failures += 1;
            *failures
        };
        self.add_after(key, BACK_OFF.after(failures));
    }

    /// Forgets that a key ever failed.
    pub(crate) fn forget(&self, key: &K) {
        self.state().failures.remove(key);
    }

    /// The next key. Nobody else gets it until [`done`](Self::done).
    pub(crate) async fn next(&self) -> K {
        loop {
            let wake = self.wake.notified();
            let due = {
                let mut state = self.state();
                let now = Instant::now();
                state.promote(now);
                if let Some(key) = state.ready.pop_front() {
                    if let Some(came) = state.dirty.remove(&key) {
                        state.counts.waits.observe(now.duration_since(came));
                    }
                    state.processing.insert(key.clone(), now);
                    if !state.ready.is_empty() {
                        self.wake.notify_one();
                    }
                    return key;
                }
                state.delayed.keys().next().map(|(at, _)| *at)
            };
            match due {
                Some(at) => {
                    // Either is a reason to look again.
                    let _ = tokio::time::timeout_at(at, wake).await;
                }
                None => wake.await,
            }
        }
    }

    /// The work on a key ended.
    pub(crate) fn done(&self, key: &K) {
        let mut state = self.state();
        if let Some(taken) = state.processing.remove(key) {
            state.counts.passes.observe(taken.elapsed());
        }
        if state.dirty.contains_key(key) {
            state.ready.push_back(key.clone());
            drop(state);
            self.wake.notify_one();
        }
    }

    fn state(&self) -> MutexGuard<'_, State<K>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Clone + Eq + Hash> State<K> {
    fn add(&mut self, key: K) {
        if self.dirty.contains_key(&key) {
            return;
        }
        self.counts.adds += 1;
        self.dirty.insert(key.clone(), Instant::now());
        if !self.processing.contains_key(&key) {
            self.ready.push_back(key);
        }
    }

    fn reading(&self) -> Reading {
        let ages = self.processing.values().map(Instant::elapsed);
        Reading {
            depth: self.dirty.len(),
            unfinished: ages.clone().sum(),
            longest: ages.max().unwrap_or_default(),
            counts: self.counts.clone(),
        }
    }

    /// Returns whether `at` is earlier than the key's current due time.
    fn delay(&mut self, key: K, at: Instant) -> bool {
        self.counts.retries += 1;
        if let Some(due) = self.due.get(&key) {
            if due.0 <= at {
                return false;
            }
            self.delayed.remove(due);
        }
        self.serial += 1;
        self.due.insert(key.clone(), (at, self.serial));
        self.delayed.insert((at, self.serial), key);
        true
    }

    fn promote(&mut self, now: Instant) {
        while let Some(entry) = self.delayed.first_entry() {
            if entry.key().0 > now {
                break;
            }
            let key = entry.remove();
            self.due.remove(&key);
            self.add(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn metrics_follow_the_queue_and_end_with_it() {
        let metrics = QueueMetrics::default();
        let page = || {
            let mut page = fairlead_metrics::Page::default();
            metrics.write(&mut page);
            page.finish().replace("{name=\"test\"}", "")
        };
        let queue = WorkQueue::new("test", &metrics);
        for key in ["a", "a", "b", "c", "d"] {
            queue.add(key);
        }
        tokio::time::advance(Duration::from_secs(1)).await;
        for _ in 0..3 {
            queue.next().await;
        }
        tokio::time::advance(Duration::from_secs(5)).await;
        queue.add_failed("a");
        queue.done(&"a");
        queue.add_after("b", Duration::from_secs(1));
        let shown = page();
        for line in [
            "workqueue_depth 1",
            "workqueue_adds_total 4",
            "workqueue_retries_total 2",
            "fairlead_workqueue_failures_total 1",
            "workqueue_unfinished_work_seconds 10",
            "workqueue_longest_running_processor_seconds 5",
            "workqueue_queue_duration_seconds_sum 3.0",
            "workqueue_work_duration_seconds_sum 5.0",
        ] {
            assert!(shown.lines().any(|it| it == line), "{line}: {shown}");
        }
        drop(queue);
        assert!(page().lines().all(|line| line.starts_with('#')));
    }

    #[tokio::test(start_paused = true)]
    async fn key_added_while_processed_comes_again_once_after_done() {
        let queue = WorkQueue::new("test", &QueueMetrics::default());
        queue.add("a");
        queue.add("a");
        assert_eq!(queue.next().await, "a");
        queue.add("a");
        queue.add("a");
        let waits = tokio::time::timeout(Duration::from_secs(1), queue.next()).await;
        assert!(waits.is_err());
        queue.done(&"a");
        assert_eq!(queue.next().await, "a");
        queue.done(&"a");
        assert!(
            tokio::time::timeout(Duration::from_secs(1), queue.next())
                .await
                .is_err()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn key_that_is_to_come_again_several_times_comes_once_at_the_earliest() {
        let queue = WorkQueue::new("test", &QueueMetrics::default());
        let start = Instant::now();
        for seconds in [5, 7, 3, 5] {
            queue.add_after("a", Duration::from_secs(seconds));
        }
        assert_eq!(queue.next().await, "a");
        assert_eq!(start.elapsed().as_secs(), 3);
        queue.done(&"a");
        let waits = tokio::time::timeout(Duration::from_secs(60), queue.next()).await;
        assert!(waits.is_err());
        queue.add_after("a", Duration::from_secs(5));
        assert_eq!(queue.next().await, "a");
    }

    #[tokio::test(start_paused = true)]
    async fn failed_key_comes_back_later_each_time_until_forgotten() {
        let queue = WorkQueue::new("test", &QueueMetrics::default());
        let mut waits = Vec::new();
        for _ in 0..3 {
            let start = Instant::now();
            queue.add_failed("a");
            assert_eq!(queue.next().await, "a");
            queue.done(&"a");
            waits.push(start.elapsed().as_millis());
        }
        assert!(waits[0] < waits[1] && waits[1] < waits[2], "{waits:?}");
        queue.forget(&"a");
        let start = Instant::now();
        queue.add_failed("a");
        queue.next().await;
        assert!(start.elapsed().as_millis() <= waits[0] + 1);
    }
}
