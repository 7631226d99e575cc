use std::{
    io, mem,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, TryRecvError},
    },
    time::{Duration, Instant},
};

use fairlead_metrics::Histogram;
use openraft::storage::IOFlushed;
use tokio::sync::oneshot;
use tracing::error;

use super::{Record, disk::Disk, segments::Segments};
use crate::raft_types::TypeConfig;

/// Bytes of records after which a frame is closed even if more are queued.
const FRAME_BYTES: usize = 4 << 20;

/// Records that nobody waits for are written when the log has been idle this long, so that a crash
/// of an idle member loses none.
const IDLE: Duration = Duration::from_millis(20);

/// Records to write in this order, after all earlier jobs.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) records: Vec<Record>,
    pub(super) done: Done,
}

/// Who waits for a job to be on the disk.
pub(super) enum Done {
    /// Nobody: it is written with whatever comes next.
    Nobody,
    /// openraft, for entries.
    Flushed(IOFlushed<TypeConfig>),
    /// Whoever holds the other end.
    Reply(oneshot::Sender<io::Result<()>>),
}

/// Owns the files, on a thread of its own.
#[derive(Debug)]
pub(super) struct Writer {
    segments: Segments,
    disk: Disk,
    fsyncs: Arc<Histogram>,
}

impl Writer {
    /// Continues where `segments` end. `disk` must have performed all their planned steps.
    pub(super) fn new(segments: Segments, disk: Disk, fsyncs: Arc<Histogram>) -> Self {
        Self {
            segments,
            disk,
            fsyncs,
        }
    }

    /// Writes until every sender is gone, then what is left.
    pub(super) fn run(mut self, jobs: &Receiver<Job>) {
        let mut failure = None;
        let mut batch = Batch::default();
        loop {
            let more = batch.collect(jobs);
            let Batch { records, waiting } = mem::take(&mut batch);
            if failure.is_none()
                && let Err(e) = self.write(&records)
            {
                error!(segment = %self.segments.current().display(), error = %e, "the log cannot be written; this member stops");
                failure = Some((e.kind(), e.to_string()));
            }
            for done in waiting {
                done.tell(match &failure {
                    None => Ok(()),
                    Some((kind, reason)) => Err(io::Error::new(*kind, reason.clone())),
                });
            }
            if !more {
                return;
            }
        }
    }

    fn write(&mut self, records: &[Record]) -> io::Result<()> {
        let (steps, begun) = (self.segments.write(records), Instant::now());
        self.disk.perform(&steps)?;
        if !steps.is_empty() {
            self.fsyncs.observe(begun.elapsed());
        }
        Ok(())
    }
}

/// What becomes one frame.
#[derive(Default)]
struct Batch {
    records: Vec<Record>,
    waiting: Vec<Done>,
}

impl Batch {
    /// Waits for something worth writing and takes what is queued with it. Returns whether more
    /// can come.
    fn collect(&mut self, jobs: &Receiver<Job>) -> bool {
        let mut bytes = 0;
        while self.waiting.is_empty() {
            let job = if self.records.is_empty() {
                jobs.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                jobs.recv_timeout(IDLE)
            };
            match job {
                Ok(job) => bytes += self.add(job),
                Err(RecvTimeoutError::Timeout) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
        while bytes < FRAME_BYTES {
            match jobs.try_recv() {
                Ok(job) => bytes += self.add(job),
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            }
        }
        true
    }

    fn add(&mut self, job: Job) -> usize {
        let bytes = job.records.iter().map(super::contents::record_size).sum();
        self.records.extend(job.records);
        if !matches!(job.done, Done::Nobody) {
            self.waiting.push(job.done);
        }
        bytes
    }
}

impl Done {
    fn tell(self, result: io::Result<()>) {
        match self {
            Self::Nobody => {}
            Self::Flushed(flushed) => flushed.io_completed(result),
            // If the caller has gone, the record is still written.
            Self::Reply(reply) => drop(reply.send(result)),
        }
    }
}

impl std::fmt::Debug for Done {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Nobody => "Nobody",
            Self::Flushed(_) => "Flushed",
            Self::Reply(_) => "Reply",
        })
    }
}
