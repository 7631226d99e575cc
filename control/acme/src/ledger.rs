//! A namespace's recent requests to the issuer. All times are seconds since 1970.

use std::collections::BTreeMap;

use fairlead_types::BackOff;
use serde::{Deserialize, Serialize};

use crate::{dns::Record, failure::Failure};

pub(crate) const HOUR: i64 = 3600;
/// The periods of Let's Encrypt's limits for orders and for certificates.
const ORDERS_PERIOD: i64 = 3 * HOUR;
const CERTIFICATES_PERIOD: i64 = 7 * 24 * HOUR;
/// Each further pause is four times as long. That makes 5 attempts in the first hour, which Let's Encrypt allows.
const PAUSE: BackOff = BackOff::from_secs(15, 8 * HOUR as u64).with_factor(4);
/// The number of failures after which the pause exceeds an hour.
const FAILURES_OF_RATE_LIMIT: u32 = 5;
const SETBACKS_PERIOD: i64 = 24 * HOUR;
/// Bounds the size of the account's Secret.
const RECORDS_MAX: usize = 500;
const REASON_CHARS_MAX: usize = 500;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Ledger {
    /// When orders began.
    orders: Vec<i64>,
    /// When each set of hosts last got a certificate, by its digest.
    certificates: BTreeMap<String, i64>,
    /// By the digest of all that an order depends on, so that a correction is tried at once.
    setbacks: BTreeMap<String, Setback>,
    /// The TXT records that may exist, each with the time of its order. A new leader removes them too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) records: Vec<(Record, i64)>,
}

/// The failures of one order since its last success.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Setback {
    pub(crate) count: u32,
    /// That of the last one.
    time: i64,
    /// The time that the server has named in `Retry-After`, or 0.
    not_before: i64,
    pub(crate) reason: String,
}

impl Setback {
    pub(crate) fn retry_at(&self) -> i64 {
        let pause_s = PAUSE.after(self.count).as_secs();
        self.time
            .saturating_add_unsigned(pause_s)
            .max(self.not_before)
    }
}

impl Ledger {
    pub(crate) fn setback(&self, order: &str) -> Option<&Setback> {
        self.setbacks.get(order)
    }

    /// The time from which `limit` allows another order.
    pub(crate) fn next_order_at(&self, limit: usize) -> i64 {
        free_at(self.orders.clone(), limit, ORDERS_PERIOD)
    }

    /// The time from which `limit` allows a certificate for `hosts`. One set of hosts counts once, however often it is
    /// renewed.
    pub(crate) fn next_certificate_at(&self, hosts: &str, limit: usize) -> i64 {
        let others = self.certificates.iter().filter(|(one, _)| *one != hosts);
        let times = others.map(|(_, time)| *time).collect();
        free_at(times, limit, CERTIFICATES_PERIOD)
    }

    /// An order counts as failed until it has succeeded, so a new leader neither forgets it nor repeats it at once.
    pub(crate) fn begin(&mut self, order: &str, now: i64) {
        self.orders.retain(|time| *time > now - ORDERS_PERIOD);
        self.certificates
            .retain(|_, time| *time > now - CERTIFICATES_PERIOD);
        self.setbacks
            .retain(|_, setback| setback.time.max(setback.not_before) > now - SETBACKS_PERIOD);
        self.orders.push(now);
        let setback = self.setbacks.entry(order.to_owned()).or_default();
        *setback = Setback {
            count: setback.count.saturating_add(1),
            time: now,
            not_before: 0,
            reason: "the control plane was interrupted".to_owned(),
        };
    }

    pub(crate) fn fail(&mut self, order: &str, failure: &Failure, now: i64) {
        let setback = self.setbacks.entry(order.to_owned()).or_default();
        if failure.is_rate_limit {
            setback.count = setback.count.max(FAILURES_OF_RATE_LIMIT);
        }
        setback.time = now;
        setback.reason = failure.reason.chars().take(REASON_CHARS_MAX).collect();
    }

    /// Keeps a failed order from being repeated before `time`.
    pub(crate) fn defer(&mut self, order: &str, time: i64) {
        if let Some(setback) = self.setbacks.get_mut(order) {
            setback.not_before = time;
        }
    }

    /// Notes records before they are written. Past the limit, the oldest are forgotten.
    pub(crate) fn note_records(&mut self, records: &[Record], now: i64) {
        self.records.retain(|(old, _)| !records.contains(old));
        self.records
            .extend(records.iter().map(|record| (record.clone(), now)));
        let excess = self.records.len().saturating_sub(RECORDS_MAX);
        self.records.drain(..excess);
    }

    pub(crate) fn succeed(&mut self, order: &str, hosts: &str, now: i64) {
        self.setbacks.remove(order);
        self.certificates.insert(hosts.to_owned(), now);
    }
}

/// The time from which fewer than `limit` of `times` lie within the last `period`.
fn free_at(mut times: Vec<i64>, limit: usize, period: i64) -> i64 {
    times.sort_unstable();
    let decisive = times.iter().rev().nth(limit.saturating_sub(1));
    decisive.map_or(i64::MIN, |time| time.saturating_add(period))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_to_eight_hours_and_ends_with_a_success() {
        let mut ledger = Ledger::default();
        for pause in [15, 60, 240, 960, 3840, 15_360, 28_800, 28_800] {
            ledger.begin("a", 0);
            assert_eq!(ledger.setback("a").unwrap().retry_at(), pause);
        }
        ledger.succeed("a", "hosts", 0);
        assert_eq!(ledger.setback("a"), None);
    }

    #[test]
    fn rate_limit_of_the_issuer_pauses_for_an_hour() {
        let (mut ledger, mut failure) = (Ledger::default(), Failure::new("too many"));
        failure.is_rate_limit = true;
        ledger.begin("a", 0);
        ledger.fail("a", &failure, 10);
        assert_eq!(ledger.setback("a").unwrap().retry_at(), 3850);
    }

    #[test]
    fn retry_after_lengthens_a_pause_and_never_shortens_it() {
        for (time, expected) in [(0, 15), (5, 15), (100 * HOUR, 100 * HOUR)] {
            let mut ledger = Ledger::default();
            ledger.begin("a", 0);
            ledger.defer("a", time);
            ledger.begin("b", expected - 1);
            assert_eq!(ledger.setback("a").unwrap().retry_at(), expected);
        }
    }

    #[test]
    fn entries_of_the_first_format_count_until_they_are_old() {
        let stored = r#"{"orders":[5],"certificates":{"h":6},"setbacks":{"a":{"count":2,"time":7,"reason":"no"}}}"#;
        let mut ledger: Ledger = serde_json::from_str(stored).unwrap();
        assert_eq!(ledger.next_order_at(1), 5 + ORDERS_PERIOD);
        assert_eq!(ledger.next_certificate_at("i", 1), 6 + CERTIFICATES_PERIOD);
        assert_eq!(ledger.setback("a").unwrap().retry_at(), 67);
        let mut fresh = Ledger::default();
        for one in [&mut ledger, &mut fresh] {
            one.begin("b", 2 * CERTIFICATES_PERIOD);
        }
        assert_eq!(ledger, fresh);
    }
}
