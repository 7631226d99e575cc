//! Which pod has to go when the node is short of a resource. No I/O.

use std::cmp::Reverse;

use fairlead_api::footprint::{self, Side};
use fairlead_podspec::{is_critical, priority};
use k8s_openapi::api::core::v1::Pod;

use crate::pressure::EvictionSignal;

/// Chooses among pods with what they use of the resource: first those beyond their requests, then by priority,
/// then the one that is furthest beyond. So BestEffort pods go before Guaranteed ones.
pub(crate) fn victim<'a>(
    of: EvictionSignal,
    pods: impl Iterator<Item = (&'a Pod, u64)>,
) -> Option<&'a Pod> {
    let resource = match of {
        EvictionSignal::Memory => Some("memory"),
        EvictionSignal::Disk => Some("ephemeral-storage"),
        EvictionSignal::Inodes | EvictionSignal::Processes => None,
    };
    let rank = |(pod, used): &(&Pod, u64)| {
        let requests = footprint::total_held(pod, Side::Requests);
        let requested = resource.map_or(0, |name| footprint::of(&requests, name).value());
        let excess = i128::from(*used) - i128::from(requested);
        (
            resource.is_some() && excess <= 0,
            priority(pod),
            Reverse(excess),
        )
    };
    let (pod, _) = pods.filter(|(pod, _)| !is_critical(pod)).min_by_key(rank)?;
    Some(pod)
}

#[cfg(test)]
mod tests {
    use fairlead_podspec::CRITICAL_PRIORITY;
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_go_by_excess_then_priority() {
        // In the expected order: priority, request, use.
        let table = [
            (0, 10, 90),
            (0, 0, 50),
            (100, 0, 500),
            (-5, 80, 70),
            (0, 900, 900),
            (CRITICAL_PRIORITY, 0, 999),
        ];
        let pods = table.map(|(priority, request, used)| {
            let container =
                json!({"name": "a", "resources": {"requests": {"memory": request.to_string()}}});
            let pod = json!({"spec": {"priority": priority, "containers": [container]}});
            (serde_json::from_value::<Pod>(pod).unwrap(), used)
        });
        for first in 0..pods.len() {
            let left = pods[first..].iter().rev().map(|(pod, used)| (pod, *used));
            let expected = Some(&pods[first].0).filter(|_| first < 5);
            assert_eq!(victim(EvictionSignal::Memory, left), expected, "{first}");
        }
    }
}
