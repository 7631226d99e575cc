//! The failures that delay a Job's next pod.

use std::collections::BTreeMap;

use fairlead_objects::Object;
use jiff::Timestamp;
use k8s_openapi::api::{batch::v1::JobSpec, core::v1::Pod};

use super::pods;
use crate::workload::count;

/// More failures do not lengthen the delay.
const FAILURES_MAX: usize = 8;

/// The failures since the last success. A deleted pod is gone once it is counted, so they are kept in memory.
#[derive(Debug, Default)]
pub(super) struct Streak {
    last_success: Option<Timestamp>,
    /// When each pod ended, by its uid.
    failures: BTreeMap<String, Timestamp>,
}

impl Streak {
    /// Records the pods that have ended. A deleted pod without the finalizer was seen earlier, or was surplus.
    pub(super) fn observe(&mut self, spec: &JobSpec, owned: &[&Pod]) {
        for &pod in owned {
            if pods::has_succeeded(pod) {
                self.last_success = self.last_success.max(Some(pods::ended_at(pod)));
            } else if pods::has_failed(pod, spec)
                && (pods::is_tracked(pod) || !pod.is_terminating())
            {
                let failure = self.failures.entry(pod.uid().to_owned());
                failure.or_insert_with(|| pods::ended_at(pod));
            }
        }
        let mut failures = Vec::from_iter(std::mem::take(&mut self.failures));
        failures.retain(|(_, end)| Some(*end) > self.last_success);
        failures.sort_by_key(|(_, end)| *end);
        self.failures = failures.into_iter().rev().take(FAILURES_MAX).collect();
    }

    /// When the next pod may start; `None` if no failure delays it.
    pub(super) fn retry_at(&self) -> Option<Timestamp> {
        let last = self.failures.values().max()?;
        Some(pods::retry_at(*last, count(self.failures.len())))
    }
}
