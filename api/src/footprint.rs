//! The resources that a pod takes. The scheduler, quotas and the node all count by these rules.
//!
//! Source: `k8s.io/component-helpers/resource`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource;
use serde_json::Value;

use crate::json::list;
use crate::quantity::Quantity;

/// The condition of a pod whose node has not accepted its new resources.
pub const RESIZE_PENDING: &str = "PodResizePending";
/// The condition of a pod whose containers do not yet have the resources that its node has accepted.
pub const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";
/// The reason of [`RESIZE_PENDING`] if the node is too small even when it is empty.
pub const INFEASIBLE: &str = "Infeasible";

/// Quantities by the name of their resource.
pub type Amounts = BTreeMap<String, Quantity>;

/// One of the two lists in the `resources` of a container or a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// What is reserved for the container.
    Requests,
    /// The most that it may use.
    Limits,
}

impl Side {
    /// Reads this list of a container's resources.
    pub fn of(self, resources: Option<&ResourceRequirements>) -> Amounts {
        read(resources.and_then(|resources| match self {
            Self::Requests => resources.requests.as_ref(),
            Self::Limits => resources.limits.as_ref(),
        }))
    }

    /// Reads this list of a pod's `spec.resources`.
    pub fn of_pod(self, pod: &Pod) -> Amounts {
        self.of(pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()))
    }

    /// Reads this list of the member `resources` of a container, a pod's spec, or their statuses.
    pub fn of_json(self, parent: &Value) -> Amounts {
        read_json(match self {
            Self::Requests => &parent["resources"]["requests"],
            Self::Limits => &parent["resources"]["limits"],
        })
    }
}

/// Reads a resource list. An amount that is no quantity was refused when the object was written.
pub fn read(list: Option<&BTreeMap<String, resource::Quantity>>) -> Amounts {
    let fields = list.into_iter().flatten();
    fields
        .filter_map(|(name, field)| Some((name.clone(), Quantity::from_field(field)?)))
        .collect()
}

/// The names and amounts in a resource list.
pub fn amounts(list: &Value) -> impl Iterator<Item = (&str, Quantity)> {
    let members = list.as_object().into_iter().flatten();
    members.filter_map(|(name, amount)| Some((name.as_str(), Quantity::from_json(amount).ok()?)))
}

/// As [`read`], for JSON.
pub fn read_json(list: &Value) -> Amounts {
    amounts(list)
        .map(|(name, amount)| (name.to_owned(), amount))
        .collect()
}

/// The amount of a resource; zero if it is not listed.
pub fn of(amounts: &Amounts, name: &str) -> Quantity {
    amounts.get(name).copied().unwrap_or(Quantity::ZERO)
}

/// Adds each amount of `more`.
pub fn add(to: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        to.insert(name.clone(), of(to, name) + *amount);
    }
}

/// Raises each amount to at least that of `floor`.
pub fn raise(to: &mut Amounts, floor: &Amounts) {
    for (name, amount) in floor {
        to.insert(name.clone(), of(to, name).max(*amount));
    }
}

/// The most that a pod's containers take at one time, without its overhead. `of` gives one container's share.
pub fn total(pod: &Pod, of: impl Fn(&Container) -> Amounts) -> Amounts {
    let Some(spec) = &pod.spec else {
        return Amounts::new();
    };
    let init = spec.init_containers.iter().flatten();
    peak(
        init.map(|one| (one.restart_policy.as_deref() == Some("Always"), of(one))),
        spec.containers.iter().map(&of),
    )
}

/// As [`total`], for JSON.
pub fn total_json(pod: &Value, of: impl Fn(&Value) -> Amounts) -> Amounts {
    let init = list(pod, "/spec/initContainers").iter();
    peak(
        init.map(|one| (one["restartPolicy"] == "Always", of(one))),
        list(pod, "/spec/containers").iter().map(&of),
    )
}

