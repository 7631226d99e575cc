//! The access log's files, and the thread that writes them. A worker never waits for the disk.

mod entry;

use std::{
    cell::RefCell,
    fs::{File, OpenOptions, Permissions},
    io::{self, ErrorKind::NotFound, Seek as _, Write as _},
    mem,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
        mpsc::{self, Receiver, Sender, SyncSender},
    },
    thread,
    time::Duration,
};

use jiff::Timestamp;

pub(crate) use self::entry::{CLIENT_LEFT, Entry};

/// The size at which the log moves to `<path>.1`, whose earlier lines are then lost.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// Each batch wakes the writer, which may take a worker's CPU and caches.
const BATCH_BYTES: usize = 128 << 10;
/// About 10,000 lines. If more wait for the disk, new ones are dropped and counted.
const WAITING_BYTES_MAX: usize = 4 << 20;
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);
/// The agent creates a removed log again within 2 s. Lines wait so many pauses for that.
const REMOVAL_PAUSES_MAX: usize = 50;
const REMOVAL_PAUSE: Duration = Duration::from_millis(100);
/// Root owns the files, and the proxy writes as their group.
const FILE_MODE: u32 = 0o660;

/// The log of the process.
pub(crate) struct AccessLog {
    files: Arc<Files>,
    /// The thread starts with the first line.
    writer: OnceLock<Sender<Message>>,
    /// Whether the process is about to end, so that no line may wait in a batch.
    is_hurried: AtomicBool,
}

/// A worker's lines that are not yet handed over.
pub(crate) struct Lines {
    log: Arc<AccessLog>,
    batch: RefCell<Vec<u8>>,
}

struct Files {
    path: PathBuf,
    pair: Mutex<Pair>,
    bytes_max: u64,
    waiting_bytes: AtomicUsize,
    dropped_lines: AtomicU64,
}

/// The log and `<path>.1`, as they were last opened.
struct Pair {
    current: File,
    previous: File,
}

enum Message {
    Batch(Vec<u8>),
    /// Dropped once all earlier batches are written.
    Flush(SyncSender<()>),
}

impl AccessLog {
    /// `group` is the one that the process will have once it has given up root.
    pub(crate) fn open(path: &Path, group: Option<u32>) -> io::Result<Self> {
        Ok(Self {
            files: Arc::new(Files::open(path, group, FILE_BYTES_MAX)?),
            writer: OnceLock::new(),
            is_hurried: AtomicBool::new(false),
        })
    }

    /// From now on, workers hand each line over at once.
    pub(crate) fn hurry(&self) {
        self.is_hurried.store(true, Relaxed);
    }

    /// Blocks until the lines that workers have handed over are written, or for 2 s.
    pub(crate) fn flush(&self) {
        let (done, written) = mpsc::sync_channel(1);
        if let Some(writer) = self.writer.get()
            && writer.send(Message::Flush(done)).is_ok()
        {
            // A disk that hangs must not keep the process from ending.
            let _ = written.recv_timeout(FLUSH_TIME_MAX);
        }
    }

    fn submit(&self, batch: Vec<u8>) {
        let writer = self.writer.get_or_init(|| {
            let (writer, messages) = mpsc::channel();
            let files = self.files.clone();
            let thread = thread::Builder::new().name("access-log".into());
            if let Err(error) = thread.spawn(move || files.write_all(messages)) {
                tracing::warn!(%error, "cannot start the access log's thread");
            }
            writer
        });
        let files = &self.files;
        if files.waiting_bytes.load(Relaxed) >= WAITING_BYTES_MAX {
            files.dropped_lines.fetch_add(count_lines(&batch), Relaxed);
        } else {
            files.waiting_bytes.fetch_add(batch.len(), Relaxed);
            let _thread_has_not_started = writer.send(Message::Batch(batch));
        }
    }
}

impl Lines {
    pub(crate) fn new(log: Arc<AccessLog>) -> Self {
        let batch = RefCell::default();
        Self { log, batch }
    }

    /// `line` ends with a line feed.
    fn push(&self, line: &[u8]) {
        if self.batch.borrow().len() + line.len() > BATCH_BYTES {
            self.hand_over();
            self.batch.borrow_mut().reserve(BATCH_BYTES);
        }
        self.batch.borrow_mut().extend_from_slice(line);
        if self.log.is_hurried.load(Relaxed) {
            self.hand_over();
        }
    }

    pub(crate) fn hand_over(&self) {
        let batch = self.batch.take();
        if !batch.is_empty() {
            self.log.submit(batch);
        }
    }
}

impl Files {
    fn open(path: &Path, group: Option<u32>, bytes_max: u64) -> io::Result<Self> {
        let pair = Pair::open(path, OpenOptions::new().create(true).mode(FILE_MODE))?;
        for file in [&pair.current, &pair.previous] {
            let mode = Permissions::from_mode(FILE_MODE);
            if let Err(error) = fchown(file, None, group).and_then(|()| file.set_permissions(mode))
            {
                tracing::warn!(%error, "the access log cannot be opened again: do not rename it");
            }
        }
        Ok(Self {
            path: path.to_owned(),
            pair: Mutex::new(pair),
            bytes_max,
            waiting_bytes: AtomicUsize::new(0),
            dropped_lines: AtomicU64::new(0),
        })
    }

