//! Reads the lines of one run's log from a time on, across its rotated files, with the parts of each line joined.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use fairlead_shim::log_file::rotated;
use jiff::{SignedDuration, Timestamp};

use crate::logs::Line;
use crate::logs::rotation::{self, if_found};

/// A longer line is passed on in pieces.
pub(super) const TEXT_BYTES_MAX: usize = 256 << 10;
/// A longer line of a file counts as several parts. Runtimes cut theirs at 16 KiB by default.
const PART_BYTES_MAX: usize = 32 << 10;
const BUFFER_BYTES: usize = 16 << 10;
/// Reading begins this far before the first line that is wanted, to find that line's earlier parts.
const LEAD_BYTES: u64 = (TEXT_BYTES_MAX + PART_BYTES_MAX) as u64;
/// A file's time of change may be this much earlier than the time of its last line.
const FILE_TIME_SLACK: SignedDuration = SignedDuration::from_secs(2);

/// An open log, and the line that was read last.
pub(super) struct Reader {
    path: PathBuf,
    file: BufReader<File>,
    /// The file that follows, once the writer has moved on to it.
    next_file: Option<File>,
    /// The unfinished line of the file.
    raw: Vec<u8>,
    /// The unfinished lines of stdout and stderr.
    parts: [Vec<u8>; 2],
    /// The time of the line's last part.
    pub(super) time: Timestamp,
    pub(super) is_stderr: bool,
    /// The line continues in its stream's next one.
    pub(super) is_partial: bool,
    pub(super) text: Vec<u8>,
}

impl Reader {
    /// Opens a log shortly before its first line from `since` on. `None` if it has no file, or if it no longer `grows`
    /// and has ended before then.
    pub(super) fn open(path: &Path, since: Timestamp, grows: bool) -> io::Result<Option<Self>> {
        // Opened before the listing. If a rotation happens in between, no file is skipped.
        let present = if_found(File::open(path))?;
        let mut files = Vec::new();
        for old in if_found(rotated(path))?.unwrap_or_default() {
            files.extend(if_found(File::open(old))?);
        }
        files.extend(present);
        let Some(newest) = files.last() else {
            return Ok(None);
        };
        let changed = Timestamp::try_from(newest.metadata()?.modified()?);
        if !grows && changed.is_ok_and(|changed| since.duration_since(changed) > FILE_TIME_SLACK) {
            return Ok(None);
        }
        let (index, offset) = start(&files, since)?;
        let mut file = BufReader::with_capacity(BUFFER_BYTES, files.swap_remove(index));
        seek_line(&mut file, offset)?;
        Ok(Some(Self {
            path: path.to_owned(),
            file,
            next_file: None,
            raw: Vec::new(),
            parts: Default::default(),
            time: Timestamp::MIN,
            is_stderr: false,
            is_partial: false,
            text: Vec::new(),
        }))
    }

    /// The memory that it holds.
    pub(super) fn buffer_bytes(&self) -> usize {
        let lines = self.parts.iter().chain([&self.raw, &self.text]);
        BUFFER_BYTES + lines.map(Vec::capacity).sum::<usize>()
    }

    /// Reads the next line. Returns false at the log's present end. Unless the log `grows`, an unfinished line counts.
    pub(super) fn advance(&mut self, grows: bool) -> io::Result<bool> {
        loop {
            let capacity = PART_BYTES_MAX - self.raw.len();
            let mut file = self.file.by_ref().take(capacity as u64);
            file.read_until(b'\n', &mut self.raw)?;
            if self.raw.ends_with(b"\n") || self.raw.len() == PART_BYTES_MAX {
                if self.take_part() {
                    return Ok(true);
                }
            } else if let Some(next) = self.next_file.take() {
                self.file = BufReader::with_capacity(BUFFER_BYTES, next);
                self.raw.clear();
            } else {
                // The writer may have added lines before it moved on, so the old file is read once more.
                self.next_file = rotation::successor(&self.path, self.file.get_ref())?;
                if self.next_file.is_none() {
                    break;
                }
            }
        }
        let unfinished = self.parts.iter().position(|parts| !parts.is_empty());
        let Some(stream) = unfinished.filter(|_| !grows) else {
            return Ok(false);
        };
        self.complete(stream, false);
        Ok(true)
    }

    /// Moves the text of `raw` to its stream's line. Returns whether that completes a line.
    fn take_part(&mut self) -> bool {
        let is_whole = self.raw.pop_if(|last| *last == b'\n').is_some();
        let parsed = Line::parse(&self.raw);
        let parsed = parsed.and_then(|line| Some((line.time.parse::<Timestamp>().ok()?, line)));
        let Some((time, line)) = parsed.filter(|(_, line)| is_whole || !line.message.is_empty())
        else {
            self.raw.clear();
            return false;
        };
        let (stream, continues) = (usize::from(line.is_stderr), line.partial || !is_whole);
        self.time = time;
        self.parts[stream].extend_from_slice(line.message);
        // The rest of an overlong line is read behind the same head.
        let head_bytes = self.raw.len() - line.message.len();
        self.raw.truncate(if is_whole { 0 } else { head_bytes });
        let is_complete = !continues || self.parts[stream].len() >= TEXT_BYTES_MAX;
        if is_complete {
            self.complete(stream, continues);
        }
        is_complete
    }

    fn complete(&mut self, stream: usize, is_partial: bool) {
        std::mem::swap(&mut self.text, &mut self.parts[stream]);
        self.parts[stream].clear();
        self.parts[stream].shrink_to(BUFFER_BYTES);
        (self.is_stderr, self.is_partial) = (stream == 1, is_partial);
    }
}

/// The file and the offset at which to begin for the lines from `since` on.
fn start(files: &[File], since: Timestamp) -> io::Result<(usize, u64)> {
    for (index, file) in files.iter().enumerate().rev() {
        if !is_before(file, 0, since)? {
            continue;
        }
        let (mut low, mut high) = (0, file.metadata()?.len());
        while high - low > BUFFER_BYTES as u64 {
            let middle = low.midpoint(high);
            if is_before(file, middle, since)? {
                low = middle;
            } else {
                high = middle;
            }
        }
        if low >= LEAD_BYTES || index == 0 {
            return Ok((index, low.saturating_sub(LEAD_BYTES)));
        }
        let earlier_bytes = files[index - 1].metadata()?.len();
        return Ok((index - 1, earlier_bytes.saturating_sub(LEAD_BYTES)));
    }
    Ok((0, 0))
}

/// Whether there is a line after `offset`, and the first such line is older than `time`.
fn is_before(file: &File, offset: u64, time: Timestamp) -> io::Result<bool> {
    let (mut file, mut head) = (BufReader::with_capacity(1024, file), Vec::new());
    seek_line(&mut file, offset)?;
    file.take(64).read_until(b' ', &mut head)?;
    let found = String::from_utf8_lossy(&head)
        .trim_end()
        .parse::<Timestamp>();
    Ok(found.is_ok_and(|found| found < time))
}

/// Goes to the file's start, or to the first line that begins after `offset`.
fn seek_line(file: &mut (impl BufRead + Seek), offset: u64) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    if offset > 0 {
        file.skip_until(b'\n')?;
    }
    Ok(())
}
