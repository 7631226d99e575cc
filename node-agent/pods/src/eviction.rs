//! Which pod has to go when the node is short of a resource. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_api::footprint::{self, Side};
use fairlead_podspec::{Objects, is_critical, priority};
use k8s_openapi::api::core::v1::Pod;

use crate::pressure::EvictionSignal;

/// A victim that has not ended after this long is stuck. It exceeds the time for which a container can hold up its shim.
const VICTIM_WAIT_MAX: Duration = Duration::from_secs(60);

/// The pod to evict now. `ending` has the earlier victims that still hold the resource, with the time since their
/// eviction. The node waits for them, unless their namespace has a stuck one.
///
/// A tenant's pod can keep another of its pods from dying, so a tenant with a stuck victim loses its other pods first.
pub(crate) fn next_victim<'a>(
    of: EvictionSignal,
    pods: &[(&'a Pod, u64)],
    ending: &[(&Pod, Duration)],
    objects: &Objects,
) -> Option<&'a Pod> {
    let is_beside_stuck = |pod: &Pod| {
        ending.iter().any(|(other, waited)| {
            *waited >= VICTIM_WAIT_MAX && other.metadata.namespace == pod.metadata.namespace
        })
    };
    if !ending.iter().all(|&(pod, _)| is_beside_stuck(pod)) {
        return None;
    }
    let mut suspects = pods.to_vec();
    suspects.retain(|&(pod, _)| objects.tenant_of(pod).is_some() && is_beside_stuck(pod));
    victim(of, &suspects, objects).or_else(|| victim(of, pods, objects))
}

/// Chooses among pods with what they use of the resource: first those beyond their requests, then by priority,
/// then the one that is furthest beyond. So BestEffort pods go before Guaranteed ones.
///
/// For memory and disk space, a tenant's pods count together, or many small ones would push out a neighbour's larger one.
fn victim<'a>(of: EvictionSignal, pods: &[(&'a Pod, u64)], objects: &Objects) -> Option<&'a Pod> {
    let resource = match of {
        EvictionSignal::Memory => Some("memory"),
        EvictionSignal::Disk => Some("ephemeral-storage"),
        EvictionSignal::Inodes | EvictionSignal::Processes => None,
    };
    let candidates = pods.iter().filter(|(pod, _)| !is_critical(pod));
    let excesses = Vec::from_iter(candidates.map(|&(pod, used)| {
        let requests = footprint::total_held(pod, Side::Requests);
        let requested = resource.map_or(0, |name| footprint::of(&requests, name).value());
        let excess = i128::from(used) - i128::from(requested);
        let is_summed = resource.is_some() && excess > 0;
        (pod, excess, objects.tenant_of(pod).filter(|_| is_summed))
    }));
    let mut of_tenants = BTreeMap::<&str, i128>::new();
    for &(_, excess, tenant) in &excesses {
        if let Some(tenant) = tenant {
            *of_tenants.entry(tenant).or_default() += excess;
        }
    }
    let (pod, ..) = excesses.into_iter().min_by_key(|&(pod, excess, tenant)| {
        (
            resource.is_some() && excess <= 0,
            priority(pod),
            Reverse(tenant.map_or(excess, |tenant| of_tenants[tenant])),
            Reverse(excess),
        )
    })?;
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
            let expected = (first < 5).then_some(&pods[first].0);
            let chosen = victim(
                EvictionSignal::Memory,
                &Vec::from_iter(left),
                &Objects::default(),
            );
            assert_eq!(chosen, expected, "{first}");
        }
    }

    #[test]
    fn victim_that_does_not_end_stops_no_eviction() {
        let [other, shop, gone] = ["other", "shop", "gone"].map(|namespace| {
            serde_json::from_value::<Pod>(json!({"metadata": {"namespace": namespace}})).unwrap()
        });
        let pods = [(&other, 50), (&shop, 1)];
        let objects = Objects::default().with_tenants(["shop", "gone"].map(str::to_owned));
        let (fresh, stuck) = (Duration::ZERO, VICTIM_WAIT_MAX);
        for (ending, expected) in [
            (vec![], Some(&other)),
            (vec![(&shop, fresh)], None),
            (vec![(&shop, stuck)], Some(&shop)),
            (vec![(&shop, stuck), (&shop, fresh)], Some(&shop)),
            (vec![(&shop, stuck), (&other, fresh)], None),
            (vec![(&gone, stuck)], Some(&other)),
        ] {
            let chosen = next_victim(EvictionSignal::Memory, &pods, &ending, &objects);
            assert_eq!(chosen, expected, "{ending:?}");
        }
    }

    #[test]
    fn tenants_pods_count_together_for_memory_and_disk_space() {
        // Namespace, request, use.
        let table = [
            ("other", 0, 50),
            ("shop", 0, 20),
            ("shop", 0, 40),
            ("shop", 900, 800),
        ];
        let pods = table.map(|(namespace, request, used)| {
            let requests =
                json!({"ephemeral-storage": request.to_string(), "memory": request.to_string()});
            let container = json!({"name": "a", "resources": {"requests": requests}});
            let pod =
                json!({"metadata": {"namespace": namespace}, "spec": {"containers": [container]}});
            (serde_json::from_value::<Pod>(pod).unwrap(), used)
        });
        let pods = Vec::from_iter(pods.iter().map(|(pod, used)| (pod, *used)));
        for (tenant, count, expected) in [("shop", 4, 2), ("shop", 2, 0), ("absent", 4, 0)] {
            let objects = Objects::default().with_tenants([tenant.to_owned()]);
            for signal in [EvictionSignal::Memory, EvictionSignal::Disk] {
                let chosen = victim(signal, &pods[..count], &objects);
                assert_eq!(chosen, Some(pods[expected].0), "{tenant}, {count}");
            }
        }
    }
}
