//! A pod's quality-of-service class. The API server stores it and the node enforces it.

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use crate::footprint::{self, Side};
use crate::quantity::Quantity;

/// Other resources do not affect the class.
const RESOURCES: [&str; 2] = ["cpu", "memory"];

/// The class that follows from the CPU and memory of all containers, init containers included. If the pod has
/// pod-level resources, it counts as one container with these.
///
/// As in Kubernetes, an absent request defaults to the limit, and an amount of zero then counts as
/// not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QosClass {
    /// Every container limits both resources and requests exactly its limits.
    Guaranteed,
    /// Some request or limit is set, but the pod is not `Guaranteed`.
    Burstable,
    /// No container sets a request or a limit.
    BestEffort,
}

/// One resource of one container.
struct Demand {
    request: Option<Quantity>,
    limit: Option<Quantity>,
}

impl QosClass {
    /// Classifies a typed pod.
    pub fn of(pod: &Pod) -> Self {
        let has_own = [Side::Requests, Side::Limits]
            .into_iter()
            .any(|side| !side.of_pod(pod).is_empty());
        let specs = pod.spec.iter();
        let own = specs
            .clone()
            .filter(|_| has_own)
            .map(|spec| &spec.resources);
        let containers = specs.filter(|_| !has_own).flat_map(|spec| {
            let init = spec.init_containers.iter().flatten();
            spec.containers.iter().chain(init)
        });
        let all = own.chain(containers.map(|container| &container.resources));
        Self::of_demands(all.flat_map(|resources| {
            let resources = resources.as_ref();
            let requests = resources.and_then(|resources| resources.requests.as_ref());
            let limits = resources.and_then(|resources| resources.limits.as_ref());
            RESOURCES.map(|name| Demand {
                request: Quantity::from_list(requests, name),
                limit: Quantity::from_list(limits, name),
            })
        }))
    }

    /// Classifies a pod given as JSON.
    pub fn of_json(pod: &Value) -> Self {
        let lists = ["containers", "initContainers"].into_iter();
        let lists = lists.filter_map(|list| pod["spec"][list].as_array());
        let own = footprint::has_pod_level(pod).then(|| &pod["spec"]);
        let containers = lists.flatten().filter(|_| own.is_none());
        Self::of_demands(containers.chain(own).flat_map(|parent| {
            let resources = &parent["resources"];
            RESOURCES.map(|name| Demand {
                request: Quantity::from_json(&resources["requests"][name]).ok(),
                limit: Quantity::from_json(&resources["limits"][name]).ok(),
            })
        }))
    }

    /// The value of `status.qosClass`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }

    fn of_demands(demands: impl Iterator<Item = Demand>) -> Self {
        let is_set = |amount: Option<Quantity>| amount.is_some_and(|amount| amount.value() > 0);
        let (mut any_set, mut all_fixed) = (false, true);
        for Demand { request, limit } in demands {
            any_set |= is_set(request) || is_set(limit);
            all_fixed &= is_set(limit) && request.or(limit) == limit;
        }
        match (any_set, all_fixed) {
            (false, _) => Self::BestEffort,
            (true, true) => Self::Guaranteed,
            (true, false) => Self::Burstable,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::QosClass::{BestEffort, Burstable, Guaranteed};
    use super::*;

    fn check_spec(spec: Value, expected: QosClass) {
        let pod = json!({"spec": spec});
        assert_eq!(QosClass::of_json(&pod), expected, "{pod}");
        let typed = serde_json::from_value(pod.clone()).unwrap();
        assert_eq!(QosClass::of(&typed), expected, "{pod}");
    }

    fn check(requests: Value, limits: Value, expected: QosClass) {
        let container = json!({"name": "c", "resources": {"requests": requests, "limits": limits}});
        check_spec(json!({"containers": [container]}), expected);
    }

    fn both() -> Value {
        json!({"cpu": "1", "memory": "1Gi"})
    }

    #[test]
    fn class_follows_requests_and_limits() {
        check(json!({}), json!({}), BestEffort);
        check(json!({"ephemeral-storage": "1Gi"}), json!({}), BestEffort);
        check(json!({"cpu": "1"}), json!({}), Burstable);
        check(json!({"cpu": "500m"}), both(), Burstable);
        check(json!({}), both(), Guaranteed);
        check(json!({"cpu": "1000m"}), both(), Guaranteed);
    }

    #[test]
    fn zero_counts_as_not_set() {
        check(json!({"cpu": "0"}), json!({}), BestEffort);
        check(json!({}), json!({"cpu": "0", "memory": "0"}), BestEffort);
        check(json!({}), json!({"cpu": "0", "memory": "1Gi"}), Burstable);
        check(json!({"cpu": "0"}), both(), Burstable);
    }

    #[test]
    fn init_container_without_limits_makes_a_pod_burstable() {
        let fixed = json!({"name": "c", "resources": {"limits": both()}});
        let spec = json!({"containers": [fixed], "initContainers": [{"name": "i"}]});
        check_spec(spec, Burstable);
    }

    #[test]
    fn pod_level_resources_alone_decide() {
        for (own, of_container, expected) in [
            (json!({"limits": both()}), json!({}), Guaranteed),
            (
                json!({"requests": both()}),
                json!({"limits": both()}),
                Burstable,
            ),
            (json!({"limits": {}}), json!({"limits": both()}), Guaranteed),
        ] {
            let containers = json!([{"name": "c", "resources": of_container}]);
            check_spec(
                json!({"resources": own, "containers": containers}),
                expected,
            );
        }
    }
}
