//! One series over a day: every sample of the last hour, and the mean and maximum of every 5 minutes.

use std::{collections::VecDeque, time::Duration};

use serde_json::{Value, json};

/// The time between two samples.
pub const PERIOD: Duration = Duration::from_secs(15);

const STEP_S: i64 = PERIOD.as_secs().cast_signed();
const RECENT_S: i64 = 3600;
const COARSE_STEP_S: i64 = 300;
const DAY_S: i64 = 86_400;

/// At most 3.3 kB.
#[derive(Clone, Debug, Default)]
pub(crate) struct Series {
    recent: Ring<f32>,
    day: Ring<[f32; 2]>,
    /// The samples in the day's last slot.
    count: u32,
}

/// The values of consecutive slots. Slot n begins at n steps after the epoch.
#[derive(Clone, Debug, Default)]
struct Ring<T> {
    values: VecDeque<T>,
    last_slot: i64,
}

impl Series {
    pub(crate) fn add(&mut self, second: i64, value: f32) {
        *self
            .recent
            .slot(second / STEP_S, RECENT_S / STEP_S, f32::NAN) = value;
        let slot = self
            .day
            .slot(second / COARSE_STEP_S, DAY_S / COARSE_STEP_S, [f32::NAN; 2]);
        let [mean, most] = *slot;
        self.count = if mean.is_nan() { 1 } else { self.count + 1 };
        *slot = match self.count {
            1 => [value; 2],
            count => [mean + (value - mean) / count as f32, most.max(value)],
        };
    }

    /// Whether it had no sample for an hour.
    pub(crate) fn has_ended(&self, second: i64) -> bool {
        self.age_s(second) > RECENT_S
    }

    /// The time since the step of its last sample began.
    pub(crate) fn age_s(&self, second: i64) -> i64 {
        second - self.recent.last_slot * STEP_S
    }

    /// A slot without a sample is `null`.
    pub(crate) fn to_json(&self) -> [(&'static str, Value); 2] {
        let column = |index: usize| Vec::from_iter(self.day.values.iter().map(|pair| pair[index]));
        let recent = json!({
            "start": self.recent.first_slot() * STEP_S, "stepSeconds": STEP_S, "values": self.recent.values,
        });
        let day = json!({
            "start": self.day.first_slot() * COARSE_STEP_S, "stepSeconds": COARSE_STEP_S,
            "mean": column(0), "max": column(1),
        });
        [("hour", recent), ("day", day)]
    }
}

impl<T: Copy> Ring<T> {
    /// Advances to a slot. A clock that was set back starts the ring anew.
    fn slot(&mut self, slot: i64, capacity: i64, gap: T) -> &mut T {
        if self.values.is_empty() || !(0..capacity).contains(&(slot - self.last_slot)) {
            (self.values, self.last_slot) = ([gap].into(), slot);
        }
        while self.last_slot < slot {
            if self.values.len() == capacity as usize {
                self.values.pop_front();
            }
            self.values.push_back(gap);
            self.last_slot += 1;
        }
        self.values.back_mut().expect("it has a slot")
    }

    fn first_slot(&self) -> i64 {
        self.last_slot + 1 - self.values.len() as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_stay_and_five_minutes_are_summed_up() {
        let mut series = Series::default();
        for (second, value) in [(255, 1.0), (285, 3.0), (300, 8.0)] {
            series.add(second, value);
        }
        let [(_, hour), (_, day)] = series.to_json();
        assert_eq!(
            hour,
            json!({"start": 255, "stepSeconds": 15, "values": [1.0, null, 3.0, 8.0]})
        );
        assert_eq!(
            day,
            json!({"start": 0, "stepSeconds": 300, "mean": [2.0, 8.0], "max": [3.0, 8.0]})
        );
        assert!(!series.has_ended(3900) && series.has_ended(3901));
    }

    #[test]
    fn two_days_keep_one_hour_and_one_day() {
        let mut series = Series::default();
        for second in (0..2 * DAY_S).step_by(15) {
            series.add(second, 1.0);
        }
        let [(_, hour), (_, day)] = series.to_json();
        assert_eq!(
            (&hour["start"], &day["start"]),
            (&json!(2 * DAY_S - 3600), &json!(DAY_S))
        );
        assert_eq!(
            (series.recent.values.len(), series.day.values.len()),
            (240, 288)
        );
    }
}
