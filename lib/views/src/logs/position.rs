//! The position in one node's lines at which a search that follows resumes.

use jiff::Timestamp;

/// Tells new lines from those that a resumed search repeats. Lines that are written together have the same time, so a
/// time alone is no position.
#[derive(Default)]
pub struct Position {
    /// The latest time, and the number of lines with it.
    latest: (Timestamp, u64),
    /// The same for the lines that are still to be skipped.
    repeated: (Timestamp, u64),
}

impl Position {
    /// The time of the latest line.
    pub fn time(&self) -> Option<Timestamp> {
        (self.latest.1 > 0).then_some(self.latest.0)
    }

    /// Expects the lines again, from any time on.
    pub fn rewind(&mut self) {
        self.repeated = self.latest;
    }

    /// Takes the time of the node's next line. Returns whether the line is new.
    pub fn advance(&mut self, time: Timestamp) -> bool {
        if time < self.repeated.0 {
            return false;
        }
        if time == self.repeated.0 && self.repeated.1 > 0 {
            self.repeated.1 -= 1;
            return false;
        }
        if time > self.latest.0 {
            self.latest = (time, 0);
        }
        self.latest.1 += u64::from(time == self.latest.0);
        true
    }
}
