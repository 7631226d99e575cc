//! What a reboot means for a node's pods.

use fairlead_api::{
    selector::LabelSelector,
    storage::{self, pool},
    upgrade::{UpgradeMachine, UpgradeSpec, drain::Fate},
};
use fairlead_objects::{Cache, Object, ObjectName, any_controller, pod_state};
use k8s_openapi::api::core::v1::Pod;

/// The pods that matter to a drain. Each has whether it leaves the node.
///
/// A replacement that tolerates the cordon may come here again, and stays. A pod that stays is down during the reboot,
/// so its budget must allow that too.
pub(crate) fn of_drain<'a>(
    objects: &'a Cache,
    spec: &UpgradeSpec,
    machine: &UpgradeMachine,
) -> Vec<(&'a Pod, bool)> {
    let begun = machine.since.as_ref().map(|time| time.0);
    let pods = objects.pods_on(&machine.name).filter_map(|pod| {
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        match Fate::of(pod, spec.delete_empty_dir_data) {
            Fate::Ignored => None,
            Fate::Evicted => Some((&**pod, created <= begun)),
            Fate::HasNoController | Fate::HasEmptyDir => Some((&**pod, false)),
        }
    });
    pods.collect()
}

/// Why these pods may not all be down at once. An eviction's dry run judges each one alone.
pub(crate) fn exceeded_budget(objects: &Cache, pods: &[&Pod]) -> Option<String> {
    objects.pod_disruption_budgets.iter().find_map(|budget| {
        let selector = LabelSelector::from_object(budget.spec.as_ref()?.selector.as_ref()?).ok()?;
        let covered = pods.iter().filter(|pod| {
            pod.metadata.namespace == budget.metadata.namespace
                && pod_state::is_ready(pod)
                && selector.matches(&pod.metadata.labels.clone().unwrap_or_default())
        });
        let allowed = budget.status.as_ref().and_then(|it| it.disruptions_allowed);
        let (count, allowed) = (covered.count(), allowed.unwrap_or(0).max(0).unsigned_abs());
        (count > allowed as usize).then(|| {
            let name = budget.object_name();
            format!("the disruption budget {name} allows {allowed} pods to be down, and {count} stay on this node")
        })
    })
}

/// The pods that nothing stands in for during a node's reboot, as `NAMESPACE/NAME: REASON`.
pub(crate) fn down(objects: &Cache, spec: &UpgradeSpec, node: &str) -> Vec<String> {
    let pods = objects.pods_on(node).filter_map(|pod| {
        let why = match Fate::of(pod, spec.delete_empty_dir_data) {
            Fate::Ignored => return None,
            _ if objects.nodes.count() == 1 => "the cluster has no other node".to_owned(),
            Fate::HasNoController => "it has no controller".to_owned(),
            Fate::HasEmptyDir => "it stays for its emptyDir volume".to_owned(),
            Fate::Evicted => match local_claim(objects, pod, node) {
                Some(claim) => format!("its claim {claim} is only on this node"),
                None if has_replica(objects, pod, node) => return None,
                None => "it has no replica on another node, and is down while it moves".to_owned(),
            },
        };
        Some(format!("{}: {why}", pod.object_name()))
    });
    pods.collect()
}

fn local_claim(objects: &Cache, pod: &Pod, node: &str) -> Option<String> {
    storage::claim_names(pod).find(|claim| {
        let name = ObjectName::new(pod.namespace_name(), claim);
        let claim = objects.persistent_volume_claims.get(&name);
        let Some(volume) = claim.and_then(|claim| objects.volume_of(claim)) else {
            return false;
        };
        let record = pool::handle(volume).map(ObjectName::cluster);
        if let Some(record) = record.and_then(|name| objects.pool_volumes.get(&name)) {
            return !record.is_replicated();
        }
        let mut others = objects.nodes.iter();
        !others.any(|it| it.metadata.name.as_deref() != Some(node) && storage::reaches(volume, it))
    })
}

fn has_replica(objects: &Cache, pod: &Pod, node: &str) -> bool {
    any_controller(pod).is_some_and(|owner| {
        let mut replicas = objects.pods.controlled_by(pod.namespace_name(), &owner.uid);
        replicas.any(|other| pod_state::is_ready(other) && pod_state::node(other) != Some(node))
    })
}
