//! Containers' logs, and the mark by which the receiver finds a line in any output's format.

use std::fs::File;
use std::iter::repeat_n;
use std::time::Duration;

use anyhow::Result;
use follower_kit::Container;
use tempfile::TempDir;

/// Begins each line. No output escapes it.
pub(super) const MARK: &str = "~line";
/// Follows the mark in a line that has the time of its write.
pub(super) const STAMPED: u8 = b'=';
/// The decimal digits of that time, in nanoseconds.
pub(super) const STAMP_DIGITS: usize = 16;
/// Without the CRI's 40 bytes before it, and without its end.
const LINE_BYTES: usize = 200;
const WORDS: &str = " level=info method=GET path=/orders/4711 status=200 msg=\"request served\"";

pub(super) struct Files {
    pub(super) folder: TempDir,
    pub(super) containers: Vec<Container>,
}

impl Files {
    /// Returns when the lines are on the disk, so that no write-back meets a measurement.
    pub(super) fn new(containers: usize, lines_each: usize) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let container = |number| Container::new(folder.path(), &format!("web-{number}"));
        let containers = Vec::from_iter((0..containers).map(container));
        let line = line(None);
        for container in &containers {
            container.print(repeat_n(&line, lines_each));
            File::open(container.path())?.sync_data()?;
        }
        Ok(Self { folder, containers })
    }
}

pub(super) fn line(written: Option<Duration>) -> String {
    let mut line = MARK.to_owned();
    if let Some(time) = written {
        line += &format!("{}{:0STAMP_DIGITS$}", char::from(STAMPED), time.as_nanos());
    }
    line += &WORDS.repeat(LINE_BYTES.div_ceil(WORDS.len()));
    line.truncate(LINE_BYTES);
    line
}
