//! Which pods and indexes of a Job have succeeded or failed.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::indexes::Indexes;
use fairlead_objects::{Object, pod_state};
use k8s_openapi::api::{
    batch::v1::{JobSpec, JobStatus, UncountedTerminatedPods},
    core::v1::Pod,
};

use super::{
    pods::{self, Failures},
    policy::{self, Action},
};
use crate::workload::{count, unless_zero};

/// Pods that have ended: a counter, and the uids that it does not include yet.
#[derive(Debug, Default)]
struct Tally {
    counted: i32,
    uncounted: Vec<String>,
}

/// The old status of a Job, together with what its pods say now.
#[derive(Debug, Default)]
pub(super) struct Ledger<'a> {
    /// `spec.completions`, if the Job has indexes.
    pub(super) indexes: Option<i32>,
    pub(super) completed_indexes: Indexes,
    pub(super) failed_indexes: Indexes,
    /// By index, the failed pod that keeps its finalizer until it has a successor. Only its annotations say how
    /// often the index has failed.
    pub(super) held: BTreeMap<i32, &'a Pod>,
    /// The message of a rule that fails the Job.
    pub(super) fatal: Option<String>,
    /// The pods that may lose their finalizer once the status is written.
    pub(super) settled: Vec<&'a Pod>,
    succeeded: Tally,
    failed: Tally,
}

impl Tally {
    /// Counts the uids whose pods have lost their finalizer.
    fn new(counted: Option<i32>, uncounted: Option<Vec<String>>, tracked: &BTreeSet<&str>) -> Self {
        let uids = uncounted.into_iter().flatten();
        let (uncounted, freed): (Vec<_>, Vec<_>) =
            uids.partition(|uid| tracked.contains(uid.as_str()));
        Self {
            counted: counted.unwrap_or(0).saturating_add(count(freed.len())),
            uncounted,
        }
    }

    fn total(&self) -> i32 {
        self.counted.saturating_add(count(self.uncounted.len()))
    }

    fn has(&self, pod: &Pod) -> bool {
        self.uncounted.iter().any(|uid| uid == pod.uid())
    }

    fn list(&self) -> Option<Vec<String>> {
        (!self.uncounted.is_empty()).then(|| self.uncounted.clone())
    }
}

