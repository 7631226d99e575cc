//! The lines of a mover's log that programs read.

use std::time::{Duration, Instant};

use fairlead_api::volume_backup::mover::Line;

/// The least time between two lines of progress.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn write(line: &Line) {
    let json = serde_json::to_string(line).expect("a line is plain data");
    println!("{json}");
}

/// Writes the progress, but not too often.
#[derive(Default)]
pub(crate) struct Meter {
    written_at: Option<Instant>,
}

impl Meter {
    pub(crate) fn show(&mut self, done: u64, total: u64) {
        if self
            .written_at
            .is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL)
        {
            self.written_at = Some(Instant::now());
            write(&Line::Progress { done, total });
        }
    }
}
