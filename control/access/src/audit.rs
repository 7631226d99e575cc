//! The audit log: one line of JSON (`audit.k8s.io/v1`) for each stage of a request that the [`Policy`] selects.
//!
//! A request only queues its [`Event`]s. A thread decodes their bodies and writes them. If the disk cannot keep
//! up, events are dropped and counted, and requests go on.

mod event;
mod policy;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread::{self, JoinHandle},
};

pub use event::{Body, Event, ObjectReference};
use fairlead_config::RotatingFile;
pub use fairlead_config::Rotation;
pub use policy::{Level, Policy, Stage, Verdict};

/// The memory that queued events may take.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// An open audit log. Dropping it writes the queued events.
pub struct AuditLog {
    policy: Policy,
    queue: Option<mpsc::Sender<Event>>,
    counters: Arc<Counters>,
    writer: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Counters {
    queued_bytes: AtomicUsize,
    /// Since the last report.
    lost_events: AtomicUsize,
}

impl AuditLog {
    /// Opens the file for appending, and starts the thread.
    pub fn open(policy: Policy, rotation: Rotation) -> io::Result<Self> {
        let file = RotatingFile::open(rotation)?;
        let (queue, events) = mpsc::channel();
        let counters = Arc::new(Counters::default());
        let shared = Arc::clone(&counters);
        let writer = thread::Builder::new().name("audit-log".to_owned());
        let writer = writer.spawn(move || write(&events, file, &shared))?;
        Ok(Self {
            policy,
            queue: Some(queue),
            counters,
            writer: Some(writer),
        })
    }

    /// Decides which requests are recorded.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Queues an event. It never waits.
    pub fn record(&self, event: Event) {
        let Counters {
            queued_bytes,
            lost_events,
        } = &*self.counters;
        let bytes = event.size_bytes();
        let has_capacity =
            queued_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= QUEUE_BYTES_MAX;
        let queue = self.queue.as_ref().filter(|_| has_capacity);
        if queue.is_none_or(|queue| queue.send(event).is_err()) {
            queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            lost_events.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.queue = None;
        if self
            .writer
            .take()
            .is_some_and(|writer| writer.join().is_err())
        {
            tracing::error!("the audit log's thread has panicked");
        }
    }
}

/// Writes batches until the log is dropped. A batch is what has been queued meanwhile.
fn write(events: &mpsc::Receiver<Event>, mut file: RotatingFile, counters: &Counters) {
    /// A line of the program's log follows at most this many events.
    const BATCH_MAX: usize = 1024;
    let mut is_failing = false;
    while let Ok(first) = events.recv() {
        let mut failure = None;
        for event in [first].into_iter().chain(events.try_iter()).take(BATCH_MAX) {
            counters
                .queued_bytes
                .fetch_sub(event.size_bytes(), Ordering::Relaxed);
            if let Err(error) = file.append(&event.into_line()) {
                counters.lost_events.fetch_add(1, Ordering::Relaxed);
                failure = Some(error);
            }
        }
        let failure = file.flush().err().or(failure);
        match &failure {
            Some(_) if is_failing => {}
            Some(error) => tracing::error!(%error, "cannot write the audit log"),
            None => match counters.lost_events.swap(0, Ordering::Relaxed) {
                0 => {}
                count => tracing::warn!(count, "the audit log has lost events"),
            },
        }
        is_failing = failure.is_some();
    }
}
