//! The last lines of a search, in bounded memory.

use std::collections::VecDeque;

use super::{Item, Line};

/// The most lines that a search may ask for as its tail.
pub const TAIL_LINES_MAX: usize = 10_000;
const BYTES_MAX: usize = 8 << 20;

/// Keeps the last lines that it is given.
pub struct Tail {
    lines: VecDeque<Line>,
    lines_max: usize,
    bytes: usize,
    /// A line was dropped for its size.
    is_cut: bool,
}

impl Tail {
    /// An empty tail for `lines_max` lines.
    pub fn new(lines_max: usize) -> Self {
        Self {
            lines: VecDeque::new(),
            lines_max,
            bytes: 0,
            is_cut: false,
        }
    }

    /// Adds a line that is later than all before.
    pub fn push(&mut self, line: Line) {
        self.bytes += line.bytes();
        self.lines.push_back(line);
        while self.lines.len() > self.lines_max || self.bytes > BYTES_MAX {
            self.is_cut |= self.lines.len() <= self.lines_max;
            self.bytes -= self.lines.pop_front().map_or(0, |first| first.bytes());
        }
    }

    /// Adds the lines of a later tail that is not full.
    pub fn append(&mut self, later: Self) {
        later.lines.into_iter().for_each(|line| self.push(line));
    }

    /// Whether no earlier line could be part of it.
    pub fn is_full(&self) -> bool {
        self.is_cut || self.lines.len() == self.lines_max
    }

    /// The lines, after a warning if their size has left fewer than were asked for.
    pub fn into_items(self) -> impl Iterator<Item = Item> {
        let warning = (self.is_cut && self.lines.len() < self.lines_max).then(|| {
            Item::warning(format!(
                "the tail is cut to {} MiB: select by time to get more",
                BYTES_MAX >> 20
            ))
        });
        warning
            .into_iter()
            .chain(self.lines.into_iter().map(Item::Line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_of_long_lines_says_that_it_is_cut() {
        for (text_bytes, lines, warnings) in [(1, 3, 0), (3 << 20, 2, 1)] {
            let mut tail = Tail::new(3);
            for run in 0..5 {
                let text = "x".repeat(text_bytes);
                tail.push(Line {
                    run,
                    text,
                    ..Line::default()
                });
            }
            assert!(tail.is_full());
            let items = Vec::from_iter(tail.into_items());
            assert_eq!(items.len(), lines + warnings);
            assert_eq!(matches!(items[0], Item::Warning { .. }), warnings == 1);
            assert!(matches!(
                items.last(),
                Some(Item::Line(Line { run: 4, .. }))
            ));
        }
    }
}