/// What a container counts as. During a resize, that is the largest of the desired, the allocated and the actual
/// amounts. An infeasible desire does not count, because the node will never grant it.
pub fn held(pod: &Pod, container: &Container, side: Side) -> Amounts {
    let desired = side.of(container.resources.as_ref());
    let Some(status) = &pod.status else {
        return desired;
    };
    let lists = [&status.container_statuses, &status.init_container_statuses];
    let mut statuses = lists.into_iter().flatten().flatten();
    let Some(own) = statuses.find(|own| own.name == container.name && own.resources.is_some())
    else {
        return desired;
    };
    let mut held = side.of(own.resources.as_ref());
    if side == Side::Requests {
        raise(&mut held, &read(own.allocated_resources.as_ref()));
    }
    if !is_infeasible(pod) {
        raise(&mut held, &desired);
    }
    held
}

/// As [`held`], for JSON.
fn held_json(pod: &Value, container: &Value, side: Side) -> Amounts {
    let desired = side.of_json(container);
    let lists = ["/status/containerStatuses", "/status/initContainerStatuses"];
    let mut statuses = lists.into_iter().flat_map(|at| list(pod, at));
    let Some(own) =
        statuses.find(|own| own["name"] == container["name"] && own["resources"].is_object())
    else {
        return desired;
    };
    let mut held = side.of_json(own);
    if side == Side::Requests {
        raise(&mut held, &read_json(&own["allocatedResources"]));
    }
    if !is_infeasible_json(pod) {
        raise(&mut held, &desired);
    }
    held
}

/// What the spec gives the pod, without its overhead. A pod-level amount replaces the containers' [`total`].
pub fn total_desired(pod: &Pod, side: Side) -> Amounts {
    let mut total = total(pod, |container| side.of(container.resources.as_ref()));
    total.extend(side.of_pod(pod));
    total
}

/// As [`total_desired`], for JSON.
pub fn total_desired_json(pod: &Value, side: Side) -> Amounts {
    let mut total = total_json(pod, |container| side.of_json(container));
    total.extend(side.of_json(&pod["spec"]));
    total
}

/// What the pod counts as, without its overhead. A pod-level amount replaces what the containers are [`held`] to have.
pub fn total_held(pod: &Pod, side: Side) -> Amounts {
    let mut total = total(pod, |container| held(pod, container, side));
    total.extend(pod_level_held(pod, side));
    total
}

/// As [`total_held`], for JSON.
pub fn total_held_json(pod: &Value, side: Side) -> Amounts {
    let mut total = total_json(pod, |container| held_json(pod, container, side));
    let desired = side.of_json(&pod["spec"]);
    if !desired.is_empty() {
        let mut granted = side.of_json(&pod["status"]);
        if side == Side::Requests {
            raise(
                &mut granted,
                &read_json(&pod["status"]["allocatedResources"]),
            );
        }
        let overhead = read_json(&pod["spec"]["overhead"]);
        total.extend(largest(
            desired,
            &granted,
            &overhead,
            is_infeasible_json(pod),
        ));
    }
    total
}

/// As [`held`], for the resources that the pod's `spec.resources` names.
pub fn pod_level_held(pod: &Pod, side: Side) -> Amounts {
    let desired = side.of_pod(pod);
    let Some(status) = pod.status.as_ref().filter(|_| !desired.is_empty()) else {
        return desired;
    };
    let mut granted = side.of(status.resources.as_ref());
    if side == Side::Requests {
        raise(&mut granted, &read(status.allocated_resources.as_ref()));
    }
    largest(desired, &granted, &overhead(pod), is_infeasible(pod))
}

/// What the pod's runtime takes beside its containers.
pub fn overhead(pod: &Pod) -> Amounts {
    read(pod.spec.as_ref().and_then(|spec| spec.overhead.as_ref()))
}

/// Whether a pod, given as JSON, has a request or a limit in its `spec.resources`.
pub fn has_pod_level(pod: &Value) -> bool {
    let mut sides = [Side::Requests, Side::Limits].into_iter();
    sides.any(|side| !side.of_json(&pod["spec"]).is_empty())
}

/// Raises each desired amount to the granted one. `granted` comes from a pod's status, which includes the overhead.
fn largest(
    mut desired: Amounts,
    granted: &Amounts,
    overhead: &Amounts,
    is_infeasible: bool,
) -> Amounts {
    for (name, amount) in &mut desired {
        if let Some(granted) = granted.get(name) {
            let granted = *granted - of(overhead, name);
            *amount = if is_infeasible {
                granted
            } else {
                granted.max(*amount)
            };
        }
    }
    desired
}

