use std::{
    fmt::Debug,
    fs, io,
    ops::RangeBounds,
    path::Path,
    sync::{
        Arc, Mutex, RwLock, RwLockReadGuard,
        mpsc::{self, Sender},
    },
    thread::{self, JoinHandle},
};

use fairlead_metrics::{Histogram, Page, Type};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::sync::oneshot;

use super::{
    Record,
    contents::LogContents,
    disk::Disk,
    recovery,
    reseal::reseal,
    writer::{Done, Job, Writer},
};
use crate::{
    Keys, OpenError,
    metrics::BOUNDS_S,
    raft_types::{LogEntry, LogId, TypeConfig, Vote},
};

/// Entries handed out for one message to a follower, in bytes; a single larger entry goes alone.
const MESSAGE_BYTES: usize = 2 << 20;

/// The log as openraft uses it, to write and to read. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    contents: Arc<RwLock<LogContents>>,
    writer: Arc<WriterThread>,
    fsyncs: Arc<Histogram>,
}

/// Ends with the last clone of the log.
#[derive(Debug)]
struct WriterThread {
    jobs: Mutex<Option<Sender<Job>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Log {
    /// Opens the log in a directory, which is made if absent.
    pub(crate) fn open(dir: &Path, segment_bytes: u64, keys: &Keys) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Io {
            path: dir.to_owned(),
            source,
        };
        fs::create_dir_all(dir).map_err(failed)?;
        let (contents, segments, disk) = loop {
            let (contents, segments, repairs) = recovery::read(dir, segment_bytes, keys)?;
            let mut disk = Disk::of(dir);
            disk.perform(&repairs).map_err(failed)?;
            // Rewriting moves the frames, so the log is read once more.
            if !reseal(dir, keys)? {
                break (contents, segments, disk);
            }
        };
        let fsyncs = Arc::new(Histogram::new(BOUNDS_S));
        let writer = Writer::new(segments, disk, Arc::clone(&fsyncs));
        let (jobs, queue) = mpsc::channel();
        let thread = thread::Builder::new()
            .name("store-log".to_owned())
            .spawn(move || writer.run(&queue))
            .map_err(failed)?;
        let writer = WriterThread {
            jobs: Mutex::new(Some(jobs)),
            thread: Mutex::new(Some(thread)),
        };
        Ok(Self {
            contents: Arc::new(RwLock::new(contents)),
            writer: Arc::new(writer),
            fsyncs,
        })
    }

    /// The last entry that is only in a snapshot.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.contents().purged
    }

    /// The index of the newest entry of a range that does not fit `bytes` together with those behind it.
    pub(crate) fn newest_beyond(&self, range: impl RangeBounds<u64>, bytes: u64) -> Option<u64> {
        self.contents().newest_beyond(range, bytes)
    }

    /// The last entry, which may still be on its way to the disk.
    pub(crate) fn last_id(&self) -> Option<LogId> {
        self.contents().last()
    }

    /// That entry's index.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.last_id().map(|last| last.index)
    }

    /// The latest vote, which may still be on its way to the disk.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.contents().vote
    }

    /// Whether this member never voted and never had an entry.
    pub(crate) fn is_pristine(&self) -> bool {
        let contents = self.contents();
        contents.vote.is_none() && contents.last().is_none()
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let name = "fairlead_store_fsync_duration_seconds";
        page.family(name, Type::Histogram, "The times to make a frame durable.")
            .histogram(&[], &self.fsyncs);
    }

    /// Writes what is left and stops; the log can then be opened again.
    pub(crate) fn close(&self) {
        self.writer.stop();
    }

    fn contents(&self) -> RwLockReadGuard<'_, LogContents> {
        self.contents
            .read()
            .expect("nobody panics with the lock held")
    }

    /// Makes records visible to readers at once, and queues them for the disk.
    fn put(&self, records: Vec<Record>, done: Done) -> io::Result<()> {
        let mut contents = self
            .contents
            .write()
            .expect("nobody panics with the lock held");
        records.iter().for_each(|record| contents.apply(record));
        // Under the lock, so that the disk sees the order that readers see.
        self.writer.send(Job { records, done })
    }
}

impl WriterThread {
    fn send(&self, job: Job) -> io::Result<()> {
        let jobs = self.jobs.lock().expect("nobody panics with the lock held");
        let sent = jobs.as_ref().is_some_and(|jobs| jobs.send(job).is_ok());
        if sent {
            Ok(())
        } else {
            Err(io::Error::other("the log is closed"))
        }
    }

    fn stop(&self) {
        drop(
            self.jobs
                .lock()
                .expect("nobody panics with the lock held")
                .take(),
        );
        let thread = self
            .thread
            .lock()
            .expect("nobody panics with the lock held")
            .take();
        if let Some(thread) = thread {
            thread
                .join()
                .expect("the writer reports its errors, it does not panic");
        }
    }
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        self.stop();
    }
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<LogEntry>> {
        Ok(self.contents().range(range))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        Ok(self.contents().range_up_to(start, end, MESSAGE_BYTES))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.contents().vote)
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let contents = self.contents();
        Ok(LogState {
            last_purged_log_id: contents.purged,
            last_log_id: contents.last(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (reply, written) = oneshot::channel();
        self.put(vec![Record::Vote(*vote)], Done::Reply(reply))?;
        let closed = |_| io::Error::other("the log is closed");
        written.await.map_err(closed)?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.put(vec![Record::Committed(committed)], Done::Nobody)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.contents().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(Record::Entry).collect();
        self.put(records, Done::Flushed(callback))
    }

    // Neither truncating nor purging waits for the disk. Later records are written after these, and if a crash comes
    // first, openraft truncates or purges again.

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.put(vec![Record::TruncateAfter(last_log_id)], Done::Nobody)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.put(vec![Record::Purge(log_id)], Done::Nobody)
    }
}