    fn write_all(&self, messages: Receiver<Message>) {
        let mut is_failing = false;
        for message in messages {
            let mut batch = match message {
                Message::Batch(batch) => batch,
                Message::Flush(done) => {
                    drop(done);
                    continue;
                }
            };
            let (bytes, dropped) = (batch.len(), self.dropped_lines.swap(0, Relaxed));
            self.waiting_bytes.fetch_sub(bytes, Relaxed);
            if dropped > 0 {
                let now = Timestamp::now();
                let _ = writeln!(batch, r#"{{"time":"{now:.3}","droppedLines":{dropped}}}"#);
            }
            let mut written = self.write(&batch);
            for _ in 0..REMOVAL_PAUSES_MAX {
                if is_failing || !matches!(&written, Err(error) if error.kind() == NotFound) {
                    break;
                }
                thread::sleep(REMOVAL_PAUSE);
                written = self.write(&batch);
            }
            let was_failing = mem::replace(&mut is_failing, written.is_err());
            if let Err(error) = written {
                let lines = count_lines(&batch[..bytes]);
                self.dropped_lines.fetch_add(lines + dropped, Relaxed);
                if !was_failing {
                    tracing::warn!(%error, "cannot write the access log; check its disk");
                }
            }
        }
    }

    fn write(&self, batch: &[u8]) -> io::Result<()> {
        let mut pair = self.pair.lock().unwrap_or_else(PoisonError::into_inner);
        // Somebody may have renamed a file, as logrotate does. The old ones serve until both names exist again.
        if let Ok(named) = Pair::open(&self.path, &mut OpenOptions::new()) {
            *pair = named;
        }
        // During an upgrade two processes write.
        pair.current.lock()?;
        let written = pair.append(batch, self.bytes_max);
        pair.current.unlock().and(written)
    }
}

impl Pair {
    fn open(path: &Path, options: &mut OpenOptions) -> io::Result<Self> {
        Ok(Self {
            previous: options.write(true).open(path.with_added_extension("1"))?,
            current: options.read(true).append(true).open(path)?,
        })
    }

    fn append(&self, batch: &[u8], bytes_max: u64) -> io::Result<()> {
        let metadata = self.current.metadata()?;
        if metadata.nlink() == 0 {
            return Err(io::Error::new(NotFound, "the file has been removed"));
        }
        let mut length = metadata.len();
        if length + batch.len() as u64 > bytes_max {
            self.rotate()?;
            length = 0;
        }
        (&self.current).write_all(batch).or_else(|error| {
            // A full disk must not leave half a line.
            self.current.set_len(length)?;
            Err(error)
        })
    }

    /// Copies, because the process may neither rename nor create files in the log's folder.
    fn rotate(&self) -> io::Result<()> {
        let (mut current, mut previous) = (&self.current, &self.previous);
        previous.set_len(0)?;
        previous.rewind()?;
        current.rewind()?;
        // If the disk has no space for the copy, emptying the log makes some.
        let copied = io::copy(&mut current, &mut previous);
        current.set_len(0).and(copied.map(drop))
    }
}

fn count_lines(batch: &[u8]) -> u64 {
    memchr::memchr_iter(b'\n', batch).count() as u64
}

#[cfg(test)]
mod tests {
    use std::fs::read_to_string;

    use super::*;

    #[test]
    fn full_log_moves_to_the_previous_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("access.log");
        // As during an upgrade.
        let processes = [(); 2].map(|()| Files::open(&path, None, 10).unwrap());
        for number in 0..7 {
            let files = &processes[number % 2];
            files
                .write(format!("{number}{number}\n").as_bytes())
                .unwrap();
        }
        assert_eq!(read_to_string(&path).unwrap(), "66\n");
        let previous = folder.path().join("access.log.1");
        assert_eq!(read_to_string(previous).unwrap(), "33\n44\n55\n");
    }

    #[test]
    fn lines_wait_for_a_removed_log_to_return() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("access.log");
        let log = AccessLog::open(&path, None).unwrap();
        std::fs::remove_file(&path).unwrap();
        log.submit(b"kept\n".to_vec());
        // This gives up after 2 s, while the writer still waits.
        log.flush();
        File::create_new(&path).unwrap();
        log.flush();
        assert_eq!(read_to_string(&path).unwrap(), "kept\n");
    }

    #[test]
    fn stalled_disk_drops_and_counts_lines() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("access.log");
        let log = Arc::new(AccessLog::open(&path, None).unwrap());
        let (lines, stall) = (Lines::new(log.clone()), File::open(&path).unwrap());
        stall.lock().unwrap();
        let line = format!("{{}}{}\n", " ".repeat(BATCH_BYTES));
        let sent = 2 * (WAITING_BYTES_MAX / BATCH_BYTES) as u64;
        for _ in 0..sent {
            lines.push(line.as_bytes());
            lines.hand_over();
        }
        stall.unlock().unwrap();
        let (done, written) = mpsc::sync_channel(1);
        let writer = log.writer.get().unwrap();
        writer.send(Message::Flush(done)).unwrap();
        written.recv().unwrap_err();

        let text = read_to_string(&path).unwrap();
        let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
        let dropped = |line: serde_json::Value| line["droppedLines"].as_u64();
        let counts: Vec<_> = lines.map(dropped).collect();
        assert!(counts.iter().any(Option::is_some));
        assert_eq!(counts.iter().map(|n| n.unwrap_or(1)).sum::<u64>(), sent);
    }
}
