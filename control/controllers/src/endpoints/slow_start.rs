//! Slow start: how far the weights of a Service's new pods have grown.
//!
//! The result follows from the pods' conditions and the leader's clock. A new leader therefore continues each ramp,
//! and nodes only ever see the published steps.

use std::time::Duration;

use fairlead_api::balancing::{IN_LOAD_BALANCER, Percents, slow_start, weight_of_pod};
use fairlead_objects::pod_state;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Service};

use super::target;

/// A weight starts at this percentage, and grows by as much with each step.
const STEP_PERCENT: i64 = 10;
/// The steps up to the full weight. Each one makes every node rebuild the Service's tables.
const STEPS: i64 = 100 / STEP_PERCENT - 1;

/// The ramps of one Service at one moment.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ramps {
    pub(super) percents: Percents,
    /// The time until the percentages may change by themselves.
    pub(super) next_step: Option<Duration>,
}

/// Finds the pods that do not have their full weight at `now`.
pub(super) fn plan(service: &Service, pods: &[&Pod], now: Timestamp) -> Ramps {
    let mut ramps = Ramps::default();
    let Some(seconds) = slow_start(service.metadata.annotations.as_ref()) else {
        return ramps;
    };
    // All pods of a Service step at the same moments, so a long rollout causes no more changes than one pod.
    let step_ms = i64::from(seconds) * 1_000 / STEPS;
    let now_ms = now.as_millisecond();
    let takes_connections = |pod: &&Pod| {
        pod_state::is_active(pod) && weight_of_pod(pod.metadata.annotations.as_ref()).0 > 0
    };
    let pods = pods.iter().copied().filter(takes_connections);
    let first_ms = pods.clone().filter_map(serving_since_ms).min();
    for pod in pods {
        let steps = match serving_since_ms(pod).zip(first_ms) {
            Some((since_ms, first_ms)) => {
                let by_age = now_ms.div_euclid(step_ms) - since_ms.div_euclid(step_ms);
                // No pod is warmer than the first, so that one has its full weight at once. The others lack only
                // the whole steps by which they came later.
                let by_lag = STEPS - (since_ms - first_ms) / step_ms;
                let steps = by_age.max(by_lag).max(0);
                if steps < STEPS {
                    let wait_ms = step_ms - now_ms.rem_euclid(step_ms);
                    ramps.next_step = Some(Duration::from_millis(wait_ms.unsigned_abs()));
                }
                steps
            }
            // Such a Service sends connections to a pod that is not ready yet.
            None if target::publishes_not_ready(service) => 0,
            None => continue,
        };
        if steps < STEPS {
            let percent = ((steps + 1) * STEP_PERCENT) as u32;
            let addresses = target::addresses(service, pod).into_iter();
            ramps.percents.extend(addresses.map(|ip| (ip, percent)));
        }
    }
    ramps
}

/// When the pod began to get connections. `Ready` does not tell: it also waits for the load balancer's own gate, and
/// changes when a node is lost for a moment.
fn serving_since_ms(pod: &Pod) -> Option<i64> {
    if !pod_state::is_serving(pod) {
        return None;
    }
    let gates = pod_state::gates(pod).filter(|gate| *gate != IN_LOAD_BALANCER);
    let times = gates.chain(["ContainersReady"]).filter_map(|kind| {
        let condition = pod_state::condition(pod, kind)?;
        Some(condition.last_transition_time.as_ref()?.0.as_millisecond())
    });
    // A pod whose status has no time counts as old.
    Some(times.max().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::IpAddr;

    use fairlead_api::balancing::{SLOW_START, WEIGHT};
    use serde_json::{Value, json};

    use super::*;

    /// A multiple of the 10 s that a step takes.
    const ORIGIN: i64 = 1_800_000_000;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(ORIGIN + second).unwrap()
    }

    fn service(annotations: &Value) -> Service {
        let spec = json!({"selector": {"app": "web"}, "ipFamilies": ["IPv4"]});
        serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec}))
            .unwrap()
    }

    fn pod(number: usize, since: i64) -> Value {
        let holds = |kind: &str| json!({"type": kind, "status": "True", "lastTransitionTime": at(since).to_string()});
        let address = format!("10.0.0.{number}");
        json!({"metadata": {}, "status": {
            "phase": "Running", "podIP": address, "podIPs": [{"ip": address}],
            "conditions": [holds("Ready"), holds("ContainersReady")],
        }})
    }

    fn ramps(pods: &[Value], now: i64) -> Ramps {
        let read = |pod: &Value| serde_json::from_value::<Pod>(pod.clone()).unwrap();
        let pods = Vec::from_iter(pods.iter().map(read));
        let service = service(&json!({SLOW_START: "90s"}));
        plan(&service, &Vec::from_iter(&pods), at(now))
    }

    fn percents(pods: &[Value], now: i64) -> Vec<u32> {
        let found = ramps(pods, now).percents;
        let of = |number| found.get(&IpAddr::from([10, 0, 0, number as u8]));
        Vec::from_iter((0..pods.len()).map(|number| of(number).copied().unwrap_or(100)))
    }

    fn pods(since: &[i64]) -> Vec<Value> {
        let numbered = since.iter().enumerate();
        numbered
            .map(|(number, since)| pod(number, *since))
            .collect()
    }

    #[test]
    fn weight_grows_in_steps_behind_the_first_pod() {
        for (since, now, expected) in [
            (&[-500, 0][..], 0, &[100, 10][..]),
            (&[-500, 0], 9, &[100, 10]),
            (&[-500, 0], 10, &[100, 20]),
            (&[-500, 0], 89, &[100, 90]),
            (&[-500, 0], 90, &[100, 100]),
            (&[-500, 0, 40], 50, &[100, 60, 20]),
            // The node's clock is ahead.
            (&[-500, 60], 0, &[100, 10]),
            // All pods are new.
            (&[0], 1, &[100]),
            (&[8, 11, 17], 17, &[100, 100, 100]),
            (&[0, 50], 50, &[100, 50]),
            (&[0, 50], 100, &[100, 60]),
        ] {
            assert_eq!(percents(&pods(since), now), expected, "{since:?} at {now}");
        }
    }

    #[test]
    fn many_pods_step_together_and_never_back() {
        let pods = pods(&[-500, 0, 1, 3, 4, 7, 12, 15, 19]);
        let history = Vec::from_iter((20..120).map(|now| percents(&pods, now)));
        assert!(BTreeSet::from_iter(&history).len() <= 9);
        for pair in history.windows(2) {
            assert!(pair[0].iter().zip(&pair[1]).all(|(then, now)| then <= now));
        }
        assert_eq!(ramps(&pods, 23).next_step, Some(Duration::from_secs(7)));
        assert_eq!(ramps(&pods, 100), Ramps::default());
    }

    #[test]
    fn pod_that_takes_no_connections_is_not_the_first() {
        for (pointer, value) in [
            ("/metadata", json!({"deletionTimestamp": at(0).to_string()})),
            ("/metadata", json!({"annotations": {WEIGHT: "0"}})),
            ("/status/conditions/0/status", json!("False")),
        ] {
            let mut pods = pods(&[-500, 0]);
            *pods[0].pointer_mut(pointer).unwrap() = value;
            assert_eq!(ramps(&pods, 0), Ramps::default(), "{}", pods[0]);
        }
    }

    #[test]
    fn return_of_a_lost_node_starts_no_ramp() {
        let mut pods = pods(&[-500, -400]);
        pods[1]["status"]["conditions"][0]["lastTransitionTime"] = json!(at(0).to_string());
        assert_eq!(ramps(&pods, 0), Ramps::default());
    }
}
