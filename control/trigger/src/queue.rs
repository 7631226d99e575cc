//! Adds runs to a Trigger's status. A run and the fingerprint of its delivery are one write, so a repetition finds
//! both or neither, on any member.

use fairlead_api::trigger::{Run, RunResult, Trigger, Values};
use fairlead_oci::Digest;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

const RUNS_KEPT: usize = 20;
const QUEUED_MAX: usize = 10;
const DELIVERIES_KEPT: usize = 100;
const FINGERPRINT_DIGITS: usize = 20;

/// A request for a run, whose values are checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Delivery {
    pub(crate) cause: String,
    pub(crate) user: String,
    /// Equal in repetitions. Without it, each delivery starts a run.
    pub(crate) id: Option<Digest>,
    pub(crate) values: Values,
}

impl Delivery {
    /// Whether a user or a script has asked for the run. A forge or a registry only reports what has happened.
    pub fn awaits_response(&self) -> bool {
        matches!(self.cause.as_str(), "Manual" | "Plain")
    }
}

/// The outcome of a delivery.
#[derive(Clone, Debug, PartialEq)]
pub enum Receipt {
    /// It has started this run.
    Queued(Run),
    /// An earlier copy has started this run.
    Repeated(Run),
    /// An earlier copy has started the run with this number, which has left the status.
    Forgotten(u64),
    /// The Trigger takes no new runs.
    Suspended,
}

/// Changes the status only if the receipt is [`Receipt::Queued`].
pub fn enqueue(trigger: &mut Trigger, delivery: &Delivery, now: Timestamp) -> Receipt {
    let status = &mut trigger.status;
    let fingerprint = delivery
        .id
        .as_ref()
        .map(|id| format!("{}:", &id.hex()[..FINGERPRINT_DIGITS]));
    let earlier = fingerprint.as_deref().and_then(|fingerprint| {
        let mut known = status.deliveries.iter();
        known.find_map(|it| it.strip_prefix(fingerprint)?.parse::<u64>().ok())
    });
    if let Some(number) = earlier {
        let run = status.runs.iter().find(|run| run.number == number);
        return run
            .cloned()
            .map_or(Receipt::Forgotten(number), Receipt::Repeated);
    }
    if trigger.spec.suspend {
        return Receipt::Suspended;
    }
    let number = status
        .runs
        .first()
        .map_or(1, |run| run.number.saturating_add(1));
    let run = Run {
        number,
        cause: delivery.cause.clone(),
        user: delivery.user.clone(),
        values: delivery.values.clone(),
        queue_time: Some(time(now)),
        ..Run::default()
    };
    status.runs.insert(0, run.clone());
    let queued = status
        .runs
        .iter_mut()
        .filter(|run| run.result == RunResult::Queued);
    for old in queued.skip(QUEUED_MAX) {
        old.result = RunResult::Skipped;
        old.message = format!("{QUEUED_MAX} newer runs were waiting");
        old.end_time = Some(time(now));
    }
    status
        .runs
        .retain(|run| run.number + RUNS_KEPT as u64 > number || !run.result.is_final());
    if let Some(fingerprint) = fingerprint {
        status
            .deliveries
            .insert(0, format!("{fingerprint}{number}"));
        status.deliveries.truncate(DELIVERIES_KEPT);
    }
    Receipt::Queued(run)
}

/// The run whose turn it is.
pub(crate) fn current(trigger: &Trigger) -> Option<&Run> {
    let oldest = trigger
        .status
        .runs
        .iter()
        .rfind(|run| !run.result.is_final());
    oldest.filter(|run| run.result == RunResult::Running || !trigger.spec.suspend)
}

/// A time as it is stored: in whole seconds.
pub(crate) fn time(now: Timestamp) -> Time {
    Time(Timestamp::from_second(now.as_second()).unwrap_or(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deliver(trigger: &mut Trigger, id: Option<u32>) -> Receipt {
        let id = id.map(|id| Digest::of(id.to_string()));
        enqueue(
            trigger,
            &Delivery {
                id,
                ..Delivery::default()
            },
            Timestamp::UNIX_EPOCH,
        )
    }

    #[test]
    fn repetition_changes_nothing() {
        let mut trigger = Trigger::default();
        assert!(matches!(deliver(&mut trigger, Some(7)), Receipt::Queued(run) if run.number == 1));
        assert!(matches!(deliver(&mut trigger, None), Receipt::Queued(run) if run.number == 2));
        trigger.spec.suspend = true;
        let before = trigger.clone();
        assert!(
            matches!(deliver(&mut trigger, Some(7)), Receipt::Repeated(run) if run.number == 1)
        );
        assert_eq!(deliver(&mut trigger, Some(8)), Receipt::Suspended);
        assert_eq!((&trigger, current(&trigger)), (&before, None));
    }

    #[test]
    fn flood_skips_old_runs_but_not_the_running_one() {
        let mut trigger = Trigger::default();
        deliver(&mut trigger, Some(1));
        trigger.status.runs[0].result = RunResult::Running;
        for id in 2..=150 {
            deliver(&mut trigger, Some(id));
        }
        let count = |result| {
            trigger
                .status
                .runs
                .iter()
                .filter(|run| run.result == result)
                .count()
        };
        assert_eq!([RunResult::Queued, RunResult::Skipped].map(count), [10, 10]);
        assert_eq!(current(&trigger).unwrap().number, 1);
        assert_eq!(trigger.status.deliveries.len(), DELIVERIES_KEPT);
        assert_eq!(deliver(&mut trigger, Some(60)), Receipt::Forgotten(60));
    }
}
