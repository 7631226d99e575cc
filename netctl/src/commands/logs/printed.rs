//! Remembers how far a search is printed, so that it can resume after a change of leader.

use std::collections::BTreeMap;

use fairlead_views::logs::{Line, Position};
use jiff::{SignedDuration, Timestamp};

/// A search resumes this long before its latest line, because other nodes' lines and clocks may lag.
const OVERLAP: SignedDuration = SignedDuration::from_secs(60);

pub(super) struct Printed {
    /// By node.
    positions: BTreeMap<String, Position>,
    /// The user wants no line before this time.
    earliest: Timestamp,
    has_tail: bool,
    has_caught_up: bool,
    pub(super) lines: u64,
}

impl Printed {
    pub(super) fn new(since: Option<Timestamp>, tail: Option<u64>, now: Timestamp) -> Self {
        let without_past = (tail == Some(0)).then_some(now);
        Self {
            positions: BTreeMap::new(),
            earliest: since.max(without_past).unwrap_or_default(),
            has_tail: tail.is_some(),
            has_caught_up: false,
            lines: 0,
        }
    }

    /// Counts a line, unless it is printed already. Returns whether it is new.
    pub(super) fn take(&mut self, line: &Line) -> bool {
        let position = self.positions.entry(line.node.clone()).or_default();
        let is_new = position.advance(line.time);
        self.lines += u64::from(is_new);
        is_new
    }

    /// Notes the end of the past.
    pub(super) fn catch_up(&mut self) {
        if self.has_tail && !self.has_caught_up {
            // The lines that the tail has left out must not come later.
            self.earliest = self.beside_latest(SignedDuration::from_nanos(1));
        }
        self.has_caught_up = true;
    }

    /// Returns the time to resume at, or `None` if the search must begin again.
    pub(super) fn rewind(&mut self) -> Option<Timestamp> {
        self.positions.values_mut().for_each(Position::rewind);
        self.has_caught_up.then(|| self.beside_latest(-OVERLAP))
    }

    fn beside_latest(&self, offset: SignedDuration) -> Timestamp {
        let latest = self.positions.values().filter_map(Position::time).max();
        let moved = latest.and_then(|time| time.checked_add(offset).ok());
        moved.unwrap_or_default().max(self.earliest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: i64) -> Timestamp {
        Timestamp::from_second(number).unwrap()
    }

    fn take(printed: &mut Printed, node: &str, seconds: &[i64]) -> Vec<i64> {
        let is_new = |number: &i64| {
            printed.take(&Line {
                node: node.to_owned(),
                time: second(*number),
                ..Line::default()
            })
        };
        seconds.iter().copied().filter(is_new).collect()
    }

    #[test]
    fn resumed_search_prints_each_line_once() {
        let mut printed = Printed::new(Some(second(5)), None, second(900));
        assert_eq!(printed.rewind(), None);
        printed.catch_up();
        assert_eq!(printed.rewind(), Some(second(5)));
        assert_eq!(take(&mut printed, "a", &[990, 1000]), [990, 1000]);
        assert_eq!(printed.rewind(), Some(second(940)));
        let again = take(&mut printed, "a", &[990, 1000, 1000, 1001]);
        assert_eq!(again, [1000, 1001]);
        assert_eq!(take(&mut printed, "b", &[995]), [995]);
        assert_eq!(printed.lines, 5);
    }

    #[test]
    fn resumed_search_stays_behind_its_tail() {
        for (tail, past, expected) in [
            (0, vec![], "1970-01-01T00:00:09Z"),
            (1, vec![7], "1970-01-01T00:00:07.000000001Z"),
        ] {
            let mut printed = Printed::new(None, Some(tail), second(9));
            take(&mut printed, "a", &past);
            printed.catch_up();
            assert_eq!(printed.rewind().unwrap().to_string(), expected);
        }
    }
}
