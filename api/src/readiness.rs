//! The part of a status by which tools wait for any kind of ours: `observedGeneration` and the condition `Ready`.
//!
//! Flux (kstatus) takes an object for done unless `status.observedGeneration` is there and differs from the generation,
//! or `Ready` is there and not `True`. A new object therefore begins with the generation 0. With `Stalled`, kstatus
//! stops waiting. `kubectl wait` reads the generation in the condition.
//!
//! Each kind has one of these functions as its [`Definition::conclude`](crate::resource::Definition::conclude).

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::conditions;
use crate::json::{list, number, text};
use crate::network::READY;

/// The condition of work that has failed for good.
const STALLED: &str = "Stalled";
const OBSERVED: &str = "observedGeneration";

/// Holds only the condition Ready, for tools that wait until an object is ready.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AcceptedStatus {
    /// The generation of the spec that the conditions are about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Ready: always True, because the object depends on nothing else once the API has accepted it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// Whether an object has `observedGeneration`. One that release 0.2 has stored gets it with its next write.
pub fn is_shown(object: &Value) -> bool {
    object["status"].get(OBSERVED).is_some()
}

/// For a kind whose controller writes `Ready`, with the generation that it has judged.
pub fn reported(object: &mut Value, _: Timestamp) {
    let mut all = list(object, "/status/conditions").iter();
    let ready = all.find(|it| it["type"] == READY);
    let observed = ready.and_then(|it| it[OBSERVED].as_i64()).unwrap_or(0);
    object["status"][OBSERVED] = observed.into();
}

/// For a kind that needs no other object and no controller.
pub fn accepted(object: &mut Value, now: Timestamp) {
    show(object, READY, ["True", "Accepted", ""], now);
}

/// For a StoragePool, by its node's report.
pub fn of_pool(pool: &mut Value, now: Timestamp) {
    let problem = text(pool, "/status/problem").to_owned();
    let ready = match (problem.as_str(), number(pool, "/status/sizeBytes")) {
        ("", 0) => ["Unknown", "NotReported", "its node has not reported a pool"],
        ("", _) => ["True", "Usable", ""],
        (problem, _) => ["False", "Failing", problem],
    };
    show(pool, READY, ready, now);
}

/// For a PoolVolume, by its state.
pub fn of_volume(volume: &mut Value, now: Timestamp) {
    let [state, message] =
        ["/status/state", "/status/message"].map(|it| text(volume, it).to_owned());
    let (status, reason) = match state.as_str() {
        "" | "Creating" => ("Unknown", "Creating"),
        state @ ("Healthy" | "Syncing" | "Degraded") => ("True", state),
        state => ("False", state),
    };
    show(volume, READY, [status, reason, message.as_str()], now);
}

/// For work that runs once, by its phase.
pub fn of_run(run: &mut Value, now: Timestamp) {
    let [phase, message] = ["/status/phase", "/status/message"].map(|it| text(run, it).to_owned());
    let (status, reason) = match phase.as_str() {
        "" => ("Unknown", "Pending"),
        phase @ "Succeeded" => ("True", phase),
        phase @ "Failed" => ("False", phase),
        phase => ("Unknown", phase),
    };
    show(run, READY, [status, reason, message.as_str()], now);
    if status == "False" {
        show(run, STALLED, ["True", reason, message.as_str()], now);
    }
}

/// For an Upgrade. Until it has ended, the leader itself records the generation that it has acted on.
pub fn of_upgrade(upgrade: &mut Value, now: Timestamp) {
    let observed = number(upgrade, "/status/observedGeneration");
    of_run(upgrade, now);
    if !matches!(text(upgrade, "/status/phase"), "Succeeded" | "Failed") {
        upgrade["status"][OBSERVED] = observed.into();
    }
}

/// Sets a condition about the object's present generation.
fn show(object: &mut Value, kind: &str, [status, reason, message]: [&str; 3], now: Timestamp) {
    let generation = number(object, "/metadata/generation");
    let condition = Condition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation: Some(generation),
        last_transition_time: Time(now),
    };
    let mut all = list(object, "/status/conditions").to_vec();
    conditions::set(&mut all, json!(condition));
    object["status"][OBSERVED] = generation.into();
    object["status"]["conditions"] = all.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    type Hook = fn(&mut Value, Timestamp);

    #[test]
    fn ready_follows_from_the_rest_of_the_status() {
        let ready = json!([{"type": READY, "status": "True", "reason": "Fine", OBSERVED: 2}]);
        #[rustfmt::skip]
        let cases: [(Hook, Value, i64, &str); 14] = [
            (reported, Value::Null, 0, ""),
            (reported, json!({"conditions": ready}), 2, "Ready=True/Fine"),
            (accepted, Value::Null, 3, "Ready=True/Accepted"),
            (of_pool, Value::Null, 3, "Ready=Unknown/NotReported"),
            (of_pool, json!({"sizeBytes": 1, "replicationProblem": "no DRBD"}), 3, "Ready=True/Usable"),
            (of_pool, json!({"sizeBytes": 1, "problem": "full"}), 3, "Ready=False/Failing"),
            (of_volume, Value::Null, 3, "Ready=Unknown/Creating"),
            (of_volume, json!({"state": "Degraded"}), 3, "Ready=True/Degraded"),
            (of_volume, json!({"state": "Unavailable"}), 3, "Ready=False/Unavailable"),
            (of_run, json!({"phase": "Running"}), 3, "Ready=Unknown/Running"),
            (of_run, json!({"phase": "Failed"}), 3, "Ready=False/Failed Stalled=True/Failed"),
            (of_upgrade, Value::Null, 0, "Ready=Unknown/Pending"),
            (of_upgrade, json!({"phase": "Installing", OBSERVED: 2}), 2, "Ready=Unknown/Installing"),
            (of_upgrade, json!({"phase": "Succeeded", OBSERVED: 2}), 3, "Ready=True/Succeeded"),
        ];
        for (hook, status, observed, expected) in cases {
            let mut object = json!({"metadata": {"generation": 3}, "status": status});
            hook(&mut object, Timestamp::UNIX_EPOCH);
            let shown = list(&object, "/status/conditions").iter().map(|it| {
                let [kind, status, reason] = ["/type", "/status", "/reason"].map(|at| text(it, at));
                format!("{kind}={status}/{reason}")
            });
            assert_eq!(Vec::from_iter(shown).join(" "), expected, "{status}");
            assert_eq!(object["status"][OBSERVED], observed, "{status}");

            let mut later = object.clone();
            hook(&mut later, Timestamp::constant(60, 0));
            assert_eq!(later, object, "a write that changes nothing stays one");
        }
    }
}
