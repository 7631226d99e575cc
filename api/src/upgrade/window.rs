//! The times at which an Upgrade may disturb a machine.

use std::fmt;

use jiff::{Timestamp, civil::Time, tz::TimeZone};
use serde::{Deserialize, Serialize};

use crate::{cron, network::is_default};

/// The names of the days, from Monday on.
pub const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// A span of the day.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeWindow {
    /// The days on which the window opens: `Mon`, `Tue`, `Wed`, `Thu`, `Fri`, `Sat` or `Sun`. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub days: Vec<String>,
    /// Required. The time of day at which the window opens, such as 22:00.
    #[serde(skip_serializing_if = "is_default")]
    pub start: String,
    /// Required. The time of day at which the window closes. If this time is earlier than `start` or equal to it, the
    /// window closes on the next day.
    #[serde(skip_serializing_if = "is_default")]
    pub end: String,
    /// A name such as Europe/Berlin. Defaults to UTC.
    #[serde(skip_serializing_if = "is_default")]
    pub time_zone: String,
}

impl UpgradeWindow {
    /// Whether it is open at this time.
    pub fn is_open(&self, now: Timestamp) -> bool {
        let (Some(start), Some(end)) = (time_of_day(&self.start), time_of_day(&self.end)) else {
            return false;
        };
        let now = now.to_zoned(cron::time_zone(&self.time_zone).unwrap_or(TimeZone::UTC));
        let (today, time) = (now.weekday(), now.time());
        let opened_on = match (time >= start, time < end, start < end) {
            (true, true, _) | (true, _, false) => today,
            (false, true, false) => today.previous(),
            (true, false, true) | (false, _, true) | (false, false, false) => return false,
        };
        let day = DAYS[usize::from(opened_on.to_monday_zero_offset().unsigned_abs())];
        self.days.is_empty() || self.days.iter().any(|own| own == day)
    }
}

impl fmt::Display for UpgradeWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let zone = Some(self.time_zone.as_str()).filter(|zone| !zone.is_empty());
        write!(
            f,
            "{} to {} {}",
            self.start,
            self.end,
            zone.unwrap_or("UTC")
        )?;
        match self.days.as_slice() {
            [] => Ok(()),
            days => write!(f, " on {}", days.join(", ")),
        }
    }
}

/// Reads `HH:MM`.
pub fn time_of_day(text: &str) -> Option<Time> {
    Time::strptime("%H:%M", text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_belongs_to_the_day_on_which_it_opens() {
        // The 3rd is a Saturday.
        for (start, end, zone, now, expected) in [
            ("02:00", "05:00", "", "03T02:00", true),
            ("02:00", "05:00", "", "03T01:59", false),
            ("02:00", "05:00", "", "03T05:00", false),
            ("02:00", "05:00", "", "04T03:00", false),
            ("22:00", "02:00", "", "03T23:00", true),
            ("22:00", "02:00", "", "04T01:00", true),
            ("22:00", "02:00", "", "03T01:00", false),
            ("22:00", "02:00", "", "03T12:00", false),
            ("00:00", "00:00", "", "03T23:59", true),
            ("00:00", "01:00", "Europe/Berlin", "02T23:30", true),
        ] {
            let window = UpgradeWindow {
                days: vec!["Sat".to_owned()],
                start: start.to_owned(),
                end: end.to_owned(),
                time_zone: zone.to_owned(),
            };
            let now = format!("2026-01-{now}:00Z").parse().unwrap();
            assert_eq!(window.is_open(now), expected, "{window} at {now}");
        }
    }
}
