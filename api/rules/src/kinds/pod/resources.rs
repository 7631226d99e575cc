//! The `resources` of containers and of a whole pod.
//!
//! Source: `validateResourceRequirements` and `validatePodResources` in `k8s.io/kubernetes/pkg/apis/core/validation`,
//! and `defaultPodRequests` in `k8s.io/kubernetes/pkg/apis/core/v1`.

use fairlead_api::footprint::{self, Amounts, Side, amounts};
use fairlead_api::quantity::Quantity;
use fairlead_api::status::FieldError;
use serde_json::{Value, json};

use crate::kinds::located::Located;
use crate::kinds::resource_names::{allows_overcommit, any_name, container_name, resource_list};

/// The beginning of the names of huge pages.
const HUGE_PAGES: &str = "hugepages-";
/// What a whole pod can request.
const POD_LEVEL: [&str; 3] = ["cpu", HUGE_PAGES, "memory"];

/// Completes a pod's `spec.resources`. Its containers must have their defaults already.
pub(super) fn default_pod_level(pod: &mut Value) {
    if !footprint::has_pod_level(pod) {
        return;
    }
    let [requests, limits] = containers_totals(pod);
    let own = &mut pod["spec"]["resources"];
    for (name, limit) in limits {
        if name.starts_with(HUGE_PAGES) && own["requests"][&name].is_null() {
            fill(own, "limits", &name, limit);
        }
    }
    let own_limits = footprint::read_json(&own["limits"]);
    if own_limits.is_empty() {
        return;
    }
    let requests = requests
        .into_iter()
        .filter(|(name, _)| allows_overcommit(name));
    for (name, amount) in requests.chain(own_limits) {
        if is_pod_level(&name) {
            fill(own, "requests", &name, amount);
        }
    }
}

/// Checks a container's `resources`.
pub(super) fn of_container(container: &Located<'_>) -> Vec<FieldError> {
    requirements(&container.get("resources"), container_name)
}

/// Checks `spec.resources`, and that the containers fit into them.
pub(super) fn of_pod(spec: &Located<'_>) -> Vec<FieldError> {
    let own = spec.get("resources");
    if own.is_empty() {
        return Vec::new();
    }
    let mut errors = requirements(&own, pod_level_name);
    let [requests, mut limits] = containers_totals(&json!({"spec": spec.value}));
    // Containers can share CPU and memory, so only their limits of huge pages add up.
    limits.retain(|name, _| name.starts_with(HUGE_PAGES));
    for (side, totals) in [("requests", requests), ("limits", limits)] {
        for (name, given) in own.get(side).entries() {
            if let Some(total) = totals.get(name)
                && given.quantity().is_some_and(|given| given < *total)
            {
                let rule = format!(
                    "must be greater than or equal to aggregate container {side} of {total}"
                );
                errors.push(given.invalid(&rule));
            }
        }
    }
    let own_limits = Side::Limits.of_json(spec.value);
    for (position, container) in spec.get("containers").items().iter().enumerate() {
        for (name, limit) in Side::Limits.of_json(container.value) {
            if let Some(most) = own_limits.get(&name).filter(|most| limit > **most) {
                errors.push(FieldError::invalid(
                    format!("{}.containers[{position}][{name}].limits", own.path),
                    limit.to_string(),
                    &format!("must be less than or equal to pod limits of {most}"),
                ));
            }
        }
    }
    errors
}

/// The requests and the limits of all containers together.
fn containers_totals(pod: &Value) -> [Amounts; 2] {
    [Side::Requests, Side::Limits].map(|side| footprint::total_json(pod, |one| side.of_json(one)))
}

fn fill(resources: &mut Value, side: &str, name: &str, amount: Quantity) {
    let slot = &mut resources[side][name];
    if slot.is_null() {
        *slot = amount.to_string().into();
    }
}

fn is_pod_level(name: &str) -> bool {
    POD_LEVEL.contains(&name) || name.starts_with(HUGE_PAGES)
}

fn pod_level_name(name: &str, field: &str) -> Vec<FieldError> {
    let mut errors = any_name(name, field);
    if errors.is_empty() && !is_pod_level(name) {
        errors.push(FieldError::not_supported(field, name, &POD_LEVEL));
    }
    errors
}

fn requirements(
    resources: &Located<'_>,
    check_name: fn(&str, &str) -> Vec<FieldError>,
) -> Vec<FieldError> {
    if resources.is_empty() {
        return Vec::new();
    }
    let (limits, requests) = (resources.get("limits"), resources.get("requests"));
    let mut errors = Vec::new();
    let (mut has_huge_pages, mut has_cpu_or_memory) = (false, false);
    for list in [&limits, &requests] {
        errors.extend(resource_list(list.value, &list.path, check_name));
        for (name, amount) in amounts(list.value) {
            has_cpu_or_memory |= matches!(name, "cpu" | "memory");
            let Some(page) = name.strip_prefix(HUGE_PAGES) else {
                continue;
            };
            has_huge_pages = true;
            let page_bytes = Quantity::parse(page).map_or(0, Quantity::value);
            if page_bytes <= 0 || amount.value() % page_bytes != 0 {
                let rule = format!("{amount} is not positive integer multiple of {name}");
                let field = format!("{}[{name}]", list.path);
                errors.push(FieldError::invalid(field, amount.to_string(), &rule));
            }
        }
    }
    for (name, asked) in amounts(requests.value) {
        let rule = match Quantity::from_json(&limits.value[name]) {
            Ok(limit) if asked != limit && !allows_overcommit(name) => {
                format!("must be equal to {name} limit of {limit}")
            }
            Ok(limit) if asked > limit => {
                format!("must be less than or equal to {name} limit of {limit}")
            }
            Err(_) if !allows_overcommit(name) => {
                errors.push(limits.required("Limit must be set for non overcommitable resources"));
                continue;
            }
            Ok(_) | Err(_) => continue,
        };
        errors.push(FieldError::invalid(
            &requests.path,
            asked.to_string(),
            &rule,
        ));
    }
    if has_huge_pages && !has_cpu_or_memory {
        errors.push(resources.forbidden("HugePages require cpu or memory"));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_level_requests_default_to_the_containers_then_to_the_limits() {
        let both = json!({"cpu": "2", "memory": "1Gi"});
        let small = json!({"requests": {"cpu": "300m", "ephemeral-storage": "1Gi"}});
        let pages =
            json!({"requests": {"hugepages-2Mi": "2Mi"}, "limits": {"hugepages-2Mi": "2Mi"}});
        for (given, of_container, expected) in [
            (json!({}), &small, json!({})),
            (
                json!({"requests": {"memory": "1Gi"}}),
                &small,
                json!({"requests": {"memory": "1Gi"}}),
            ),
            (
                json!({"limits": both}),
                &small,
                json!({"limits": both, "requests": {"cpu": "600m", "memory": "1Gi"}}),
            ),
            (
                json!({"requests": {"cpu": "1"}}),
                &pages,
                json!({"requests": {"cpu": "1", "hugepages-2Mi": "4Mi"}, "limits": {"hugepages-2Mi": "4Mi"}}),
            ),
        ] {
            let container = json!({"resources": of_container});
            let mut pod =
                json!({"spec": {"resources": given, "containers": [container, container]}});
            default_pod_level(&mut pod);
            assert_eq!(pod["spec"]["resources"], expected, "{given}");
        }
    }
}
