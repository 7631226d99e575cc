use std::{path::Path, time::Duration};

use fairlead_privileges::file_broker::Grant;
use jiff::{Timestamp, civil::DateTime, tz::Offset};

use crate::{file::UNFINISHED, removal::remove_directly};

const TIME: &str = "%Y%m%dT%H%M%SZ";
const EXTENSION: &str = ".backup";
/// A new member waits this long for its first backup. At its start, it has nothing worth keeping.
const FIRST_WAIT: Duration = Duration::from_mins(10);

/// The scheduled backups of one member, named `NAME-ID-TIME.backup`. A member removes only those of its own series.
/// So members can share a location, and a restored member, which has a new id, leaves the earlier backups alone.
#[derive(Clone, Debug)]
pub struct Series {
    prefix: String,
    interval: Duration,
    keep: usize,
}

impl Series {
    /// A series with a backup every `interval`, of which `keep` stay.
    pub fn new(member_name: &str, member_id: u64, interval: Duration, keep: usize) -> Self {
        let is_unusual = |letter: char| !letter.is_ascii_alphanumeric() && letter != '.';
        let name = member_name.replace(is_unusual, "-");
        Self {
            prefix: format!("{name}-{member_id}-"),
            interval,
            keep,
        }
    }

    /// The time between two backups.
    pub fn interval(&self) -> Duration {
        self.interval
    }

    /// The name of the backup of this time.
    pub fn name(&self, time: Timestamp) -> String {
        format!("{}{}{EXTENSION}", self.prefix, time.strftime(TIME))
    }

    /// The time of the newest backup of this series among `names`.
    pub fn newest(&self, names: &[String]) -> Option<Timestamp> {
        names.iter().filter_map(|name| self.time_of(name)).max()
    }

    /// How long a member that starts `now` waits for its next backup. Restarts do not postpone a backup.
    pub fn first_wait(&self, newest: Option<Timestamp>, now: Timestamp) -> Duration {
        let Some(newest) = newest else {
            return self.interval.min(FIRST_WAIT);
        };
        // If the clock was set back, the age is negative.
        let age = now.duration_since(newest).try_into().unwrap_or_default();
        self.interval.saturating_sub(age)
    }

    /// Those of `names` that can go, now that the backup `written` is complete. That one stays even if the clock
    /// was set back.
    pub fn expired<'a>(&self, names: &'a [String], written: &str) -> Vec<&'a str> {
        let others = names.iter().map(String::as_str);
        let mut others: Vec<_> = others
            .filter(|name| *name != written && self.time_of(name).is_some())
            .collect();
        others.sort_unstable();
        others.truncate((others.len() + 1).saturating_sub(self.keep));
        others
    }

    /// Whether `name` is that of a backup of this series that was never finished.
    pub fn is_unfinished(&self, name: &str) -> bool {
        name.starts_with(&self.prefix) && name.ends_with(UNFINISHED)
    }

    /// Lets a confined member keep this series in `directory`.
    pub fn grant(&self, directory: &Path) -> Grant {
        let own = self.clone();
        let is_own = move |name: &str| own.time_of(name).is_some() || own.is_unfinished(name);
        Grant::writable(directory, is_own).removing_by(remove_directly)
    }

    /// What all its names begin with.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    fn time_of(&self, name: &str) -> Option<Timestamp> {
        let time = name.strip_prefix(&self.prefix)?.strip_suffix(EXTENSION)?;
        let time = DateTime::strptime(TIME, time).ok()?;
        Offset::UTC.to_timestamp(time).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(keep: usize) -> Series {
        Series::new("a", 7, Duration::from_hours(12), keep)
    }

    fn at(hour: i64) -> Timestamp {
        Timestamp::from_second(hour * 3600).unwrap()
    }

    #[test]
    fn only_the_oldest_of_the_own_series_expire() {
        let name = |hour| series(1).name(at(hour));
        assert_eq!(name(25), "a-7-19700102T010000Z.backup");
        let mut names = [3, 1, 4, 2].map(name).to_vec();
        let strangers = [
            "a-8-19700101T000000Z.backup",
            "a-7-1-19700101T000000Z.backup",
            "a-7-before-upgrade.backup",
            "a-7-19700101T000000Z.backup.5.partial",
        ];
        names.extend(strangers.map(str::to_owned));
        assert_eq!(series(1).newest(&names), Some(at(4)));
        for (keep, written, expected) in [
            (5, 4, &[][..]),
            (4, 4, &[]),
            (2, 4, &[1, 2]),
            (1, 4, &[1, 2, 3]),
            (2, 1, &[2, 3]),
        ] {
            let expected: Vec<_> = expected.iter().copied().map(name).collect();
            assert_eq!(series(keep).expired(&names, &name(written)), expected);
        }
        let unfinished = strangers.map(|name| series(1).is_unfinished(name));
        assert_eq!(unfinished, [false, false, false, true]);
    }

    #[test]
    fn restart_does_not_postpone_the_next_backup() {
        for (newest, minutes) in [
            (None, 10),
            (Some(99), 11 * 60),
            (Some(88), 0),
            (Some(1), 0),
            (Some(500), 12 * 60),
        ] {
            let wait = series(5).first_wait(newest.map(at), at(100));
            assert_eq!(wait, Duration::from_mins(minutes), "{newest:?}");
        }
    }
}