impl<'a> Ledger<'a> {
    pub(super) fn new(spec: &JobSpec, status: &JobStatus, owned: &[&'a Pod]) -> Self {
        let tracked: Vec<&Pod> = owned
            .iter()
            .copied()
            .filter(|pod| pods::is_tracked(pod))
            .collect();
        let uids = tracked.iter().map(|pod| pod.uid()).collect();
        let uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
        let indexes = spec
            .completions
            .filter(|_| spec.completion_mode.as_deref() == Some("Indexed"));
        let read = |text: &Option<String>| {
            let mut set =
                Indexes::parse(text.as_deref().unwrap_or_default(), i32::MAX).unwrap_or_default();
            set.truncate(indexes.unwrap_or(0).max(0));
            set
        };
        let mut ledger = Self {
            indexes,
            completed_indexes: read(&status.completed_indexes),
            failed_indexes: read(&status.failed_indexes),
            succeeded: Tally::new(status.succeeded, uncounted.succeeded, &uids),
            failed: Tally::new(status.failed, uncounted.failed, &uids),
            ..Self::default()
        };
        for pod in tracked.iter().filter(|pod| pods::has_succeeded(pod)) {
            ledger.add_success(pod);
        }
        let failed: Vec<&Pod> = tracked
            .into_iter()
            .filter(|pod| pods::has_failed(pod, spec))
            .collect();
        for pod in &failed {
            ledger.judge(spec, pod);
        }
        if spec.backoff_limit_per_index.is_some() {
            ledger.hold(&failed, owned);
        }
        for pod in failed {
            if ledger
                .index(pod)
                .and_then(|index| ledger.held.get(&index))
                .is_none_or(|held| held.uid() != pod.uid())
            {
                ledger.add_failure(spec, pod);
            }
        }
        ledger
    }

    pub(super) fn index(&self, pod: &Pod) -> Option<i32> {
        pods::index(pod, self.indexes?)
    }

    /// Whether an index needs no more pods.
    pub(super) fn is_done(&self, index: i32) -> bool {
        self.completed_indexes.contains(index) || self.failed_indexes.contains(index)
    }

    pub(super) fn successes(&self) -> i32 {
        self.indexes.map_or_else(
            || self.succeeded.total(),
            |_| self.completed_indexes.count(),
        )
    }

    /// The failures that count towards `spec.backoffLimit`.
    pub(super) fn failures(&self, spec: &JobSpec) -> i32 {
        let held = self
            .held
            .values()
            .filter(|pod| policy::on_failure(spec, pod) != Action::Ignore);
        self.failed.total().saturating_add(count(held.count()))
    }

    /// Counts a tracked pod as failed, unless the policy ignores it.
    pub(super) fn add_failure(&mut self, spec: &JobSpec, pod: &'a Pod) {
        let belongs = self.indexes.is_none() || self.index(pod).is_some();
        if belongs && !self.failed.has(pod) && policy::on_failure(spec, pod) != Action::Ignore {
            self.failed.uncounted.push(pod.uid().to_owned());
        }
        self.settled.push(pod);
    }

    pub(super) fn write(&self, spec: &JobSpec, status: &mut JobStatus) {
        status.succeeded = unless_zero(
            self.indexes
                .map_or(self.succeeded.counted, |_| self.completed_indexes.count()),
        );
        status.failed = unless_zero(self.failed.counted);
        status.completed_indexes =
            Some(self.completed_indexes.to_string()).filter(|text| !text.is_empty());
        status.failed_indexes = spec
            .backoff_limit_per_index
            .map(|_| self.failed_indexes.to_string());
        status.uncounted_terminated_pods = Some(UncountedTerminatedPods {
            succeeded: self.succeeded.list(),
            failed: self.failed.list(),
        });
    }

    fn add_success(&mut self, pod: &'a Pod) {
        self.settled.push(pod);
        // A pod that was counted as failed when it was deleted may still exit with 0.
        if self.failed.has(pod) || self.succeeded.has(pod) {
            return;
        }
        if self.indexes.is_none() {
            self.succeeded.uncounted.push(pod.uid().to_owned());
        } else if let Some(index) = self.index(pod).filter(|index| !self.is_done(*index)) {
            self.completed_indexes.insert(index);
        }
    }

    /// Records whether a failed pod also fails its index or the whole Job.
    fn judge(&mut self, spec: &JobSpec, pod: &Pod) {
        let is_last_try = spec
            .backoff_limit_per_index
            .is_some_and(|limit| Failures::before(pod).counted >= limit);
        let fails_index = match policy::on_failure(spec, pod) {
            Action::FailJob(message) => {
                self.fatal.get_or_insert(message);
                is_last_try
            }
            Action::FailIndex => true,
            Action::Count => is_last_try,
            Action::Ignore => false,
        };
        if let Some(index) = self
            .index(pod)
            .filter(|index| fails_index && !self.is_done(*index))
        {
            self.failed_indexes.insert(index);
        }
    }

    fn hold(&mut self, failed: &[&'a Pod], owned: &[&Pod]) {
        let active = owned.iter().filter(|pod| pod_state::is_active(pod));
        let running: BTreeSet<i32> = active.filter_map(|pod| self.index(pod)).collect();
        let mut failed = failed.to_vec();
        failed.sort_by_key(|pod| Failures::before(pod).total());
        for pod in failed {
            if let Some(index) = self
                .index(pod)
                .filter(|index| !self.is_done(*index) && !running.contains(index))
            {
                self.held.insert(index, pod);
            }
        }
    }
}