/// Whether the node has found the present spec too large for it.
fn is_infeasible(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| {
        condition.type_ == RESIZE_PENDING
            && condition.reason.as_deref() == Some(INFEASIBLE)
            && condition.observed_generation == pod.metadata.generation
    })
}

fn is_infeasible_json(pod: &Value) -> bool {
    list(pod, "/status/conditions").iter().any(|condition| {
        condition["type"] == RESIZE_PENDING
            && condition["reason"] == INFEASIBLE
            && condition["observedGeneration"] == pod["metadata"]["generation"]
    })
}

/// An item of `init` says whether the container is a sidecar, which runs beside all later containers.
fn peak(
    init: impl Iterator<Item = (bool, Amounts)>,
    main: impl Iterator<Item = Amounts>,
) -> Amounts {
    let (mut running, mut peak) = (Amounts::new(), Amounts::new());
    for (is_sidecar, mut moment) in init {
        add(&mut moment, &running);
        raise(&mut peak, &moment);
        if is_sidecar {
            running = moment;
        }
    }
    for own in main {
        add(&mut running, &own);
    }
    raise(&mut running, &peak);
    running
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(pod: &Value, expected: &str) {
        let untyped = total_held_json(pod, Side::Requests);
        let typed: Pod = serde_json::from_value(pod.clone()).unwrap();
        assert_eq!(total_held(&typed, Side::Requests), untyped, "{pod}");
        assert_eq!(untyped["cpu"].to_string(), expected, "{pod}");
    }

    fn plain(cpu: &str) -> Value {
        json!({"name": "a", "resources": {"requests": {"cpu": cpu}}})
    }

    #[test]
    fn total_is_the_peak_of_start_and_run() {
        let mut sidecar = plain("1");
        sidecar["restartPolicy"] = "Always".into();
        for (init, expected) in [
            (json!([]), "3"),
            (json!([plain("2")]), "3"),
            (json!([plain("5"), plain("4")]), "5"),
            (json!([sidecar]), "4"),
            (json!([sidecar, plain("5")]), "6"),
            (json!([plain("5"), sidecar]), "5"),
        ] {
            let spec = json!({"initContainers": init, "containers": [plain("1"), plain("2")]});
            check(&json!({"metadata": {}, "spec": spec}), expected);
        }
    }

    #[test]
    fn resizing_container_counts_with_its_largest_size() {
        for (desired, allocated, actual, pending, expected) in [
            ("3", "1", "1", ("Deferred", 2), "3"),
            ("1", "3", "2", ("", 0), "3"),
            ("1", "1", "2", ("", 0), "2"),
            ("9", "1", "1", ("Infeasible", 2), "1"),
            // The verdict is about an earlier spec.
            ("3", "1", "1", ("Infeasible", 1), "3"),
        ] {
            let mut status = plain(actual);
            status["allocatedResources"] = json!({"cpu": allocated});
            let condition = json!({
                "type": RESIZE_PENDING, "status": "True", "reason": pending.0, "observedGeneration": pending.1,
            });
            let pod = json!({
                "metadata": {"generation": 2},
                "spec": {"containers": [plain(desired)]},
                "status": {"containerStatuses": [status], "conditions": [condition]},
            });
            check(&pod, expected);
        }
    }

    #[test]
    fn pod_level_request_replaces_the_containers_total() {
        // The status includes an overhead of 1.
        for (desired, granted, pending, expected) in [
            (json!({"cpu": "4"}), json!({}), "", "4"),
            (json!({"memory": "1Gi"}), json!({"cpu": "9"}), "", "1"),
            (json!({"cpu": "4"}), json!({"cpu": "5"}), "", "4"),
            (json!({"cpu": "2"}), json!({"cpu": "5"}), "", "4"),
            (json!({"cpu": "9"}), json!({"cpu": "5"}), "Deferred", "9"),
            (json!({"cpu": "9"}), json!({"cpu": "5"}), INFEASIBLE, "4"),
        ] {
            let condition = json!({"type": RESIZE_PENDING, "status": "True", "reason": pending});
            let pod = json!({
                "metadata": {},
                "spec": {"containers": [plain("1")], "resources": {"requests": desired}, "overhead": {"cpu": "1"}},
                "status": {"allocatedResources": granted, "conditions": [condition]},
            });
            check(&pod, expected);
        }
    }
}
