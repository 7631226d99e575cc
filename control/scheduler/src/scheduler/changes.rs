//! Takes the cluster's changes into the scheduler's state, and wakes the pods that they may help.

use std::sync::Arc;

use fairlead_api::device_claims;
use fairlead_objects::{
    Change, Changed, Delta, Object, ObjectName, pod_state, pools::changes_capacity,
};
use k8s_openapi::api::{
    core::v1::{Namespace, Node, Pod},
    resource::v1::ResourceClaim,
};

use super::Scheduler;
use crate::{
    pending::{nominated_node, wants_node},
    pod_queue::Causes,
    pools, requests,
};

impl Scheduler {
    pub(super) fn observe(&self, change: &Change) {
        let hint = match &change.changed {
            Changed::Node(delta) => {
                self.state
                    .set_node(&change.name.name, delta.current.clone());
                node_hint(delta.previous.as_deref(), delta.current.as_deref())
            }
            Changed::Pod(delta) => {
                self.observe_pod(&change.name, delta);
                pod_hint(delta.previous.as_deref(), delta.current.as_deref())
            }
            Changed::Namespace(delta) => {
                let labels = |one: &Option<Arc<Namespace>>| one.as_ref()?.metadata.labels.clone();
                let has_changed = labels(&delta.previous) != labels(&delta.current);
                has_changed.then_some(Causes::PEERS | Causes::ADDRESSES | Causes::CLAIMS)
            }
            Changed::PersistentVolumeClaim(_)
            | Changed::PersistentVolume(_)
            | Changed::StorageClass(_)
            | Changed::CSIDriver(_)
            | Changed::CSINode(_)
            | Changed::CSIStorageCapacity(_) => {
                self.storage.send_replace(());
                Some(Causes::STORAGE)
            }
            Changed::VolumeSnapshot(_) | Changed::VolumeSnapshotContent(_) => Some(Causes::STORAGE),
            Changed::StoragePool(delta) => changes_capacity(delta).then_some(Causes::STORAGE),
            Changed::PoolVolume(delta) => pools::matters(delta).then_some(Causes::STORAGE),
            Changed::ResourceSlice(_) => Some(Causes::DEVICES),
            // A class can stand for a resource that nodes lack.
            Changed::DeviceClass(_) => Some(Causes::DEVICES | Causes::CAPACITY),
            Changed::ResourceClaim(delta) => {
                claim_hint(delta.previous.as_deref(), delta.current.as_deref())
            }
            Changed::Subnet(_) => Some(Causes::ADDRESSES),
            Changed::Vpc(delta) => delta.previous.is_none().then_some(Causes::ADDRESSES),
            _ => None,
        };
        if let Some(causes) = hint {
            self.queue.wake(causes);
        }
    }

    fn observe_pod(&self, name: &ObjectName, delta: &Delta<Pod>) {
        let (previous, current) = (delta.previous.as_deref(), delta.current.as_deref());
        let is_same = |old: &&Pod| current.is_some_and(|new| new.uid() == old.uid());
        if let Some(gone) = previous.filter(|old| !is_same(old)) {
            self.state.remove_pod(gone.uid());
        }
        let waiting = current.filter(|pod| wants_node(pod) && self.profiles().of(pod).is_some());
        match (previous, waiting) {
            // A new leader learns the reservations from the pods.
            (None, Some(pod)) => drop(self.state.nominate(pod, nominated_node(pod))),
            (Some(old), _) if waiting.is_none() || !is_same(&old) => {
                if self.state.nominate(old, None) {
                    self.queue.wake(Causes::OTHER_PODS);
                }
            }
            (None | Some(_), _) => {}
        }
        match current {
            Some(pod) if pod_state::has_ended(pod) => self.state.remove_pod(pod.uid()),
            Some(pod) => self.state.set_pod(pod),
            None => {}
        }
        let Some(pod) = waiting else {
            return self.queue.remove(name);
        };
        let is_known = previous.filter(is_same).is_some_and(|old| {
            wants_node(old)
                && old.spec == pod.spec
                && old.metadata.labels == pod.metadata.labels
                && device_claims::of_pod(old).eq(device_claims::of_pod(pod))
        });
        if !is_known {
            let priority = pod.spec.as_ref().and_then(|spec| spec.priority);
            self.queue.add(name.clone(), priority.unwrap_or(0));
        }
    }
}

