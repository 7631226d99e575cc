//! The requests that the proxies have answered for a namespace, over time.

use serde::{Deserialize, Serialize};

/// The kind of stream that answers a [`Selection`] with a [`History`].
pub const STREAM: &str = "requests";

/// The time that a history covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Span {
    /// The last hour.
    Hour,
    /// The last 24 hours.
    Day,
}

impl Span {
    /// The length of a step, in seconds.
    pub fn step_s(self) -> i64 {
        match self {
            Self::Hour => 30,
            Self::Day => 900,
        }
    }

    /// The whole length, in seconds.
    pub fn length_s(self) -> i64 {
        match self {
            Self::Hour => 3600,
            Self::Day => 86_400,
        }
    }
}

/// The rules whose requests are summed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The namespace of their Ingress or route.
    pub namespace: String,
    /// Only those of this object, as `Kind/name`.
    pub route: Option<String>,
    /// Unless it is empty, only those that lead to one of these Services of the namespace.
    pub services: Vec<String>,
    /// How far back.
    pub span: Span,
}

/// The sums of the selected rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// The upper bounds of [`Counts::durations`], in microseconds.
    pub bounds_us: Vec<u64>,
    /// The steps that had a request, each with its start in seconds since 1970. The oldest is first.
    pub steps: Vec<(i64, Counts)>,
}

/// The requests of one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Counts {
    /// By the first digit of their status, from 1xx to 5xx.
    pub statuses: [u64; 5],
    /// By the time until the response's head: a count for each bound, and one for the rest. Zeros at the end may lack.
    pub durations: Vec<u64>,
}

impl Counts {
    /// The number of requests.
    pub fn total(&self) -> u64 {
        let statuses = self.statuses.iter();
        statuses.fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Adds `other` to each count.
    pub fn add(&mut self, other: &Self) {
        let length = self.durations.len().max(other.durations.len());
        self.durations.resize(length, 0);
        let sums = self.statuses.iter_mut().chain(&mut self.durations);
        for (sum, count) in sums.zip(other.statuses.iter().chain(&other.durations)) {
            *sum = sum.saturating_add(*count);
        }
    }
}

impl History {
    /// Adds the counts of the step that begins at `start`.
    pub fn add(&mut self, start: i64, counts: &Counts) {
        match self.steps.binary_search_by_key(&start, |step| step.0) {
            Ok(index) => self.steps[index].1.add(counts),
            Err(index) => self.steps.insert(index, (start, counts.clone())),
        }
    }
}
