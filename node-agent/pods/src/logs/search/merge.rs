//! Merges the logs of many runs by time. A log is open only while the merge is between its first and its last line.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fairlead_api::log_pattern::LogPattern;
use fairlead_views::logs::{Item, Line};
use jiff::Timestamp;

use super::reader::Reader;
use crate::logs::record::{PodLogs, RunLog};

/// One call of [`Merge::advance`] ends after this time, or when it has found this many bytes.
const STEP_TIME: Duration = Duration::from_millis(20);
const STEP_BYTES: usize = 256 << 10;
/// For the open logs of one search. Each may hold two unfinished lines and a whole one.
const BUFFERS_MIB_MAX: usize = 16;

/// The logs that are being read.
pub(super) struct Merge {
    pattern: Option<LogPattern>,
    /// By the time of their next line, or an earlier one, and then by a number of their own.
    queue: BTreeMap<(Timestamp, u64), Box<Cursor>>,
    /// The logs that are read to their present end, and may grow.
    parked: Vec<(u64, Box<Cursor>)>,
    added: u64,
    /// The sum of the cursors' [`Cursor::buffer_bytes`].
    buffer_bytes: usize,
}

struct Cursor {
    pod: Arc<PodLogs>,
    run: RunLog,
    path: PathBuf,
    since: Timestamp,
    grows: bool,
    reader: Option<Reader>,
    /// The reader's line has not been looked at.
    has_line: bool,
}

impl Merge {
    pub(super) fn new(pattern: Option<LogPattern>) -> Self {
        Self {
            pattern,
            queue: BTreeMap::new(),
            parked: Vec::new(),
            added: 0,
            buffer_bytes: 0,
        }
    }

    /// Forgets all logs.
    pub(super) fn clear(&mut self) {
        self.queue.clear();
        self.parked.clear();
        self.buffer_bytes = 0;
    }

    /// Adds a run's lines from `since` on. If the log `grows`, it is read again after each [`wake`](Self::wake).
    pub(super) fn add(&mut self, pod: &Arc<PodLogs>, run: &RunLog, since: Timestamp, grows: bool) {
        if run.kept_since.is_some_and(|ended| ended < since) {
            return;
        }
        let cursor = Cursor {
            pod: Arc::clone(pod),
            run: run.clone(),
            path: pod.path(run),
            since,
            grows,
            reader: None,
            has_line: false,
        };
        self.added += 1;
        self.queue
            .insert((Timestamp::MIN, self.added), Box::new(cursor));
    }

    /// Reads the parked logs again, for the last time unless they still `grow`.
    pub(super) fn wake(&mut self, grow: impl Fn(&PodLogs, &RunLog) -> bool) {
        for (number, mut cursor) in self.parked.drain(..) {
            cursor.grows = grow(&cursor.pod, &cursor.run);
            self.queue.insert((Timestamp::MIN, number), cursor);
        }
    }

    /// Emits some of the matching lines before `until`, in order. Returns whether that was all of them.
    pub(super) fn advance(&mut self, until: Timestamp, mut emit: impl FnMut(Item)) -> bool {
        let (begun, mut bytes) = (Instant::now(), 0);
        while let Some(first) = self
            .queue
            .first_entry()
            .filter(|first| first.key().0 < until)
        {
            let ((due, number), mut cursor) = first.remove_entry();
            if let Some(line) = cursor.take_line(self.pattern.as_ref()) {
                bytes += line.bytes();
                emit(Item::Line(line));
            }
            self.buffer_bytes -= cursor.buffer_bytes();
            let read = cursor.read(due);
            let with_it = self.buffer_bytes + cursor.buffer_bytes();
            match read {
                Ok(next) if with_it > BUFFERS_MIB_MAX << 20 && (next.is_some() || cursor.grows) => {
                    emit(Item::warning(format!(
                        "the rest of the log of {}/{} is left out, because a search may hold {BUFFERS_MIB_MAX} MiB on a node: select fewer pods",
                        cursor.pod.name, cursor.run.container
                    )));
                }
                Ok(Some(time)) => {
                    self.buffer_bytes = with_it;
                    self.queue.insert((time, number), cursor);
                }
                Ok(None) if cursor.grows => {
                    self.buffer_bytes = with_it;
                    self.parked.push((number, cursor));
                }
                Ok(None) => {}
                Err(error) => emit(Item::warning(format!(
                    "cannot read the log of {}/{}: {error}",
                    cursor.pod.name, cursor.run.container
                ))),
            }
            if bytes >= STEP_BYTES || begun.elapsed() >= STEP_TIME {
                return false;
            }
        }
        true
    }
}

impl Cursor {
    fn buffer_bytes(&self) -> usize {
        self.reader.as_ref().map_or(0, Reader::buffer_bytes)
    }

    fn take_line(&mut self, pattern: Option<&LogPattern>) -> Option<Line> {
        let has_line = std::mem::take(&mut self.has_line);
        let reader = self.reader.as_ref().filter(|_| has_line)?;
        let is_wanted = reader.time >= self.since
            && pattern.is_none_or(|pattern| pattern.matches(&reader.text));
        is_wanted.then(|| Line {
            time: reader.time,
            node: String::new(),
            pod: self.pod.name.clone(),
            uid: self.pod.uid.clone(),
            container: self.run.container.clone(),
            run: self.run.attempt,
            stream: if reader.is_stderr { "stderr" } else { "stdout" }.to_owned(),
            text: String::from_utf8_lossy(&reader.text).into_owned(),
            partial: reader.is_partial,
        })
    }

    /// Returns the time of the next line, if there is one. `due` is the cursor's position in the queue.
    fn read(&mut self, due: Timestamp) -> io::Result<Option<Timestamp>> {
        let is_first_look = self.reader.is_none() && due == Timestamp::MIN;
        if self.reader.is_none() {
            self.reader = Reader::open(&self.path, self.since, self.grows)?;
        }
        let Some(reader) = &mut self.reader else {
            return Ok(None);
        };
        if !reader.advance(self.grows)? {
            return Ok(None);
        }
        let time = reader.time;
        if is_first_look && time > self.since {
            // Closed until the merge reaches it.
            self.reader = None;
        } else {
            self.has_line = true;
        }
        Ok(Some(time))
    }
}
