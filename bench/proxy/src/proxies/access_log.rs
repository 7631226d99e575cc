//! Follows a proxy's access log, to show that it has a line for each request.

use std::{
    cell::RefCell,
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value};
use tokio::time::sleep;

use crate::{backend::CHECK_PATH, client::USER_AGENT, tls::HOST};

pub(super) const NAME: &str = "access.log";
/// All proxies write a line within a second.
const DELAY_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

pub(super) struct AccessLog {
    path: PathBuf,
    /// The end of the last line that was read.
    offset: u64,
    /// Without those of the checks at the proxy's start.
    lines: usize,
    last_line: Vec<u8>,
}

impl AccessLog {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            path: folder.join(NAME),
            offset: 0,
            lines: 0,
            last_line: Vec::new(),
        }
    }

    /// Counts the new lines. Fairlead moves a full log to `<path>.1`, so the log must not fill between two calls.
    pub(super) fn follow(&mut self) -> Result<()> {
        let file = File::open(&self.path).context("open the access log")?;
        // Fairlead holds this lock while it moves the lines.
        file.lock()?;
        if file.metadata()?.len() < self.offset {
            self.read(&File::open(self.path.with_added_extension("1"))?)?;
            self.offset = 0;
        }
        self.read(&file)
    }

    /// Waits for exactly `requests` lines, and checks that the last one has the facts of a request for `path`.
    pub(super) async fn check(log: &RefCell<Self>, requests: usize, path: &str) -> Result<()> {
        let began = Instant::now();
        while log.borrow().lines < requests && began.elapsed() < DELAY_MAX {
            sleep(POLL).await;
            log.borrow_mut().follow()?;
        }
        log.borrow().check_now(requests, path)
    }

    fn check_now(&self, requests: usize, path: &str) -> Result<()> {
        let lines = self.lines;
        ensure!(
            lines == requests,
            "the access log has {lines} lines for {requests} requests"
        );
        let line = || self.last_line.escape_ascii();
        let fields: Map<String, Value> = serde_json::from_slice(&self.last_line)
            .with_context(|| format!("understand {}", line()))?;
        let texts = ["GET", path, HOST, USER_AGENT, "127.0.0.1"].map(Value::from);
        for fact in texts.into_iter().chain([200.into()]) {
            let is_there = fields.values().any(|value| *value == fact);
            ensure!(is_there, "{fact} is missing in {}", line());
        }
        Ok(())
    }

    fn read(&mut self, mut file: &File) -> Result<()> {
        let mut text = Vec::new();
        file.seek(SeekFrom::Start(self.offset))?;
        file.read_to_end(&mut text)?;
        let Some(end) = memchr::memrchr(b'\n', &text) else {
            return Ok(());
        };
        let text = &text[..end];
        self.offset += end as u64 + 1;
        self.lines += 1 + memchr::memchr_iter(b'\n', text).count();
        self.lines -= memchr::memmem::find_iter(text, CHECK_PATH).count();
        self.last_line = text[memchr::memrchr(b'\n', text).map_or(0, |at| at + 1)..].to_vec();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::write;

    use super::*;

    #[test]
    fn each_whole_line_counts_once_across_a_rotation() {
        let folder = tempfile::tempdir().unwrap();
        let mut log = AccessLog::new(folder.path());
        for (previous, current, expected) in [
            ("", "/check\n/a\n/b", 1),
            ("", "/check\n/a\n/b\n/c\n", 3),
            ("/check\n/a\n/b\n/c\n/d\n", "/e\n", 5),
            ("/check\n/a\n/b\n/c\n/d\n", "/e\n", 5),
        ] {
            write(log.path.with_added_extension("1"), previous).unwrap();
            write(&log.path, current).unwrap();
            log.follow().unwrap();
            assert_eq!(log.lines, expected, "{current}");
        }
        assert_eq!(log.last_line, b"/e");
    }
}