/// Heartbeats and conditions help nobody.
fn node_hint(previous: Option<&Node>, current: Option<&Node>) -> Option<Causes> {
    let Some((old, new)) = previous.zip(current) else {
        // A node that goes may take an empty domain or an unwelcome neighbour with it.
        return Some(current.map_or(Causes::PEERS, |_| Causes::ALL));
    };
    let allocatable = |node: &Node| node.status.as_ref()?.allocatable.clone();
    if (&old.metadata.labels, &old.spec) != (&new.metadata.labels, &new.spec) {
        Some(Causes::ALL)
    } else {
        (allocatable(old) != allocatable(new)).then_some(Causes::CAPACITY)
    }
}

/// A further consumer or a driver's report helps nobody.
fn claim_hint(previous: Option<&ResourceClaim>, current: Option<&ResourceClaim>) -> Option<Causes> {
    let [before, after] = [previous, current].map(|it| it.and_then(device_claims::allocation));
    let users = |claim: Option<&ResourceClaim>| claim.map(|it| device_claims::consumers(it).len());
    // A claim that nobody uses any more can move to other devices.
    if before.is_some() && (before != after || users(current) == Some(0)) {
        Some(Causes::DEVICES)
    } else {
        let helps = previous.is_none() || before != after || users(current) < users(previous);
        helps.then_some(Causes::CLAIMS)
    }
}

fn pod_hint(previous: Option<&Pod>, current: Option<&Pod>) -> Option<Causes> {
    let holds_capacity = |pod: &&Pod| pod_state::node(pod).is_some() && !pod_state::has_ended(pod);
    let reserved = previous.and_then(nominated_node);
    if reserved.is_some() && reserved != current.and_then(nominated_node) {
        return Some(Causes::OTHER_PODS);
    }
    match (
        previous.filter(holds_capacity),
        current.filter(holds_capacity),
    ) {
        // A pod that has ended keeps its address until it is deleted.
        (None, None) => current.is_none().then_some(Causes::ADDRESSES),
        (None, Some(_)) => Some(Causes::PEERS),
        (Some(old), Some(new)) if old.uid() == new.uid() && !requests::has_shrunk(old, new) => {
            let looks = |pod: &Pod| (pod.metadata.labels.clone(), pod.is_terminating());
            (looks(old) != looks(new)).then_some(Causes::PEERS)
        }
        (Some(_), _) => Some(Causes::OTHER_PODS),
    }
}

#[cfg(test)]
mod tests {
    use control_fixtures::{in_phase, patched, pod, terminating};
    use serde_json::json;

    use super::*;

    #[test]
    fn change_of_a_pod_helps_those_it_was_in_the_way_of() {
        let relabelled = json!({"metadata": {"labels": {"app": "db"}}});
        for (patch, expected) in [
            (Some(in_phase("Running")), None),
            (Some(relabelled), Some(Causes::PEERS)),
            (Some(terminating()), Some(Causes::PEERS)),
            (Some(in_phase("Succeeded")), Some(Causes::OTHER_PODS)),
            (None, Some(Causes::OTHER_PODS)),
        ] {
            let now = patch.clone().map(|patch| pod("a", &[patch]));
            assert_eq!(
                pod_hint(Some(&pod("a", &[])), now.as_ref()),
                expected,
                "{patch:?}"
            );
        }
    }

    #[test]
    fn heartbeat_of_a_node_wakes_nobody() {
        let node = |patches: &[serde_json::Value]| -> Node {
            patched(json!({"metadata": {"name": "n1"}}), patches)
        };
        for (patch, expected) in [
            (
                json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
                None,
            ),
            (
                json!({"status": {"allocatable": {"cpu": "2"}}}),
                Some(Causes::CAPACITY),
            ),
            (json!({"spec": {"unschedulable": false}}), Some(Causes::ALL)),
        ] {
            assert_eq!(node_hint(Some(&node(&[])), Some(&node(&[patch]))), expected);
        }
    }
}
