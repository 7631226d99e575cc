//! What writers have acknowledged, and whether a volume has kept its promises to them.
//!
//! Each write gets the next number, so the numbers are a clock too.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// The last number that was given out.
    now: u64,
    /// In the order of their acknowledgements.
    writes: Vec<Write>,
}

#[derive(Clone, Debug)]
struct Write {
    /// Counts the writers in the order of their starts.
    writer: usize,
    machine: String,
    number: u64,
    /// A write with a higher number began after this one had ended.
    ended: u64,
}

impl History {
    /// Begins a write, and returns its number.
    pub(super) fn begin(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    pub(super) fn acknowledge(&mut self, writer: usize, machine: &str, number: u64) {
        self.writes.push(Write {
            writer,
            machine: machine.to_owned(),
            number,
            ended: self.now,
        });
    }

    /// The number of the last write that has begun.
    pub(super) fn now(&self) -> u64 {
        self.now
    }

    /// How many writes are acknowledged.
    pub(super) fn count(&self) -> usize {
        self.writes.len()
    }

    /// How many writes a machine has acknowledged that began after `time`.
    pub(super) fn count_since(&self, time: u64, machine: &str) -> usize {
        let own = self.writes.iter().filter(|write| write.machine == machine);
        own.filter(|write| write.number > time).count()
    }

    /// # Errors
    /// A writer has acknowledged a write that it began after its successor on another machine had acknowledged one.
    pub(super) fn check_primaries(&self) -> Result<()> {
        let mut firsts = BTreeMap::<usize, &Write>::new();
        for write in &self.writes {
            for (_, first) in firsts.range(write.writer + 1..) {
                if first.machine != write.machine && write.number > first.ended {
                    bail!(
                        "two primaries: {} acknowledged write {} after {} had taken over with write {}",
                        write.machine,
                        write.number,
                        first.machine,
                        first.number
                    );
                }
            }
            firsts.entry(write.writer).or_insert(write);
        }
        Ok(())
    }

    /// `log` is the writers' file, read after the last acknowledgement. A full stop ends each whole number.
    ///
    /// # Errors
    /// It lacks an acknowledged write.
    pub(super) fn check_log(&self, log: &str) -> Result<()> {
        let number = |word: &str| word.strip_suffix('.')?.parse::<u64>().ok();
        let kept = BTreeSet::from_iter(log.split_whitespace().filter_map(number));
        let numbers = self.writes.iter().map(|write| write.number);
        let lost = Vec::from_iter(numbers.filter(|number| !kept.contains(number)));
        let first = &lost[..lost.len().min(20)];
        ensure!(
            lost.is_empty(),
            "{} acknowledged writes are lost, first {first:?}",
            lost.len()
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a1<` begins a write of writer 1 on machine a, `a1>` acknowledges it, and `a1` does both.
    fn history(events: &str) -> History {
        let (mut history, mut open) = (History::default(), BTreeMap::new());
        for event in events.split(' ') {
            let writer: usize = event[1..2].parse().expect("a digit");
            if !event.ends_with('>') {
                open.insert(writer, history.begin());
            }
            if !event.ends_with('<') {
                history.acknowledge(writer, &event[..1], open[&writer]);
            }
        }
        history
    }

    #[test]
    fn only_a_write_begun_after_a_takeover_shows_two_primaries() {
        for (events, is_fine) in [
            ("a1 a1 b2 b2 a3", true),
            // The write was safe before the takeover, and only its report is late.
            ("a1 a1< b2 b2 a1>", true),
            ("a1 b2 a1<", true),
            // Two pods may share one primary.
            ("a1 a2 a1", true),
            ("a1 b2 a1", false),
            ("a1 a1< b2 a1> a1", false),
            ("a1 b2 a3 b2", false),
        ] {
            assert_eq!(
                history(events).check_primaries().is_ok(),
                is_fine,
                "{events}"
            );
        }
    }

    #[test]
    fn every_acknowledged_write_must_be_in_the_log() {
        for (events, log, is_fine) in [
            ("a1 a1 b2", " 1.\n 2.\n 3.\n", true),
            // A write without an acknowledgement may be whole, torn or absent.
            ("a1 a1< b2", " 1.\n 2.\n 3.\n", true),
            ("a1 a1< b2", " 1.\n 2\0\0 3.\n", true),
            ("a1 a1< b2", " 1.\n 3.\n", true),
            ("a1 a1 b2", " 1.\n 3.\n", false),
            ("a1 a1 b2", " 1.\n 2 3.\n", false),
            ("a1", "", false),
        ] {
            assert_eq!(
                history(events).check_log(log).is_ok(),
                is_fine,
                "{events}: {log:?}"
            );
        }
    }
}
