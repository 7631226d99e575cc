//! The health of workloads. A rollout waits for the same things as `kubectl rollout status`.

use fairlead_api::json::{list, number};
use serde_json::Value;

use super::{Health, condition, first_time};
use crate::protocol::State;

/// Numbers of pods.
struct Rollout {
    desired: i64,
    /// The pods that the strategy leaves to update.
    outdated: i64,
    /// The pods beyond the desired ones.
    surplus: i64,
    available: i64,
}

pub(super) fn deployment(deployment: &Value) -> Health {
    if deployment["spec"]["paused"] == true {
        return Health::new(State::Paused, "Paused");
    }
    let failure = condition(deployment, "ReplicaFailure", "True").or(condition(
        deployment,
        "Progressing",
        "False",
    ));
    if let Some(told) = failure.filter(|_| is_observed(deployment)) {
        return Health::by_condition(State::Failing, told);
    }
    let mut rollout = Rollout::of_replicas(deployment);
    rollout.outdated = rollout.desired - number(deployment, "/status/updatedReplicas");
    rollout.health(deployment)
}

pub(super) fn replica_set(set: &Value) -> Health {
    match condition(set, "ReplicaFailure", "True") {
        Some(told) => Health::by_condition(State::Failing, told),
        None => Rollout::of_replicas(set).health(set),
    }
}

pub(super) fn stateful_set(set: &Value) -> Health {
    let mut rollout = Rollout::of_replicas(set);
    if updates_by_itself(set) {
        let kept = number(set, "/spec/updateStrategy/rollingUpdate/partition");
        rollout.outdated = rollout.desired - kept - number(set, "/status/updatedReplicas");
    }
    rollout.health(set)
}

pub(super) fn daemon_set(set: &Value) -> Health {
    let desired = number(set, "/status/desiredNumberScheduled");
    if desired == 0 && is_observed(set) {
        return Health::new(State::Paused, "NoNodes");
    }
    let outdated = desired - number(set, "/status/updatedNumberScheduled");
    let rollout = Rollout {
        desired,
        outdated: if updates_by_itself(set) { outdated } else { 0 },
        surplus: 0,
        available: number(set, "/status/numberAvailable"),
    };
    rollout.health(set)
}

pub(super) fn job(job: &Value) -> Health {
    let holds = |kind: &str| condition(job, kind, "True");
    if let Some(told) = holds("Failed").or(holds("FailureTarget")) {
        Health::by_condition(State::Failing, told)
    } else if holds("Complete").is_some() {
        Health::new(State::Done, "Complete")
    } else if job["spec"]["suspend"] == true {
        Health::new(State::Paused, "Suspended")
    } else {
        Health::new(State::Progressing, "Running")
    }
}

pub(super) fn cron_job(cron_job: &Value) -> Health {
    let scheduled = first_time(cron_job, &["/status/lastScheduleTime"]);
    if !list(cron_job, "/status/active").is_empty() {
        Health::new(State::Progressing, "Running")
    } else if cron_job["spec"]["suspend"] == true {
        Health::new(State::Paused, "Suspended")
    } else if scheduled > first_time(cron_job, &["/status/lastSuccessfulTime"]) {
        Health::new(State::Failing, "LastRunFailed").with_error("the last run did not succeed")
    } else {
        Health::new(State::Ok, "Scheduled")
    }
}

fn is_observed(workload: &Value) -> bool {
    number(workload, "/status/observedGeneration") >= number(workload, "/metadata/generation")
}

fn updates_by_itself(set: &Value) -> bool {
    set["spec"]["updateStrategy"]["type"] != "OnDelete"
}

impl Rollout {
    fn of_replicas(workload: &Value) -> Self {
        let desired = number(workload, "/spec/replicas");
        Self {
            desired,
            outdated: 0,
            surplus: number(workload, "/status/replicas") - desired,
            available: number(workload, "/status/availableReplicas"),
        }
    }

    fn health(&self, workload: &Value) -> Health {
        let desired = self.desired;
        let (reason, waiting) = if !is_observed(workload) {
            ("Updating", "its controller".to_owned())
        } else if self.outdated > 0 {
            (
                "Updating",
                format!("{} of {desired} pods to be updated", self.outdated),
            )
        } else if self.available < desired {
            let missing = desired - self.available;
            (
                "Unavailable",
                format!("{missing} of {desired} pods to become available"),
            )
        } else if self.surplus > 0 {
            let pods = if self.surplus == 1 { "pod" } else { "pods" };
            (
                "Updating",
                format!("{} old {pods} to be replaced or removed", self.surplus),
            )
        } else if desired == 0 {
            return Health::new(State::Paused, "ScaledToZero");
        } else {
            return Health::new(State::Ok, "Available");
        };
        Health::new(State::Progressing, reason).waiting_for(&waiting)
    }
}
