//! The controllers' queues on `/metrics`, under the names of client-go's work queues.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_metrics::{
    Histogram, Page,
    Type::{self, Counter, Gauge},
};

const BOUNDS_S: &[f64] = &[0.001, 0.01, 0.1, 1.0, 10.0, 60.0];

/// A metric's name, type and help, and how to read it.
type Metric = (&'static str, Type, &'static str, fn(&Reading) -> f64);

#[rustfmt::skip]
const METRICS: [Metric; 6] = [
    ("workqueue_depth", Gauge, "Keys that wait for a worker.", |it| it.depth as f64),
    ("workqueue_adds_total", Counter, "Keys that began to wait.", |it| it.counts.adds as f64),
    ("workqueue_retries_total", Counter, "Requests to work on a key later.", |it| it.counts.retries as f64),
    ("fairlead_workqueue_failures_total", Counter, "Passes that failed.", |it| it.counts.failures as f64),
    ("workqueue_unfinished_work_seconds", Gauge, "The sum of the running passes' ages.", |it| it.unfinished.as_secs_f64()),
    ("workqueue_longest_running_processor_seconds", Gauge, "The age of the oldest pass.", |it| it.longest.as_secs_f64()),
];

/// Reads a queue. It returns `None` once the queue is gone, as after a loss of the lead.
pub(crate) type Reader = Box<dyn Fn() -> Option<Reading> + Send + Sync>;

/// The queues that exist now, by name. Clones share them.
#[derive(Clone, Default)]
pub struct QueueMetrics(Arc<Mutex<BTreeMap<&'static str, Reader>>>);

/// One queue at one moment.
pub(crate) struct Reading {
    pub(crate) depth: usize,
    pub(crate) unfinished: Duration,
    pub(crate) longest: Duration,
    pub(crate) counts: Counts,
}

/// The history of one queue. Clones share the histograms.
#[derive(Clone)]
pub(crate) struct Counts {
    pub(crate) adds: u64,
    pub(crate) retries: u64,
    pub(crate) failures: u64,
    pub(crate) waits: Arc<Histogram>,
    pub(crate) passes: Arc<Histogram>,
}

impl Default for Counts {
    fn default() -> Self {
        Self {
            adds: 0,
            retries: 0,
            failures: 0,
            waits: Arc::new(Histogram::new(BOUNDS_S)),
            passes: Arc::new(Histogram::new(BOUNDS_S)),
        }
    }
}

impl QueueMetrics {
    /// Adds its families to a page.
    pub fn write(&self, page: &mut Page) {
        let read = |(name, reader): (&&'static str, &Reader)| Some(([("name", *name)], reader()?));
        let queues: Vec<_> = self.readers().iter().filter_map(read).collect();
        for (name, kind, help, read) in METRICS {
            let mut family = page.family(name, kind, help);
            for (labels, queue) in &queues {
                family.sample(labels, read(queue));
            }
        }
        let name = "workqueue_queue_duration_seconds";
        let mut family = page.family(name, Type::Histogram, "How long keys waited.");
        for (labels, queue) in &queues {
            family.histogram(labels, &queue.counts.waits);
        }
        let name = "workqueue_work_duration_seconds";
        let mut family = page.family(name, Type::Histogram, "How long passes took.");
        for (labels, queue) in &queues {
            family.histogram(labels, &queue.counts.passes);
        }
    }

    /// Replaces the queue of an earlier term that had this name.
    pub(crate) fn insert(&self, name: &'static str, reader: Reader) {
        self.readers().insert(name, reader);
    }

    fn readers(&self) -> MutexGuard<'_, BTreeMap<&'static str, Reader>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for QueueMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.readers().keys()).finish()
    }
}
